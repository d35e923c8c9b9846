use lock_conformance::{
    Server,
    servers::{PgBouncer, Postgres},
};

use super::{BENCH, CHECK, RUN, SHORT_SUITE, expect, expect_complete_bench, expect_refusals};
use crate::support::{TestDir, hold_at, polylock, text, until};

const PUBLISHED: &str = "the publication \"changes\"";

fn count(server: &Postgres, rows: &str) -> u32 {
    server.sql(&format!("SELECT count(*) FROM {rows}")).unwrap().trim().parse().unwrap()
}

fn our_tables(server: &Postgres) -> u32 {
    count(server, "pg_tables WHERE schemaname LIKE 'polylock%'")
}

fn create_schema(server: &Postgres) {
    let output = polylock().args(["schema", "--url", &server.url(None)]).output().unwrap();
    server.sql(&format!("SET ROLE locks; {}", text(&output.stdout))).unwrap();
}

#[track_caller]
fn expect_no_tool_to_create_tables(server: &Postgres) {
    for (tool, exit) in [(RUN, 64), (CHECK, 1), (SHORT_SUITE, 64), (BENCH, 1)] {
        expect(tool, &server.url(None), exit, &[PUBLISHED, "another database"]);
        assert_eq!(our_tables(server), 0, "{tool}");
    }
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn no_client_stops_a_subscriber_and_the_advised_setup_works() {
    let source = Postgres::start(&["wal_level=logical"]).unwrap();
    let copy = Postgres::start(&["wal_retrieve_retry_interval=100ms"]).unwrap();
    source.sql("CREATE TABLE orders (id int); CREATE PUBLICATION changes FOR ALL TABLES").unwrap();
    copy.sql("CREATE TABLE orders (id int)").unwrap();
    let (folder, port) = (source.socket_folder().display(), source.address().port());
    let connection = format!("host={folder} port={port} user=postgres dbname=locks");
    copy.sql(&format!("CREATE SUBSCRIPTION s CONNECTION '{connection}' PUBLICATION changes")).unwrap();
    let replicates = |id| {
        source.sql(&format!("INSERT INTO orders VALUES ({id})")).unwrap();
        until("the row has arrived", || count(&copy, "orders") == id);
    };
    replicates(1);
    expect_no_tool_to_create_tables(&source);
    replicates(2);

    let url = source.url(None);
    create_schema(&copy);
    create_schema(&source);
    assert_eq!(expect(RUN, &url, 0, &[]), "");
    replicates(3);
    expect(CHECK, &url, 0, &[&format!("risk: {PUBLISHED}")]);

    copy.sql("ALTER SUBSCRIPTION s REFRESH PUBLICATION").unwrap();
    expect(CHECK, &copy.url(None), 1, &["the subscription \"s\""]);
    replicates(4);
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_publication_of_the_schema_is_noticed_whenever_a_table_is_missing() {
    let server = Postgres::start(&[]).unwrap();
    let url = server.url(None);
    server.sql("CREATE SCHEMA polylock AUTHORIZATION locks").unwrap();
    server.sql("CREATE PUBLICATION changes FOR TABLES IN SCHEMA polylock").unwrap();
    expect(CHECK, &url, 1, &[PUBLISHED]);
    expect(SHORT_SUITE, &url, 0, &[]);
    assert_eq!(our_tables(&server), 0);

    create_schema(&server);
    server.sql("DROP TABLE polylock.shared_claims CASCADE").unwrap();
    expect("run a --shared --url URL -- true", &url, 64, &[PUBLISHED]);
    server.sql("DROP TABLE polylock.records").unwrap();
    expect(CHECK, &url, 1, &[PUBLISHED]);
    assert_eq!(our_tables(&server), 3);
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn an_event_trigger_that_publishes_new_tables_is_noticed() {
    let server = Postgres::start(&[]).unwrap();
    let trigger = "
        CREATE PUBLICATION changes;
        CREATE FUNCTION publish() RETURNS event_trigger SECURITY DEFINER LANGUAGE plpgsql AS $$
        DECLARE name text;
        BEGIN
            FOR name IN SELECT object_identity FROM pg_event_trigger_ddl_commands() WHERE command_tag = 'CREATE TABLE'
            LOOP EXECUTE 'ALTER PUBLICATION changes ADD TABLE ' || name; END LOOP;
        END $$;
        CREATE EVENT TRIGGER publish ON ddl_command_end EXECUTE FUNCTION publish()";
    server.sql(trigger).unwrap();
    expect_no_tool_to_create_tables(&server);
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn the_documented_permission_is_needed_and_enough() {
    let server = Postgres::start(&[]).unwrap();
    server.sql("ALTER DATABASE locks OWNER TO postgres").unwrap();
    // A publication of the application's own tables is no obstacle.
    server.sql("CREATE TABLE orders (id int); CREATE PUBLICATION changes FOR TABLE orders").unwrap();
    expect_refusals(&server.url(None), "GRANT CREATE ON DATABASE");
    server.sql("GRANT CREATE ON DATABASE locks TO locks").unwrap();
    expect(SHORT_SUITE, &server.url(None), 0, &[]);
    expect_complete_bench(&server.url(None));
    assert_eq!(our_tables(&server), 0);

    expect(RUN, &server.url(None), 0, &[]);
    server.sql("REVOKE SELECT ON pg_publication, pg_subscription_rel FROM PUBLIC").unwrap();
    expect(RUN, &server.url(None), 0, &[]);
    expect(CHECK, &server.url(None), 0, &[]);
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn the_benchmark_leaves_nothing_in_the_sessions_of_a_pooler() {
    let pooler = PgBouncer::start().unwrap();
    let with_listen = pooler.url(None);
    for url in [&with_listen, with_listen.split("&listen").next().unwrap()] {
        let said = expect(&format!("{BENCH} --peers --json -"), url, 0, &["need a session were skipped"]);
        assert_eq!(said.matches("it needs a server session of its own").count(), 3, "{said}");
        assert_eq!(count(&pooler.server, "pg_locks WHERE locktype = 'advisory'"), 0);
        assert_eq!(our_tables(&pooler.server), 0);
    }
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_pooler_in_statement_mode_needs_the_schema_beforehand() {
    let pooler = PgBouncer::start().unwrap();
    let url = format!("postgres://locks@{}/by_statement", pooler.address());
    expect(RUN, &url, 69, &["statement mode", "`polylock schema`"]);
    expect(SHORT_SUITE, &url, 69, &["statement mode", "the server itself"]);
    create_schema(&pooler.server);
    expect(CHECK, &url, 0, &[]);
}

/// PostgreSQL stands in for CockroachDB: it reports that version, and lacks a function that the setup calls.
#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn cockroachdb_is_named_when_it_fails() {
    let server = Postgres::start(&[]).unwrap();
    server.sql("ALTER FUNCTION pg_advisory_xact_lock(bigint) RENAME TO gone").unwrap();
    assert!(!expect(RUN, &server.url(None), 69, &["42883"]).contains("CockroachDB"));
    server.sql("ALTER FUNCTION version() RENAME TO real_version").unwrap();
    server.sql("CREATE FUNCTION version() RETURNS text RETURN 'CockroachDB CCL v25.2.0'").unwrap();
    for (line, exit) in [(RUN, 69), (CHECK, 1), (SHORT_SUITE, 69), (BENCH, 1)] {
        expect(line, &server.url(None), exit, &["the server is CockroachDB", "42883"]);
    }
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn status_shows_the_holder_to_a_user_who_may_not_read_histories() {
    let (server, dir) = (Postgres::start(&[]).unwrap(), TestDir::new());
    let url = server.url(None);
    let _holder = hold_at(&url, &dir, "import");
    server.sql("REVOKE ALL ON polylock.records FROM locks").unwrap();
    for line in ["status --url URL", "status import --url URL"] {
        expect(line, &url, 0, &["import: held by", "history unknown"]);
    }
    expect("status --json --url URL", &url, 0, &["fencing_token", "history_error"]);
    for line in ["status import --done-within 1h --url URL", "jobs --url URL"] {
        expect(line, &url, 69, &["permission denied"]);
    }
}

#[test]
#[ignore = "needs a server: run `cargo xtask test`"]
fn a_holder_reports_dropped_tables() {
    let server = Postgres::start(&[]).unwrap();
    super::expect_warning_after(&server.url(None), || {
        drop(server.sql("DROP SCHEMA polylock CASCADE").unwrap())
    });
}
