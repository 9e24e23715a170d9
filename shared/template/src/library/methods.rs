//! The methods of times and durations.

use super::time::{add, add_date, remainder, subtract};
use crate::dialect::{Dialect, ParameterType, TemplateFunction};
use crate::value::{IntKind, Value};
use crate::{duration, print};

impl<D: Dialect> TemplateFunction<D> {
    /// Looks up a method of a time, duration, month or weekday.
    pub fn find_time_method(receiver: &Value<'_>, name: &str) -> Option<&'static Self> {
        match receiver {
            Value::Time(_) | Value::TimePointer(_) => {
                Self::find(&[Self::TIME_METHODS, Self::EXTRA_TIME_METHODS], name)
            }
            Value::DurationPointer(_) | Value::Int(_, IntKind::Duration) => {
                Self::find(&[Self::STRINGER_METHODS, Self::DURATION_METHODS], name)
            }
            Value::Int(_, IntKind::Month | IntKind::Weekday) => Self::find(&[Self::STRINGER_METHODS], name),
            _ => None,
        }
    }

    /// The `String` method of any type that has one.
    pub(crate) const STRINGER_METHODS: &'static [Self] = &[Self::new("String", &[], |env, args| {
        env.text_result(print::to_bytes(env.builder(), args.get(0))?)
    })];

    const EXTRA_TIME_METHODS: &'static [Self] = &[
        Self::new("Month", &[], |_, args| {
            Ok(Value::Int(args.time(0).civil().month().into(), IntKind::Month))
        }),
        Self::new("Weekday", &[], |_, args| {
            let day = args.time(0).civil().weekday().to_sunday_zero_offset();
            Ok(Value::Int(day.into(), IntKind::Weekday))
        }),
        Self::new("IsDST", &[], |_, args| Ok(Value::Bool(args.time(0).is_dst()))),
        Self::new("Add", &[ParameterType::Duration], |_, args| {
            Ok(Value::Time(add(&args.time(0), args.int(1))?))
        }),
        Self::new("AddDate", &[ParameterType::Int, ParameterType::Int, ParameterType::Int], |_, args| {
            Ok(Value::Time(add_date(&args.time(0), args.int(1), args.int(2), args.int(3))?))
        }),
        Self::new("Sub", &[ParameterType::Time], |_, args| {
            Ok(Value::duration(subtract(&args.time(0), &args.time(1))))
        }),
        Self::new("Before", &[ParameterType::Time], |_, args| {
            Ok(Value::Bool(args.time(0).timestamp < args.time(1).timestamp))
        }),
        Self::new("After", &[ParameterType::Time], |_, args| {
            Ok(Value::Bool(args.time(0).timestamp > args.time(1).timestamp))
        }),
        Self::new("Equal", &[ParameterType::Time], |_, args| {
            Ok(Value::Bool(args.time(0).timestamp == args.time(1).timestamp))
        }),
        Self::new("Compare", &[ParameterType::Time], |_, args| {
            Ok(Value::int(subtract(&args.time(0), &args.time(1)).signum()))
        }),
        Self::new("Truncate", &[ParameterType::Duration], |_, args| {
            let (time, step) = (args.time(0), args.int(1));
            Ok(Value::Time(if step <= 0 { time } else { add(&time, -remainder(&time, step))? }))
        }),
        Self::new("Round", &[ParameterType::Duration], |_, args| {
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
        Self::unsupported("Date", "function Date has 3 return values; should be 1 or 2"),
        Self::unsupported("Clock", "function Clock has 3 return values; should be 1 or 2"),
        Self::unsupported(
            "ISOWeek",
            "invalid function signature for ISOWeek: second return value should be error; is int",
        ),
        Self::unsupported(
            "Zone",
            "invalid function signature for Zone: second return value should be error; is int",
        ),
    ];

    const DURATION_METHODS: &'static [Self] = &[
        Self::new("Hours", &[], |_, args| {
            Ok(Value::Float(duration::to_units(args.int(0), 3_600_000_000_000)))
        }),
        Self::new("Minutes", &[], |_, args| {
            Ok(Value::Float(duration::to_units(args.int(0), 60_000_000_000)))
        }),
        Self::new("Seconds", &[], |_, args| Ok(Value::Float(duration::to_seconds(args.int(0))))),
        Self::new("Milliseconds", &[], |_, args| Ok(Value::Int(args.int(0) / 1_000_000, IntKind::Int64))),
        Self::new("Microseconds", &[], |_, args| Ok(Value::Int(args.int(0) / 1_000, IntKind::Int64))),
        Self::new("Nanoseconds", &[], |_, args| Ok(Value::Int(args.int(0), IntKind::Int64))),
        Self::new("Abs", &[], |_, args| Ok(Value::duration(args.int(0).saturating_abs()))),
        Self::new("Truncate", &[ParameterType::Duration], |_, args| {
            Ok(Value::duration(duration::truncate(args.int(0), args.int(1))))
        }),
        Self::new("Round", &[ParameterType::Duration], |_, args| {
            Ok(Value::duration(duration::round(args.int(0), args.int(1))))
        }),
    ];
}
