//! Explains the failures of servers that only imitate MySQL.

use std::sync::Arc;

use lock_core::Error;
use lock_sql::Connector as _;

use crate::connection::{
    error::{Failure, name_product},
    error_codes::{number, suggests_other_product},
    pool::Pool,
};

/// Returns the error for a failed request. If the server did not understand the request, this also checks whether the
/// server is an unsupported product.
pub(crate) async fn explain(failure: Failure, pool: &Arc<Pool>) -> Error {
    let is_suspect = matches!(
        &failure,
        Failure::Sql(sqlx::Error::Database(returned), _) if suggests_other_product(number(&**returned))
    );
    let error = failure.into_error(pool.connector().server());
    if is_suspect && let Ok(mut connection) = pool.checkout().await {
        return name_product(error, &mut connection, pool.connector().timeout()).await;
    }
    error
}
