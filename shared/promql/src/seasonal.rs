//! The past periods that `seasonal_median` and `seasonal_mad` read: the range of the first argument, shifted
//! back by one period, two periods, and so on.
//!
//! The period and the count must be literals, because the planner must know which time ranges a query reads.

use crate::ast::{Call, Expr, ExprKind, Pos, ValueType};
use crate::error::EvalError;
use crate::functions::Function;

/// Maximum number of periods. It allows for more than a year of weekly periods.
const MAX_PERIODS: f64 = 100.0;
/// Maximum length of a period, which is the same as for any duration.
const MAX_PERIOD_SECONDS: f64 = 9_223_372_036.0;

/// The period and the period count, which are the last two arguments of a seasonal function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SeasonalPeriods {
    name: &'static str,
    period_ms: i64,
    count: i64,
}

/// Returns whether `function` is `seasonal_median` or `seasonal_mad`.
#[must_use]
pub fn is_seasonal(function: Function) -> bool {
    matches!(function, Function::SeasonalMedian | Function::SeasonalMad)
}

impl SeasonalPeriods {
    /// Extracts the period and count from a call. Returns `None` if the planner has replaced the arguments
    /// with one range per period.
    ///
    /// # Errors
    /// Returns the position of the invalid argument and an error message.
    pub fn from_call(call: &Call) -> Result<Option<Self>, (Pos, String)> {
        let [_, period, count] = call.args.as_slice() else { return Ok(None) };
        if count.value_type() != ValueType::Scalar {
            return Ok(None);
        }
        let name = call.func.as_str();
        let invalid_arg = |arg: &Expr, expected: &str| {
            (arg.pos, format!("expected {expected} in call to {name:?}, got {arg}"))
        };
        let seconds = number_literal(period).filter(|seconds| (0.001..=MAX_PERIOD_SECONDS).contains(seconds));
        let seconds =
            seconds.ok_or_else(|| invalid_arg(period, "a period as a literal, such as 1d or 604800"))?;
        let periods = number_literal(count).filter(|n| n.fract() == 0.0 && (1.0..=MAX_PERIODS).contains(n));
        let periods = periods.ok_or_else(|| {
            invalid_arg(count, &format!("a literal number of periods from 1 to {MAX_PERIODS}"))
        })?;
        Ok(Some(Self { name, period_ms: (seconds * 1000.0).round() as i64, count: periods as i64 }))
    }

    /// Returns how far each range is shifted into the past, in milliseconds, most recent range first.
    ///
    /// # Errors
    /// Returns [`EvalError::BadData`] if the range is longer than the period, because samples would be
    /// counted twice.
    pub fn offsets_ms(self, range_ms: i64) -> Result<impl Iterator<Item = i64>, EvalError> {
        if range_ms > self.period_ms {
            let message = format!("{} needs a range that is no longer than its period", self.name);
            return Err(EvalError::BadData(message));
        }
        Ok((1..=self.count).map(move |periods| periods * self.period_ms))
    }
}

fn number_literal(expr: &Expr) -> Option<f64> {
    match &expr.without_parens().kind {
        ExprKind::Number(number) => Some(number.value),
        _ => None,
    }
}
