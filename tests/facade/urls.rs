//! However a URL is pasted or mistyped, its password appears in no error and in no displayed URL.

use std::time::Duration;

use fastrand::Rng;
use polylock::{
    Error, ErrorKind, Name, Options, Result,
    backend::{self, Login, Url, driver_for, drivers},
};

const SECRET: &str = "s3cr3t";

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

/// Returns what remains of a connection error that quotes every setting except the password.
fn connection_error(text: &str) -> Result<Error> {
    let mut url = Url::parse(text)?;
    let authority = url.authority()?;
    let options = ["label", "prefix", "user", "ca", "password_file"].map(|key| url.option(key));
    let quoted = format!("{:?} {} {} {options:?}", authority.user, authority.servers, authority.path);
    let login = Login::new(Duration::ZERO).read(&mut url, &authority, &[])?;
    Ok(login.redact(Error::new(ErrorKind::Unavailable, quoted)))
}

/// Builds a URL in which a few separators are missing, doubled or wrong, or which was pasted twice.
fn mistyped(scheme: &str, random: &mut Rng) -> String {
    let mut pick = |choices: &'static str| random.choice(choices.split('|').collect::<Vec<_>>()).unwrap();
    let password = pick("$|$==|$/$|$@$|$:$|1$|$,$|$?$").replace('$', SECRET);
    let login = pick("|me@|me:$@|:$@").replace('$', SECRET);
    let option = format!("{}={password}", pick("password|Password|PASSWORD|sentinel_password|password "));
    let mut parts = vec![scheme, ":", "/", "/", &login, pick("db|db:6380|a:1,b:2,c:3|[::1]:1")];
    parts.extend([
        "/",
        pick("|0|app"),
        "?",
        pick("|ttl=5s|label=a|prefix=a|user=me|ca=/a|password_file=/a|other=1"),
    ]);
    parts.extend(["&", if pick("with|with|without") == "with" { &option } else { "" }]);
    // Make at most one mistake before the login, because a login that follows a valid address is a valid path.
    let (places, copies) =
        if random.usize(..10) == 0 { (vec![6, 8, 10], 2) } else { (vec![random.usize(..4), 6, 8, 10], 1) };
    for _ in 0..random.usize(..4) {
        let index = places[random.usize(..places.len())];
        parts[index] =
            ["", "", "?", "&", ",", ";", "/", "//", " ", "#", ":", "&amp;", "%26", "\n"][random.usize(..14)];
    }
    // `db:app,password=a@b` is a correct URL, with the user `db` and the host `b`.
    let looks_like_login =
        !login.contains(':') && matches!(parts[5..10], ["db", ":", "app", between, ""] if between != "?");
    if looks_like_login && password.contains('@') {
        parts[6] = "/";
    }
    parts.concat().repeat(copies)
}

#[test]
fn no_mistake_in_a_url_reveals_its_password() {
    let (mut random, mut accepted, mut leaks) = (Rng::with_seed(1), 0, Vec::new());
    let schemes = drivers().iter().flat_map(|driver| driver.schemes);
    for scheme in schemes.chain(&["", "sentinel", "jdbc:postgresql", "pigeon"]) {
        for _ in 0..300 {
            let url = mistyped(scheme, &mut random);
            accepted += usize::from(validate(&url).is_ok());
            leaks.extend(Some(shown(&url)).filter(|shown| shown.contains(SECRET)).map(|shown| (url, shown)));
        }
    }
    assert!(leaks.is_empty(), "{} leaks, such as {:#?}", leaks.len(), &leaks[..leaks.len().min(10)]);
    assert!(accepted > 500, "only {accepted} URLs reached a backend");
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
        "redis://me:1#Pass=2@db",
        "redis://me:a@password=1@db",
        "redis://me:1/password=1@db",
        "redis://db/0?label=docker://app:1@sha256:ab",
        "redis://db/0?prefix=a,pass=1:",
        "postgres://me@db/app?options=-c%20app.password=x",
        "mysql://me@db/app?label=reset-password=1",
        "memcached://db?prefix=password=",
        "zookeeper://db/password=1",
        "zookeeper://db/team@prod",
        "file:///var/password=1/a:b@c",
    ] {
        validate(url).expect(url);
    }
}

#[test]
fn the_url_of_a_scratch_namespace_hides_a_stray_password_too() {
    let scratch = backend::scratch(&format!("redis://db:1?prefix=a?pwd={SECRET}%40b")).unwrap();
    validate(&scratch.url()).unwrap();
    assert!(scratch.url().contains(SECRET) && !shown(&scratch.url()).contains(SECRET));
}
