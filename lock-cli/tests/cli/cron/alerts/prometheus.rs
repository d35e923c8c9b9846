//! A real Prometheus with the rules of `deploy/alerts.yaml`, in which every minute is shortened to a second.

use std::{
    collections::BTreeSet,
    fs,
    process::Command,
    thread,
    time::{Duration, Instant},
};

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::{
    cron::http,
    support::{Process, TestDir, free_port},
};

const TIMEOUT: Duration = Duration::from_mins(4);

pub(super) struct Prometheus {
    process: Process,
    dir: TestDir,
    address: String,
}

impl Prometheus {
    pub(super) fn start(targets: &[String]) -> Self {
        let (dir, address) = (TestDir::new(), format!("127.0.0.1:{}", free_port()));
        let rules =
            fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/alerts.yaml")).unwrap();
        let shorten = |line: &str| {
            if line.contains(" for: ") { line.replace('m', "s") } else { line.replace(" * 60", "") }
        };
        fs::write(dir.path("rules"), rules.lines().map(|line| shorten(line) + "\n").collect::<String>())
            .unwrap();
        let configuration = json!({
            "global": { "scrape_interval": "2s", "evaluation_interval": "1s" },
            "rule_files": ["rules"],
            "scrape_configs": [{ "job_name": "any", "file_sd_configs": [{ "files": ["targets.json"], "refresh_interval": "1s" }] }],
        });
        fs::write(dir.path("prometheus.yml"), configuration.to_string()).unwrap();
        let mut command = Command::new("prometheus");
        command.args([
            "--config.file=prometheus.yml",
            "--storage.tsdb.path=data",
            "--web.listen-address",
            &address,
        ]);
        let prometheus = Self { process: Process::start(command.current_dir(dir.path(""))), dir, address };
        prometheus.scrape(targets);
        prometheus
    }

    /// Replaces the targets, as service discovery would.
    pub(super) fn scrape(&self, targets: &[String]) {
        fs::write(self.dir.path("new"), json!([{ "targets": targets }]).to_string()).unwrap();
        fs::rename(self.dir.path("new"), self.dir.path("targets.json")).unwrap();
    }

    /// Waits until the alert `Polylock{name}` fires.
    pub(super) fn fires(&self, name: &str) {
        self.wait_for(&format!("ALERTS{{alertname='Polylock{name}', alertstate='firing'}}"));
    }

    /// Waits until there are metrics, and no alert is firing or pending.
    pub(super) fn clears(&self) {
        self.wait_for("polylock_job_paused unless on () ALERTS");
    }

    /// Waits for 25 seconds of metrics, which is longer than the delay of any rule.
    pub(super) fn outlast_all_delays(&self) {
        let end = jiff::Timestamp::now().as_second() + 25;
        self.wait_for(&format!("polylock_job_list_timestamp_seconds > {end}"));
    }

    /// Returns the alerts that have fired at any time since then.
    pub(super) fn fired_since(&self, then: Instant) -> BTreeSet<String> {
        let alerts =
            self.query(&format!("ALERTS{{alertstate='firing'}}[{}s]", then.elapsed().as_secs())).unwrap();
        alerts.iter().map(|alert| alert["metric"]["alertname"].as_str().unwrap().into()).collect()
    }

    /// Waits until the expression has a result.
    pub(super) fn wait_for(&self, expression: &str) {
        let start = Instant::now();
        while self.query(expression).is_none_or(|series| series.is_empty()) {
            assert!(
                start.elapsed() < TIMEOUT,
                "{expression}: {}\n{}",
                json!(self.query("ALERTS")),
                self.process.errors()
            );
            thread::sleep(Duration::from_millis(250));
        }
    }

    fn query(&self, expression: &str) -> Option<Vec<Value>> {
        let path = format!("/api/v1/query?query={}", utf8_percent_encode(expression, NON_ALPHANUMERIC));
        let answer: Value = serde_json::from_str(&http::get(&self.address, &path)?.1).ok()?;
        answer["data"]["result"].as_array().cloned()
    }
}
