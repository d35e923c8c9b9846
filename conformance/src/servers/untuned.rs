//! Servers with their default settings, apart from addresses, paths and a user.

use std::{
    fs::{self, File},
    io,
    net::{SocketAddr, TcpStream},
    path::Path,
    process::Command,
    time::Duration,
};

use super::{
    ServerProcess, conda_program, exchange, free_address, on_free_ports, output_of,
    postgres::programs::{as_server, give_to_server, server},
    zookeeper::{self, JARS},
};
use crate::process::guarded;

/// A server as a user would first start it. All other test servers are tuned. This is not public API.
#[derive(Debug)]
pub struct Untuned {
    /// The URL of the server, without any option.
    pub url: String,
    _process: ServerProcess,
}

impl Untuned {
    /// Starts `redis`, `etcd`, `zookeeper`, `mariadb`, `mysql`, `postgres` or `memcached`.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started. The error includes the end of its log.
    pub fn start(name: &'static str) -> io::Result<Self> {
        let start = match name {
            "redis" => redis,
            "etcd" => etcd,
            "zookeeper" => zookeeper,
            "mariadb" => mariadb,
            "mysql" => mysql,
            "postgres" => postgres,
            "memcached" => memcached,
            _ => return Err(io::Error::other(format!("there is no server called {name}"))),
        };
        on_free_ports(|| {
            let process = ServerProcess::new(name)?;
            Ok(Self { url: start(&process, free_address()?)?, _process: process })
        })
    }
}

fn redis(process: &ServerProcess, address: SocketAddr) -> io::Result<String> {
    let mut command = guarded("redis-server");
    command
        .args(["--bind", "127.0.0.1", "--port", &address.port().to_string(), "--dir"])
        .arg(process.folder());
    process.start(command, || answers(address, "PING\r\nQUIT\r\n", "PONG"))?;
    Ok(format!("redis://{address}"))
}

fn etcd(process: &ServerProcess, address: SocketAddr) -> io::Result<String> {
    let (clients, peers) = (format!("http://{address}"), format!("http://{}", free_address()?));
    let mut command = guarded("etcd");
    command.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients]);
    command.args(["--listen-peer-urls", &peers, "--initial-advertise-peer-urls", &peers]);
    command.args(["--initial-cluster", &format!("default={peers}"), "--data-dir"]).arg(process.data());
    process.start(command, || answers(address, "GET /health HTTP/1.0\r\n\r\n", r#""true""#))?;
    Ok(format!("etcd://{address}"))
}

fn zookeeper(process: &ServerProcess, address: SocketAddr) -> io::Result<String> {
    // This is `zoo_sample.cfg`, without the admin server, which would listen on a fixed port.
    let settings = format!(
        "tickTime=2000\ninitLimit=10\nsyncLimit=5\ndataDir={}\nclientPort={}\nclientPortAddress=127.0.0.1\n\
         admin.enableServer=false\n",
        process.data().display(),
        address.port()
    );
    let file = process.folder().join("zoo.cfg");
    fs::write(&file, settings)?;
    let mut command = guarded("java");
    command.args(["-XX:-UsePerfData", "-cp", &JARS.join(":"), zookeeper::MAIN_CLASS]).arg(file);
    process.start(command, || answers(address, "srvr", "Mode:"))?;
    Ok(format!("zookeeper://{address}/locks"))
}

fn mariadb(process: &ServerProcess, address: SocketAddr) -> io::Result<String> {
    let mut initialize = Command::new("mariadb-install-db");
    initialize.args(["--no-defaults", "--skip-test-db"]);
    start_mysqld(process, address, initialize, "mariadbd".as_ref())
}

fn mysql(process: &ServerProcess, address: SocketAddr) -> io::Result<String> {
    let program = conda_program("POLYLOCK_MYSQL_8_4", "mysql-8.4", "mysqld")?;
    let mut initialize = Command::new(&program);
    initialize.args(["--no-defaults", "--initialize-insecure"]);
    start_mysqld(process, address, initialize, &program)
}

fn start_mysqld(
    process: &ServerProcess,
    address: SocketAddr,
    mut initialize: Command,
    program: &Path,
) -> io::Result<String> {
    let path = |option: &str, name: &str| format!("--{option}={}", process.folder().join(name).display());
    output_of(initialize.args(["--user=root", &path("datadir", "data")]).env("TMPDIR", process.folder()))?;
    let user =
        "CREATE DATABASE locks;\nCREATE USER locks IDENTIFIED BY 'secret';\nGRANT ALL ON locks.* TO locks;\n";
    fs::write(process.folder().join("init.sql"), user)?;
    let mut command = guarded(program);
    // The X plugin would listen on a fixed port of every interface.
    command.args(["--no-defaults", "--user=root", "--loose-mysqlx=OFF", "--bind-address=127.0.0.1"]);
    command.arg(format!("--port={}", address.port())).args([path("datadir", "data"), path("tmpdir", "")]);
    command.args([path("socket", "socket"), path("pid-file", "pid"), path("init-file", "init.sql")]);
    process.start(command, || process.log().contains("ready for connections"))?;
    Ok(format!("mysql://locks:secret@{address}/locks"))
}

fn postgres(process: &ServerProcess, address: SocketAddr) -> io::Result<String> {
    let script = process.folder().join("init.sql");
    fs::write(&script, "CREATE ROLE locks LOGIN PASSWORD 'secret'\nCREATE DATABASE locks OWNER locks\n")?;
    give_to_server(process.folder())?;
    output_of(as_server(&None, "initdb").args(["--auth-host=scram-sha-256", "-D"]).arg(process.data()))?;
    let mut single = as_server(&None, "postgres");
    output_of(
        single.args(["--single", "-D"]).arg(process.data()).arg("postgres").stdin(File::open(script)?),
    )?;
    let mut command = server(&None, "postgres");
    command.arg("-D").arg(process.data()).args(["-h", "127.0.0.1", "-p", &address.port().to_string()]);
    // Keep the shared memory in the server's folder, because it would otherwise leak when the server is killed.
    command.arg("--dynamic_shared_memory_type=mmap").arg("-k").arg(process.folder());
    process.start(command, || process.log().contains("ready to accept connections"))?;
    Ok(format!("postgres://locks:secret@{address}/locks"))
}

fn memcached(process: &ServerProcess, address: SocketAddr) -> io::Result<String> {
    let mut command = guarded("memcached");
    command.args(["--listen", "127.0.0.1", "--port", &address.port().to_string(), "--user", "root"]);
    process.start(command, || TcpStream::connect(address).is_ok())?;
    Ok(format!("memcached://{address}"))
}

fn answers(address: SocketAddr, request: &str, expected: &str) -> bool {
    exchange(address, request, Duration::from_secs(1)).is_ok_and(|answer| answer.contains(expected))
}
