//! Tests of schedules. In 2026, Berlin skips 02:00 to 03:00 on 29 March and repeats that hour on
//! 25 October, both at 01:00 UTC.

use serde_json::json;

use super::{SCHEDULE_BYTES_MAX, Schedule, ScheduleError, TimeZoneName};
use crate::units::Timestamp;

const MINUTE_US: u64 = 60_000_000;

/// Parses a time in UTC such as `2026-03-29 01:00`.
fn utc(text: &str) -> Timestamp {
    let time: jiff::Timestamp = format!("{}:00Z", text.replace(' ', "T")).parse().expect("a time");
    Timestamp(time.as_microsecond().unsigned_abs())
}

/// Asserts that `expected` are the first due times after `start`, all in UTC, and that searches in
/// both directions agree on them in every minute.
#[track_caller]
fn check(schedule: &str, zone: &str, start: &str, expected: &[&str]) {
    let schedule: Schedule = schedule.parse().expect("valid");
    let zone: TimeZoneName = zone.parse().expect("known");
    let mut now = utc(start);
    let mut latest = schedule.latest_until(now, &zone).expect("found");
    assert!(latest <= now);
    for due in expected.iter().copied().map(utc) {
        while now < due {
            for at in [now, Timestamp(now.0 + MINUTE_US - 1)] {
                assert_eq!(schedule.next_after(at, &zone), Ok(due), "{}", at.to_utc_text());
                assert_eq!(schedule.latest_until(at, &zone), Ok(latest), "{}", at.to_utc_text());
            }
            // Far from the last and the next time, nothing happens.
            let is_far = now.0 - latest.0 > 180 * MINUTE_US && due.0 - now.0 > 360 * MINUTE_US;
            now.0 += if is_far { 180 * MINUTE_US } else { MINUTE_US };
        }
        assert_eq!(schedule.latest_until(due, &zone), Ok(due));
        latest = due;
    }
}

#[test]
fn every_form_gives_its_times() {
    let friday = "2026-01-02 12:00";
    check("14:45,02:30", "UTC", friday, &["2026-01-02 14:45", "2026-01-03 02:30"]);
    check("30 2 * * mon-fri", "UTC", friday, &["2026-01-05 02:30", "2026-01-06 02:30"]);
    check("0 22 L * *", "UTC", friday, &["2026-01-31 22:00", "2026-02-28 22:00"]);
    check("@daily", "Asia/Kolkata", friday, &["2026-01-02 18:30", "2026-01-03 18:30"]);
    check("0 0 29 2 *", "UTC", "2028-02-01 00:00", &["2028-02-29 00:00"]);
}

#[test]
fn a_day_of_the_month_and_a_day_of_the_week_are_alternatives() {
    check("0 0 1 * MON", "UTC", "2026-01-27 00:00", &["2026-02-01 00:00", "2026-02-02 00:00"]);
}

#[test]
fn both_days_must_match_if_one_starts_with_an_asterisk() {
    check("0 0 */2 * MON", "UTC", "2026-01-02 12:00", &["2026-01-05 00:00", "2026-01-19 00:00"]);
}

#[test]
fn skipped_times_are_due_once_at_the_end_of_the_gap() {
    let berlin = |schedule, expected: &[&str]| {
        check(schedule, "Europe/Berlin", "2026-03-28 23:30", expected);
    };
    berlin("30 2 * * *", &["2026-03-29 01:00", "2026-03-30 00:30"]);
    berlin("02:15,02:45,03:00", &["2026-03-29 01:00", "2026-03-30 00:15"]);
    berlin("0 */2 * * *", &["2026-03-29 01:00", "2026-03-29 02:00"]);
    berlin("@hourly", &["2026-03-29 00:00", "2026-03-29 01:00", "2026-03-29 02:00"]);
}

#[test]
fn a_skipped_time_is_due_even_if_the_gap_ends_on_the_next_day() {
    let expected = ["2026-03-29 01:00", "2026-04-05 00:30"];
    check("30 23 * * SAT", "America/Nuuk", "2026-03-28 23:00", &expected);
}

#[test]
fn repeated_times_are_due_only_the_first_time() {
    let berlin = |schedule, expected: &[&str]| {
        check(schedule, "Europe/Berlin", "2026-10-24 23:30", expected);
    };
    berlin("30 2 * * *", &["2026-10-25 00:30", "2026-10-26 01:30"]);
    berlin("30 2,14 * * *", &["2026-10-25 00:30", "2026-10-25 13:30"]);
    berlin("02:15,02:45", &["2026-10-25 00:15", "2026-10-25 00:45", "2026-10-26 01:15"]);
    berlin("@hourly", &["2026-10-25 00:00", "2026-10-25 02:00"]);
}

#[test]
fn extreme_clocks_give_no_panic() {
    let schedule: Schedule = "02:30".parse().expect("valid");
    let zone = TimeZoneName::default();
    assert_eq!(schedule.latest_until(Timestamp(5), &zone), Ok(Timestamp(0)));
    assert_eq!(schedule.next_after(Timestamp(u64::MAX), &zone), Err(ScheduleError::OutOfRange));
}

#[test]
fn texts_are_normalized() {
    let normalized = |text: &str| text.parse::<Schedule>().expect("valid").to_string();
    assert_eq!(normalized("14:30, 2:5,14:30"), "02:05,14:30");
    assert_eq!(normalized(" 30\t2  * * Sun\n"), "30 2 * * Sun");
    let zone: TimeZoneName = "europe/berlin".parse().expect("known");
    assert_eq!(zone.to_string(), "Europe/Berlin");
    assert_eq!("utc".parse(), Ok(TimeZoneName::default()));
}

#[test]
fn an_invalid_schedule_is_refused_with_the_reason_and_examples() {
    let too_long = format!("{}0 * * * *", "0,".repeat(SCHEDULE_BYTES_MAX));
    for (text, reason) in [
        ("", "no seconds), not 0"),
        ("0 30 2 * * *", "no seconds), not 6"),
        ("60 2 * * *", "invalid minute \"60\""),
        ("0 24 * * *", "invalid hour \"24\""),
        ("0 2 0 * *", "invalid day of the month \"0\""),
        ("0 2 * MON *", "invalid month \"MON\""),
        ("0 2 * * 8", "invalid day of the week \"8\""),
        ("02:30,24:00", "invalid time of day \"24:00\""),
        ("02:30:15", "invalid time of day \"02:30:15\""),
        ("@reboot", "invalid shortcut \"@reboot\""),
        ("0 0 30 2 *", "never comes"),
        ("0 0 31 4,6 *", "never comes"),
        (too_long.as_str(), "longer than 1024 bytes"),
    ] {
        let message = text.parse::<Schedule>().expect_err(text).to_string();
        assert!(message.starts_with("schedule ") && message.contains(reason), "{message}");
        assert!(message.contains("'30 2 * * MON-FRI'"), "{message}");
    }
}

#[test]
fn an_unknown_time_zone_is_refused() {
    let too_long = "x".repeat(5000);
    for name in ["", "Berlin", "Etc/Unknown", "+01:00", "../../etc/localtime", too_long.as_str()] {
        let message = name.parse::<TimeZoneName>().expect_err(name).to_string();
        assert!(message.starts_with("time zone ") && message.contains("Europe/Berlin"));
        assert!(message.len() < 200, "{message}");
    }
}

#[test]
fn decoding_accepts_what_only_another_version_understands() {
    let zone: TimeZoneName = serde_json::from_value(json!("Mars/Olympus")).expect("decoded");
    let daily: Schedule = "@daily".parse().expect("valid");
    assert!(matches!(daily.next_after(Timestamp(0), &zone), Err(ScheduleError::TimeZone(_))));
    let schedule: Schedule = serde_json::from_value(json!("@fortnightly")).expect("decoded");
    assert!(schedule.latest_until(Timestamp(0), &TimeZoneName::default()).is_err());
}
