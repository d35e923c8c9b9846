//! Builds object_store's client from the options and the variables `AWS_*`.

use std::{env, io, path::PathBuf, sync::Arc};

use lock_core::{
    Error, ErrorKind, Result,
    backend::{Login, TlsMode, read_file},
};
use object_store::{
    ClientConfigKey, ClientOptions, RetryConfig,
    aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Key, S3ConditionalPut},
    client::{HttpClient, HttpConnector},
};

use crate::{
    S3Options,
    error::{Context, KeyService},
    given_keys::{GivenKeys, check_header},
    http::Connector,
    objects::Objects,
    syntax::{consists_of, is_plain_name},
    temporary_keys::TemporaryKeys,
};

/// The variables `AWS_*` of a process.
pub(crate) struct Environment {
    settings: AmazonS3Builder,
    ca_bundle: Option<PathBuf>,
}

/// All that is needed to build a client.
pub(crate) struct Client {
    builder: AmazonS3Builder,
    pub(crate) endpoint: Endpoint,
    context: Arc<Context>,
}

/// The server of the bucket.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(crate) url: String,
    pub(crate) tls: TlsMode,
    pub(crate) is_from_variable: bool,
    /// An HTTP client for unsigned requests.
    pub(crate) http: HttpClient,
}

impl Environment {
    pub(crate) fn of_process() -> Self {
        let as_text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            name.into_string().ok().zip(value.into_string().ok())
        };
        Self::of(env::vars_os().filter_map(as_text))
    }

    /// Reads the settings from these variables. Empty variables count as unset, as in the AWS CLI but not in
    /// object_store.
    fn of(variables: impl Iterator<Item = (String, String)>) -> Self {
        let (mut settings, mut ca_bundle) = (AmazonS3Builder::new(), None);
        for (name, value) in variables.filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty()) {
            if name == "AWS_CA_BUNDLE" {
                ca_bundle = Some(value.into());
            } else if let Ok(key) = name.to_ascii_lowercase().parse() {
                let is_url = name.contains("ENDPOINT") || name.ends_with("_URI");
                settings = settings.with_config(key, if is_url { value.trim() } else { &value });
            }
        }
        Self { settings, ca_bundle }
    }
}

impl Client {
    /// Checks the settings and reads the certificates, without sending any request.
    pub(crate) async fn new(bucket: &str, options: &S3Options, environment: Environment) -> Result<Self> {
        let Environment { settings: mut builder, ca_bundle } = environment;
        for (key, value) in [(Key::S3Endpoint, &options.endpoint), (Key::Region, &options.region)] {
            if let Some(value) = value {
                builder = builder.with_config(key, value);
            }
        }
        // Validate the settings here, because object_store panics on a value that is not valid in an HTTP request.
        let setting = |key| builder.get_config_value(&key);
        let region = setting(Key::Region).unwrap_or_else(|| "us-east-1".into());
        if !is_plain_name(bucket) || !is_plain_name(&region) {
            return Err(Error::invalid_input(
                "an S3 bucket or region may contain only letters, digits, -, _ and .",
            ));
        }
        let chosen = setting(Key::S3Endpoint).or_else(|| setting(Key::Endpoint));
        let url = chosen.clone().unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let tls = tls_mode(&url, &options.login)?;
        let variable = setting(Key::VirtualHostedStyleRequest);
        let is_virtual_hosted = is_virtual_hosted(bucket, chosen.as_deref(), options, variable.as_deref())?;
        let key_service = key_service(setting, &region);
        match &options.login.user {
            Some(access_key) => check_header([Some(access_key.clone())])?,
            None => check_header([Key::AccessKeyId, Key::Token].map(setting))?,
        }

        for file in [Key::WebIdentityTokenFile, Key::ContainerAuthorizationTokenFile].map(setting) {
            check_size(file).await?;
        }

        let mut trusted = options.login.tls.clone();
        trusted.ca = trusted.ca.or(ca_bundle);
        trusted.mode = trusted.mode.filter(|mode| *mode != TlsMode::Off);
        // Also load certificates if a service issues the credentials, because that service may use TLS although the
        // store does not.
        let asks_service = [Key::WebIdentityTokenFile, Key::ContainerCredentialsFullUri].map(setting);
        let needs_tls = tls != TlsMode::Off || asks_service.iter().any(Option::is_some);
        let connector = Connector::new(options.login.clone(), needs_tls.then_some(trusted)).await?;

        let given_keys = GivenKeys::of(options).map(Arc::new);
        if let Some(keys) = given_keys.clone() {
            builder = builder.with_credentials(keys);
        }
        let timeout = format!("{}ms", options.login.connect_timeout.as_millis());
        let is_plain = tls == TlsMode::Off;
        let unsigned = ClientOptions::new()
            .with_allow_http(is_plain)
            .with_config(ClientConfigKey::ConnectTimeout, &timeout);
        let http = connector.connect(&unsigned).map_err(|error| {
            Error::new(ErrorKind::Internal, "the HTTP client could not be set up").with_source(error)
        })?;
        let mut builder = builder
            .with_bucket_name(bucket)
            .with_virtual_hosted_style_request(is_virtual_hosted)
            .with_conditional_put(S3ConditionalPut::ETagMatch)
            .with_allow_http(is_plain)
            .with_config(Key::Client(ClientConfigKey::ConnectTimeout), timeout)
            .with_retry(RetryConfig { max_retries: 0, ..RetryConfig::default() })
            .with_http_connector(connector);
        let is_from_variable = chosen.is_some() && options.endpoint.is_none();
        let endpoint = Endpoint { url, tls, is_from_variable, http };
        let mut temporary_keys = None;
        let signs = !is_true(builder.get_config_value(&Key::SkipSignature).as_deref());
        if signs && given_keys.is_none() && builder.get_config_value(&Key::AccessKeyId).is_none() {
            let service = Arc::clone(build(&builder)?.credentials());
            let keys = Arc::new(TemporaryKeys::new(service, options.login.connect_timeout)?);
            (builder, temporary_keys) = (builder.with_credentials(keys.clone()), Some(keys));
        }
        let context = Context::new(format!("the bucket {bucket:?} at {}", endpoint.url), options);
        let context = Arc::new(Context { key_service, given_keys, temporary_keys, ..context });
        Ok(Self { builder, endpoint, context })
    }

    /// Builds a client with connections of its own.
    pub(crate) fn open(&self) -> Result<Objects> {
        Objects::built(build(&self.builder)?, Arc::clone(&self.context))
    }
}

fn build(builder: &AmazonS3Builder) -> Result<AmazonS3> {
    let built = builder.clone().build();
    built.map_err(|error| Error::invalid_input("the variables AWS_* are not valid").with_source(error))
}

/// Returns `true` if object_store reads this value of a variable as `true`.
fn is_true(variable: Option<&str>) -> bool {
    variable.is_some_and(|text| ["1", "true", "on", "yes", "y"].contains(&&*text.to_lowercase()))
}

/// Returns `true` if the bucket is left out of the path of requests.
///
/// `variable` is the value of `AWS_VIRTUAL_HOSTED_STYLE_REQUEST`. With a custom endpoint, obeying it would make one
/// machine keep its locks in a different place from the others. Ignoring it is unsafe too, because polylock 0.1.2 has
/// stored locks in that place. An ambiguous combination is therefore an error.
fn is_virtual_hosted(
    bucket: &str,
    endpoint: Option<&str>,
    options: &S3Options,
    variable: Option<&str>,
) -> Result<bool> {
    match (endpoint, options.bucket_in_endpoint) {
        (Some(_), Some(is_included)) => Ok(is_included),
        (Some(_), None) if !is_true(variable) => Ok(false),
        // The endpoint also comes from the environment, and its host names the URL's bucket, so the intent is clear.
        (Some(endpoint), None)
            if options.endpoint.is_none() && endpoint.contains(&format!("://{bucket}.")) =>
        {
            Ok(true)
        }
        (Some(_), None) => Err(Error::invalid_input(
            "AWS_VIRTUAL_HOSTED_STYLE_REQUEST is set, so this machine would keep its locks in another place than one \
             without it. Add `bucket_in_endpoint=true` to the URL if the endpoint names the bucket, and otherwise \
             `bucket_in_endpoint=false`",
        )),
        (None, Some(true)) => Err(Error::invalid_input("`bucket_in_endpoint` needs an endpoint")),
        // On AWS, obeying the variable is safe, because path-style and virtual-hosted requests reach the same objects.
        (None, _) => Ok(is_true(variable)),
    }
}

/// Returns the service from which object_store fetches keys if it has none, or `None` for EC2's metadata service.
fn key_service(setting: impl Fn(Key) -> Option<String>, region: &str) -> Option<KeyService> {
    if let [Some(_), Some(role)] = [Key::WebIdentityTokenFile, Key::RoleArn].map(&setting) {
        let url = setting(Key::StsEndpoint).unwrap_or_else(|| format!("https://sts.{region}.amazonaws.com"));
        return Some(KeyService::Sts { url, role });
    }
    let of_task =
        setting(Key::ContainerCredentialsRelativeUri).map(|path| format!("http://169.254.170.2{path}"));
    of_task.or_else(|| setting(Key::ContainerCredentialsFullUri)).map(|url| KeyService::Container { url })
}

/// Checks the endpoint, and that the TLS options agree with its scheme.
fn tls_mode(endpoint: &str, login: &Login) -> Result<TlsMode> {
    let is_valid =
        endpoint.len() <= 1024 && consists_of(endpoint, "-_.:/[]") && reqwest::Url::parse(endpoint).is_ok();
    let scheme = endpoint.split_once("://").filter(|(_, rest)| is_valid && !rest.starts_with('/'));
    let has_certificates = login.tls.ca.is_some() || login.tls.client.is_some();
    let problem = match (scheme.map(|(scheme, _)| scheme), login.tls.mode) {
        (Some("http"), None | Some(TlsMode::Off)) if !has_certificates => return Ok(TlsMode::Off),
        (Some("http"), _) => "begins with http://, but the options ask for TLS; write https://",
        (Some("https"), Some(TlsMode::Off)) => {
            "uses TLS, but the options ask for none; set `endpoint=http://…`"
        }
        (Some("https"), mode) => {
            let mode = mode.unwrap_or(TlsMode::Verify).max(TlsMode::Encrypt);
            return login.deny_unused_certificates(mode).map(|()| mode);
        }
        _ => "must be a URL such as https://minio.internal:9000, without a user and without options",
    };
    Err(Error::invalid_input(format!("the S3 endpoint {problem}")))
}

/// Refuses a token file that is too large, before object_store reads it without a limit. Other errors are left to
/// object_store, which may not need the file.
async fn check_size(file: Option<String>) -> Result<()> {
    let Some(file) = file else { return Ok(()) };
    match read_file(file.as_ref()).await {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            Err(Error::invalid_input(format!("cannot read the token file {file:?}: {error}")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use lock_core::backend::Url;

    use super::*;

    async fn client(query: &str, variables: &[(&str, &str)]) -> Result<Client> {
        let options = S3Options::from_url(Url::parse(&format!("s3://b?{query}"))?)?;
        let variables = variables.iter().map(|&(name, value)| (name.into(), value.into()));
        Client::new("b", &options, Environment::of(variables)).await
    }

    #[tokio::test]
    async fn an_option_wins_over_a_variable_and_an_empty_variable_is_not_set() {
        let variables = [("AWS_ENDPOINT_URL", "http://127.0.0.1:1"), ("AWS_ENDPOINT_URL_S3", "")];
        assert_eq!(client("", &variables).await.unwrap().endpoint.url, "http://127.0.0.1:1");
        let variables = [("AWS_ENDPOINT_URL_S3", "http://127.0.0.1:1"), ("AWS_REGION", "one")];
        let chosen = client("endpoint=http://127.0.0.1:2&region=two", &variables).await.unwrap();
        assert_eq!(chosen.endpoint.url, "http://127.0.0.1:2");
        assert_eq!(chosen.builder.get_config_value(&Key::Region).unwrap(), "two");
    }

    #[tokio::test]
    async fn no_variable_leaves_the_bucket_out_of_the_endpoint_of_a_url() {
        let style = ("AWS_VIRTUAL_HOSTED_STYLE_REQUEST", "Yes");
        let (of_bucket, of_store) =
            (("AWS_ENDPOINT_URL", "http://b.localhost:1"), ("AWS_ENDPOINT_URL", "http://localhost:1"));
        for (query, variables, expected) in [
            ("endpoint=http://b.localhost:1", &[][..], Some(false)),
            ("endpoint=http://b.localhost:1", &[style], None),
            ("endpoint=http://b.localhost:1&bucket_in_endpoint=true", &[], Some(true)),
            ("endpoint=http://localhost:1", &[(style.0, "false")], Some(false)),
            ("endpoint=http://localhost:1&bucket_in_endpoint=false", &[style], Some(false)),
            ("", &[style, of_bucket], Some(true)),
            ("", &[style, of_store], None),
        ] {
            match (client(query, variables).await, expected) {
                (Ok(client), Some(expected)) => {
                    let chosen = client.builder.get_config_value(&Key::VirtualHostedStyleRequest);
                    assert_eq!(chosen, Some(expected.to_string()), "{query} {variables:?}");
                }
                (Err(error), None) => assert!(error.to_string().contains(style.0), "{error}"),
                (result, _) => panic!("{query} {variables:?}: {:?}", result.map(drop)),
            }
        }
    }

    #[tokio::test]
    async fn a_client_that_signs_no_requests_has_no_service_for_keys() {
        for (value, has_service) in [("True", false), ("false", true)] {
            let client =
                client("endpoint=http://127.0.0.1:1", &[("AWS_SKIP_SIGNATURE", value)]).await.unwrap();
            assert_eq!(client.context.temporary_keys.is_some(), has_service, "{value}");
        }
    }

    #[tokio::test]
    async fn white_space_around_the_endpoint_in_a_variable_is_ignored() {
        let variables = [("AWS_ENDPOINT_URL", " http://127.0.0.1:1\n")];
        assert_eq!(client("", &variables).await.unwrap().endpoint.url, "http://127.0.0.1:1");
    }

    #[tokio::test]
    async fn a_setting_that_cannot_work_is_refused_with_its_cause_and_without_secrets() {
        let plain = "endpoint=http://127.0.0.1:1";
        for (query, variable, cause) in [
            ("endpoint=127.0.0.1:1", None, "must be a URL"),
            ("endpoint=http:///127.0.0.1", None, "must be a URL"),
            ("endpoint=http://127.0.0.1:99999", None, "must be a URL"),
            ("endpoint=http://me:s3cr3t%40127.0.0.1", None, "must be a URL"),
            ("endpoint=http://127.0.0.1:1&tls=verify", None, "write https://"),
            ("endpoint=http://127.0.0.1:1&ca=/ca.pem", None, "write https://"),
            ("endpoint=https://127.0.0.1:1&tls=off", None, "endpoint=http://"),
            ("endpoint=https://127.0.0.1:1", Some(("AWS_CA_BUNDLE", "/no/bundle")), "/no/bundle"),
            (plain, Some(("AWS_REGION", "eu west")), "region"),
            (plain, Some(("AWS_SESSION_TOKEN", "s3cr3t\n")), "line end"),
            (plain, Some(("AWS_WEB_IDENTITY_TOKEN_FILE", "/dev/zero")), "larger than"),
            (plain, Some(("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", "/dev/zero")), "larger than"),
        ] {
            let error = client(query, variable.as_slice()).await.map(drop).unwrap_err();
            assert!(error.to_string().contains(cause), "{query}: {error}");
            assert!(!format!("{error:?}").contains("s3cr3t"), "{query}: {error:?}");
        }
    }
}
