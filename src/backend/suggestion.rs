//! Suggests a polylock URL for a server address that is written in another tool's format.

use lock_core::__private::{Redaction, password_start, stray_password_error};

use super::{Address, MaskedUrl, Url};

/// Returns a message that suggests a polylock URL, if `text` is an address in a known format of another tool.
pub(super) fn suggestion(text: &str) -> Option<String> {
    let is_sound = |url: &Url| url.authority().is_ok() && Redaction::of_url(url) == Redaction::None;
    let masked = |url: String| Some(Url::parse(&url).ok().filter(is_sound)?.masked());
    if let Some(url) = with_scheme(text).and_then(masked) {
        return Some(format!("the URL has no scheme; write for example {url}"));
    }
    if !text.contains("://") && password_start(text).is_some() {
        return Some(stray_password_error().to_string());
    }
    if let Some(url) = of_sentinels(text) {
        return Some(format!(
            "the URL lacks the name of the primary, which is `master_name` in Celery's transport options; with that \
             name for `mymaster`, write {url}"
        ));
    }
    let url = masked(without_driver(text)?)?;
    Some(format!("the scheme of the URL names the driver of another program; write {url}"))
}

/// Adds a scheme to an address such as `localhost:6379` or `zk1:2181,zk2:2181/app`, guessing the backend from the port.
fn with_scheme(text: &str) -> Option<String> {
    // Suggest nothing if there is an `@`, because the text before it is a login even if it looks like an address.
    if text.contains('@') {
        return None;
    }
    let (servers, rest) = text.split_at(text.find(['/', '?']).unwrap_or(text.len()));
    let addresses = Address::parse_list(servers, 0)?;
    let port = addresses.iter().map(|address| address.port).find(|port| *port != 0)?;
    let (scheme, path) = match (port, addresses.len() > 1, rest.starts_with('/')) {
        (2181, ..) => ("zookeeper", ""),
        (2379, ..) => ("etcd", ""),
        (3306, ..) => ("mysql", ""),
        (5432, ..) => ("postgres", ""),
        (11211, ..) => ("memcached", ""),
        (26379, _, has_path) => ("redis-sentinel", if has_path { "" } else { "/mymaster" }),
        (_, true, true) => ("zookeeper", ""),
        // polylock supports no databases in a cluster.
        (_, true, false) if rest.contains("db=") || rest.contains("virtual_host=") => return None,
        (_, true, false) => ("redis-cluster", ""),
        (_, false, _) => ("redis", ""),
    };
    Some(format!("{scheme}://{}{path}{rest}", servers.replace(' ', "")))
}

/// Converts Celery's `sentinel://:password@a/0;sentinel://:password@b/0` into a `redis-sentinel:` URL.
fn of_sentinels(text: &str) -> Option<MaskedUrl> {
    let parts = text.strip_prefix("sentinel://")?.trim_end_matches(';').split(";sentinel://");
    let urls: Vec<_> =
        parts.map(|part| Url::parse(&format!("sentinel://{part}")).ok()).collect::<Option<_>>()?;
    if urls.iter().any(|url| Redaction::of_url(url) == Redaction::StrayPassword) {
        return None;
    }
    let sentinels: Vec<_> =
        urls.iter().map(|url| url.authority_after_last_at().ok()).collect::<Option<_>>()?;
    let servers: Vec<_> = sentinels.iter().map(|sentinel| &*sentinel.servers).collect();
    let login =
        urls.first()?.rest().rsplit_once('@').map_or_else(|| "//".into(), |(login, _)| format!("{login}@"));
    let rest = format!("{login}{}/mymaster/{}", servers.join(","), sentinels.first()?.path);
    // Keep the URL options, which can follow any of the sentinels, because they may enable TLS.
    let url = urls.iter().find(|url| url.masked().to_string().contains('?')).or_else(|| urls.first())?;
    Some(url.clone().respelled("redis-sentinel", rest.trim_end_matches('/')).masked())
}

/// Removes the client library's name from a scheme, as in Java's `jdbc:postgresql://…`, SQLAlchemy's
/// `mysql+pymysql://…`, Celery's `db+mysql://…` and django-environ's `pymemcache://…`.
fn without_driver(text: &str) -> Option<String> {
    let inner = ["jdbc:", "db+", "sqla+", "cache+"].iter().find_map(|prefix| text.strip_prefix(prefix));
    let (scheme, rest) = inner.unwrap_or(text).split_once("://")?;
    let url = format!(
        "{}://{rest}",
        match scheme.split('+').next()? {
            "mysql2" => "mysql",
            "memcache" | "pylibmc" | "pymemcache" => "memcached",
            "socket" => "unix",
            known @ ("mariadb" | "memcached" | "mysql" | "postgres" | "postgresql") => known,
            _ => return None,
        }
    );
    (url != text).then_some(url)
}
