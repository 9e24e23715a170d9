//! The methods of `time.Time` that all dialects have.

use crate::dialect::{Args, Dialect, Function, FunctionResult, Kind};
use crate::text::characters;
use crate::time::GoTime;
use crate::value::Value;

impl<D: Dialect> Function<D> {
    /// The `time.Time` methods that all dialects share, for use in [`Dialect::find_method`].
    pub const TIME_METHODS: &'static [Self] = &[
        Self::new("Format", &[Kind::Text], |env, args| {
            env.text(args.time(0).format(&characters(args.text(1))))
        }),
        Self::new("String", &[], |env, args| env.text(args.time(0).to_string())),
        Self::new("Unix", &[], |_, args| since_epoch(&args, 1_000_000_000)),
        Self::new("UnixMilli", &[], |_, args| since_epoch(&args, 1_000_000)),
        Self::new("UnixMicro", &[], |_, args| since_epoch(&args, 1_000)),
        Self::new("UnixNano", &[], |_, args| since_epoch(&args, 1)),
        Self::new("Year", &[], |_, args| int(args.time(0).civil().year())),
        Self::new("Day", &[], |_, args| int(args.time(0).civil().day())),
        Self::new("YearDay", &[], |_, args| int(args.time(0).civil().date().day_of_year())),
        Self::new("Hour", &[], |_, args| int(args.time(0).civil().hour())),
        Self::new("Minute", &[], |_, args| int(args.time(0).civil().minute())),
        Self::new("Second", &[], |_, args| int(args.time(0).civil().second())),
        Self::new("Nanosecond", &[], |_, args| int(args.time(0).civil().subsec_nanosecond())),
        Self::new("IsZero", &[], |_, args| Ok(Value::Bool(args.time(0).at == GoTime::zero().at))),
        Self::new("UTC", &[], |_, args| Ok(Value::Time(GoTime::utc(args.time(0).at)))),
        // The server's local time zone is UTC.
        Self::new("Local", &[], |_, args| Ok(Value::Time(GoTime::utc(args.time(0).at)))),
    ];
}

fn int(value: impl Into<i64>) -> FunctionResult<'static> {
    Ok(Value::int(value.into()))
}

/// Returns the receiver's time since the Unix epoch in units of `unit_ns`. Overflow wraps around, as in Go.
#[inline]
fn since_epoch(args: &Args<'_>, unit_ns: i128) -> FunctionResult<'static> {
    Ok(Value::int64(args.time(0).at.as_nanosecond().div_euclid(unit_ns) as i64))
}
