use lock_conformance::{Server, servers::Garage};
use lock_core::ErrorKind;

use crate::support::{assert_says, connect};

#[tokio::test]
#[ignore = "slow: run `cargo xtask test --full`"]
async fn garage_is_refused() {
    let server = Garage::start().unwrap();
    assert_says(
        &connect(&server.url(None)).await.unwrap_err(),
        ErrorKind::Unsupported,
        "ignores conditional writes",
    );
}
