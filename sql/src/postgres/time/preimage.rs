//! Turns a comparison such as `time::date = current_date` into a range of `time`, which a scan can apply.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::ScalarValue;
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::interval_arithmetic::Interval as ValueRange;
use datafusion::logical_expr::preimage::PreimageResult;
use datafusion::logical_expr::simplify::SimplifyContext;

use super::UTC;
use super::calendar::{add_months, date_start, make_local, to_civil, to_instant, to_local};
use super::fields::truncate_local;
use super::interval::Unit;
use crate::postgres::zone::{parse_zone_argument, session_zone};

/// Returns the half-open range of timestamps for which a call returns `result`. If there are none, the empty
/// range separates the timestamps with smaller and larger results.
pub(in crate::postgres) fn preimage(
    function: &str,
    arguments: &[Expr],
    result: &Expr,
    context: &SimplifyContext,
) -> Option<PreimageResult> {
    let (option, time) = match (function, arguments) {
        ("whole_field", [Expr::ScalarFunction(field)]) => {
            let value = result.as_literal()?.cast_to(&DataType::Float64).ok()?;
            return preimage(field.name(), &field.args, &Expr::Literal(value, None), context);
        }
        ("cast_to_date" | "cast_to_timestamp", [time]) => ("", time),
        ("date_trunc" | "date_part" | "extract" | "timezone", [option, time]) => {
            (option.as_literal()?.try_as_str()??, time)
        }
        _ => return None,
    };
    let DataType::Timestamp(TimeUnit::Nanosecond, arrow_zone) = context.get_data_type(time).ok()? else {
        return None;
    };
    let zone = match (function, arrow_zone.is_some()) {
        ("timezone", has_zone) => parse_zone_argument(option).ok().filter(|_| has_zone)?,
        (_, true) => session_zone(context.config_options()).ok()?,
        (_, false) => UTC.clone(),
    };

    let (unit, local) = match (function, result.as_literal()?) {
        ("date_trunc", &ScalarValue::TimestampNanosecond(Some(start), _)) => {
            (Unit::parse(option).ok()?, to_local(start, &zone))
        }
        (_, &ScalarValue::TimestampNanosecond(Some(local), None)) => (Unit::Nanos(1), i128::from(local)),
        (_, &ScalarValue::Date32(Some(days))) => (Unit::Days(1), date_start(days.into())),
        (_, &ScalarValue::Float64(Some(year)))
            if option.eq_ignore_ascii_case("year") && year.fract() == 0.0 =>
        {
            (Unit::Months(12), make_local([year as i64, 1, 1], 0).ok()?)
        }
        _ => return None,
    };
    let start = truncate_local(unit, local).ok()?;
    let end = match unit {
        Unit::Months(months) => add_months(start, months).ok()?,
        Unit::Days(days) => start + date_start(days),
        Unit::Nanos(width) => start + i128::from(width),
    };

    // A local time that a clock change skips or repeats does not separate earlier from later results.
    let bound = |local: i128| {
        let is_ambiguous = zone.to_ambiguous_timestamp(to_civil(local).ok()?).is_ambiguous();
        let instant = to_instant(local, &zone).ok().filter(|_| !is_ambiguous)?;
        Some(ScalarValue::TimestampNanosecond(Some(instant), arrow_zone.clone()))
    };
    let [lower, upper] = [bound(start)?, bound(end)?];
    let range = ValueRange::try_new(if start == local { lower } else { upper.clone() }, upper).ok()?;
    Some(PreimageResult::Range { expr: time.clone(), interval: Box::new(range) })
}
