//! Compares schedules with a plain model of cron's main loop, which guards updates of croner and jiff.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::{Timestamp, tz::TimeZone};
use lock_core::{__private::time_before, recipes::Schedule};
use proptest::{collection::vec, prelude::*, sample::select};

use crate::generated::{Seeds, properties, texts::damaged};

properties!(times_equal_those_of_crons_loop, periods_follow_each_other, no_expression_or_time_causes_a_panic);

/// Zones whose clocks change at night, at midnight, before midnight, by half an hour, by two hours, or in Ramadan.
const ZONES: &[&str] = &[
    "Europe/Berlin",
    "America/New_York",
    "Australia/Sydney",
    "America/Santiago",
    "America/Havana",
    "Asia/Beirut",
    "Africa/Cairo",
    "Atlantic/Azores",
    "America/Nuuk",
    "Australia/Lord_Howe",
    "Pacific/Chatham",
    "Antarctica/Troll",
    "Africa/Casablanca",
];

const HOUR: i64 = 3600;

/// A field of an expression, and the values that it matches, as bits.
#[derive(Clone, Debug)]
struct Field(String, u64);

/// Returns a field with the values `first..=last`, which often names the values around `near`.
fn field(first: u64, last: u64, near: i8, stars: u32) -> impl Strategy<Value = Field> {
    let bits =
        |from: u64, to: u64, step: u64| (from..=to).step_by(step as usize).fold(0, |all, bit| all | 1 << bit);
    let around = (-1..=1_i8).prop_map(move |offset| ((near + offset).max(0) as u64).clamp(first, last));
    let value = prop_oneof![around, first..=last];
    let item = (0..6, value.clone(), value, 1..=last + 1).prop_map(move |(form, a, b, step)| {
        let (from, to) = (a.min(b), a.max(b));
        match form {
            0..3 => Field(a.to_string(), 1 << a),
            3 => Field(format!("{from}-{to}"), bits(from, to, 1)),
            4 => Field(format!("{from}-{to}/{step}"), bits(from, to, step)),
            _ => Field(format!("*/{step}"), bits(first, last, step)),
        }
    });
    let list = vec(item, 1..3).prop_map(|items| {
        let texts: Vec<_> = items.iter().map(|item| item.0.as_str()).collect();
        Field(texts.join(","), items.iter().fold(0, |all, item| all | item.1))
    });
    prop_oneof![stars => Just(Field("*".into(), bits(first, last, 1))), 10 - stars => list]
}

/// Returns a zone, and the time of one of its clock changes.
fn change() -> impl Strategy<Value = (&'static str, i64)> {
    (select(ZONES), 0..4_usize).prop_map(|(zone, number)| {
        let start = "2024-01-01T00:00Z".parse().unwrap();
        let changes =
            TimeZone::get(zone).unwrap().following(start).map(|it| it.timestamp().as_second()).nth(number);
        (zone, changes.unwrap())
    })
}

fn local(zone: &TimeZone, second: i64) -> jiff::civil::DateTime {
    zone.to_datetime(Timestamp::from_second(second).unwrap())
}

/// Returns the times at which cron starts a line. cron wakes up each minute. A line whose minute or hour begins with `*`
/// follows the clock. Any other line runs for each minute that the clock has not shown before, even a skipped one.
fn crons_times(fields: &[Field; 5], zone: &TimeZone, from: i64, to: i64) -> Vec<i64> {
    let is_star = |index: usize| fields[index].0.starts_with('*');
    let has = |index: usize, value: i8| fields[index].1 >> value & 1 == 1;
    let matches = |minute: i64| {
        has(0, (minute % 60) as i8) && has(1, (minute / 60 % 24) as i8) && {
            let date = local(&TimeZone::UTC, minute * 60);
            let weekday = date.weekday().to_sunday_zero_offset();
            let (day, weekday) = (has(2, date.day()), has(4, weekday) || weekday == 0 && has(4, 7));
            has(3, date.month()) && if is_star(2) || is_star(4) { day && weekday } else { day || weekday }
        }
    };
    let clock = |now| (now + i64::from(zone.to_offset(Timestamp::from_second(now).unwrap()).seconds())) / 60;
    let mut latest = clock(from);
    let is_started = |now: &i64| {
        let (minute, before) = (clock(*now), latest);
        latest = latest.max(minute);
        if is_star(0) || is_star(1) { matches(minute) } else { (before + 1..=minute).any(matches) }
    };
    (from + 60..to).step_by(60).filter(is_started).collect()
}

fn times_equal_those_of_crons_loop(seeds: Seeds) {
    let lines = change().prop_flat_map(|(zone, change)| {
        let before = local(&TimeZone::get(zone).unwrap(), change - 1);
        let fields = [
            field(0, 59, 0, 1),
            field(0, 23, (before.hour() + 1) % 24, 1),
            field(1, 31, before.day(), 7),
            field(1, 12, before.month(), 9),
            field(0, 7, before.weekday().to_sunday_zero_offset(), 6),
        ];
        let offset =
            prop_oneof![select(&[-3601, -3600, -1, 0, 1, 1800, 3599, 3600, 7200][..]), -9000..9000_i64];
        (Just((zone, change)), fields, vec(offset, 3))
    });
    seeds.check(200, lines, |((name, change), fields, offsets)| {
        let (zone, is_star) = (TimeZone::get(name).unwrap(), |field: &Field| field.0.starts_with('*'));
        // The reference names this limit: a run is dropped if it belongs to a skipped hour that ends the day.
        let ends_the_day = local(&zone, change - 1).hour() < 23 && local(&zone, change).hour() == 0;
        // polylock treats a `*` that leaves only one time of day, as in `0 */24`, as a fixed time.
        let is_fixed_star =
            fields[..2].iter().all(|it| it.1.count_ones() == 1) && fields[..2].iter().any(is_star);
        if ends_the_day && fields[2..].iter().any(|field| field.0 != "*") || is_fixed_star {
            return;
        }
        let (from, to) = (change - 8 * HOUR, change + 8 * HOUR);
        let expected = crons_times(&fields, &zone, from, to);
        let expression = fields.map(|field| field.0).join(" ");
        let Ok(schedule) = Schedule::cron(&expression) else {
            return assert_eq!(expected, [0; 0], "refused");
        };
        let schedule = schedule.in_time_zone(name).unwrap();
        for now in offsets.iter().map(|offset| change + offset) {
            let next = schedule.times_after(time(now)).next().unwrap();
            let previous = time_before(&schedule, time(now + 1)).unwrap();
            assert!(
                previous <= time(now) && time(now) < next && time_before(&schedule, next) == Some(previous)
            );
            let expected_next = expected.iter().find(|at| **at > now).map(|at| time(*at));
            let expected_previous = expected.iter().rfind(|at| **at <= now).map(|at| time(*at));
            assert_eq!(Some(next).filter(|next| *next < time(to)), expected_next);
            assert_eq!(Some(previous).filter(|previous| *previous > time(from)), expected_previous);
        }
    });
}

fn periods_follow_each_other(seeds: Seeds) {
    let period = select(&[60, 900, HOUR, 2 * HOUR, 5 * HOUR, 12 * HOUR, 24 * HOUR, 168 * HOUR][..]);
    seeds.check(100, (change(), period), |((zone, change), period)| {
        let schedule =
            Schedule::every(Duration::from_secs(period as u64)).unwrap().in_time_zone(zone).unwrap();
        let times: Vec<_> = schedule.times_after(time(change - 2 * period)).take(4).collect();
        assert_eq!(times.len(), 4);
        for pair in times.windows(2) {
            assert!(pair[0] < pair[1] && time_before(&schedule, pair[1]) == Some(pair[0]), "{times:?}");
        }
    });
}

fn no_expression_or_time_causes_a_panic(seeds: Seeds) {
    let expressions =
        ["0 9,17 * * 1-5", "@daily", "0 0 L * *", "0 0 2W * ?", "0 0 * * fri#2", "*/5 0 0 20/10 jan-mar 5L"];
    let expressions =
        damaged(expressions.map(String::from).into(), &["L", "W", "#5", "7", "31", "256", "sun"]);
    let seconds = [0, 1, 95_617_583_000, 253_402_207_199, 253_402_300_799, 1 << 54, i64::MAX];
    let times: Vec<_> =
        seconds.map(time).into_iter().chain([UNIX_EPOCH - Duration::from_secs(1 << 40)]).collect();
    seeds.check(500, (expressions, select(times)), |(expression, extreme)| {
        let Ok(schedule) = Schedule::cron(&expression) else { return };
        let schedule = schedule.in_time_zone("Pacific/Kiritimati").unwrap();
        drop(schedule.slot_at(extreme).map(|slot| slot.time_left_to_start()));
        assert!(schedule.times_after(extreme).take(2).all(|time| time > extreme));
        let times: Vec<_> = schedule.times_after(time(1_800_000_000)).take(2).collect();
        assert!(times.len() == 2 && time_before(&schedule, times[1]) == Some(times[0]), "{times:?}");
    });
}

fn time(second: i64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(second as u64)
}
