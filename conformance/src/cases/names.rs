//! Names: all backends accept and reject the same names, and different names are different locks.

use std::{sync::Arc, time::Duration};

use lock_core::{ErrorKind, Name, backend::Release};
use tokio::task::JoinSet;

use super::support::medium_lease_options;
use crate::{
    Need, Test,
    case::{Case, Outcome, case},
};

pub(crate) const CASES: &[Case] = &[
    case!(what_is_no_name_is_refused_before_anything_is_sent),
    case!(names_that_look_alike_are_held_at_the_same_time, Need::OwnServer),
    case!(a_release_of_one_name_frees_no_other, Need::OwnServer),
    case!(
        a_waiter_is_woken_whatever_the_name,
        Need::OwnServer,
        Need::Promised(lock_core::guarantees::Promise::Push)
    ),
    case!(a_name_below_another_is_no_contender, Need::OwnServer),
];

/// Returns names that servers, file systems, URLs and collations are known to confuse.
fn names() -> Vec<Name> {
    let mut names: Vec<String> = [
        "a",
        "A",
        "à",
        "á",
        "a\u{301}",
        "a ",
        "a  ",
        " a",
        "a.",
        "a/",
        "/a",
        "a//",
        "a\\",
        "ß",
        "ss",
        "ſ",
        "i",
        "ı",
        "I",
        "İ",
        // These names have a special meaning in paths and URLs.
        "/",
        "//",
        ".",
        "..",
        "../a",
        "./a",
        "file:///a",
        "x",
        "x/0",
        "x/",
        "a/b",
        "a%2Fb",
        "a%2fb",
        "a%252Fb",
        "%2F",
        "%",
        "%00",
        "+",
        "~",
        "zookeeper",
        "/zookeeper",
        "CON",
        "nul",
        "-",
        "--help",
        "*",
        "?",
        "[a]",
        "#",
        "&",
        "a?b=c",
        "a:b",
        "'",
        "\"",
        "`",
        ";",
        "--",
        "$HOME",
        "{}",
        "{a}b",
        "{a}",
        "}{",
        "{",
        "}",
        "a{b",
        "a}b",
        "{b}a",
        // Names that a backend may use internally.
        "x:fence",
        "x:wake",
        "x.lock",
        "x.tmp",
        ".alive",
        ".processes",
        "x:fence:fence",
        "{x}:fence",
        "polylock:{x}",
        "lock",
        "locks",
        "_",
        // These characters are at the boundaries of Unicode's ranges.
        "\u{d7ff}",
        "\u{fff0}",
        "\u{e000}",
        "\u{ffff}",
        "\u{10ffff}",
        "\u{a0}",
        "\u{200b}",
        "\u{202e}",
        "\u{feff}",
        "\u{feff}a",
        "😀",
        // These two names have the same CRC-32.
        "plumless",
        "buckeroo",
    ]
    .map(str::to_owned)
    .into();
    let start = "n".repeat(64);
    for (end, length) in [("y", 200), ("z", 200), ("y", 255), ("z", 255), ("y", 65), ("z", 65)] {
        names.push(format!("{start}{}{end}", "m".repeat(length - 65)));
    }
    names.push(start);
    names.push("/".repeat(255));
    names.push("é".repeat(127));
    names.into_iter().map(|name| Name::new(&name).unwrap_or_else(|error| panic!("{error}"))).collect()
}

async fn what_is_no_name_is_refused_before_anything_is_sent(test: Test) -> Outcome {
    let client = test.client().await?;
    let sent = client.link.requests().total;
    let (too_long, far_too_long, long_in_bytes) = ("x".repeat(256), "x".repeat(10_240), "é".repeat(128));
    let bad = [
        "",
        "\0",
        "a\0b",
        "\u{1f}",
        "\u{7f}",
        "\u{85}",
        "a\n",
        "\ta",
        &too_long,
        &far_too_long,
        &long_in_bytes,
    ];
    for name in bad {
        let result = client.locks.lock(name);
        let Err(error) = result else { return Err(format!("{name:?} was taken").into()) };
        expect_eq!(error.kind(), ErrorKind::InvalidInput, "{name:?}");
    }
    expect_eq!(client.link.requests().total, sent);
    Ok(())
}

/// One client holds all the names, and another finds each of them busy.
async fn names_that_look_alike_are_held_at_the_same_time(test: Test) -> Outcome {
    let options = medium_lease_options(&test).with_ttl(test.long());
    let (client, rival) = (test.client_with(options).await?, test.raw_client().await?);
    for _ in 0..test.rounds(1, 2) {
        let mut held = Vec::new();
        for name in names() {
            let lock = client.try_acquire(&name).await?;
            held.push(lock.ok_or_else(|| {
                format!("expected {name:?} to be free while similar names are held, but saw it busy")
            })?);
        }
        for held in &held {
            rival.busy(&test.claim(held.name())).await?;
            expect!(held.check_held(), "{:?}", held.name());
        }
        for held in held {
            held.release().await?;
        }
    }
    Ok(())
}

async fn a_release_of_one_name_frees_no_other(test: Test) -> Outcome {
    let raw = test.raw_client().await?;
    let claims: Vec<_> = names().iter().map(|name| test.long_claim(name)).collect();
    let mut tokens = Vec::new();
    for claim in &claims {
        tokens.push(raw.held(claim).await?.token);
    }
    for (released, claim) in claims.iter().enumerate() {
        expect_eq!(raw.release(claim).await?, Release::Removed, "{:?}", claim.name);
        // Check that the release has freed neither the next lock in the list nor a lock much further on.
        for other in [released + 1, released + claims.len() / 2].into_iter().filter(|i| *i < claims.len()) {
            raw.busy(&test.claim(&claims[other].name)).await?;
        }
    }
    for (claim, token) in claims.iter().zip(tokens) {
        let next = test.long_claim(&claim.name);
        expect!(raw.held(&next).await?.token > token, "{:?}", claim.name);
    }
    Ok(())
}

async fn a_waiter_is_woken_whatever_the_name(test: Test) -> Outcome {
    let options = medium_lease_options(&test).with_ttl(test.long());
    let (holder, waiter) = (test.raw_client().await?, Arc::new(test.client_with(options).await?));
    let claims: Vec<_> = names().iter().map(|name| test.long_claim(name)).collect();
    let mut waiting = JoinSet::new();
    for claim in &claims {
        holder.held(claim).await?;
        let (waiter, name) = (waiter.clone(), claim.name.clone());
        waiting.spawn(async move { waiter.acquire(&name).await.map(|held| held.name().clone()) });
    }
    let asked = async {
        while waiter.locks.statistics().acquire.answers < claims.len() as u64 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    test.within(20.0, "the reply that each is busy", asked).await?;
    for claim in &claims {
        holder.release(claim).await?;
        let woken = test.within(6.0, "the notification", waiting.join_next()).await?;
        expect_eq!(woken.ok_or("nobody waits")???, claim.name);
    }
    Ok(())
}

/// A lock such as `a` is independent of nested names such as `a/b`, whether they are held, released or waited for.
async fn a_name_below_another_is_no_contender(test: Test) -> Outcome {
    let options = medium_lease_options(&test).with_ttl(test.long());
    let (first, second) = (test.client_with(options.clone()).await?, test.client_with(options).await?);
    let name = |name: &str| Name::new(name).unwrap_or_else(|error| panic!("{error}"));
    let (above, below) = (name("x"), name("x/0"));
    first.acquire(&below).await?.release().await?;
    let held = test.within(4.0, "the name above", second.acquire(&above)).await??;
    let under = test.within(4.0, "the name below", first.acquire(&below)).await??;
    expect!(held.check_held() && under.check_held());
    held.release().await?;
    expect!(under.check_held());
    expect!(second.try_acquire(&below).await?.is_none());
    under.release().await?;
    Ok(())
}
