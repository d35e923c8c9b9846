//! Password changes during which the client's password file and the server briefly disagree.

use std::{env, fs, path::PathBuf, sync::Arc, time::Duration};

use lock_core::{
    Ended, ErrorKind, Options,
    backend::{Moment, Url, parse_duration},
};
use tokio::{task::block_in_place, time::sleep};

use super::{holds_for, link};
use crate::{
    Test,
    case::{Failure, Outcome},
    holder::Holder,
};

/// The environment variable that sets how long passwords are rotated, such as `30m`.
const LENGTH: &str = "POLYLOCK_ROTATE_FOR";

pub(super) async fn a_refused_login_is_final_only_at_startup(test: Test) -> Outcome {
    let file = change_password(&test)?;
    let (client, url) = (Arc::new(test.long_lease_client().await?), test.server().url(None));
    let held = client.acquire(&test.name()).await?;

    change_password(&test)?;
    let password = fs::read(&file)?;
    fs::write(&file, "wrong")?;
    client.link.cut();
    let (before, since) = (client.link.requests().connections, Moment::now());
    let waiting = client.start_waiting(&test.name());
    expect_eq!(test.connect(&url).await.err().map(|error| error.kind()), Some(ErrorKind::Denied));
    sleep(Duration::from_secs(2)).await;
    fs::remove_file(&file)?;
    sleep(Duration::from_secs(1)).await;
    expect!(!waiting.is_finished(), "the client did not wait for the right password: {:?}", waiting.await);
    let (logins, span) = (client.link.requests().connections - before, Moment::now().saturating_since(since));
    expect!(logins <= 12 + span.as_secs(), "{logins} connections in {span:?}");

    fs::write(&file, password)?;
    test.within(1.0, "the lock", waiting).await???.release().await?;
    expect_eq!(held.release().await?, Ended::Released);
    Ok(())
}

pub(super) async fn a_leader_and_its_standby_outlast_many_rotations(test: Test) -> Outcome {
    let length = env::var(LENGTH).map_or(Ok(Options::default().ttl * 3), |text| parse_duration(&text))?;
    let (file, (link, address), name) = (change_password(&test)?, link(&test)?, test.name());
    let url = test.server().url(Some(address));
    let start = || Holder::with_defaults(&url, &[], test.history().clone());
    let (mut leader, mut standby) = (start().await?, start().await?);
    leader.acquire(&name).await?;
    standby.ask(&name)?;

    let (end, mut samples) = (Moment::now() + length, Vec::new());
    while Moment::now() < end || samples.len() < 6 {
        // Before each change, the password file is briefly wrong, empty or missing.
        match samples.len() % 3 {
            0 => fs::write(&file, "wrong")?,
            1 => fs::write(&file, "")?,
            _ => fs::remove_file(&file)?,
        }
        link.cut();
        holds_for(&test, &mut leader, Duration::from_secs(3)).await?;
        change_password(&test)?;
        link.cut();
        holds_for(&test, &mut leader, Duration::from_millis(fastrand::u64(6000..9000))).await?;
        samples.push([resources(&leader)?, resources(&standby)?]);
    }
    expect!(leader.release().await?, "the lock was lost");
    standby.granted().await?;

    let (first, last) = (&samples[..samples.len() / 3], &samples[samples.len() * 2 / 3..]);
    for (process, who) in ["leader", "standby"].into_iter().enumerate() {
        for (resource, (what, slack)) in RESOURCES.into_iter().enumerate() {
            let [early, late] = [first, last]
                .map(|part| part.iter().map(|sample| sample[process][resource]).max().unwrap_or(0));
            eprintln!(
                "{} rotations: the {who} had at most {early} {what} at first, and {late} in the end",
                samples.len()
            );
            expect!(late <= early + slack, "the {who} grew from {early} to {late} {what}");
        }
    }
    Ok(())
}

/// Gives the server and the password file a new password, and returns the path of the file.
fn change_password(test: &Test) -> Result<PathBuf, Failure> {
    block_in_place(|| test.server().change_password())?;
    let url = Url::parse(&test.server().url(None))?;
    Ok(url.option("password_file").ok_or("the URL has no password file")?.into())
}

/// What [`resources`] counts, and by how much each may vary without a leak.
const RESOURCES: [(&str, usize); 3] = [("descriptors", 3), ("threads", 3), ("KiB of memory", 1024)];

fn resources(client: &Holder) -> Result<[usize; 3], Failure> {
    let folder = PathBuf::from(format!("/proc/{}", client.id()));
    let status = fs::read_to_string(folder.join("status"))?;
    let field = |name: &str| {
        let value =
            status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok());
        value.ok_or("the status of the process lacks a field")
    };
    Ok([fs::read_dir(folder.join("fd"))?.count(), field("Threads:")?, field("RssAnon:")?])
}
