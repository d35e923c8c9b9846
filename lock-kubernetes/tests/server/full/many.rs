use lock_conformance::support::held;
use lock_core::backend::Backend;

use crate::support::{admin, claim, namespace};

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn a_list_has_more_locks_than_one_page() {
    let backend = admin(&namespace()).await;
    for number in 0..260 {
        held(&backend, &claim(&format!("orders/{number}"))).await;
    }
    assert_eq!(backend.names("orders/").await.unwrap().len(), 260);
}
