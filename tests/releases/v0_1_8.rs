//! A program for the release 0.1.8. Never edit it: it stands for the programs that we cannot edit.
//!
//! That release added no public item, but accepts URLs that 0.1.7 refused.

#[tokio::test]
async fn a_url_may_seem_to_have_a_misplaced_password() {
    let locks = polylock::connect("memory:?label=reset-password=1").await.unwrap();
    assert_eq!(locks.lock("a").unwrap().acquire().await.unwrap().label(), "reset-password=1");
}
