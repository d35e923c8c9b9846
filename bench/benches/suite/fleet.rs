//! Measures fleets of clients. The clients mostly wait, so all fleets run at the same time, each with its own server.
//!
//! Each fleet also has its own process, because all clients in a process share the thread that renews their locks.

use std::{
    env, io,
    process::{Child, Command, Stdio},
    time::Duration,
};

use lock_bench::suite::{Fleet, FleetLoad};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time::timeout;

use crate::{Result, block_on, servers::Backend, text};

// The section "Many clients" of `docs/benchmarks.md` states these three values.
const CLIENTS: [usize; 2] = [20, 200];
const SETTLE: Duration = Duration::from_secs(20);
const WINDOW: Duration = Duration::from_secs(60);

/// The time limit for measuring a fleet. Only a fleet that hangs reaches it.
const LIMIT: Duration = Duration::from_secs(600);

/// Returns the loads of the fleets for each of the backends.
pub(crate) fn measure(backends: &[Backend]) -> Vec<Result<Vec<FleetLoad>>> {
    let children: Vec<_> =
        backends.iter().map(|backend| CLIENTS.map(|clients| start(*backend, clients))).collect();
    children.into_iter().map(|children| children.map(|child| finish(child?)).into_iter().collect()).collect()
}

/// Measures one fleet in this process.
pub(crate) fn measure_one(backend: Backend, clients: usize) -> Result<FleetLoad> {
    // Raise the limit on open files, because the clients and their relay need thousands of sockets. If the system
    // refuses, the clients fail to connect.
    let maximum = getrlimit(Resource::Nofile).maximum;
    let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    eprintln!("bench: {backend}, {clients} clients");
    let running = backend.start_for_fleet()?;
    let server = running.address().ok_or("the server has no address")?;
    let fleet = Fleet { clients, settle: SETTLE, window: WINDOW };
    let measuring = fleet.measure(server, |address| running.default_url(address));
    Ok(block_on(async { timeout(LIMIT, measuring).await })??.map_err(text)?)
}

fn start(backend: Backend, clients: usize) -> io::Result<Child> {
    let arguments = [backend.to_string(), format!("--one-fleet={clients}")];
    Command::new(env::current_exe()?).args(arguments).stdout(Stdio::piped()).spawn()
}

fn finish(child: Child) -> Result<FleetLoad> {
    let output = child.wait_with_output()?;
    if !output.status.success() {
        return Err(format!("the process of a fleet ended with {}", output.status).into());
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}
