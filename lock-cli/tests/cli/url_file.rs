//! The URL as people save it, in a file or a variable.

use std::{fs, process::Output};

use crate::support::{Process, Redis, TestDir, code, polylock, text, until};

/// Runs `polylock key` with a URL file that has these contents. The key shows which URL was read, and needs no server.
fn key_with(dir: &TestDir, contents: &[u8]) -> Output {
    fs::write(dir.path("url"), contents).unwrap();
    polylock().args(["key", "n", "--url-file", "url"]).current_dir(dir.path("")).output().unwrap()
}

#[test]
fn a_url_file_is_read_however_it_was_saved() {
    let dir = TestDir::new();
    for (contents, directory) in [
        (&b"\xef\xbb\xbffile:///a\r\n"[..], "/a/"),
        (b"# f\xfcr alle\n\n  \"file:///a\"  # ours\n", "/a/"),
        (b"# ours\rfile:///a\r", "/a/"),
        (b"POLYLOCK_URL=file:///a?ttl=10s", "/a/"),
        (b"OTHER=\"x y\"\nexport POLYLOCK_URL = 'file:///$a'\n", "/$a/"),
        (b"# ours\nexport DATABASE_URL=\"file:///a\"\r\n", "/a/"),
        (b"REDIS_URL=file:///b\nPOLYLOCK_URL=file:///a\n", "/a/"),
        (b"file:///a=b#'$c'\n", "/a=b#'$c'/"),
    ] {
        let output = key_with(&dir, contents);
        assert!(text(&output.stdout).starts_with(directory), "{}: {output:?}", contents.escape_ascii());
    }
}

#[test]
fn an_error_names_the_file_and_the_line_but_no_password() {
    let dir = TestDir::new();
    for (contents, expected) in [
        (&b"redis://:s3cr3t@a\nredis://b\n"[..], "url, line 2: the file must contain one URL, and line 1"),
        (
            b"\nREDIS_URL=redis://:s3cr3t@a\nKEY=s3cr3t",
            "several variables: REDIS_URL (line 2), KEY (line 3);",
        ),
        (b"s3cr3t==\nA=b", "several variables: line 1, A (line 2);"),
        (b"REDIS_URL=redis://:$s3cr3t@a", "url, line 1: variables are not expanded"),
        (b"PASSWORD=s3cr3t:x", "url, line 1: this variable has no URL"),
        (b"redis://:my s3cr3t@a", "url, line 1: expected one URL without spaces"),
        (b"\"redis://:s3cr3t@a", "url, line 1: the quote"),
        (b"POLYLOCK_URL=\"redis://:$s3cr3t@a\"", "url, line 1: variables are not expanded"),
        (b"POLYLOCK_URL=", "url, line 1: the URL is empty"),
        (b"redis://:s3cr3t\xfc@a", "url, line 1: the line is not UTF-8"),
        (b"#\npigeon://:s3cr3t@a", "url, line 2 (--url-file): unknown URL scheme"),
        (b"#\nredis://:s3cr3t@a:port", "url, line 2 (--url-file): invalid redis URL"),
        (b"\xff\xfer\0e\0", "save the file as UTF-8"),
        (b"# s3cr3t\n", "url contains no URL"),
    ] {
        let output = key_with(&dir, contents);
        let errors = text(&output.stderr);
        assert!(code(&output) == 64 && errors.contains(expected), "{expected}: {output:?}");
        assert!(!errors.contains("s3cr3t"), "{errors}");
    }
}

#[test]
fn a_file_has_at_most_64_kib() {
    let (dir, mut contents) = (TestDir::new(), b"file:///a".to_vec());
    contents.resize(64 * 1024, b'\n');
    assert_eq!(code(&key_with(&dir, &contents)), 0);
    contents.push(b'\n');
    let output = key_with(&dir, &contents);
    assert!(code(&output) == 64 && text(&output.stderr).contains("larger than 64 KiB"), "{output:?}");
}

#[test]
fn a_variable_loses_the_white_space_around_it() {
    let key = |url| polylock().args(["key", "n"]).env("POLYLOCK_URL", url).output().unwrap();
    for url in ["redis://host:6379\r", " redis://host:6379"] {
        let output = key(url);
        assert_eq!((code(&output), &output.stdout), (0, &key("redis://host:6379").stdout), "{output:?}");
        assert_eq!(text(&output.stderr), "");
    }
    assert!(text(&key("\"redis://host\"").stderr).contains("without quotes"));
    assert!(text(&key("\n").stderr).contains("POLYLOCK_URL is empty"));
    assert_eq!(text(&key("file:///a\r\n").stdout), "/a/n.lock\n");
    assert_eq!(text(&key("file:///a%0D%0A").stdout), "/a\r\n/n.lock\n");
    assert!(text(&key("file:///a\rb").stderr).contains("control character"));
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_running_job_follows_a_new_password_in_the_file_but_not_a_new_database() {
    let (dir, redis) = (TestDir::new(), Redis::start());
    let rotate = |password: &str, database: u8| {
        let url = redis.url().replace("//", &format!("//app:{password}@"));
        fs::write(dir.path("url"), format!("{url}/{database}")).unwrap();
        redis.ask(&format!("ACL SETUSER app on resetpass >{password} ~* &* +@all"));
        redis.ask("CLIENT KILL USER app");
    };
    let keeps_running = || {
        let before = dir.read("runs").len();
        until("the job runs twice more", || dir.read("runs").len() >= before + 2);
    };
    rotate("s3cr3t-1", 1);
    let arguments =
        ["run", "n", "--url-file=url", "--schedule=* * * * * *", "--repeat", "--", "sh", "-c", "echo >>runs"];
    let job = Process::start(polylock().args(arguments).current_dir(dir.path("")));
    keeps_running();
    rotate("s3cr3t-2", 1);
    keeps_running();
    rotate("s3cr3t-2", 2);
    job.says("a restart is needed");
    keeps_running();
    assert!(!redis.ask("INFO keyspace").contains("db2:"));
    assert!(!job.errors().contains("s3cr3t"), "{}", job.errors());
}
