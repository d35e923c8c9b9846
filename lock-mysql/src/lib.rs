// The examples in the README use the crate `polylock`, so `tests/manual` compiles them.
#![cfg_attr(not(doctest), doc = include_str!("../README.md"))]

mod algorithm;
mod backend;
mod connection;
mod fence;
mod guarantees;
mod options;
mod product;
mod requests;
mod schema;
mod scratch;
mod server_info;
mod sql_text;
mod statements;
mod url;

use lock_core::backend::{Driver, connecting};

pub use backend::MysqlBackend;
pub use fence::Fence;
pub use options::MysqlOptions;
pub use scratch::scratch;

/// Connects to `mysql://` and `mariadb://` URLs, and to those with the schemes of Django, Rails and SQLAlchemy.
pub const DRIVER: Driver = Driver {
    name: "mysql",
    schemes: url::SCHEMES,
    example: "mysql://locks@db.internal/app?password_file=/run/secrets/mysql",
    guarantees: guarantees::minimum,
    remedies: guarantees::REMEDIES,
    connect: |url| {
        connecting(async {
            let options = MysqlOptions::from_url(url)?;
            let login = options.sql.login.clone();
            MysqlBackend::connect(options).await.map_err(|error| login.redact(error))
        })
    },
    key: |url, name| {
        let options = MysqlOptions::from_url(url.clone())?;
        Ok(options.table.row(&options.sql.database, name))
    },
};
