//! `generate_series` over dates and timestamps.

use datafusion::arrow::array::TimestampNanosecondArray;
use datafusion::arrow::datatypes::IntervalMonthDayNano;
use datafusion::common::{Result, ScalarValue, exec_err};
use jiff::tz::TimeZone;

use super::calendar::{add_interval, date_start, to_instant};
use super::input::parse_value;
use crate::postgres::array::bounded_list;
use crate::postgres::{Output, SqlType};
use crate::schema::{TIME_ZONE, timestamp_array};

/// Gives the bounds of a series of times the same type, and parses untyped arguments. Returns `None` for
/// other series.
pub(crate) fn series_arguments(
    arguments: &[ScalarValue],
    zone: &TimeZone,
) -> Result<Option<[ScalarValue; 3]>> {
    let [start, end, step] = arguments else { return Ok(None) };
    let bound_type = match [start, end].map(|bound| SqlType::from_arrow(&bound.data_type())) {
        [Some(SqlType::TimestampTz), _] | [_, Some(SqlType::TimestampTz)] => SqlType::TimestampTz,
        [Some(SqlType::Timestamp), _] | [_, Some(SqlType::Timestamp)] => SqlType::Timestamp,
        [Some(SqlType::Date), _] | [_, Some(SqlType::Date)] => SqlType::TimestampTz,
        _ => return Ok(None),
    };

    let convert = |value: &ScalarValue, target: SqlType| -> Result<ScalarValue> {
        let local = match (value, value.try_as_str().flatten(), target) {
            (_, Some(text), _) => return parse_value(text, target, zone),
            (ScalarValue::Date32(Some(days)), _, SqlType::TimestampTz) => date_start((*days).into()),
            (ScalarValue::TimestampNanosecond(Some(local), None), _, SqlType::TimestampTz) => {
                i128::from(*local)
            }
            _ => return value.cast_to(&target.arrow_type()),
        };
        Ok(ScalarValue::TimestampNanosecond(Some(to_instant(local, zone)?), Some(TIME_ZONE.into())))
    };
    Ok(Some([convert(start, bound_type)?, convert(end, bound_type)?, convert(step, SqlType::Interval)?]))
}

/// Returns a series of instants whose step depends on the calendar of `zone`, or `None` for other series. All
/// fields of the step must have the same sign, which limits the series to one instant per day.
pub(crate) fn calendar_series(
    arguments: &[ScalarValue],
    includes_end: bool,
    zone: &TimeZone,
) -> Option<TimestampNanosecondArray> {
    use ScalarValue::{IntervalMonthDayNano as Step, TimestampNanosecond as Bound};
    let &[Bound(Some(start), Some(_)), Bound(Some(end), _), Step(Some(step))] = arguments else {
        return None;
    };
    if step.months == 0 && step.days == 0 {
        return None;
    }
    let times: Vec<i64> =
        instants(start, end, step, zone)?.filter(|time| includes_end || *time != end).collect();
    Some(timestamp_array(times))
}

/// Returns a series as an array of Unix nanoseconds.
pub(super) fn instant_series<'a>(
    start: i64,
    end: i64,
    step: IntervalMonthDayNano,
    zone: &TimeZone,
) -> Result<Output<'a>> {
    match instants(start, end, step, zone) {
        Some(times) => bounded_list("generate_series()", times),
        None => exec_err!("the step of generate_series() is zero or out of range"),
    }
}

fn instants(
    start: i64,
    end: i64,
    step: IntervalMonthDayNano,
    zone: &TimeZone,
) -> Option<impl Iterator<Item = i64>> {
    let direction = start.cmp(&add_interval(start, step, zone).ok()?);
    let next =
        move |time: &i64| add_interval(*time, step, zone).ok().filter(|next| time.cmp(next) == direction);
    let is_in_range = move |time: &i64| time.cmp(&end) == direction || *time == end;
    direction.is_ne().then(|| std::iter::successors(Some(start), next).take_while(is_in_range))
}
