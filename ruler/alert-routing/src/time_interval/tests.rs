//! Tests of time intervals.

use super::*;
use crate::labels::LabelSet;
use crate::route::RouteTree;

fn parse(text: &str) -> Result<TimeInterval, String> {
    tricord_yaml::from_str(text).map_err(|error| error.to_string())
}

/// Parses a time in UTC, such as `2028-02-29 12:00`.
fn utc(time: &str) -> Timestamp {
    format!("{time}Z").parse().unwrap()
}

#[track_caller]
fn check(interval: &str, inside: &[&str], outside: &[&str]) {
    let interval = parse(interval).unwrap();
    for time in inside.iter().chain(outside) {
        assert_eq!(interval.contains(&utc(time), &TimeZone::UTC), inside.contains(time), "{time}");
    }
}

#[test]
fn times_exclude_their_end() {
    check(
        "times: [{start_time: '09:00', end_time: '17:00'}, {start_time: '23:00', end_time: '24:00'}]",
        &["2028-01-03 09:00", "2028-01-03 16:59:59", "2028-01-03 23:59:59"],
        &["2028-01-03 08:59:59", "2028-01-03 17:00", "2028-01-04 00:00"],
    );
}

#[test]
fn all_fields_must_match() {
    check(
        "{weekdays: ['Monday:friday'], months: ['january:2', 12], years: ['2028:2029']}",
        &["2028-01-03 00:00", "2028-02-04 23:59", "2029-12-03 12:00"],
        &["2028-01-02 12:00", "2028-01-08 12:00", "2028-03-01 12:00", "2030-01-02 12:00"],
    );
    check("{weekdays: ~}", &["2028-01-03 00:00"], &[]);
    check("{weekdays: []}", &[], &["2028-01-03 00:00"]);
}

#[test]
fn days_follow_the_length_of_the_month() {
    let inside = ["2028-02-28 00:00", "2028-02-29 00:00", "2027-02-27 00:00", "2028-01-31 00:00"];
    check("days_of_month: ['-2:-1']", &inside, &["2028-02-27 00:00", "2028-01-29 00:00"]);
    check("days_of_month: ['30:31']", &["2028-04-30 00:00"], &["2028-02-29 00:00", "2028-03-01 00:00"]);
    check("days_of_month: [-31]", &["2028-01-01 00:00"], &["2028-02-01 00:00"]);
}

#[test]
fn location_follows_daylight_saving_time_and_overrides_the_default_zone() {
    let morning = "times: [{start_time: '09:00', end_time: '10:00'}]";
    let in_berlin = format!("{{{morning}, location: Europe/Berlin}}");
    check(&in_berlin, &["2028-03-25 08:00", "2028-03-26 07:00"], &["2028-03-25 07:00", "2028-03-26 08:00"]);
    let (tokyo, time) = (TimeZone::get("Asia/Tokyo").unwrap(), utc("2028-03-25 00:00"));
    assert!(parse(morning).unwrap().contains(&time, &tokyo));
    assert!(!parse(&in_berlin).unwrap().contains(&time, &tokyo));
}

#[test]
fn boundaries_include_midnight_once() {
    let times = "times: [{start_time: '22:00', end_time: '24:00'}, {start_time: '01:00', end_time: '01:30'}]";
    assert_eq!(parse(times).unwrap().boundary_minutes(), [0, 60, 90, 1320]);
    assert_eq!(parse("weekdays: [monday]").unwrap().boundary_minutes(), [0]);
}

#[test]
fn rejects_invalid_intervals() {
    for (interval, expected) in [
        ("times: [{start_time: '9:00', end_time: '17:00'}]", "invalid time \"9:00\""),
        ("times: [{start_time: '09:00', end_time: '24:01'}]", "invalid time \"24:01\""),
        ("times: [{start_time: '22:00', end_time: '06:00'}]", "crosses midnight"),
        ("times: [{start_time: '09:00'}]", "missing field `end_time`"),
        ("weekdays: ['saturday:sunday']", "the week starts on Sunday"),
        ("weekdays: [mon]", "invalid weekdays \"mon\""),
        ("days_of_month: [0]", "from 1 to 31"),
        ("days_of_month: ['-1:5']", "must be negative"),
        ("days_of_month: ['20:-10']", "ends before it starts"),
        ("months: ['november:february']", "ends before it starts"),
        ("years: ['1:2:3']", "expected a year"),
        ("location: Europe/Atlantis", "unknown location"),
        ("location: Local", "not supported"),
    ] {
        let error = parse(interval).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn route_is_muted_outside_active_intervals_and_inside_mute_intervals() {
    let mut intervals = TimeIntervals::default();
    for (name, field) in
        [("mondays", "weekdays: [monday]"), ("fridays", "weekdays: [friday]"), ("may", "months: [5]")]
    {
        let text = format!("{{name: {name}, time_intervals: [{{{field}}}]}}");
        intervals.insert(&tricord_yaml::from_str(&text).unwrap()).unwrap();
    }
    let root =
        "{receiver: a, routes: [{active_time_intervals: [mondays, fridays], mute_time_intervals: [may]}]}";
    let tree = RouteTree::new(&tricord_yaml::from_str(root).unwrap(), &|route| intervals.check_route(route))
        .unwrap();
    let muted_by = |time| intervals.muted_by(tree.matching(&LabelSet::new())[0], utc(time).as_millisecond());
    assert!(muted_by("2028-01-03 12:00").is_empty());
    assert_eq!(muted_by("2028-01-04 12:00"), ["mondays", "fridays"]);
    assert_eq!(muted_by("2028-05-01 12:00"), ["may"]);
}
