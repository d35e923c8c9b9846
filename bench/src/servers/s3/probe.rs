//! Connects to S3, and describes the server for the report.

use std::{env, fs, sync::Arc};

use async_trait::async_trait;
use object_store::{
    Certificate, ClientOptions, StaticCredentialProvider,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, AwsCredential},
    path::Path,
};
use polylock::backend::Login;

use crate::{failure::Result, probe::Probe, results, servers::store, target::Target};

pub(crate) struct S3(pub(crate) Target);

/// Returns a plain `object_store` client for the URL's bucket, and the key prefix of this run.
pub(crate) fn dial(target: &Target) -> Result<(AmazonS3, Path)> {
    store::choose_cryptography();
    let mut url = target.backend_url()?;
    let authority = url.authority_after_last_at()?;
    let login = Login::new(Default::default()).read(&mut url, &authority, &[])?;
    // Allow endpoints with plain HTTP, as polylock's backend does.
    let mut options = ClientOptions::new().with_allow_http(true);
    let from_variable = || env::var_os("AWS_CA_BUNDLE").filter(|path| !path.is_empty()).map(Into::into);
    if let Some(path) = login.tls.ca.or_else(from_variable) {
        let roots = Certificate::from_pem_bundle(&fs::read(path)?)?;
        options = roots.into_iter().fold(options, ClientOptions::with_root_certificate);
    }
    let mut builder =
        AmazonS3Builder::from_env().with_bucket_name(&authority.servers).with_client_options(options);
    for (key, option) in [(AmazonS3ConfigKey::S3Endpoint, "endpoint"), (AmazonS3ConfigKey::Region, "region")]
    {
        if let Some(value) = url.option(option) {
            builder = builder.with_config(key, value);
        }
    }
    if let Some((key_id, secret)) = login.user.zip(login.password) {
        let token = url.option("session_token").map(Into::into);
        let keys = AwsCredential { key_id, secret_key: secret.read()?, token };
        builder = builder.with_credentials(Arc::new(StaticCredentialProvider::new(keys)));
    }
    Ok((builder.build()?, Path::parse(authority.path)?))
}

#[async_trait]
impl Probe for S3 {
    async fn describe(&mut self) -> Result<results::Server> {
        store::describe(&self.0, "that of the store").await
    }
}
