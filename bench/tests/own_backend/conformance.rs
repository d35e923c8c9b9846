//! The conformance suite on a backend that is not built in.

#[allow(dead_code, reason = "only the benchmark needs a scratch namespace")]
mod my_locks;

use std::{net::SocketAddr, process::ExitCode};

use lock_conformance::{DriverFixture, Need, Server, servers::Redis};

fn main() -> ExitCode {
    let fixture = DriverFixture::new("own-backend", my_locks::DRIVER, || Redis::start(&[]).map(MyServer));
    lock_conformance::main(fixture.with_offers(&[Need::Wire, Need::ReadsFirst]))
}

#[derive(Debug)]
struct MyServer(Redis);

impl Server for MyServer {
    fn url(&self, link: Option<SocketAddr>) -> String {
        format!("hash://{}/locks", link.unwrap_or_else(|| self.0.address()))
    }

    fn wire(&self) -> Option<SocketAddr> {
        self.0.wire()
    }
}
