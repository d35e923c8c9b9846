//! The names of all jobs, because servers find a record only by its lock and key.
//!
//! They are in the records `jobs/0`, `jobs/1`, … of a reserved lock. After `polylock-jobs 1`, each line has the time of
//! an entry and a name.

use std::time::Duration;

use super::{job::release, slot::length};
use crate::{Error, ErrorKind, Lock, Locks, Name, Result, backend::Shares, state::Record};

const LOCK: &str = "polylock.jobs";
const FORMAT: &str = "polylock-jobs 1";

/// How old the entry of a job grows before the job writes it again.
const REFRESH: Duration = Duration::from_hours(7 * 24);

/// The longest ttl for the reserved lock. If its holder dies, new jobs are not listed for so long.
const MAX_TTL: Duration = Duration::from_secs(30);

/// Bounds the requests of a reader. It is enough for thousands of jobs.
const MAX_PAGES: usize = 100;

type Page = Vec<(u64, Name)>;

impl Locks {
    /// Returns the names of the jobs that were started with [`Lock::once`], in order. [`Lock::history`] tells how each
    /// of them went. It is empty for a job that has not run for [100 days](Record::LIFETIME).
    ///
    /// The names are in the records of the lock `polylock.jobs`. A job that may not acquire this lock runs, but is not
    /// listed.
    ///
    /// # Errors
    ///
    /// As [`Lock::read_record`].
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn jobs(&self) -> Result<Vec<Name>> {
        let pages = read(&self.lock(LOCK)?).await?;
        let mut names: Vec<_> = pages.into_iter().flatten().map(|(_, name)| name).collect();
        names.sort();
        names.dedup();
        Ok(names)
    }
}

/// Adds the name of this lock, or renews its entry.
pub(super) async fn add(job: &Lock, now: u64) -> Result<()> {
    let mut index = Lock { name: Name::new(LOCK)?, ..job.with_shares(Shares::ALL) };
    if index.settings.options.ttl > MAX_TTL {
        index = index.with_ttl(MAX_TTL)?;
    }
    // An earlier run may have added it too late to note that in its journal.
    if read(&index).await?.iter().flatten().any(|(at, name)| name == job.name() && is_fresh(*at, now)) {
        return Ok(());
    }
    let guard = index.acquire().await?;
    let mut pages = read(&index).await?;
    let changed = insert(&mut pages, job.name(), now)?;
    // Readers stop at a page that is missing, so none may expire before a later one.
    for (number, page) in pages.iter().enumerate().take(changed + 1) {
        guard.write_record_of(&key(number), encode(page)).await?;
    }
    release(guard).await;
    Ok(())
}

/// Returns `true` if an entry of this time need not be written again yet.
pub(super) fn is_fresh(listed: u64, now: u64) -> bool {
    now.abs_diff(listed) < length(REFRESH)
}

/// Returns the number of the page that has the name now.
fn insert(pages: &mut Vec<Page>, name: &Name, now: u64) -> Result<usize> {
    // A generous limit, so that a clock that is a year ahead does not remove the other jobs.
    let oldest = now.saturating_sub(length(Record::LIFETIME * 5));
    let listed_in = pages.iter().position(|page| page.iter().any(|(_, listed)| listed == name));
    for page in pages.iter_mut() {
        page.retain(|(at, listed)| *at >= oldest && listed != name);
    }
    let entry = (now, name.clone());
    let has_room = |page: &Page| encode(page).len() + line(&entry).len() <= Record::MAX_LEN;
    let number = listed_in.or_else(|| pages.iter().position(has_room)).unwrap_or(pages.len());
    if number == MAX_PAGES {
        return Err(Error::new(ErrorKind::Unsupported, "the list of jobs is full"));
    }
    pages.resize(pages.len().max(number + 1), Page::new());
    pages[number].push(entry);
    Ok(number)
}

async fn read(index: &Lock) -> Result<Vec<Page>> {
    let mut pages = Vec::new();
    while pages.len() < MAX_PAGES
        && let Some(record) = index.read_record_of(&key(pages.len())).await?
    {
        let text = String::from_utf8_lossy(&record.value);
        let mut lines = text.split('\n');
        if lines.next() != Some(FORMAT) {
            let text = "the list of jobs was written by a newer polylock or another program";
            return Err(Error::new(ErrorKind::ForeignData, text));
        }
        let entry = |line: &str| {
            let (at, name) = line.split_once(' ')?;
            Some((at.parse().ok()?, Name::new(name).ok()?))
        };
        pages.push(lines.filter_map(entry).collect());
    }
    Ok(pages)
}

fn key(page: usize) -> String {
    format!("jobs/{page}")
}

fn encode(page: &Page) -> String {
    page.iter().map(line).fold(FORMAT.to_owned(), |text, line| text + &line)
}

fn line((at, name): &(u64, Name)) -> String {
    format!("\n{at} {name}")
}
