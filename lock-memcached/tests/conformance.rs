//! The conformance suite on one memcached.

use std::{io, process::ExitCode, time::Duration};

use lock_conformance::{DriverFixture, Server, servers::Memcached};
use lock_memcached::DRIVER;

fn main() -> ExitCode {
    let fixture = DriverFixture::new("memcached", DRIVER, Memcached::start).with_offers(Memcached::OFFERS);
    // This ttl plus the grace gives a lease of one second, which is the shortest that memcached supports.
    lock_conformance::main(fixture.with_ttl(Duration::from_millis(900)).with_leftovers(leftovers))
}

fn leftovers(server: &dyn Server) -> io::Result<Vec<String>> {
    // Retry until the dump succeeds, because the server answers BUSY while another crawl is in progress.
    let items = loop {
        let answer = server.command(&["lru_crawler", "metadump", "all"])?;
        if answer.ends_with("END") {
            break answer;
        }
    };
    Ok(items.lines().filter(|line| line.starts_with("key=")).map(str::to_owned).collect())
}
