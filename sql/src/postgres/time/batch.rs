//! Vectorized implementations for a column of timestamps whose other arguments are constant.
//!
//! They apply if the batch is far from the limits of timestamps and from any clock change, so that they need
//! neither overflow checks nor a calendar. The arithmetic wraps, because the slots of NULLs hold any value.

use std::sync::Arc;

use datafusion::arrow::array::{AsArray, TimestampNanosecondArray};
use datafusion::arrow::compute::{max, min};
use datafusion::arrow::datatypes::{ArrowPrimitiveType, Date32Type, Float64Type, TimestampNanosecondType};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::ColumnarValue;

use super::calendar::{DAY, offset_at, to_jiff};
use super::fields::{FIRST_MONDAY, clock_field, to_seconds};
use super::interval::{Unit, length};
use super::{Interval, UTC};
use crate::postgres::{BatchResult, CallContext};

/// The largest magnitude of a timestamp, which is in the year 2116. Constants can have half of it.
const MAX_NANOS: i64 = 1 << 62;

/// Timestamps that all have the same offset from UTC.
struct UniformTimes<'a> {
    values: &'a TimestampNanosecondArray,
    offset: i64,
}

impl<'a> UniformTimes<'a> {
    /// Returns the timestamps if the offset is also the same within `margin` nanoseconds of each. Without a
    /// margin, the time zone is irrelevant.
    fn new(argument: &'a ColumnarValue, context: &CallContext<'_>, margin: Option<i64>) -> Option<Self> {
        let ColumnarValue::Array(array) = argument else { return None };
        let values = array.as_primitive_opt::<TimestampNanosecondType>()?;
        let zone = if values.timezone().is_some() && margin.is_some() { &context.zone } else { &UTC };

        let first = min(values)?.checked_sub(margin.unwrap_or(0)).filter(|first| *first > -MAX_NANOS)?;
        let last = max(values)?.checked_add(margin.unwrap_or(0)).filter(|last| *last < MAX_NANOS)?;
        let next_change = zone.following(to_jiff(first)).next();
        let is_uniform = next_change.is_none_or(|change| change.timestamp() > to_jiff(last));
        is_uniform.then(|| Self { values, offset: offset_at(first, zone) })
    }

    fn map_local<T: ArrowPrimitiveType>(&self, map: impl Fn(i64) -> T::Native) -> ColumnarValue {
        ColumnarValue::Array(Arc::new(self.values.unary::<_, T>(|time| map(time.wrapping_add(self.offset)))))
    }

    fn map_instants(&self, map: impl Fn(i64) -> i64) -> ColumnarValue {
        let times: TimestampNanosecondArray = self.values.unary(map);
        ColumnarValue::Array(Arc::new(times.with_timezone_opt(self.values.timezone())))
    }

    fn floor(&self, width: i64, origin: i64) -> ColumnarValue {
        self.map_instants(|time| time.wrapping_sub(time.wrapping_sub(origin).rem_euclid(width)))
    }
}

fn constant(argument: &ColumnarValue) -> Option<&ScalarValue> {
    if let ColumnarValue::Scalar(value) = argument { Some(value) } else { None }
}

fn constant_text(argument: &ColumnarValue) -> Option<&str> {
    constant(argument)?.try_as_str()?
}

/// Returns a constant interval without months, and its length.
fn constant_interval(argument: &ColumnarValue) -> Option<(Interval, i64)> {
    let &ScalarValue::IntervalMonthDayNano(Some(span)) = constant(argument)? else { return None };
    let is_small = span.months == 0 && length(span).abs() < i128::from(MAX_NANOS / 2);
    is_small.then(|| (span, length(span) as i64))
}

pub(super) fn cast_to_date(arguments: &[ColumnarValue], context: &CallContext<'_>) -> BatchResult {
    let times = UniformTimes::new(&arguments[0], context, Some(0));
    Ok(times.map(|times| times.map_local::<Date32Type>(|local| local.div_euclid(DAY) as i32)))
}

pub(super) fn cast_to_timestamp(arguments: &[ColumnarValue], context: &CallContext<'_>) -> BatchResult {
    let times = UniformTimes::new(&arguments[0], context, Some(0));
    Ok(times.map(|times| times.map_local::<TimestampNanosecondType>(|local| local)))
}

pub(super) fn add<const SIGN: i64>(arguments: &[ColumnarValue], context: &CallContext<'_>) -> BatchResult {
    let Some((span, nanos)) = constant_interval(&arguments[1]) else { return Ok(None) };
    let margin = (span.days != 0).then(|| (i64::from(span.days).abs() + 1).saturating_mul(DAY));
    let times = UniformTimes::new(&arguments[0], context, margin);
    Ok(times.map(|times| times.map_instants(|time| time.wrapping_add(SIGN * nanos))))
}

pub(super) fn truncate(arguments: &[ColumnarValue], context: &CallContext<'_>) -> BatchResult {
    let (width, margin) = match constant_text(&arguments[0]).map(Unit::parse).transpose()? {
        Some(Unit::Nanos(width)) => (width, 0),
        Some(Unit::Days(days)) => (days * DAY, (days + 1) * DAY),
        _ => return Ok(None),
    };
    let times = UniformTimes::new(&arguments[1], context, Some(margin));
    Ok(times.map(|times| times.floor(width, FIRST_MONDAY * DAY - times.offset)))
}

pub(super) fn bin(arguments: &[ColumnarValue], context: &CallContext<'_>) -> BatchResult {
    let origin = match arguments.get(2).map(constant) {
        None => 0,
        Some(Some(ScalarValue::TimestampNanosecond(Some(origin), _))) => *origin,
        Some(_) => return Ok(None),
    };
    let Some((_, width @ 1..)) = constant_interval(&arguments[0]) else { return Ok(None) };
    Ok(UniformTimes::new(&arguments[1], context, None).map(|times| times.floor(width, origin % width)))
}

pub(super) fn extract(arguments: &[ColumnarValue], context: &CallContext<'_>) -> BatchResult {
    let Some(field) = constant_text(&arguments[0]) else { return Ok(None) };
    if field.eq_ignore_ascii_case("epoch") {
        let times = UniformTimes::new(&arguments[1], context, None);
        return Ok(times.map(|times| times.map_local::<Float64Type>(to_seconds)));
    }

    let Ok(Unit::Nanos(unit)) = Unit::parse(field) else { return Ok(None) };
    let times = UniformTimes::new(&arguments[1], context, Some(0));
    Ok(times.map(|times| times.map_local::<Float64Type>(|local| clock_field(local.rem_euclid(DAY), unit))))
}
