//! Reading a URL: the servers, the login and the TLS settings.

pub(super) mod address;
pub(super) mod authority;
pub(super) mod files;
pub(super) mod login;
pub(super) mod masked_url;
pub(super) mod password;
pub(super) mod tls;
pub(crate) mod url;
