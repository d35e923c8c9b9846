use std::{fs, io, net::SocketAddr, path::PathBuf, process::Command};

use super::{ServerProcess, conda_program, free_addresses, on_free_ports, output_of};
use crate::{Server, process::guarded};

const ACCESS_KEY: &str = "GK000000000000000000000000";
const SECRET: &str = "1111111111111111111111111111111111111111111111111111111111111111";

/// A Garage process with one bucket: an S3 server that ignores the conditions of writes.
///
/// The program is the one that `POLYLOCK_GARAGE` names, or that `cargo xtask servers` has installed.
#[derive(Debug)]
pub struct Garage {
    address: SocketAddr,
    program: PathBuf,
    process: ServerProcess,
}

impl Garage {
    /// Starts `garage`, and creates a bucket and a key for it.
    ///
    /// # Errors
    ///
    /// Returns an error if the server cannot be started.
    pub fn start() -> io::Result<Self> {
        let server = on_free_ports(|| {
            let (addresses, process) = (free_addresses(2)?, ServerProcess::new("garage")?);
            let program = conda_program("POLYLOCK_GARAGE", "garage", "garage")?;
            let server = Self { address: addresses[0], program, process };
            server.run(addresses[1]).map(|()| server)
        })?;
        let node = server.command(&["node", "id", "--quiet"])?;
        let node = node.split('@').next().unwrap_or_default();
        server.command(&["layout", "assign", "--zone", "here", "--capacity", "1G", node])?;
        server.command(&["layout", "apply", "--version", "1"])?;
        server.command(&["key", "import", "--yes", ACCESS_KEY, SECRET])?;
        server.command(&["bucket", "create", "locks"])?;
        server.command(&["bucket", "allow", "--read", "--write", "--key", ACCESS_KEY, "locks"])?;
        Ok(server)
    }

    fn run(&self, rpc: SocketAddr) -> io::Result<()> {
        let (data, api) = (self.process.data(), self.address);
        let data = data.display();
        let settings = format!(
            "metadata_dir = '{data}/meta'\ndata_dir = '{data}/blocks'\ndb_engine = 'sqlite'\nreplication_factor = 1\n\
             rpc_bind_addr = '{rpc}'\nrpc_public_addr = '{rpc}'\nrpc_secret = '{SECRET}'\n\
             [s3_api]\ns3_region = 'us-east-1'\napi_bind_addr = '{api}'\n"
        );
        fs::write(self.settings(), settings)?;
        let mut command = guarded(&self.program);
        command.arg("--config").arg(self.settings()).arg("server");
        self.process.start(command, || self.command(&["status"]).is_ok())
    }

    fn settings(&self) -> PathBuf {
        self.process.folder().join("garage.toml")
    }
}

impl Server for Garage {
    fn url(&self, link: Option<SocketAddr>) -> String {
        let address = link.unwrap_or(self.address);
        format!("s3://{ACCESS_KEY}:{SECRET}@locks/suite?endpoint=http://{address}&region=us-east-1")
    }

    /// Runs `garage` with these arguments.
    fn command(&self, words: &[&str]) -> io::Result<String> {
        output_of(Command::new(&self.program).arg("--config").arg(self.settings()).args(words))
    }
}
