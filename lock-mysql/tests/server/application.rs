//! Tests the resources that locks share with an application: the options of its pool, and its transactions.

use lock_core::{
    ErrorKind, Guard, Locks, Options, Result,
    backend::{Backend, Renewal},
};
use lock_mysql::{Fence, MysqlBackend, MysqlOptions};
use sqlx::{
    MySqlPool,
    mysql::{MySqlConnectOptions, MySqlPoolOptions, MySqlSslMode},
};

use crate::support::{Kind, Server, TIMEOUT, claim, held, until_answered};

/// The grant that the README recommends for fenced transactions.
const FOR_FENCES: &str = "GRANT SELECT, INSERT, UPDATE, DELETE ON app.polylock_fence TO 'locks'@'%';";

fn login(server: &Server, user: &str) -> MySqlConnectOptions {
    let login = MySqlConnectOptions::new().host("127.0.0.1").port(server.port).database("app");
    login.username(user).password("s3cr3t").ssl_mode(MySqlSslMode::Disabled)
}

on_both!(renewals_use_the_password_that_the_pool_has_now);
async fn renewals_use_the_password_that_the_pool_has_now(kind: Kind) {
    let server = Server::start(kind, &[]);
    let login = login(&server, "others");
    let pool = MySqlPoolOptions::new().connect_with(login.clone()).await.unwrap();
    let backend = MysqlBackend::connect(MysqlOptions::from_pool(pool.clone())).await.unwrap();
    let ours = claim("a");
    held(&backend, &ours).await;
    server.sql("ALTER USER 'others'@'127.0.0.1' IDENTIFIED BY 'new'");
    pool.set_connect_options(login.password("new"));
    for session in server.sessions(|session| session.user == "others") {
        server.sql(&format!("KILL {}", session.id));
    }
    assert!(matches!(until_answered(|| backend.renew(&ours)).await, Renewal::Kept(_)));
}

on_both!(an_earlier_holder_may_not_write_any_more);
async fn an_earlier_holder_may_not_write_any_more(kind: Kind) {
    let server = Server::start(kind, &[]);
    let lock = async || {
        let options = Options::default().with_ttl(4 * TIMEOUT);
        Locks::with_options(server.backend().await, options).unwrap().lock("balance").unwrap()
    };
    let first = lock().await.acquire().await.unwrap();
    server
        .sql("CREATE TABLE balance AS SELECT 0 AS amount; GRANT ALL ON app.balance TO 'others'@'127.0.0.1'");
    server.sql("REVOKE ALL ON app.* FROM 'others'@'127.0.0.1'");
    assert!(include_str!("../../README.md").contains(FOR_FENCES), "the README has another grant");
    server.sql(&FOR_FENCES.replace("'locks'@'%'", "'others'@'127.0.0.1'"));
    let pool = MySqlPoolOptions::new().connect_with(login(&server, "others")).await.unwrap();

    write(&pool, &first, 1).await.unwrap();
    // The first holder is stopped for longer than its lease, in the middle of a transaction.
    let mut late = pool.begin().await.unwrap();
    sqlx::query("SELECT amount FROM balance").execute(&mut *late).await.unwrap();
    server.sql("UPDATE polylock SET deadline = '1970-01-01' WHERE name = 'balance'");
    let second = lock().await.acquire().await.unwrap();
    write(&pool, &first, 2).await.expect("nobody else has written");
    write(&pool, &second, 3).await.unwrap();
    let error = first.fence(&mut late).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    late.rollback().await.unwrap();
    let error = write(&pool, &first, 4).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Lost, "{error}");
    write(&pool, &second, 5).await.unwrap();
    assert_eq!(server.sql("SELECT amount FROM balance").trim(), "5");

    server.sql("DROP TABLE polylock_fence");
    let error = write(&pool, &second, 6).await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::InvalidInput, "{error}");
}

/// Snapshot isolation is the default since MariaDB 11.6.
#[tokio::test]
async fn with_snapshot_isolation_only_an_earlier_holder_has_lost_its_lock() {
    let server = Server::start(Kind::MariaDb, &["--innodb-snapshot-isolation=ON"]);
    server.sql(&(server.options().migration() + "CREATE TABLE balance AS SELECT 0 AS amount"));
    let options = Options::default().with_ttl(4 * TIMEOUT).with_request_timeout(TIMEOUT);
    let lock = Locks::with_options(server.backend().await, options).unwrap().lock("balance").unwrap();
    let first = lock.acquire().await.unwrap();
    server.sql("UPDATE polylock SET deadline = '1970-01-01'");
    let second = lock.acquire().await.unwrap();
    let pool = MySqlPoolOptions::new().connect_with(login(&server, "others")).await.unwrap();
    for (reader, writer, expected) in
        [(&second, &first, ErrorKind::Unavailable), (&first, &second, ErrorKind::Lost)]
    {
        let mut stale = pool.begin().await.unwrap();
        sqlx::query("SELECT amount FROM balance").execute(&mut *stale).await.unwrap();
        write(&pool, writer, 1).await.unwrap();
        let error = reader.fence(&mut stale).await.unwrap_err();
        assert_eq!(error.kind(), expected, "{error}");
    }
}

async fn write(pool: &MySqlPool, guard: &Guard, amount: i32) -> Result<()> {
    let mut transaction = pool.begin().await.unwrap();
    guard.fence(&mut transaction).await?;
    let write = sqlx::query("UPDATE balance SET amount = ?").bind(amount);
    write.execute(&mut *transaction).await.unwrap();
    transaction.commit().await.unwrap();
    Ok(())
}
