use lock_conformance::servers::Minio;
use lock_core::{
    ErrorKind::Denied,
    backend::{Backend, Release, Renewal},
};

use crate::support::{LONG, assert_says, claim, connect, try_acquire};

/// Returns the policy from the README, adapted to the test's bucket and prefix.
fn policy() -> String {
    let block = include_str!("../../README.md").split("```json").nth(1).unwrap().split("```").next().unwrap();
    block.replace("my-bucket/locks", "locks/suite").replace("my-bucket", "locks")
}

#[tokio::test]
async fn the_policy_of_the_readme_is_enough_and_each_missing_permission_is_named() {
    let server = Minio::start().unwrap();
    let without =
        |action: &str| server.url_with_policy(&policy().replace(action, "s3:GetBucketTagging")).unwrap();

    let (backend, held) =
        (connect(&server.url_with_policy(&policy()).unwrap()).await.unwrap(), claim("a", LONG));
    try_acquire(&backend, &held).await.unwrap();
    assert!(matches!(backend.renew(&held).await.unwrap(), Renewal::Kept(_)));
    assert_eq!(backend.names("").await.unwrap(), std::slice::from_ref(&held.name));
    assert_eq!(backend.release(&held).await.unwrap(), Release::Removed);
    assert_eq!(backend.server_info().await.unwrap().findings, []);

    let url = server.url_with_policy(&policy().replace("s3:PutObject", "s3:GetObject")).unwrap();
    assert_says(&connect(&url).await.unwrap_err(), Denied, "s3:PutObject");

    let url = server.url_with_policy(&policy().replace("s3:GetObject", "s3:PutObject")).unwrap();
    assert_says(&connect(&url).await.unwrap_err(), Denied, "s3:GetObject on the objects suite/*");

    let backend = connect(&without("s3:ListBucket")).await.unwrap();
    assert_says(&backend.names("").await.unwrap_err(), Denied, "s3:ListBucket");
    let findings = backend.server_info().await.unwrap().findings;
    assert!(
        matches!(&*findings, [only] if only.remedy == "grant s3:ListBucket on the bucket"),
        "{findings:?}"
    );
}
