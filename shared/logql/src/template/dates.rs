//! Date and time template functions. The local time zone is always UTC.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use tricord_model::text::quote;
use tricord_template::dialect::ParameterType;
use tricord_template::text::to_str_lossy;
use tricord_template::time::{self, GoTime};
use tricord_template::value::{IntKind, Value};

use super::{Env, Function};

const TIME_ARG: &[ParameterType] = &[ParameterType::Time];

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new("__timestamp__", &[], |env, _| Ok(Value::Time(GoTime::from_ns(env.context.time_ns())))),
    Function::new("now", &[], |env, _| Ok(Value::Time(GoTime::from_ns(env.context.now_ns())))),
    Function::new("date", &[ParameterType::Text, ParameterType::Any], |env, args| {
        env.text_result(to_time(env, args.get(1)).format(&to_str_lossy(args.text(0))))
    }),
    Function::new("toDate", &[ParameterType::Text, ParameterType::Text], |_, args| {
        Ok(parse_time(&to_str_lossy(args.text(0)), &to_str_lossy(args.text(1)), &TimeZone::UTC))
    }),
    Function::new("toDateInZone", &[ParameterType::Text; 3], |_, args| {
        let zone = match &*to_str_lossy(args.text(1)) {
            "" | "UTC" | "Local" => Ok(TimeZone::UTC),
            name => TimeZone::get(name),
        };
        let Ok(zone) = zone else { return Ok(Value::Time(GoTime::zero())) };
        Ok(parse_time(&to_str_lossy(args.text(0)), &to_str_lossy(args.text(2)), &zone))
    }),
    Function::new("unixEpoch", TIME_ARG, |env, args| format_epoch(env, &args.0[0], 1_000_000_000)),
    Function::new("unixEpochMillis", TIME_ARG, |env, args| format_epoch(env, &args.0[0], 1_000_000)),
    Function::new("unixEpochNanos", TIME_ARG, |env, args| format_epoch(env, &args.0[0], 1)),
    Function::new("unixToTime", &[ParameterType::Text], |_, args| unix_to_time(&to_str_lossy(args.text(0)))),
];

/// Methods on time values, in addition to those of the engine. Months and weekdays are plain strings.
pub(super) static METHODS: &[Function] = &[
    Function::new("Month", &[], |_, args| Ok(Value::text(args.time(0).month_name()))),
    Function::new("Weekday", &[], |_, args| Ok(Value::text(args.time(0).weekday_name()))),
];

/// Converts a value to a time. Integers are Unix seconds; any other non-time value yields the query time.
fn to_time(env: &Env<'_>, value: &Value<'_>) -> GoTime {
    match value {
        Value::Time(time) => GoTime::utc(time.timestamp),
        Value::Int(seconds, IntKind::Int | IntKind::Int64) => {
            GoTime::utc(Timestamp::from_second(*seconds).unwrap_or_default())
        }
        _ => GoTime::from_ns(env.context.now_ns()),
    }
}

/// Parses a time with a Go layout. Invalid input yields Go's zero time, January 1 of year 1.
fn parse_time(layout: &str, text: &str, zone: &TimeZone) -> Value<'static> {
    Value::Time(time::parse(layout, text, zone).unwrap_or_else(GoTime::zero))
}

fn format_epoch(env: &Env<'_>, value: &Value<'_>, unit_ns: i128) -> Result<Value<'static>, String> {
    let Value::Time(time) = value else { return Ok(Value::Nil) };
    env.text_result(time.timestamp.as_nanosecond().div_euclid(unit_ns).to_string())
}

/// Parses a Unix timestamp. Its length determines the unit: days, seconds, milliseconds, microseconds or
/// nanoseconds.
fn unix_to_time(text: &str) -> Result<Value<'static>, String> {
    let parse_error = |reason: String| format!("unable to parse time '{text}': {reason}");
    let number: i64 = text.parse().map_err(|_| {
        let quoted = quote(text);
        parse_error(format!("strconv.ParseInt: parsing {quoted}: invalid syntax"))
    })?;
    let unit_ns: i128 = match text.len() {
        5 => 86_400_000_000_000,
        10 => 1_000_000_000,
        13 => 1_000_000,
        16 => 1_000,
        19 => 1,
        length => return Err(parse_error(format!("expected 5, 10, 13, 16 or 19 digits, got {length}"))),
    };
    let timestamp = Timestamp::from_nanosecond(i128::from(number) * unit_ns)
        .map_err(|error| parse_error(error.to_string()))?;
    Ok(Value::Time(GoTime::utc(timestamp)))
}
