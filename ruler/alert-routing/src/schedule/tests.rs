//! Tests of rotations, working hours and overrides.

use jiff::ToSpan;
use jiff::civil::{date, time};

use tricord_model::time_units::HOUR_MS;

use super::*;

fn parse(yaml: &str) -> Result<Schedule, String> {
    Schedule::new("primary", tricord_yaml::from_str(yaml).map_err(|error| error.to_string())?)
        .map_err(|error| error.0)
}

fn schedule(zone: &str, start: &str, rotation: &str, hours: &str) -> Schedule {
    parse(&format!(
        "{{time_zone: {zone}, start: '{start}', rotation: {rotation}, people: [a, b, c], hours: {hours}}}"
    ))
    .unwrap()
}

fn ms(time: &str) -> i64 {
    time.parse::<Timestamp>().unwrap().as_millisecond()
}

/// Returns an override whose ID is its time of creation.
fn substitute(created_ms: i64, person: &str, replaces: Option<&str>, range: Range<i64>) -> ScheduleOverride {
    ScheduleOverride {
        id: created_ms.to_string(),
        schedule: "primary".to_owned(),
        person: person.to_owned(),
        replaces: replaces.map(str::to_owned),
        start_ms: range.start,
        end_ms: range.end,
        created_ms,
        created_by: "team-lead".to_owned(),
        comment: String::new(),
    }
}

/// Returns the shifts as `person start-end`, in hours since the start of the range. Also checks that
/// `on_call` agrees with them around every quarter of an hour.
fn describe(schedule: &Schedule, overrides: &[ScheduleOverride], range: Range<i64>) -> Vec<String> {
    let overrides: Vec<&ScheduleOverride> = overrides.iter().collect();
    let shifts = schedule.shifts(&overrides, range.clone());
    let quarters = range.clone().step_by(15 * MINUTE_MS as usize);
    for time_ms in quarters.flat_map(|time_ms| [time_ms, time_ms + 15 * MINUTE_MS - 1]) {
        let shift = shifts.iter().find(|shift| (shift.start_ms..shift.end_ms).contains(&time_ms));
        assert_eq!(
            schedule.on_call(&overrides, time_ms),
            shift.map(|shift| shift.person.clone()),
            "{time_ms}"
        );
    }
    let hours = |time_ms: i64| (time_ms - range.start) as f64 / HOUR_MS as f64;
    shifts
        .iter()
        .map(|shift| format!("{} {}-{}", shift.person, hours(shift.start_ms), hours(shift.end_ms)))
        .collect()
}

fn days(start: &str, count: i64) -> Range<i64> {
    ms(start)..ms(start) + count * DAY_MS
}

#[test]
fn a_year_of_rotations_has_no_gap_or_overlap_and_keeps_the_local_handover_time() {
    for (name, change_ms) in
        [("Europe/Berlin", HOUR_MS), ("America/New_York", HOUR_MS), ("Australia/Lord_Howe", HOUR_MS / 2)]
    {
        for rotation_days in [1, 3, 7] {
            let schedule = schedule(name, "2026-01-05 09:00", &format!("{rotation_days}d"), "[]");
            let zone = TimeZone::get(name).unwrap();
            let first = date(2026, 1, 5).to_datetime(time(9, 0, 0, 0));
            let start_ms = zone.to_timestamp(first).unwrap().as_millisecond();
            let shifts = schedule.shifts(&[], start_ms..start_ms + 378 * DAY_MS);
            assert_eq!(shifts.len() as i64, 378 / rotation_days);
            let mut previous_end_ms = start_ms;
            let mut length_changes = Vec::new();
            for (turn, shift) in shifts.iter().enumerate() {
                assert_eq!(shift.start_ms, previous_end_ms, "{name}");
                let local = zone.to_datetime(Timestamp::from_millisecond(shift.start_ms).unwrap());
                assert_eq!(local, first + (turn as i64 * rotation_days).days(), "{name}");
                assert_eq!(shift.person, ["a", "b", "c"][turn % 3]);
                for time_ms in [shift.start_ms, shift.end_ms - 1] {
                    assert_eq!(schedule.on_call(&[], time_ms).as_ref(), Some(&shift.person));
                }
                length_changes.push(shift.end_ms - shift.start_ms - rotation_days * DAY_MS);
                previous_end_ms = shift.end_ms;
            }
            length_changes.retain(|change| *change != 0);
            length_changes.sort_unstable();
            assert_eq!(length_changes, [-change_ms, change_ms], "{name}");
        }
    }
}

#[test]
fn a_skipped_or_repeated_handover_time_happens_once() {
    let berlin = schedule("Europe/Berlin", "2026-03-28 02:30", "1d", "[]");
    // On March 29, 02:30 does not exist, and the handover is at 03:30.
    assert_eq!(
        describe(&berlin, &[], days("2026-03-28T00:00Z", 3)),
        ["a 1.5-25.5", "b 25.5-48.5", "c 48.5-72"]
    );
    // On October 25, 02:30 is both 00:30 and 01:30 UTC.
    assert_eq!(
        describe(&berlin, &[], days("2026-10-24T00:00Z", 3)),
        ["c 0-0.5", "a 0.5-24.5", "b 24.5-49.5", "c 49.5-72"]
    );
    // Samoa skipped December 30, 2011, and with it the turn of b.
    let samoa = schedule("Pacific/Apia", "2011-12-29 09:00", "1d", "[]");
    assert_eq!(describe(&samoa, &[], days("2011-12-29T19:00Z", 3)), ["a 0-24", "c 24-48", "a 48-72"]);
}

#[test]
fn rotations_of_hours_keep_their_local_handover_times() {
    let twelve = |start: &str| schedule("Europe/Berlin", start, "12h", "[]");
    // The night shift has 11 hours in spring and 13 in autumn.
    assert_eq!(
        describe(&twelve("2026-03-28 08:00"), &[], days("2026-03-28T07:00Z", 2)),
        ["a 0-12", "b 12-23", "c 23-35", "a 35-47", "b 47-48"]
    );
    assert_eq!(
        describe(&twelve("2026-10-24 08:00"), &[], days("2026-10-24T06:00Z", 2)),
        ["a 0-12", "b 12-25", "c 25-37", "a 37-48"]
    );

    let hourly = |start: &str, start_utc: &str| {
        let range = ms(start_utc)..ms(start_utc) + 4 * HOUR_MS;
        describe(&schedule("Europe/Berlin", start, "1h", "[]"), &[], range)
    };
    assert_eq!(hourly("2026-03-29 01:00", "2026-03-29T00:00Z"), ["a 0-1", "c 1-2", "a 2-3", "b 3-4"]);
    assert_eq!(hourly("2026-10-25 01:00", "2026-10-24T23:00Z"), ["a 0-1", "b 1-3", "c 3-4"]);

    let uneven = schedule("UTC", "1970-01-01", "36h", "[]");
    assert_eq!(describe(&uneven, &[], 0..4 * DAY_MS), ["a 0-36", "b 36-72", "c 72-96"]);
}

#[test]
fn overnight_hours_belong_to_the_day_on_which_they_start() {
    let check = |times: &str, expected: &[&str]| {
        let hours = format!("[{{weekdays: ['friday:saturday'], times: [{times}]}}]");
        let nights = schedule("Europe/Berlin", "2026-03-24 22:00", "1d", &hours);
        // From Friday at midnight, with a change to summer time on Sunday.
        assert_eq!(describe(&nights, &[], days("2026-03-26T23:00Z", 4)), expected, "{times}");
    };
    check("{start_time: '22:00', end_time: '06:00'}", &["a 22-30", "b 46-53"]);
    check("{start_time: '22:00', end_time: '00:00'}", &["a 22-24", "b 46-48"]);
    check("{start_time: '22:00', end_time: '22:00'}", &["a 22-46", "b 46-69"]);
}

#[test]
fn distant_times_need_no_iteration_and_do_not_overflow() {
    let schedule = schedule("Europe/Berlin", "0001-01-01 09:00", "1d", "[]");
    let turns = (date(9000, 6, 1) - date(1, 1, 1)).get_days() as usize;
    assert_eq!(schedule.on_call(&[], ms("9000-06-01T12:00Z")).unwrap(), ["a", "b", "c"][turns % 3]);
    assert_eq!(schedule.on_call(&[], i64::MIN), None);
    assert_eq!(schedule.shifts(&[], i64::MAX - 1..i64::MAX).len(), 1);
}

#[test]
fn hours_limit_shifts_in_the_zone_of_the_schedule_or_their_own() {
    let office = "[{weekdays: ['monday:friday'], times: [{start_time: '09:00', end_time: '18:00'}]}]";
    // From Friday to Monday, with a change to summer time on Sunday.
    let range = days("2026-03-27T00:00Z", 4);
    let berlin = schedule("Europe/Berlin", "2026-03-23 12:00", "1w", office);
    assert_eq!(describe(&berlin, &[], range.clone()), ["a 8-17", "a 79-82", "b 82-88"]);
    let weekend = schedule(
        "Europe/Berlin",
        "2026-03-23 12:00",
        "1w",
        "[{weekdays: [saturday, sunday], location: Asia/Kolkata}]",
    );
    assert_eq!(describe(&weekend, &[], range), ["a 18.5-66.5"]);
}

#[test]
fn hours_follow_the_wall_clock_when_it_changes() {
    let night = schedule(
        "Europe/Berlin",
        "2026-01-01",
        "52w",
        "[{times: [{start_time: '02:30', end_time: '04:00'}]}]",
    );
    assert_eq!(describe(&night, &[], days("2026-03-29T00:00Z", 1)), ["a 1-2"]);
    assert_eq!(describe(&night, &[], days("2026-10-25T00:00Z", 1)), ["a 0.5-1", "a 1.5-3"]);
}

#[test]
fn overrides_replace_people_and_the_newest_wins() {
    let schedule = schedule("UTC", "1970-01-01 12:00", "1d", "[]");
    let check = |overrides: &[ScheduleOverride], expected: &[&str]| {
        assert_eq!(describe(&schedule, overrides, 0..2 * DAY_MS), expected);
    };
    let hours = |start: i64, end: i64| start * HOUR_MS..end * HOUR_MS;
    check(&[], &["a 12-36", "b 36-48"]);
    check(&[substitute(1, "x", None, hours(6, 40))], &["x 6-40", "b 40-48"]);
    let for_a = substitute(1, "x", Some("a"), hours(6, 40));
    check(std::slice::from_ref(&for_a), &["x 12-36", "b 36-48"]);
    // A newer override can name the scheduled person or the substitute.
    for replaces in [None, Some("a"), Some("x")] {
        let overrides = [substitute(2, "y", replaces, hours(20, 24)), for_a.clone()];
        check(&overrides, &["x 12-20", "y 20-24", "x 24-36", "b 36-48"]);
    }
    check(&[for_a.clone(), substitute(0, "y", None, hours(30, 38))], &["x 12-36", "y 36-38", "b 38-48"]);
    check(&[ScheduleOverride { schedule: "secondary".to_owned(), ..for_a.clone() }], &["a 12-36", "b 36-48"]);
    let shifts = schedule.shifts(&[&for_a], hours(30, 48));
    assert_eq!(
        shifts.iter().map(|shift| shift.override_id.as_deref()).collect::<Vec<_>>(),
        [Some("1"), None]
    );
}

#[test]
fn people_who_replace_each_other_swap_their_shifts() {
    let schedule = schedule("UTC", "1970-01-01", "1d", "[]");
    // In `a>b`, b replaces a. The last override applies only from `last_hours.start` to `last_hours.end`.
    let check = |pairs: &str, last_hours: Range<i64>, expected: &str| {
        let mut overrides: Vec<ScheduleOverride> = (0..)
            .zip(pairs.split(' '))
            .map(|(index, pair)| substitute(index, &pair[2..], Some(&pair[..1]), 0..3 * DAY_MS))
            .collect();
        let last = overrides.last_mut().unwrap();
        (last.start_ms, last.end_ms) = (last_hours.start * HOUR_MS, last_hours.end * HOUR_MS);
        assert_eq!(describe(&schedule, &overrides, 0..3 * DAY_MS).join(", "), expected, "{pairs}");
    };

    check("a>b b>a", 0..72, "b 0-24, a 24-48, c 48-72");
    check("a>b b>a", 1..48, "b 0-24, a 24-48, c 48-72");
    check("a>b b>c c>a", 0..72, "b 0-24, c 24-48, a 48-72");
    check("a>b b>a b>c c>b", 0..72, "c 0-24, a 24-48, b 48-72");
    check("a>x b>y x>y y>x", 0..72, "y 0-24, x 24-48, c 48-72");
    // A substitute covers the shift that the replaced person has after the swap.
    check("a>b b>a a>x", 0..72, "b 0-24, x 24-48, c 48-72");
    // A chain of substitutes, and shifts that are handed back.
    check("a>b b>c", 0..72, "c 0-48, c 48-72");
    check("a>b b>a", 6..12, "b 0-6, a 6-12, b 12-24, b 24-48, c 48-72");
    check("a>x x>a", 0..72, "a 0-24, b 24-48, c 48-72");
    check("a>b b>x x>a", 6..12, "x 0-6, a 6-12, x 12-48, c 48-72");
}

#[test]
fn finds_gaps_between_unsorted_and_overlapping_shifts() {
    assert_eq!(
        find_gaps([50..60, 10..40, 20..30, 60..70, 80..80, 120..130], 0..100),
        [0..10, 40..50, 70..100]
    );
    assert!(find_gaps([-10..50, 50..200], 0..100).is_empty());
    assert_eq!(find_gaps([], 0..100).first(), Some(&(0..100)));
}

#[test]
fn rejects_invalid_schedules() {
    for (yaml, expected) in [
        ("{start: 2026-01-05, rotation: 1w, people: [a], time_zone: Berlin}", "unknown time_zone \"Berlin\""),
        ("{start: monday, rotation: 1w, people: [a]}", "invalid start \"monday\""),
        ("{start: '2026-01-05T09:00+02:00', rotation: 1w, people: [a]}", "without an offset"),
        ("{start: 2026-01-05, rotation: 90m, people: [a]}", "invalid rotation 90m"),
        ("{start: 2026-01-05, rotation: 0, people: [a]}", "invalid rotation 0s"),
        ("{start: 2026-01-05, rotation: 53w, people: [a]}", "from 1h to 366d"),
        ("{start: 2026-01-05, rotation: 1w, people: []}", "people is empty"),
    ] {
        let error = parse(yaml).unwrap_err();
        assert!(error.contains(expected), "{yaml}: {error}");
    }
}
