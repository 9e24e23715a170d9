//! The methods of times, durations and histograms in alert templates.

use tricord_promql::histogram::format_test_expression;

use super::Function;
use super::histogram::HistogramObject;
use super::time::{add, add_date, remainder, subtract};
use crate::dialect::ParameterType;
use crate::value::{IntKind, Value};
use crate::{duration, print};

/// Looks up a method of `receiver`.
pub(super) fn find(receiver: &Value<'_>, name: &str) -> Option<&'static Function> {
    match receiver {
        Value::Time(_) | Value::TimePointer(_) => {
            Function::find(&[Function::TIME_METHODS, EXTRA_TIME_METHODS], name)
        }
        Value::DurationPointer(_) | Value::Int(_, IntKind::Duration) => {
            Function::find(&[STRINGER_METHODS, DURATION_METHODS], name)
        }
        Value::Int(_, IntKind::Month | IntKind::Weekday) => Function::find(&[STRINGER_METHODS], name),
        _ if receiver.as_object::<HistogramObject>().is_some() => {
            Function::find(&[STRINGER_METHODS, HISTOGRAM_METHODS], name)
        }
        _ => None,
    }
}

static STRINGER_METHODS: &[Function] = &[Function::new("String", &[], |env, args| {
    env.text_result(print::to_bytes(env.builder(), args.get(0))?)
})];

static EXTRA_TIME_METHODS: &[Function] = &[
    Function::new("Month", &[], |_, args| {
        Ok(Value::Int(args.time(0).civil().month().into(), IntKind::Month))
    }),
    Function::new("Weekday", &[], |_, args| {
        let day = args.time(0).civil().weekday().to_sunday_zero_offset();
        Ok(Value::Int(day.into(), IntKind::Weekday))
    }),
    Function::new("IsDST", &[], |_, _| Ok(Value::Bool(false))),
    Function::new("Add", &[ParameterType::Duration], |_, args| {
        Ok(Value::Time(add(&args.time(0), args.int(1))?))
    }),
    Function::new("AddDate", &[ParameterType::Int, ParameterType::Int, ParameterType::Int], |_, args| {
        Ok(Value::Time(add_date(&args.time(0), args.int(1), args.int(2), args.int(3))?))
    }),
    Function::new("Sub", &[ParameterType::Time], |_, args| {
        Ok(Value::duration(subtract(&args.time(0), &args.time(1))))
    }),
    Function::new("Before", &[ParameterType::Time], |_, args| {
        Ok(Value::Bool(args.time(0).timestamp < args.time(1).timestamp))
    }),
    Function::new("After", &[ParameterType::Time], |_, args| {
        Ok(Value::Bool(args.time(0).timestamp > args.time(1).timestamp))
    }),
    Function::new("Equal", &[ParameterType::Time], |_, args| {
        Ok(Value::Bool(args.time(0).timestamp == args.time(1).timestamp))
    }),
    Function::new("Compare", &[ParameterType::Time], |_, args| {
        Ok(Value::int(subtract(&args.time(0), &args.time(1)).signum()))
    }),
    Function::new("Truncate", &[ParameterType::Duration], |_, args| {
        let (time, step) = (args.time(0), args.int(1));
        Ok(Value::Time(if step <= 0 { time } else { add(&time, -remainder(&time, step))? }))
    }),
    Function::new("Round", &[ParameterType::Duration], |_, args| {
        let (time, step) = (args.time(0), args.int(1));
        if step <= 0 {
            return Ok(Value::Time(time));
        }
        let remainder_ns = remainder(&time, step);
        Ok(Value::Time(add(
            &time,
            if remainder_ns < step - remainder_ns { -remainder_ns } else { step - remainder_ns },
        )?))
    }),
    Function::unsupported("Date", "function Date has 3 return values; should be 1 or 2"),
    Function::unsupported("Clock", "function Clock has 3 return values; should be 1 or 2"),
    Function::unsupported(
        "ISOWeek",
        "invalid function signature for ISOWeek: second return value should be error; is int",
    ),
    Function::unsupported(
        "Zone",
        "invalid function signature for Zone: second return value should be error; is int",
    ),
];

static DURATION_METHODS: &[Function] = &[
    Function::new("Hours", &[], |_, args| {
        Ok(Value::Float(duration::to_units(args.int(0), 3_600_000_000_000)))
    }),
    Function::new("Minutes", &[], |_, args| {
        Ok(Value::Float(duration::to_units(args.int(0), 60_000_000_000)))
    }),
    Function::new("Seconds", &[], |_, args| Ok(Value::Float(duration::to_seconds(args.int(0))))),
    Function::new("Milliseconds", &[], |_, args| Ok(Value::Int(args.int(0) / 1_000_000, IntKind::Int64))),
    Function::new("Microseconds", &[], |_, args| Ok(Value::Int(args.int(0) / 1_000, IntKind::Int64))),
    Function::new("Nanoseconds", &[], |_, args| Ok(Value::Int(args.int(0), IntKind::Int64))),
    Function::new("Abs", &[], |_, args| Ok(Value::duration(args.int(0).saturating_abs()))),
    Function::new("Truncate", &[ParameterType::Duration], |_, args| {
        Ok(Value::duration(duration::truncate(args.int(0), args.int(1))))
    }),
    Function::new("Round", &[ParameterType::Duration], |_, args| {
        Ok(Value::duration(duration::round(args.int(0), args.int(1))))
    }),
];

static HISTOGRAM_METHODS: &[Function] = &[
    Function::new("TestExpression", &[], |env, args| match args.get(0).as_object::<HistogramObject>() {
        Some(histogram) => env.text_result(format_test_expression(&histogram.0)),
        None => Ok(Value::Missing),
    }),
    Function::new("UsesCustomBuckets", &[], |_, args| {
        let histogram = args.get(0).as_object::<HistogramObject>();
        Ok(Value::Bool(histogram.is_some_and(|histogram| histogram.0.uses_custom_buckets())))
    }),
];
