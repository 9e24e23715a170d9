//! The methods of `time.Time` that all dialects have.

use crate::dialect::{Dialect, FunctionArgs, FunctionResult, ParameterType, TemplateFunction};
use crate::text::to_str_lossy;
use crate::time::GoTime;
use crate::value::Value;

impl<D: Dialect> TemplateFunction<D> {
    /// The `time.Time` methods that all dialects share, for use in [`Dialect::find_method`].
    pub const TIME_METHODS: &'static [Self] = &[
        Self::new("Format", &[ParameterType::Text], |env, args| {
            env.text_result(args.time(0).format(&to_str_lossy(args.text(1))))
        }),
        Self::new("String", &[], |env, args| env.text_result(args.time(0).to_string())),
        Self::new("Unix", &[], |_, args| since_epoch(&args, 1_000_000_000)),
        Self::new("UnixMilli", &[], |_, args| since_epoch(&args, 1_000_000)),
        Self::new("UnixMicro", &[], |_, args| since_epoch(&args, 1_000)),
        Self::new("UnixNano", &[], |_, args| since_epoch(&args, 1)),
        Self::new("Year", &[], |_, args| int_result(args.time(0).civil().year())),
        Self::new("Day", &[], |_, args| int_result(args.time(0).civil().day())),
        Self::new("YearDay", &[], |_, args| int_result(args.time(0).civil().date().day_of_year())),
        Self::new("Hour", &[], |_, args| int_result(args.time(0).civil().hour())),
        Self::new("Minute", &[], |_, args| int_result(args.time(0).civil().minute())),
        Self::new("Second", &[], |_, args| int_result(args.time(0).civil().second())),
        Self::new("Nanosecond", &[], |_, args| int_result(args.time(0).civil().subsec_nanosecond())),
        Self::new("IsZero", &[], |_, args| {
            Ok(Value::Bool(args.time(0).timestamp == GoTime::zero().timestamp))
        }),
        Self::new("UTC", &[], |_, args| Ok(Value::Time(GoTime::utc(args.time(0).timestamp)))),
        // Query results and alert labels must not depend on the node, so the local zone is UTC by default.
        Self::new("Local", &[], |_, args| Ok(Value::Time(GoTime::utc(args.time(0).timestamp)))),
    ];
}

fn int_result(value: impl Into<i64>) -> FunctionResult<'static> {
    Ok(Value::int(value.into()))
}

/// Returns the receiver's time since the Unix epoch in units of `unit_ns`. Overflow wraps around, as in Go.
#[inline]
fn since_epoch(args: &FunctionArgs<'_>, unit_ns: i128) -> FunctionResult<'static> {
    Ok(Value::int64(args.time(0).timestamp.as_nanosecond().div_euclid(unit_ns) as i64))
}
