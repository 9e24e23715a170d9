//! Date and time template functions. The local time zone is always UTC.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use tricord_template::dialect::Kind;
use tricord_template::escape;
use tricord_template::text::characters;
use tricord_template::time::{self, GoTime};
use tricord_template::value::{IntKind, Value};

use super::{Env, Function};

const TIME: &[Kind] = &[Kind::Time];

pub(super) static TABLE: &[Function] = &[
    Function::new("__timestamp__", &[], |env, _| Ok(Value::Time(GoTime::from_ns(env.context.time_ns())))),
    Function::new("now", &[], |env, _| Ok(Value::Time(GoTime::from_ns(env.context.now_ns())))),
    Function::new("date", &[Kind::Text, Kind::Any], |env, args| {
        env.text(to_time(env, args.get(1)).format(&characters(args.text(0))))
    }),
    Function::new("toDate", &[Kind::Text, Kind::Text], |_, args| {
        Ok(read(&characters(args.text(0)), &characters(args.text(1)), &TimeZone::UTC))
    }),
    Function::new("toDateInZone", &[Kind::Text; 3], |_, args| {
        let zone = match &*characters(args.text(1)) {
            "" | "UTC" | "Local" => Ok(TimeZone::UTC),
            name => TimeZone::get(name),
        };
        let Ok(zone) = zone else { return Ok(Value::Time(GoTime::zero())) };
        Ok(read(&characters(args.text(0)), &characters(args.text(2)), &zone))
    }),
    Function::new("unixEpoch", TIME, |env, args| epoch(env, &args.0[0], 1_000_000_000)),
    Function::new("unixEpochMillis", TIME, |env, args| epoch(env, &args.0[0], 1_000_000)),
    Function::new("unixEpochNanos", TIME, |env, args| epoch(env, &args.0[0], 1)),
    Function::new("unixToTime", &[Kind::Text], |_, args| unix_to_time(&characters(args.text(0)))),
];

/// Methods on time values, in addition to those of the engine. Months and weekdays are plain strings.
pub(super) static METHODS: &[Function] = &[
    Function::new("Month", &[], |_, args| Ok(Value::text(args.time(0).month_name()))),
    Function::new("Weekday", &[], |_, args| Ok(Value::text(args.time(0).weekday_name()))),
];

/// Converts a value to a time. Integers are Unix seconds; any other non-time value yields the query time.
fn to_time(env: &Env<'_>, value: &Value<'_>) -> GoTime {
    match value {
        Value::Time(time) => GoTime::utc(time.at),
        Value::Int(seconds, IntKind::Int | IntKind::Int64) => {
            GoTime::utc(Timestamp::from_second(*seconds).unwrap_or_default())
        }
        _ => GoTime::from_ns(env.context.now_ns()),
    }
}

/// Parses a time with a Go layout. Invalid input yields Go's zero time, January 1 of year 1.
fn read(layout: &str, text: &str, zone: &TimeZone) -> Value<'static> {
    Value::Time(time::parse(layout, text, zone).unwrap_or_else(GoTime::zero))
}

fn epoch(env: &Env<'_>, value: &Value<'_>, unit_ns: i128) -> Result<Value<'static>, String> {
    let Value::Time(time) = value else { return Ok(Value::Nil) };
    env.text(time.at.as_nanosecond().div_euclid(unit_ns).to_string())
}

/// Parses a Unix timestamp. Its length determines the unit: days, seconds, milliseconds, microseconds or
/// nanoseconds.
fn unix_to_time(text: &str) -> Result<Value<'static>, String> {
    let failed = |reason: String| format!("unable to parse time '{text}': {reason}");
    let number: i64 = text.parse().map_err(|_| {
        let quoted = escape::quote(text.as_bytes(), '"', false);
        failed(format!("strconv.ParseInt: parsing {quoted}: invalid syntax"))
    })?;
    let unit_ns: i128 = match text.len() {
        5 => 86_400_000_000_000,
        10 => 1_000_000_000,
        13 => 1_000_000,
        16 => 1_000,
        19 => 1,
        length => return Err(failed(format!("{length} digits are no known unit"))),
    };
    let at = Timestamp::from_nanosecond(i128::from(number) * unit_ns)
        .map_err(|error| failed(error.to_string()))?;
    Ok(Value::Time(GoTime::utc(at)))
}
