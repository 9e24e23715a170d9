//! Reads the constant arguments of a table function as text, times and steps.

use std::fmt::Display;
use std::sync::Arc;

use datafusion::arrow::compute::kernels::cast_utils::string_to_timestamp_nanos;
use datafusion::arrow::datatypes::{DataType, IntervalUnit};
use datafusion::common::ScalarValue;
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::Expr;
use tricord_model::parse_duration_ms;
use tricord_model::time_units::DAY_MS;
use tricord_sql::schema::NANOS_PER_MS;
use tricord_sql::schema::timestamp_type;

/// Maximum number of steps in a range query, as in the Prometheus and Loki APIs.
const MAX_STEPS: i64 = 11_000;

/// The arguments of one call, after DataFusion has folded constant expressions to literals.
#[derive(Clone)]
pub(super) struct CallArguments {
    function: &'static str,
    parameters: &'static [&'static str],
    exprs: Arc<[Expr]>,
}

impl CallArguments {
    pub(super) fn new(function: &'static str, parameters: &'static [&'static str], exprs: &[Expr]) -> Self {
        Self { function, parameters, exprs: exprs.into() }
    }

    /// Returns the error for an invalid argument.
    pub(super) fn invalid(&self, parameter: &str, reason: impl Display) -> DataFusionError {
        DataFusionError::Plan(format!("invalid argument \"{parameter}\" of {}(): {reason}", self.function))
    }

    fn value(&self, parameter: &str) -> Result<&ScalarValue> {
        let index = self.parameters.iter().position(|name| *name == parameter);
        match index.and_then(|index| self.exprs.get(index)) {
            Some(Expr::Literal(value, _)) if !value.is_null() => Ok(value),
            Some(expr) => {
                Err(self.invalid(parameter, format!("expected a constant other than NULL, got {expr}")))
            }
            None => Err(self.invalid(parameter, "it is missing")),
        }
    }

    pub(super) fn text(&self, parameter: &str) -> Result<String> {
        let value = self.value(parameter)?;
        let text = value.try_as_str().flatten().map(str::to_owned);
        text.ok_or_else(|| self.invalid(parameter, format!("expected text, got {value}")))
    }

    /// Returns a time in Unix nanoseconds.
    pub(super) fn time_ns(&self, parameter: &str) -> Result<i64> {
        let value = self.value(parameter)?;
        parse_time_ns(value).ok_or_else(|| {
            let expected = "a timestamp, RFC 3339 text or Unix seconds before the year 2262";
            self.invalid(parameter, format!("expected {expected}, got {value}"))
        })
    }

    /// Returns `start` and `end` in Unix nanoseconds. Times before 1970 are rejected.
    pub(super) fn range_ns(&self) -> Result<(i64, i64)> {
        let (start_ns, end_ns) = (self.time_ns("start")?, self.time_ns("end")?);
        if start_ns < 0 {
            return Err(self.invalid("start", "it must not be before 1970"));
        }
        if end_ns < start_ns {
            return Err(self.invalid("end", "it must not be before start"));
        }
        Ok((start_ns, end_ns))
    }

    /// Returns `step` in milliseconds, and checks the number of steps from `start` to `end`.
    pub(super) fn step_ms(&self) -> Result<i64> {
        let value = self.value("step")?;
        let Some(step_ms) = parse_step_ms(value).filter(|ms| (1..=i64::MAX / NANOS_PER_MS).contains(ms))
        else {
            let expected = "at least 1 ms as an interval without months, a duration such as '1m' or seconds";
            return Err(self.invalid("step", format!("expected {expected}, got {value}")));
        };
        let (start_ns, end_ns) = self.range_ns()?;
        if (end_ns - start_ns) / NANOS_PER_MS / step_ms > MAX_STEPS {
            let reason =
                format!("the range has more than {MAX_STEPS} steps; use a longer step or a shorter range");
            return Err(self.invalid("step", reason));
        }
        Ok(step_ms)
    }
}

/// Converts seconds, as a number or its text, to milliseconds.
fn parse_seconds_as_ms(value: &ScalarValue) -> Option<i64> {
    let seconds: f64 = match value.try_as_str() {
        Some(text) => text?.parse().ok()?,
        None if value.data_type().is_numeric() => match value.cast_to(&DataType::Float64) {
            Ok(ScalarValue::Float64(seconds)) => seconds?,
            _ => return None,
        },
        None => return None,
    };
    // As in Prometheus, round the fraction separately from the seconds.
    let millis = seconds.trunc() * 1000.0 + (seconds.fract() * 1000.0).round();
    millis.is_finite().then_some(millis as i64)
}

fn parse_time_ns(value: &ScalarValue) -> Option<i64> {
    if let Some(time_ms) = parse_seconds_as_ms(value) {
        return time_ms.checked_mul(NANOS_PER_MS);
    }
    if let Some(text) = value.try_as_str() {
        return string_to_timestamp_nanos(text?).ok();
    }
    if !matches!(value.data_type(), DataType::Timestamp(..) | DataType::Date32 | DataType::Date64) {
        return None;
    }
    match value.cast_to(&timestamp_type()) {
        Ok(ScalarValue::TimestampNanosecond(time_ns, _)) => time_ns,
        _ => None,
    }
}

fn parse_step_ms(value: &ScalarValue) -> Option<i64> {
    if let Some(step_ms) = parse_seconds_as_ms(value) {
        return Some(step_ms);
    }
    if let Some(step_ms) = value.try_as_str().flatten().and_then(parse_duration_ms) {
        return i64::try_from(step_ms).ok();
    }
    match value.cast_to(&DataType::Interval(IntervalUnit::MonthDayNano)) {
        Ok(ScalarValue::IntervalMonthDayNano(Some(interval))) if interval.months == 0 => {
            Some(i64::from(interval.days) * DAY_MS + interval.nanoseconds / NANOS_PER_MS)
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_times_in_every_form() {
        for (value, expected) in [
            (ScalarValue::Int64(Some(2)), Some(2_000_000_000)),
            (ScalarValue::Float64(Some(1_435_781_451.781)), Some(1_435_781_451_781_000_000)),
            (ScalarValue::from("1.5"), Some(1_500_000_000)),
            (ScalarValue::from("1970-01-01T01:00:00.000000001+01:00"), Some(1)),
            (ScalarValue::TimestampMicrosecond(Some(3), Some("+02:00".into())), Some(3000)),
            (ScalarValue::Date32(Some(1)), Some(DAY_MS * NANOS_PER_MS)),
            (ScalarValue::Int64(Some(1_700_000_000_000)), None),
            (ScalarValue::Float64(Some(f64::NAN)), None),
            (ScalarValue::from("yesterday"), None),
            (ScalarValue::Boolean(Some(true)), None),
        ] {
            assert_eq!(parse_time_ns(&value), expected, "{value:?}");
        }
    }

    #[test]
    fn parses_steps_in_every_form() {
        for (value, expected) in [
            (ScalarValue::Int64(Some(15)), Some(15_000)),
            (ScalarValue::from("0.5"), Some(500)),
            (ScalarValue::from("1h30m"), Some(5_400_000)),
            (ScalarValue::from("2 minutes"), Some(120_000)),
            (ScalarValue::new_interval_mdn(0, 1, 1_000_000), Some(DAY_MS + 1)),
            (ScalarValue::new_interval_mdn(1, 0, 0), None),
            (ScalarValue::from("often"), None),
        ] {
            assert_eq!(parse_step_ms(&value), expected, "{value:?}");
        }
    }
}
