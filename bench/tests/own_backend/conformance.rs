//! The conformance suite on a backend that is not built in.

#[allow(dead_code, reason = "only the benchmark needs a scratch namespace")]
mod my_locks;

use std::{net::SocketAddr, process::ExitCode};

use lock_conformance::{DriverFixture, Need, Server, Suite, servers::Redis};

fn main() -> ExitCode {
    let fixture = |name| {
        DriverFixture::new(name, my_locks::DRIVER, || Redis::start(&[]).map(MyServer))
            .with_offers(&[Need::Wire, Need::ReadsFirst])
    };
    // All groups take three minutes, so most are left to `cargo xtask test --full`.
    Suite::new(fixture("own-backend").with_groups(&["laws", "release", "store_rules"]))
        .in_full(fixture("own-backend-all-groups"))
        .in_full(fixture("own-backend-without-times").with_url_suffix("?times=off"))
        .run()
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
