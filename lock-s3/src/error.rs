//! Turns the errors of object_store into ours.
//!
//! Their text has the whole body of the answer, in which a server may repeat the headers of the request, and so a
//! session token. Only the code and the message of the answer are passed on.

use std::{error::Error as StdError, iter};

use lock_core::{Error, ErrorKind, backend::Login};
use lock_tls::Problem;
use object_store::client::HttpError;

/// What a request does.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Action {
    Read,
    Write,
    List,
}

/// What errors say about the store.
#[derive(Debug)]
pub(crate) struct Context {
    /// Such as `the bucket "locks" at https://minio.internal`.
    pub(crate) place: String,
    pub(crate) prefix: String,
    pub(crate) login: Login,
}

impl Context {
    pub(crate) fn explain(&self, action: Action, error: &object_store::Error) -> Error {
        let (place, text) = (&self.place, error.to_string());
        let causes = || iter::successors(Some(error as &dyn StdError), |&cause| cause.source());
        if let Some(ours) = causes().find_map(|cause| cause.downcast_ref::<Error>()) {
            return ours.clone();
        }
        let last_cause = causes().last().map(ToString::to_string).unwrap_or_default();
        let is_transport = causes().any(|cause| cause.is::<HttpError>());
        let (status, code) = (status_of(&text), code_of(&text));
        let answer = match (code, between(&text, "<Message>", "</"), status) {
            (Some(code), Some(message), _) => format!("{code}: {}", message.escape_debug()),
            (Some(code), None, _) => code.into(),
            (None, _, Some(status)) => format!("HTTP status {status}"),
            (None, _, None) => last_cause,
        };
        let (kind, text) = match (code, status) {
            _ if text.contains("/latest/api/token") || text.contains("/latest/meta-data/") => (
                ErrorKind::Unavailable,
                format!(
                    "there are no keys for {place}, and the metadata service of EC2 gave none ({answer}); set \
                     AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                ),
            ),
            _ if is_transport => match Problem::of(error) {
                Some(Problem::NoTls) => (
                    ErrorKind::InvalidInput,
                    format!(
                        "{place} does not use TLS. If you trust the network, write http:// in the endpoint"
                    ),
                ),
                Some(problem) => (
                    ErrorKind::Denied,
                    format!("could not connect to {place}: {}", problem.explain(&self.login)),
                ),
                None => (ErrorKind::Unavailable, format!("no answer from {place}: {answer}")),
            },
            // A proxy that has lost its route, for example. It may find it again.
            (None, Some(404)) => (
                ErrorKind::Unavailable,
                format!("{place} answered 404, but not as S3 does; is the endpoint right?"),
            ),
            (Some("NoSuchBucket"), _) => {
                (ErrorKind::InvalidInput, format!("{place} does not exist; create it, or correct the URL"))
            }
            (Some("AccessDenied"), _) | (None, Some(403)) => {
                (ErrorKind::Denied, format!("{place} refused the request ({answer}); {}", self.grant(action)))
            }
            (code, _)
                if code == Some("AuthorizationHeaderMalformed") || text.contains("redirect without") =>
            {
                (
                    ErrorKind::InvalidInput,
                    format!(
                        "{place} may be in another region ({answer}); set the option `region` or AWS_REGION"
                    ),
                )
            }
            (Some("ExpiredToken" | "InvalidToken"), _) | (_, Some(401 | 403)) => {
                (ErrorKind::Denied, format!("{place} refused the keys ({answer})"))
            }
            _ if status == Some(501) || matches!(error, object_store::Error::NotImplemented { .. }) => {
                (ErrorKind::Unsupported, format!("{place} does not support what locks need ({answer})"))
            }
            (None, Some(400)) if text.contains("HTTPS") => {
                (ErrorKind::InvalidInput, format!("{place} requires TLS; write https:// in the endpoint"))
            }
            (code, Some(300..=407 | 410..=428)) if code != Some("RequestTimeout") => {
                (ErrorKind::InvalidInput, format!("{place} refused the request ({answer})"))
            }
            // A write may still take effect.
            _ => (ErrorKind::Unavailable, format!("a request to {place} failed ({answer})")),
        };
        Error::new(kind, text)
    }

    /// Names the rights that an action needs.
    pub(crate) fn grant(&self, action: Action) -> String {
        let objects = format!("on the objects {}/*", self.prefix);
        match action {
            Action::Read => format!(
                "grant s3:GetObject {objects}, and s3:ListBucket on the bucket, without which AWS refuses to read a \
                 lock that was never used"
            ),
            Action::Write => format!("grant s3:PutObject and s3:GetObject {objects}"),
            Action::List => "grant s3:ListBucket on the bucket".into(),
        }
    }
}

/// object_store reports every 404 like a missing object, and for a conditional write like a conflict. But the bucket
/// may be missing, or the route of a proxy.
pub(crate) fn lacks_more_than_the_object(error: &object_store::Error) -> bool {
    let text = error.to_string();
    status_of(&text) == Some(404) && !matches!(code_of(&text), Some("NoSuchKey" | "BlobNotFound"))
}

fn status_of(text: &str) -> Option<u16> {
    between(text, "status code: ", " ")?.parse().ok()
}

fn code_of(text: &str) -> Option<&str> {
    between(text, "<Code>", "</").filter(|code| code.bytes().all(|byte| byte.is_ascii_graphic()))
}

fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    Some(text.split_once(start)?.1.split_once(end)?.0)
}
