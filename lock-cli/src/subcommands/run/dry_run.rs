//! `polylock run --dry-run`: whether COMMAND would run now, why, and when it would next.

use std::time::SystemTime;

use polylock::recipes::{Skip, Slot, Verdict};

use crate::{
    args::Run,
    connect::server::Server,
    output::{
        exit::{Exit, Failure},
        screen, spinner, stderr,
        stdout::print,
        time::Zone,
    },
    runner::plan::{Plan, Trigger, Wait},
};

const NEXT_TIMES: usize = 5;

pub(super) async fn dry_run(args: &Run, plan: &Plan, server: &Server) -> Result<Exit, Failure> {
    let (lock, zone) =
        (plan.target.lock(&plan.name, &server.locks)?, Zone::of_job(args.time_zone.as_deref()));
    let (slot, verdict) = match &plan.trigger {
        Trigger::Always => (None, Verdict::Due(1)),
        Trigger::OnceForTime { slot, .. } | Trigger::OnceForKey { slot, .. } => {
            (Some(slot.clone()), lock.dry_run(slot).await?)
        }
        Trigger::Repeating(schedule) => {
            lock.ticker(schedule).dry_run().await.map(|(slot, verdict)| (Some(slot), verdict))?
        }
    };
    let name = &plan.name;
    let slot =
        slot.as_ref().and_then(Slot::start).map(|start| zone.for_people(start)).or_else(|| args.once.clone());
    let (has_slot, slot) = (slot.is_some(), slot.map(|slot| format!(" for {slot}")).unwrap_or_default());
    let mut lines = vec![match &verdict {
        Verdict::Due(_) if !has_slot => format!("{name} would run, because it has no schedule or key"),
        Verdict::Due(attempt) if args.again => {
            format!("{name} would run{slot}, as attempt {attempt}: --again is set")
        }
        Verdict::Due(attempt) => format!("{name} would run{slot}, as attempt {attempt}: it is not done"),
        other => format!("{name} would not run now{slot}: {}", why_not(other, &zone)),
    }];
    if let Some(any) = plan.target.choices(name, &server.locks)? {
        lines.push(format!("It would take whichever of {} locks is free.", any.choices().len()));
    } else if matches!(verdict, Verdict::Due(_))
        && let Some(holders) = spinner::describe(&lock.status().await.unwrap_or_default().holders)
    {
        let then = if plan.wait == Wait::TryOnce { "it would exit" } else { "it would wait" };
        lines.push(format!("The lock is held by {holders}. If it stays busy, {then}."));
    }
    let pause = match &verdict {
        Verdict::Skipped(Skip::Paused(pause)) => Some(pause.clone()),
        Verdict::Due(_) => None,
        // The job may also be paused, although the verdict gives another reason. Ignore errors, because a job runs even
        // if its history cannot be read.
        _ => lock
            .history()
            .await
            .unwrap_or_default()
            .pause
            .inspect(|pause| lines.push(format!("It was {pause}."))),
    };
    let now = SystemTime::now();
    let resumes = pause.map_or(Some(now), |pause| Some(pause.until?.max(now)));
    if resumes.is_none() {
        lines.push("It will not run until you end the pause with `polylock resume`.".into());
    }
    if let Some((schedule, resumes)) = plan.trigger.schedule().zip(resumes) {
        lines.push(format!("Next times{}:", zone.suffix()));
        let times = schedule.times_after(resumes).take(NEXT_TIMES);
        lines.extend(times.map(|time| format!("  {}", zone.for_people(time))));
    }
    let shown = |line: &String| screen::wrap(&stderr::escape(line), screen::width(), 4);
    print(|out| lines.iter().try_for_each(|line| writeln!(out, "{}", shown(line)))).map(Exit::Code)
}

fn why_not(verdict: &Verdict, zone: &Zone) -> String {
    match verdict {
        Verdict::Skipped(Skip::NewSchedule(_)) => {
            "the job or its schedule is new, so it waits for its next time".into()
        }
        Verdict::Skipped(Skip::RetryAt(at)) => {
            format!("it has failed, and waits until {}", zone.for_people(*at))
        }
        other => other.to_string(),
    }
}
