//! Which former periods `seasonal_median` and `seasonal_mad` read: the range of their first argument, one period earlier,
//! two periods earlier, and so on.
//!
//! Period and count are literals, as what a query reads must be known when it is planned.

use crate::ast::{Call, Expr, ExprKind, Pos, ValueType};
use crate::error::EvalError;
use crate::functions::Function;

/// How many periods may be read: a year of weeks and some.
const MOST_PERIODS: f64 = 100.0;
/// The longest period in seconds, as for durations.
const LONGEST_PERIOD: f64 = 9_223_372_036.0;

/// The last two arguments of a seasonal function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seasons {
    name: &'static str,
    period_ms: i64,
    count: i64,
}

/// Whether the function reads former periods.
#[must_use]
pub fn is_seasonal(function: Function) -> bool {
    matches!(function, Function::SeasonalMedian | Function::SeasonalMad)
}

impl Seasons {
    /// The periods of a call as it is written. A plan may have put a range for each period in the place of all arguments:
    /// such a call has none.
    ///
    /// # Errors
    /// Which argument is wrong, and what it should be.
    pub fn of(call: &Call) -> Result<Option<Self>, (Pos, String)> {
        let [_, period, count] = call.args.as_slice() else { return Ok(None) };
        if count.value_type() != ValueType::Scalar {
            return Ok(None);
        }
        let name = call.func.as_str();
        let wanted =
            |arg: &Expr, what: &str| (arg.pos, format!("expected {what} in call to {name:?}, got {arg}"));
        let seconds = literal(period).filter(|seconds| (0.001..=LONGEST_PERIOD).contains(seconds));
        let seconds = seconds.ok_or_else(|| wanted(period, "a period as a literal, such as 1d or 604800"))?;
        let periods = literal(count).filter(|n| n.fract() == 0.0 && (1.0..=MOST_PERIODS).contains(n));
        let periods = periods
            .ok_or_else(|| wanted(count, &format!("a literal number of periods from 1 to {MOST_PERIODS}")))?;
        Ok(Some(Self { name, period_ms: (seconds * 1000.0).round() as i64, count: periods as i64 }))
    }

    /// How much earlier each of the ranges lies, in milliseconds, the latest first.
    ///
    /// # Errors
    /// [`EvalError::BadData`] where the range is longer than the period, so that samples would count twice.
    pub fn shifts(self, range_ms: i64) -> Result<impl Iterator<Item = i64>, EvalError> {
        if range_ms > self.period_ms {
            let text = format!("{} needs a range that is no longer than its period", self.name);
            return Err(EvalError::BadData(text));
        }
        Ok((1..=self.count).map(move |periods| periods * self.period_ms))
    }
}

fn literal(expr: &Expr) -> Option<f64> {
    match &expr.without_parens().kind {
        ExprKind::Number(number) => Some(number.value),
        _ => None,
    }
}
