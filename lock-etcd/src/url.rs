//! Parses endpoints in the format of `etcdctl --endpoints`, such as `http://a:2379,http://b:2379`.

use lock_core::{
    Result,
    backend::{Address, Url},
};

pub(crate) const MIXED: &str =
    "some members have TLS and others do not; write all with https:// or all with http://";

/// Rewrites a URL with endpoints into `etcd://a:2379,b:2379`, or into `etcds://…` if they have TLS.
pub(crate) fn normalize(url: Url) -> Result<Url> {
    let is_own = !matches!(url.scheme(), "http" | "https");
    let servers = url.authority()?.servers;
    let rest = url.rest().strip_prefix("//").unwrap_or_default();
    // A `://` alone does not indicate an endpoint, because it can also occur in a prefix or a password.
    let begins_with_scheme = Schemes::default().strip(rest) != rest;
    if is_own && !begins_with_scheme && (!rest.contains("://") || Address::parse_list(&servers, 0).is_some())
    {
        return Ok(url);
    }
    let mut schemes =
        Schemes { plain: url.scheme() == "http", tls: matches!(url.scheme(), "https" | "etcds") };
    let rest = schemes.strip(rest);
    let (login, endpoints) = rest.split_at(rest.rfind('@').map_or(0, |at| at + 1));
    if login.contains(",http://") || login.contains(",https://") {
        return Err(url.invalid("write the user and the password once, in front of the first member"));
    }
    let mut rest = format!("//{login}");
    for (index, endpoint) in endpoints.split(',').enumerate() {
        let member = schemes.strip(endpoint);
        if index > 0 {
            // Drop the previous endpoint's trailing slash, because only the last endpoint may be followed by a prefix.
            rest.truncate(rest.len() - usize::from(member.len() < endpoint.len() && rest.ends_with('/')));
            rest.push(',');
        }
        rest.push_str(member);
    }
    let scheme = if schemes.has_tls().ok_or_else(|| url.invalid(MIXED))? { "etcds" } else { "etcd" };
    let is_list = endpoints.contains("://");
    let url = url.respelled(scheme, &rest);
    if is_list && url.authority()?.path.contains(',') {
        return Err(url.invalid("write the prefix once, after the last member, and a comma in it as %2C"));
    }
    Ok(url)
}

/// The schemes that have occurred in a list of endpoints.
#[derive(Default)]
pub(crate) struct Schemes {
    plain: bool,
    tls: bool,
}

impl Schemes {
    /// Records the endpoint's scheme, if any, and returns the endpoint without the scheme.
    pub(crate) fn strip<'a>(&mut self, endpoint: &'a str) -> &'a str {
        match endpoint.trim_start().split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("http") => {
                self.plain = true;
                rest
            }
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("https") => {
                self.tls = true;
                rest
            }
            _ => endpoint,
        }
    }

    /// Returns whether the endpoints use TLS, or `None` if they disagree.
    pub(crate) fn has_tls(&self) -> Option<bool> {
        (!(self.plain && self.tls)).then_some(self.tls)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn normalized(url: &str) -> Result<String> {
        Ok(normalize(Url::parse(url)?)?.masked().to_string())
    }

    #[test]
    fn endpoints_become_members() {
        for (url, expected) in [
            ("http://a:2379", "etcd://a:2379"),
            ("http://a:1,http://b:2,c", "etcd://a:1,b:2,c"),
            ("https://a:1/, HTTPS://[::1]:2/?ca=/ca", "etcds://a:1,[::1]:2/?ca=/ca"),
            ("https://me:s3/cr@3t@a,https://b/app/x", "etcds://me:***@a,b/app/x"),
            ("etcd://http://a:1,http://b:2/app", "etcd://a:1,b:2/app"),
            ("etcd://me:s3cr3t@https://a,https://b", "etcds://me:***@a,b"),
            ("etcd://https://me:s3cr3t@a", "etcds://me:***@a"),
            ("etcds://a:1,https://b", "etcds://a:1,b"),
            ("etcd://a/x,http://b", "etcd://a/x,http://b"),
        ] {
            assert_eq!(normalized(url).unwrap(), expected, "{url}");
        }
    }

    #[test]
    fn endpoints_that_disagree_are_refused() {
        for (url, cause) in [
            ("https://a,http://b", MIXED),
            ("http://a,https://b", MIXED),
            ("etcds://http://a", MIXED),
            ("http://me:s3cr3t@a,http://me:s3cr3t@b", "the password once"),
            ("http://a/app,http://b/app", "the prefix once"),
        ] {
            let error = normalized(url).unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains("s3cr3t"), "{url}: {error}");
        }
    }
}
