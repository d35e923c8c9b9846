//! A sample is a dump of the tables, with their rows.

use lock_conformance::{Server, servers::Mysql};

use crate::{
    lock::Lock,
    sample::{FREE, HELD, Sample, check_history, check_job},
    side_by_side::check_sharing,
    version::Version::Current,
};

/// The first statement of the conversion. Running it alone simulates a client that was interrupted while converting.
const FIRST_STEP: &str = "ALTER TABLE polylock ADD used DATE NOT NULL DEFAULT '9999-12-31', \
    ADD nonce CHAR(16) CHARACTER SET ascii COLLATE ascii_bin NULL, ADD called BIGINT UNSIGNED NULL, \
    COMMENT='polylock, between formats 1 and 2'";

#[test]
fn the_tables_of_all_releases_open_on_mariadb() {
    check_samples(&Mysql::mariadb(&[]).unwrap());
}

/// Runs all checks on one server, because starting a server takes longer than the checks.
fn check_samples(server: &Mysql) {
    the_tables_of_0_1_2_open(server);
    the_tables_of_0_1_1_open(server);
    the_tables_of_0_1_0_are_converted(server);
    many_clients_convert_at_once(server);
    an_interrupted_conversion_is_completed(server);
    a_user_who_may_not_convert_gets_the_statements(server);
    nothing_is_converted_beside_a_foreign_table(server);
}

fn the_tables_of_0_1_2_open(server: &Mysql) {
    let database = Database::new(server, "v0_1_2");
    let sample = database.restore("0.1.2/mysql.sql");
    database.sql("UPDATE polylock_record SET written = UTC_TIMESTAMP()");
    let lease_shares_until = |time: &str| {
        database.sql(&format!(
            "UPDATE polylock_share SET deadline = {time};
             UPDATE polylock SET deadline = {time} WHERE label = 'shared'"
        ));
    };
    lease_shares_until("UTC_TIMESTAMP() + INTERVAL 1 HOUR");
    sample.check_shares(&database.url(), || lease_shares_until("'1970-01-01'"));
    database.check_locks(&sample);
    check_history(&database.url());
    check_job(&database.url());
}

fn the_tables_of_0_1_1_open(server: &Mysql) {
    let database = Database::new(server, "v0_1_1");
    let sample = database.restore("0.1.1/mysql.sql");
    database.sql("UPDATE polylock_record SET written = UTC_TIMESTAMP()");
    database.check_locks(&sample);
    check_job(&database.url());
    check_sharing(&database.url());
}

fn the_tables_of_0_1_0_are_converted(server: &Mysql) {
    let database = Database::new(server, "v0_1_0");
    database.check_locks(&database.restore("0.1.0/mysql.sql"));
    database.assert_converted();
    let kept = database.sql("SELECT COUNT(*) FROM polylock WHERE name = 'report'");
    assert_eq!(kept.trim(), "1", "the row of a free lock was deleted as unused");
}

fn many_clients_convert_at_once(server: &Mysql) {
    let database = Database::new(server, "at_once");
    let sample = database.restore("0.1.0/mysql.sql");
    let lock = Lock::new(&database.url(), FREE);
    let runs = [(); 8].map(|()| lock.start(Current, &["--wait"]));
    runs.iter().for_each(|run| run.end_job());
    runs.into_iter().for_each(|run| run.succeeds());
    assert!(lock.check_history()[0] > sample.token(FREE));
    database.assert_converted();
}

fn an_interrupted_conversion_is_completed(server: &Mysql) {
    let database = Database::new(server, "interrupted");
    let sample = database.restore("0.1.0/mysql.sql");
    database.sql(FIRST_STEP);
    database.check_locks(&sample);
    database.assert_converted();
}

fn a_user_who_may_not_convert_gets_the_statements(server: &Mysql) {
    let database = Database::new(server, "restricted");
    let sample = database.restore("0.1.0/mysql.sql");
    database.sql("REVOKE CREATE, ALTER ON restricted.* FROM restricted@'127.0.0.1'");
    let error = Lock::new(&database.url(), HELD).refusal(Current);
    let (_, remedy) = error.split_once("run the SQL from `polylock schema`, and then: ").expect(&error);

    let schema = Current.command().args(["schema", "--url", &database.url()]).output().unwrap();
    database.sql(str::from_utf8(&schema.stdout).unwrap());
    database.sql(remedy.lines().next().unwrap());
    database.check_locks(&sample);
    database.sql("GRANT CREATE ON restricted.* TO restricted@'127.0.0.1'");
    database.assert_converted();
}

fn nothing_is_converted_beside_a_foreign_table(server: &Mysql) {
    let database = Database::new(server, "mixed");
    database.restore("0.1.0/mysql.sql");
    database.sql("DROP TABLE polylock_queue; CREATE TABLE polylock_queue (name INT, deadline INT)");
    let before = database.sql("SHOW CREATE TABLE polylock; SHOW CREATE TABLE polylock_queue");
    let error = Lock::new(&database.url(), FREE).refusal(Current);
    assert!(error.contains("another program"), "{error}");
    assert_eq!(database.sql("SHOW CREATE TABLE polylock; SHOW CREATE TABLE polylock_queue"), before);
}

/// A database, and a user with the same name. The user has no password, because the releases differ in how they send
/// passwords.
struct Database<'a> {
    server: &'a Mysql,
    name: &'a str,
}

impl<'a> Database<'a> {
    fn new(server: &'a Mysql, name: &'a str) -> Self {
        let user = format!("{name}@'127.0.0.1'");
        server
            .sql(&format!(
                "CREATE DATABASE {name} CHARSET latin1; CREATE USER {user}; GRANT ALL ON {name}.* TO {user}"
            ))
            .unwrap();
        Self { server, name }
    }

    fn url(&self) -> String {
        format!("mysql://{0}@{1}/{0}?connect_timeout=30s", self.name, self.server.wire().unwrap())
    }

    fn sql(&self, text: &str) -> String {
        self.server.sql(&format!("USE {};\n{text}", self.name)).unwrap()
    }

    fn restore(&self, file: &str) -> Sample {
        let sample = Sample::read(file);
        self.sql(sample.text());
        self.sql("UPDATE polylock SET deadline = UTC_TIMESTAMP() + INTERVAL 1 HOUR WHERE name = 'backup'");
        self.sql("UPDATE polylock_queue SET deadline = '1970-01-01'");
        sample
    }

    fn check_locks(&self, sample: &Sample) {
        sample.check_locks(&self.url(), || drop(self.sql("UPDATE polylock SET deadline = '1970-01-01'")));
    }

    /// Checks that the tables are the same as those that this version creates.
    fn assert_converted(&self) {
        Lock::new(&(self.url() + "&table=fresh"), FREE).take(Current);
        let show =
            "SHOW CREATE TABLE polylock; SHOW CREATE TABLE polylock_queue; SHOW CREATE TABLE polylock_fence";
        assert_eq!(self.sql(show), self.sql(&show.replace("polylock", "fresh")).replace("fresh", "polylock"));
    }
}

mod full {
    use super::*;
    use crate::{
        side_by_side::{check_cleanup, check_everything, check_readers, follows, waits_through_renewals},
        version::{V0_1_0, V0_1_1, V0_1_4, Version, test_each_release},
    };

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn the_tables_of_all_releases_open_on_oracle() {
        let program = Mysql::find_oracle().expect("Oracle's mysqld is missing; set POLYLOCK_MYSQLD");
        check_samples(&Mysql::oracle(program, &[]).unwrap());
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn v0_1_4_gets_larger_tokens_after_an_early_cleanup() {
        let server = Mysql::mariadb(&[]).unwrap();
        let database = Database::new(&server, "app");
        check_cleanup(V0_1_4, &database.url(), ["polylock", "fence"], |text| database.sql(text));
    }

    test_each_release!(runs_beside_this_version, v0_1_1);

    fn runs_beside_this_version(release: Version) {
        let server = Mysql::mariadb(&["--max-connections=300"]).unwrap();
        check_everything(release, &urls(&server));
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn a_writer_of_0_1_1_takes_turns_with_readers() {
        let server = Mysql::mariadb(&[]).unwrap();
        let url = Database::new(&server, "app").url();
        Lock::new(&url, FREE).take(V0_1_1);
        check_readers(V0_1_1, &url);
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn this_version_follows_0_1_0() {
        let server = Mysql::mariadb(&[]).unwrap();
        for url in urls(&server) {
            follows(&url, V0_1_0, Current);
        }
    }

    #[test]
    #[ignore = "slow: run `cargo xtask test --full`"]
    fn v0_1_0_keeps_its_lock_through_the_conversion_and_goes_on_beside_0_1_1() {
        let server = Mysql::mariadb(&[]).unwrap();
        let url = Database::new(&server, "app").url();
        waits_through_renewals(&url, V0_1_0, Current);
        let lock = Lock::new(&url, FREE);
        let holder = lock.hold(Current, &[]);
        lock.assert_busy(V0_1_0);
        lock.assert_busy(V0_1_1);
        holder.succeeds();
        lock.take(V0_1_0);
        lock.take(V0_1_1);
        lock.check_history();
    }

    fn urls(server: &Mysql) -> [String; 2] {
        let url = Database::new(server, "app").url();
        [url.clone(), url + "&table=other"]
    }
}
