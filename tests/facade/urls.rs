//! No URL causes a panic. However a URL is pasted or mistyped, its password appears in no error and in no displayed URL.

use std::cell::Cell;

use polylock::{
    Error, ErrorKind, Name, Options, Result,
    backend::{self, Url, driver_for, drivers},
};
use proptest::{collection::vec, prelude::*, sample::select};

use crate::generated::{Seeds, properties, texts::damaged};

properties!(
    no_url_causes_a_panic,
    an_encoded_password_is_hidden_and_changes_nothing_else,
    no_mistake_reveals_a_password
);

const SECRET: &str = "s3cr3t";

/// The places where a URL can have a password, which `$` stands for. polylock accepts the first 19 forms.
const LOGINS: &[&str] = &[
    "redis://:$@host",
    "redis://me:$@host:1/2?prefix=a&ttl=5s",
    "redis://host/0?password=$&prefix=a",
    "unix://me:$@/run/redis.sock?db=1",
    "redis-sentinel://me:$@a,b:2/primary/1",
    "redis-sentinel://a/primary?sentinel_password=$",
    "redis-cluster://:$@a,b",
    "redis-quorum://:$@a,b,c",
    "etcd://me:$@a,[::1]:2/app",
    "zookeeper://me:$@a,b/app",
    "postgres://me:$@a:1,b:2/app?sslmode=require",
    "postgres://me:$@/app?host=/run",
    "postgres://me:$@host/app?options=-c%20a%3Db",
    "postgres://host/app?user=me&password=$",
    "mysql://me:$@host/app",
    "mysql://host/app?user=me&password=$",
    "s3://key:$@bucket/app?endpoint=http://127.0.0.1:1",
    "s3://key:k@bucket?session_token=$&endpoint=http://127.0.0.1:1",
    "mysql://me:$@tcp(host:1)/app?useSSL=true",
    "jdbc:postgresql://host/app?user=me&password=$",
    "sentinel://:$@a/0;sentinel://:$@b/0",
    "https://me:$@a:1,https://b:1/app",
    "memcached://me:$@host",
    "mongodb://me:$@host/app",
    "redis://me:$@host?other=1",
];

/// Returns all that polylock shows of a URL without connecting.
fn shown(text: &str) -> String {
    let url = Url::parse(text).map(|url| format!("{url:?} {} {:?}", url.masked(), url.authority()));
    // The directory of `file:` is the prefix of its keys, which a scratch namespace shows as written.
    let scratch = backend::scratch(text).map(|scratch| (!text.starts_with("file:")).then_some(scratch));
    format!("{url:?} {:?} {:?} {scratch:?}", validate(text), connection_error(text)).to_lowercase()
}

/// Reads all settings of a URL, which `key` does without connecting.
fn validate(text: &str) -> Result<()> {
    let (driver, mut url) = (driver_for(text)?, Url::parse(text)?);
    url.take_core_options(Options::default())?;
    (driver.key)(&url, &Name::new("n")?).map(drop)
}

/// Describes the options that the backend reads from a URL. The description hides the password.
fn options(text: &str) -> Result<String> {
    use backend::{file, memcached, mysql, postgres, redis, s3, zookeeper};
    let (driver, mut url) = (driver_for(text)?, Url::parse(text)?);
    let common = url.take_core_options(Options::default())?;
    let own: Box<dyn std::fmt::Debug> = match driver.name {
        #[cfg(feature = "etcd")]
        "etcd" => Box::new(backend::etcd::EtcdOptions::from_url(url)?),
        "file" => Box::new(file::FileOptions::from_url(url)?),
        #[cfg(feature = "kubernetes")]
        "kubernetes" => Box::new(backend::kubernetes::KubernetesOptions::from_url(url)?),
        "memcached" => Box::new(memcached::MemcachedOptions::from_url(url)?),
        "mysql" => Box::new(mysql::MysqlOptions::from_url(url)?),
        "postgres" => Box::new(postgres::PostgresOptions::from_url(url)?),
        "redis" if url.scheme().ends_with("quorum") => Box::new(redis::QuorumOptions::from_url(url)?),
        "redis" => Box::new(redis::RedisOptions::from_url(url)?),
        "s3" => Box::new(s3::S3Options::from_url(url)?),
        "zookeeper" => Box::new(zookeeper::ZookeeperOptions::from_url(url)?),
        _ => Box::new(validate(text)?),
    };
    Ok(format!("{common:?} {own:?}"))
}

/// Returns a connection error that quotes every setting except the password.
fn connection_error(text: &str) -> Result<Error> {
    let url = Url::parse(text)?;
    let authority = url.authority()?;
    let options = ["label", "prefix", "user", "ca", "password_file"].map(|key| url.option(key));
    let quoted = format!("{:?} {} {} {options:?}", authority.user, authority.servers, authority.path);
    Ok(Error::new(ErrorKind::Unavailable, quoted))
}

fn no_url_causes_a_panic(seeds: Seeds) {
    let examples = drivers().iter().map(|driver| driver.example.into());
    let urls = LOGINS.iter().map(|form| form.replace('$', "pw")).chain(examples).collect();
    let words = &[
        "password=",
        ";pwd=",
        "#insecure",
        "[::1]",
        "tcp(",
        "://",
        "&ttl=",
        "s 1000ms",
        "&port=",
        "&host=",
        "&tls=",
    ];
    seeds.check(3000, damaged(urls, words), |url| drop((shown(&url), options(&url))));
}

fn an_encoded_password_is_hidden_and_changes_nothing_else(seeds: Seeds) {
    let special =
        "% / ? & @ : # = , ; + [ ] $ ! ( ) \\ é 1 12 %41 // password= #insecure".split(' ').chain([" "]);
    let side = || vec(select(special.clone().collect::<Vec<_>>()), 0..3).prop_map(|parts| parts.concat());
    seeds.check(2000, (select(LOGINS), side(), side()), |(form, before, after)| {
        let password = format!("{before}{SECRET}{after}");
        // Encode only what the manual asks for.
        let encode = |text: String, c: char| text.replace(c, &format!("%{:02X}", c as u8));
        let special = if password.contains("password=") { "%/?&@=" } else { "%/?&@" };
        let mut url = form.replace('$', &special.chars().fold(password.clone(), encode));
        if url.ends_with(' ') {
            url.replace_range(url.len() - 1.., "%20");
        }
        let (shown, options) = (shown(&url), options(&url));
        assert!(!format!("{shown} {options:?}").contains(SECRET), "{shown} {options:?}");
        assert_eq!(options.as_ref().ok(), self::options(&form.replace('$', "x")).ok().as_ref());
        let is_accepted =
            LOGINS[..19].contains(&form) && (cfg!(feature = "etcd") || !form.starts_with("etcd"));
        assert!(options.is_ok() || !is_accepted, "{options:?}");
        if options.is_ok() {
            let url = Url::parse(&url).unwrap();
            let in_option =
                ["password", "sentinel_password", "session_token"].iter().find_map(|key| url.option(key));
            assert_eq!(
                in_option.map(String::from).or_else(|| url.authority().unwrap().password),
                Some(password)
            );
        }
    });
}

/// Returns a URL in which a few separators are missing, doubled or wrong, or which was pasted twice.
fn mistyped() -> impl Strategy<Value = String> {
    let one_of = |choices: &'static str| select(choices.split('|').collect::<Vec<_>>());
    let schemes = drivers().iter().flat_map(|driver| driver.schemes).copied();
    let address = (
        select(schemes.chain(["", "sentinel", "jdbc:postgresql", "pigeon"]).collect::<Vec<_>>()),
        one_of("|me@|me:$@|:$@"),
        one_of("db|db:6380|a:1,b:2,c:3|[::1]:1"),
        one_of("|0|app"),
    );
    let query = (
        one_of("|ttl=5s|label=a|prefix=a|user=me|ca=/a|password_file=/a|other=1"),
        one_of("||password=|Password=|PASSWORD=|sentinel_password=|password ="),
        one_of("$|$==|$/$|$@$|$:$|1$|$,$|$?$"),
    );
    let mistakes = (0..4_usize, vec((0..4_usize, one_of("||?|&|,|;|/|//| |#|:|&amp;|%26|\n")), 0..4));
    (address, query, mistakes, prop::bool::weighted(0.1)).prop_map(
        |((scheme, login, hosts, path), (first, key, password), (early, mistakes), is_doubled)| {
            let second = if key.is_empty() { String::new() } else { format!("{key}{password}") };
            let mut parts = [scheme, ":", "/", "/", login, hosts, "/", path, "?", first, "&", &second];
            // Make at most one mistake before the login, because a login that follows a valid address is a valid path.
            for (place, mistake) in mistakes {
                parts[[if is_doubled { 6 } else { early }, 6, 8, 10][place]] = mistake;
            }
            // `db:app,password=a@b` and `db:6380%26password=a@b` are correct URLs, with the user `db` and the host `b`.
            let runs_together = !parts[5..11].concat().contains([',', ';', '&', ' ', '/']);
            let looks_like_login = !login.contains(':')
                && (runs_together && parts[8] != "?" || matches!(parts[5..10], ["db", ":", "app", _, ""]));
            if looks_like_login && password.contains('@') {
                parts[6] = "/";
            }
            parts.concat().replace('$', SECRET).repeat(1 + usize::from(is_doubled))
        },
    )
}

fn no_mistake_reveals_a_password(seeds: Seeds) {
    let accepted = Cell::new(0);
    seeds.check(6000, mistyped(), |url| {
        accepted.set(accepted.get() + usize::from(validate(&url).is_ok()));
        let shown = shown(&url);
        assert!(!shown.contains(SECRET), "{shown}");
    });
    assert!(accepted.get() > 250, "only {} URLs reached a backend", accepted.get());
}

#[test]
fn a_host_that_may_be_the_end_of_a_stray_password_is_hidden() {
    for start in [
        "mysql://me@db:3306;Pwd=",
        "redis://db:6379,pass=",
        "redis://db:,password=",
        "redis://db:${PORT},password=",
        "redis://redis://db:6380,password=",
        "postgres://me@db:/app&password=",
        "postgres://tcp:db,5432;User=me;Password=",
        "postgres://jdbc:postgresql://db/app;password=",
    ] {
        let shown = shown(&format!("{start}a@{SECRET}"));
        assert!(shown.contains("wrong place") && !shown.contains(SECRET), "{start}: {shown}");
    }
}

#[test]
fn the_advice_for_a_list_of_sentinels_hides_a_stray_password() {
    for list in ["sentinel://a:1/0;sentinel://b:1/0$", "sentinel://a:1/0$;sentinel://b:1/0"] {
        let shown = shown(&list.replace('$', &format!(";password=a@{SECRET}")));
        assert!(!shown.contains(SECRET), "{list}: {shown}");
    }
}

#[test]
fn a_correct_url_may_mention_a_password() {
    for url in [
        "redis://me:password=1@db",
        "redis://me:My#Pass=1@db",
        "redis://me:x;pwd=1@db",
        "redis://me:a/password=1@db",
        "redis://me:a/b;pwd=1@db",
        "redis://:x[1],password=y@db",
        "postgres://me@server:password=1@db/app",
        "redis://db?password=a?password=b",
        "redis://db?prefix=password%3D&label=bypass=1",
        "redis://db/0?prefix=app:&label=me@web:1",
        "redis://db/0?label=job:me@web",
        "postgres://me@db/password?password_file=/run/password",
        "postgres://me@db/app?password=a:b@c",
        "zookeeper://db/team@prod",
    ] {
        validate(url).expect(url);
    }
}

#[test]
fn a_url_that_seems_to_have_a_stray_password_works_once_it_is_encoded() {
    for (start, doubtful, end) in [
        ("redis://me:", "1#Pass=2", "@db"),
        ("redis://me:", "a@password=1", "@db"),
        ("redis://db/0?label=", "docker://app:1@sha256:ab", ""),
        ("redis://db/0?prefix=", "a,pass=1:", ""),
        ("postgres://me@db/app?options=", "-c%20app.password=x", ""),
        ("mysql://me@db/app?label=", "reset-password=1", ""),
        ("memcached://db?prefix=", "password=", ""),
        ("zookeeper://db/", "password=1", ""),
        ("zookeeper://db:2181/", "team@prod", ""),
        ("file:///var/", "password=1/a:b@c", ""),
    ] {
        let error = validate(&[start, doubtful, end].concat()).expect_err(doubtful).to_string();
        assert!(error.contains("%40") && !error.contains(doubtful), "{error}");
        validate(&[start, &doubtful.replace('=', "%3D").replace('@', "%40"), end].concat()).expect(doubtful);
    }
}
