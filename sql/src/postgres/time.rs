//! Dates, times, timestamps and intervals.
//!
//! An *instant* is a `timestamptz` in Unix nanoseconds. A *local time* counts the nanoseconds since 1970 on a
//! wall clock; it is an `i128`, so that it also covers the dates outside the range of timestamps. Functions treat
//! a `timestamp` as an instant in UTC. The difference of two timestamps is an Arrow duration, which functions
//! receive as an interval of days and hours.

mod batch;
mod calendar;
mod fields;
mod from_char;
mod input;
mod interval;
mod interval_input;
mod output;
mod pattern;
mod preimage;
mod series;
mod to_char;

use datafusion::arrow::datatypes::IntervalMonthDayNano as Interval;
use datafusion::common::{Result, exec_err};
use jiff::tz::TimeZone;

use super::zone::{fixed_zone, parse_zone_argument};
use super::{Input, Overload};
use crate::overloads;
use calendar::{
    DAY, SECOND, add_interval, date_start, time_of_day, to_date, to_instant, to_local, to_timestamp,
};
use fields::{TimeFields, bin, extract, truncate, unsupported_unit};
use input::{parse_date, parse_time, parse_timestamp};
use interval::{Unit, add_intervals, justify_days, multiply, multiply_exactly, saturate};

pub use fields::truncate_interval;
pub use input::{clamp_distant_time, parse_value};
pub(crate) use interval::{divide, from_length, length, new_interval};
pub use interval::{justify_hours, negate};
pub use interval_input::parse_interval;
pub use output::{format_date, format_interval, format_time, format_timestamp};
pub(super) use preimage::preimage;
pub(crate) use series::{calendar_series, series_arguments};

static UTC: TimeZone = TimeZone::UTC;

pub(super) const CASTS: &[Overload] = overloads! {
    "cast_to_date"(text: Text) -> Date = parse_date(text)?;
    "cast_to_date"(time: Timestamp) -> Date = time.div_euclid(DAY), batch = batch::cast_to_date;
    "cast_to_date"[context](time: TimestampTz) -> Date
        = to_date(to_local(time, &context.zone))?, batch = batch::cast_to_date;
    "cast_to_time"(text: Text) -> Time = parse_time(text)?;
    "cast_to_time"(time: Timestamp) -> Time = time_of_day(time);
    "cast_to_time"[context](time: TimestampTz) -> Time = time_of_day(to_local(time, &context.zone));
    "cast_to_time"(span: Interval) -> Time = time_of_day(span.nanoseconds);
    "cast_to_timestamp"(text: Text) -> Timestamp = parse_timestamp(text, None)?;
    "cast_to_timestamp"(date: Date) -> Timestamp = to_timestamp(date_start(date))?;
    "cast_to_timestamp"[context](time: TimestampTz) -> Timestamp
        = to_timestamp(to_local(time, &context.zone))?, batch = batch::cast_to_timestamp;
    "cast_to_timestamptz"[context](text: Text) -> TimestampTz = parse_timestamp(text, Some(&context.zone))?;
    "cast_to_timestamptz"[context](date: Date) -> TimestampTz = to_instant(date_start(date), &context.zone)?;
    "cast_to_timestamptz"[context](time: Timestamp) -> TimestampTz = to_instant(time.into(), &context.zone)?;
    "cast_to_interval"(text: Text) -> Interval = parse_interval(text)?;
    "cast_to_interval"(time: Time) -> Interval = Interval::new(0, 0, time);
    "cast_to_interval"(span: Interval) -> Interval = span;
    "cast_to_text"(date: Date) -> Text = format_date(date)?;
    "cast_to_text"(time: Time) -> Text = format_time(time);
    "cast_to_text"(time: Timestamp) -> Text = format_timestamp(time, None)?;
    "cast_to_text"[context](time: TimestampTz) -> Text = format_timestamp(time, Some(&context.zone))?;
    "cast_to_text"(span: Interval) -> Text = format_interval(span);

    "round_time"(time: TimestampTz, digits: Int8) -> TimestampTz = calendar::round_timestamp(time, digits)?;
    "round_time"(time: Timestamp, digits: Int8) -> Timestamp = calendar::round_timestamp(time, digits)?;
    "round_time"(time: Time, digits: Int8) -> Time = to_timestamp(calendar::round(time.into(), digits))?;
};

/// The functions that the planner substitutes for operators.
pub(super) const OPERATORS: &[Overload] = overloads! {
    "add_time"[context](time: TimestampTz, span: Interval) -> TimestampTz
        = add_interval(time, span, &context.zone)?, batch = batch::add::<1>;
    "add_time"(time: Timestamp, span: Interval) -> Timestamp
        = add_interval(time, span, &UTC)?, batch = batch::add::<1>;
    "instant_series"[context](start: TimestampTz, end: TimestampTz, step: Interval) -> Int8Array
        = series::instant_series(start, end, step, &context.zone)?;
    "add_time"(date: Date, days: Int8) -> Date = to_date(date_start(date) + date_start(days))?;
    "add_time"(date: Date, span: Interval) -> Timestamp
        = add_interval(to_timestamp(date_start(date))?, span, &UTC)?;
    "add_time"(date: Date, time: Time) -> Timestamp = to_timestamp(date_start(date) + i128::from(time))?;
    "add_time"(time: Time, span: Interval) -> Time = time_of_day(time + span.nanoseconds % DAY);
    "add_time"(left: Interval, right: Interval) -> Interval = add_intervals(left, right)?;

    "subtract_time"[context](time: TimestampTz, span: Interval) -> TimestampTz
        = add_interval(time, negate(span)?, &context.zone)?, batch = batch::add::<{ -1 }>;
    "subtract_time"(time: Timestamp, span: Interval) -> Timestamp
        = add_interval(time, negate(span)?, &UTC)?, batch = batch::add::<{ -1 }>;
    "subtract_time"(date: Date, days: Int8) -> Date = to_date(date_start(date) - date_start(days))?;
    "subtract_time"(date: Date, span: Interval) -> Timestamp
        = add_interval(to_timestamp(date_start(date))?, negate(span)?, &UTC)?;
    "subtract_time"(time: Time, span: Interval) -> Time = time_of_day(time - span.nanoseconds % DAY);
    "subtract_time"(left: Time, right: Time) -> Interval = Interval::new(0, 0, left - right);
    "subtract_time"(left: Interval, right: Interval) -> Interval = add_intervals(left, negate(right)?)?;

    "negated_operand"(span: Interval) -> Interval = span;
    "multiply_interval"(span: Interval, factor: Float8) -> Interval = multiply(span, factor)?;
    "multiply_interval"(span: Interval, factor: Int8) -> Interval = multiply_exactly(span, factor)?;
    "divide_interval"(span: Interval, divisor: Float8) -> Interval = divide(span, divisor)?;

    "interval_length"(span: Interval) -> Int8 = saturate(length(span));
    "add_interval_length"(time: TimestampTz, span: Interval, sign: Int8) -> TimestampTz
        = saturate(i128::from(time) + length(span) * i128::from(sign.signum()));
    "greatest_interval"(left: Any, right: Any) -> Interval
        = intervals([right, left]).max_by_key(|span| length(*span));
    "nullif_interval"(left: Any, right: Any) -> Interval = match (left, right) {
        (Input::Interval(left), Input::Interval(right)) if length(left) == length(right) => None,
        _ => intervals([left, Input::Null]).next(),
    };
    "least_interval"(left: Any, right: Any) -> Interval
        = intervals([left, right]).min_by_key(|span| length(*span));
};

/// Creates the overloads of `extract` or `date_part`. The planner treats the result of `extract` as `numeric`.
macro_rules! field_functions {
    ($name:literal) => {
        overloads! {
            $name[context](field: Text, time: TimestampTz) -> Float8
                = extract(field, &TimeFields::from_instant(time, &context.zone)?)?, batch = batch::extract;
            $name(field: Text, time: Timestamp) -> Float8
                = extract(field, &TimeFields::from_local(time.into())?)?, batch = batch::extract;
            $name(field: Text, date: Date) -> Float8 = match Unit::parse(field) {
                Ok(Unit::Nanos(_)) if $name == "extract" => Err(unsupported_unit(field)),
                _ => extract(field, &TimeFields::from_local(date_start(date))?),
            }?;
            $name(field: Text, time: Time) -> Float8 = match Unit::parse(field) {
                Ok(Unit::Months(_) | Unit::Days(_)) => Err(unsupported_unit(field)),
                _ => extract(field, &TimeFields::from_time(time)),
            }?;
            $name(field: Text, span: Interval) -> Float8 = extract(field, &TimeFields::from_interval(span))?;
        }
    };
}

pub(super) const EXTRACT: &[Overload] = field_functions!("extract");
pub(super) const DATE_PART: &[Overload] = field_functions!("date_part");

pub(super) const FUNCTIONS: &[Overload] = overloads! {
    "whole_field"(value: Float8) -> Int4 = value as i64,
        batch = |arguments, _| arguments[0].cast_to(&super::SqlType::Int4.arrow_type(), None).map(Some);

    "date_trunc"[context](unit: Text, time: TimestampTz) -> TimestampTz
        = truncate(unit, time, &context.zone)?, batch = batch::truncate;
    "date_trunc"(unit: Text, time: Timestamp) -> Timestamp
        = truncate(unit, time, &UTC)?, batch = batch::truncate;
    "date_trunc"(unit: Text, time: Time) -> Time
        = truncate_interval(unit, Interval::new(0, 0, time))?.nanoseconds;
    "date_trunc"(unit: Text, span: Interval) -> Interval = truncate_interval(unit, span)?;
    "date_trunc"[context](unit: Text, time: TimestampTz, zone: Text) -> TimestampTz
        = truncate(unit, time, &*context.parse_once(zone, parse_zone_argument)?)?;

    "date_bin"(stride: Interval, time: TimestampTz) -> TimestampTz
        = bin(stride, time, 0)?, batch = batch::bin;
    "date_bin"(stride: Interval, time: Timestamp) -> Timestamp = bin(stride, time, 0)?, batch = batch::bin;
    "date_bin"(stride: Interval, time: TimestampTz, origin: TimestampTz) -> TimestampTz
        = bin(stride, time, origin)?, batch = batch::bin;
    "date_bin"(stride: Interval, time: Timestamp, origin: Timestamp) -> Timestamp
        = bin(stride, time, origin)?, batch = batch::bin;
    "date_bin"(stride: Interval, time: Time) -> Time = bin(stride, time, 0)?;

    "timezone"[context](zone: Text, time: TimestampTz) -> Timestamp
        = to_timestamp(to_local(time, &*context.parse_once(zone, parse_zone_argument)?))?;
    "timezone"[context](zone: Text, time: Timestamp) -> TimestampTz
        = to_instant(time.into(), &*context.parse_once(zone, parse_zone_argument)?)?;
    "timezone"(offset: Interval, time: TimestampTz) -> Timestamp
        = to_timestamp(to_local(time, &offset_zone(offset)?))?;
    "timezone"(offset: Interval, time: Timestamp) -> TimestampTz
        = to_instant(time.into(), &offset_zone(offset)?)?;

    "age"[context](end: TimestampTz, start: TimestampTz) -> Interval
        = calendar::age(end, start, &context.zone)?;
    "age"(end: Timestamp, start: Timestamp) -> Interval = calendar::age(end, start, &UTC)?;
    "justify_hours"(span: Interval) -> Interval = justify_hours(span)?;
    "justify_days"(span: Interval) -> Interval = justify_days(span)?;
    "justify_interval"(span: Interval) -> Interval = from_length(length(span))?;
    "isfinite"(_time: TimestampTz) -> Bool = true;
    "isfinite"(_date: Date) -> Bool = true;
    "isfinite"(_span: Interval) -> Bool = true;

    "make_time"(hour: Int8, minute: Int8, second: Float8) -> Time
        = calendar::make_time(hour, minute, second)?;
    "make_timestamp"(year: Int8, month: Int8, day: Int8, hour: Int8, minute: Int8, second: Float8) -> Timestamp
        = to_timestamp(calendar::make_local([year, month, day], calendar::make_time(hour, minute, second)?)?)?;
    "make_timestamptz"(time: Timestamp, zone: Text) -> TimestampTz
        = parse_timestamp(&format!("{} {zone}", format_timestamp(time, None)?), Some(&UTC))?;

    "to_timestamp"(seconds: Float8) -> TimestampTz = calendar::from_unix_seconds(seconds)?;
    "to_timestamp"(seconds: Int8) -> TimestampTz = to_timestamp(i128::from(seconds) * i128::from(SECOND))?;
    "to_timestamp"[context](text: Text) -> TimestampTz = parse_timestamp(text, Some(&context.zone))?;
    "to_timestamp"[context](text: Text, pattern: Text) -> TimestampTz
        = from_char::parse(text, pattern, context)?.instant(&context.zone)?,
        batch = pattern::strftime_to_timestamp;
    "to_date"[context](text: Text, pattern: Text) -> Date
        = to_date(from_char::parse(text, pattern, context)?.date)?, batch = pattern::strftime_to_date;

    "to_char"[context](time: TimestampTz, pattern: Text) -> Text
        = to_char::format(&TimeFields::from_instant(time, &context.zone)?, pattern, context)?,
        batch = pattern::strftime_to_char;
    "to_char"[context](time: Timestamp, pattern: Text) -> Text
        = to_char::format(&TimeFields::from_local(time.into())?, pattern, context)?,
        batch = pattern::strftime_to_char;
    "to_char"[context](date: Date, pattern: Text) -> Text
        = to_char::format(&TimeFields::from_date(date, &context.zone)?, pattern, context)?,
        batch = pattern::strftime_to_char;
    "to_char"[context](time: Time, pattern: Text) -> Text
        = to_char::format(&TimeFields::from_time(time), pattern, context)?, batch = pattern::strftime_to_char;
    "to_char"[context](span: Interval, pattern: Text) -> Text
        = to_char::format(&TimeFields::from_interval(span), pattern, context)?, batch = pattern::strftime_to_char;
};

fn intervals(inputs: [Input<'_>; 2]) -> impl Iterator<Item = Interval> {
    inputs.into_iter().filter_map(|input| if let Input::Interval(span) = input { Some(span) } else { None })
}

fn offset_zone(offset: Interval) -> Result<TimeZone> {
    if offset.months != 0 || offset.days != 0 {
        return exec_err!("an interval that is a time zone must not have months or days");
    }
    fixed_zone(offset.nanoseconds / SECOND)
}
