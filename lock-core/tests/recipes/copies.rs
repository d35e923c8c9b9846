//! Tests copying a job to another server.

use std::time::Duration;

use lock_core::{Lock, Locks, memory::Memory, recipes::Slot};

use crate::support::due;

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test]
async fn copies_list_only_the_jobs_that_the_source_lists() {
    let servers = [(); 3].map(|()| Locks::new(Memory::new()).unwrap());
    let slot = Slot::key("v1").unwrap();
    for (name, slot) in [("migration", slot.clone()), ("orders/42", slot.unlisted())] {
        due(&servers[0].lock(name).unwrap(), &slot).await.complete().await.unwrap();
        for pair in servers.windows(2) {
            pair[0].lock(name).unwrap().copy_to(&pair[1], HOUR).await.unwrap().unwrap();
            assert!(pair[1].lock(name).unwrap().completion(&slot).await.unwrap().is_some());
            assert_eq!(pair[1].jobs().await.unwrap(), ["migration".parse().unwrap()]);
        }
    }
}

#[tokio::test]
async fn a_repeated_copy_keeps_the_record_that_has_changed_and_reports_a_conflict() {
    let [from, to] = [(); 2].map(|()| Locks::new(Memory::new()).unwrap());
    let [source, target] = [&from, &to].map(|locks| locks.lock("import").unwrap());
    let write =
        async |lock: &Lock, value: &str| lock.acquire().await.unwrap().write_record(value).await.unwrap();
    let copied = async || String::from_utf8(target.read_record().await.unwrap().unwrap().value).unwrap();
    for (lock, value) in [(&source, "line 5000"), (&source, "line 9000"), (&target, "line 9500")] {
        write(lock, value).await;
        source.copy_to(&to, HOUR).await.unwrap().unwrap();
        assert_eq!(copied().await, value);
    }
    write(&source, "line 9100").await;
    let slot = Slot::key("v1").unwrap();
    due(&source, &slot).await.complete().await.unwrap();
    let error = source.copy_to(&to, HOUR).await.unwrap_err();
    assert_eq!((error.kind(), &*copied().await), (lock_core::ErrorKind::ForeignData, "line 9500"));
    assert!(target.completion(&slot).await.unwrap().is_some(), "the job is copied all the same");
    write(&source, "line 9500").await;
    source.copy_to(&to, HOUR).await.unwrap().unwrap();
}
