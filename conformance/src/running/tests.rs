use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use async_trait::async_trait;
use lock_core::{
    backend::{Driver, Namespace, connecting},
    memory::{self, Memory},
};

use super::*;

/// Imitates a proxy that sends each client to a different server.
const SPLIT: Driver = Driver { connect: |_| connecting(async { Ok(Memory::new()) }), ..memory::DRIVER };

/// A namespace that cannot be removed, except for the first instance, which the suite uses to try its cleanup.
struct Stuck {
    id: String,
    is_first: bool,
}

#[async_trait]
impl Namespace for Stuck {
    fn location(&self) -> String {
        format!("the folder {}", self.id)
    }

    async fn remove(&self) -> Result<Option<String>> {
        if self.is_first { Ok(None) } else { Err(Error::new(ErrorKind::Denied, "<read-only> \u{1b}")) }
    }
}

fn broken(url: &str) -> Result<Scratch> {
    static CHOSEN: AtomicUsize = AtomicUsize::new(0);
    Scratch::new(&SPLIT, url, |url, id| {
        url.push_path(id);
        Ok(Stuck { id: id.into(), is_first: CHOSEN.fetch_add(1, SeqCst) == 0 })
    })
}

fn run(scratch: fn(&str) -> Result<Scratch>, filter: &str) -> Result<Report> {
    RunningServer::new("memory:?ttl=1m", scratch)
        .with_filter(filter)
        .run_until(&CancellationToken::new(), &|_| {})
}

#[test]
fn a_broken_law_and_a_failed_cleanup_are_both_reported() {
    let (report, mut xml) = (run(broken, "laws::named_by").unwrap(), Vec::new());
    report.write_junit(&mut xml).unwrap();
    let xml = String::from_utf8(xml).unwrap();
    assert!(!report.is_ok());
    for text in [&report.to_string(), &xml] {
        for part in ["Law 1 (Named by the caller)", "expected ", "but saw ", "could not remove the folder"] {
            assert!(text.contains(part) && !text.contains('\u{1b}'), "{part}: {text}");
        }
    }
    assert!(
        xml.contains(r#"tests="2" failures="1" errors="1""#) && xml.contains("&lt;read-only&gt;"),
        "{xml}"
    );

    let error = run(broken, "laws::named_by").unwrap_err();
    assert!(error.to_string().contains("did not start"), "{error}");
}

#[tokio::test]
async fn it_runs_inside_an_async_test() {
    let report = run(memory::scratch, "laws::named_by").unwrap();
    assert!(report.is_ok(), "{report}");
}

#[test]
fn a_run_that_tests_nothing_does_not_pass() {
    let report = run(memory::scratch, "laws::honest").unwrap();
    assert!(!report.is_ok() && report.to_string().contains("would break connections"), "{report}");
    assert_eq!(run(memory::scratch, "mistyped").unwrap_err().kind(), ErrorKind::InvalidInput);
}

#[test]
fn the_last_line_counts_the_stalled_cases() {
    let mut report = run(memory::scratch, "laws::named_by").unwrap();
    assert!(report.to_string().ends_with("0 not tested."), "{report}");
    let stalled = Verdict::Stalled("a lease ended".into());
    report.cases.push(CaseResult { name: "laws::alive".into(), verdict: stalled, ..report.cases[0].clone() });
    let text = report.to_string();
    assert!(text.contains("stalled: laws::alive"), "{text}");
    assert!(
        text.lines().last().unwrap().contains("1 not tested. Of those not tested, 1 stalled; repeat"),
        "{text}"
    );
}
