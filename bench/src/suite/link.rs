//! Simulates a distant server by adding a delay to each round trip.

use std::{
    io::{self, BufRead, BufReader, Read, Write},
    net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    process::{Child, Command, Stdio},
    thread,
    time::Duration,
};

use super::{
    LinkTimes,
    relay::{RELAY, Status},
};
use crate::measure::median_ms;

/// A relay process, which is killed when this value is dropped.
#[derive(Debug)]
pub struct Link {
    process: Child,
    address: SocketAddr,
    delay: Duration,
}

impl Link {
    /// Starts a relay that adds `delay` to each round trip to `server`. The program's `main` must call
    /// [`reexecuted`](crate::reexecuted) first.
    ///
    /// # Errors
    ///
    /// Returns an error if the relay cannot start.
    pub fn to(server: SocketAddr, delay: Duration) -> io::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        let process = command.arg(RELAY).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let mut link = Self { process, address: server, delay };
        link.address = link.ask(&serde_json::to_string(&(server, delay))?)?.address;
        Ok(link)
    }

    /// Returns the address to which clients connect.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns this relay's CPU time per reply so far, and the round-trip time through a second link with the same
    /// delay.
    ///
    /// # Errors
    ///
    /// Returns an error if either relay does not answer.
    pub fn times(&mut self) -> io::Result<LinkTimes> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let link = Self::to(listener.local_addr()?, self.delay)?;
        thread::spawn(move || {
            let (echo, _) = listener.accept()?;
            io::copy(&mut &echo, &mut &echo)
        });
        let mut stream = TcpStream::connect(link.address)?;
        let round_trip_ms =
            median_ms(200, || stream.write_all(&[0]).and_then(|()| stream.read_exact(&mut [0])))?;
        let Status { replies, cpu, .. } = self.ask("")?;
        Ok(LinkTimes { round_trip_ms, cpu_us_per_reply: cpu.as_secs_f64() * 1e6 / replies.max(1) as f64 })
    }

    /// Returns the number of requests so far, if clients wait for each reply as they do in HTTP/1.1.
    pub(super) fn requests(&mut self) -> io::Result<u64> {
        Ok(self.ask("")?.requests)
    }

    fn ask(&mut self, line: &str) -> io::Result<Status> {
        let pipes = self.process.stdin.as_mut().zip(self.process.stdout.as_mut());
        let (input, output) = pipes.ok_or_else(|| io::Error::other("the relay has no pipes"))?;
        writeln!(input, "{line}")?;
        let answer = BufReader::new(output).lines().next();
        Ok(serde_json::from_str(&answer.ok_or_else(|| io::Error::other("the relay has ended"))??)?)
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
