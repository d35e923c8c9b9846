//! Each way in which a run can fail to happen, as `docs/monitoring.md` lists them, ends in an alert.

mod full;
mod prometheus;

use self::prometheus::Prometheus;
use super::*;
use crate::{jobs::ask, support::free_port};

/// A job that fails while the file `fail` exists, and waits while the file `hang` exists.
const COMMAND: &str = "while [ -e hang ]; do sleep 1; done; ! [ -e fail ]";

/// Two replicas that run the job `n`, with their lock server and their monitoring.
struct Deployment {
    replicas: Vec<Process>,
    prometheus: Prometheus,
    redis: Redis,
    dir: TestDir,
    addresses: [String; 2],
}

impl Deployment {
    /// Starts a deployment whose job runs every `seconds`, and waits until the job has succeeded and no alert fires.
    fn start(seconds: u32, options: &str) -> Self {
        let addresses = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
        let (prometheus, redis, dir) = (Prometheus::start(&addresses), Redis::start(), TestDir::new());
        let mut deployment = Self { replicas: Vec::new(), prometheus, redis, dir, addresses };
        deployment.write(
            "crontab",
            &format!("# name: n\n# polylock: {options}\n*/{seconds} * * * * * {COMMAND}\n"),
        );
        deployment.start_replicas();
        deployment.prometheus.wait_for("count(polylock_job_last_success_timestamp_seconds > 0) == 2");
        deployment.prometheus.clears();
        deployment
    }

    fn start_replicas(&mut self) {
        self.replicas = vec![self.replica(0), self.replica(1)];
    }

    fn replica(&self, number: usize) -> Process {
        let flags = ["--attempts=1", "--ttl=10s", "--listen", &self.addresses[number]];
        start(cron(&self.redis.url(), &self.dir).args(flags), &self.dir)
    }

    fn stop_replica(&mut self, number: usize) {
        self.replicas[number].signal(Signal::TERM);
        assert_eq!(self.replicas[number].code(), Some(0));
    }

    fn reload(&self, crontab: &str) {
        self.write("crontab", crontab);
        self.replicas.iter().for_each(|replica| replica.signal(Signal::HUP));
    }

    fn polylock(&self, arguments: &[&str]) -> String {
        let (code, said) = ask(&self.redis.url(), arguments);
        assert_eq!(code, 0, "{said}");
        said
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.dir.path(file), text).unwrap();
    }

    fn remove(&self, file: &str) {
        fs::remove_file(self.dir.path(file)).unwrap();
    }
}
