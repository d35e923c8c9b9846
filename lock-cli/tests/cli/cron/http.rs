//! A client for `--listen` and for Prometheus.

use std::{
    io::{Read, Write},
    net::TcpStream,
};

use crate::support::{TIMEOUT, TestDir, eventually};

/// Waits until the replica that logs to this directory listens, and returns its address.
pub(super) fn address(dir: &TestDir) -> String {
    eventually("it listens", || {
        Some(dir.read("err").split_once("listening on ")?.1.split_once('\n')?.0.to_owned())
    })
}

/// Returns the status and the body, or `None` if nobody answers.
pub(super) fn get(address: &str, path: &str) -> Option<(u16, String)> {
    let (mut connection, mut answer) = (TcpStream::connect(address).ok()?, String::new());
    connection.set_read_timeout(Some(TIMEOUT)).unwrap();
    connection.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).ok()?;
    connection.read_to_string(&mut answer).ok()?;
    Some((answer.get(9..12)?.parse().ok()?, answer.split_once("\r\n\r\n")?.1.into()))
}
