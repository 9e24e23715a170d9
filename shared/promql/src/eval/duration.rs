//! Resolves duration expressions and `@` modifiers to milliseconds, and computes the grids of subqueries.

use tricord_series::FloatOperator;

use super::{EvalError, EvalOptions};
use crate::ast::{AtModifier, BinaryOp, Duration, DurationExpr, Subquery, UnaryOp};
use crate::kernels::math::float_operator;
use crate::value::EvalGrid;

/// Resolves a duration to milliseconds. `step()` and `range()` refer to the top-level query.
///
/// # Errors
/// [`EvalError::BadData`] if a duration expression is not finite or is out of range, or if it is zero or
/// negative and `allow_negative` is `false`.
pub fn resolve_duration_ms(
    duration: &Duration,
    allow_negative: bool,
    options: &EvalOptions,
) -> Result<i64, EvalError> {
    let Duration::Expr(expr) = duration else {
        let Duration::Constant(ms) = duration else { return Ok(0) };
        return Ok(*ms);
    };
    let invalid = |text: &str| Err(EvalError::BadData(text.to_owned()));
    let seconds = duration_seconds(expr, options)?;
    if !seconds.is_finite() {
        return invalid("duration is NaN or infinite");
    }
    if seconds <= 0.0 && !allow_negative {
        return invalid("duration must be greater than 0");
    }
    if seconds.abs() > 9_223_372_036.0 {
        return invalid("duration is out of range");
    }
    Ok((seconds * 1000.0) as i64)
}

fn duration_seconds(expr: &DurationExpr, options: &EvalOptions) -> Result<f64, EvalError> {
    let query = options.query;
    Ok(match expr {
        DurationExpr::Number(number) => number.value,
        DurationExpr::Step => step_seconds(query),
        DurationExpr::Range => (query.end_ms - query.start_ms) as f64 / 1000.0,
        DurationExpr::MinOf(a, b) => go_min(duration_seconds(a, options)?, duration_seconds(b, options)?),
        DurationExpr::MaxOf(a, b) => go_max(duration_seconds(a, options)?, duration_seconds(b, options)?),
        DurationExpr::Unary(UnaryOp::Plus, a) | DurationExpr::Paren(a) => duration_seconds(a, options)?,
        DurationExpr::Unary(UnaryOp::Minus, a) => -duration_seconds(a, options)?,
        DurationExpr::Binary(op, a, b) => {
            let (a, b) = (duration_seconds(a, options)?, duration_seconds(b, options)?);
            match float_operator(*op, false) {
                _ if *op == BinaryOp::Div && b == 0.0 => {
                    return Err(EvalError::BadData("division by zero".to_owned()));
                }
                _ if *op == BinaryOp::Mod && b == 0.0 => {
                    return Err(EvalError::BadData("modulo by zero".to_owned()));
                }
                Some(FloatOperator::Arithmetic(arithmetic)) if op.is_duration_operator() => {
                    arithmetic.apply(a, b)
                }
                _ => {
                    let text = format!("unexpected duration expression operator {:?}", op.as_str());
                    return Err(EvalError::BadData(text));
                }
            }
        }
    })
}

/// Returns the minimum like Go's `math.Min`: negative infinity wins over NaN, NaN over any other number, and
/// -0 over +0.
pub(crate) fn go_min(a: f64, b: f64) -> f64 {
    match (a, b) {
        _ if a == f64::NEG_INFINITY || b == f64::NEG_INFINITY => f64::NEG_INFINITY,
        _ if a.is_nan() || b.is_nan() => f64::NAN,
        (0.0, 0.0) => {
            if a.is_sign_negative() {
                a
            } else {
                b
            }
        }
        _ => a.min(b),
    }
}

/// Returns the maximum like Go's `math.Max`: positive infinity wins over NaN, NaN over any other number, and
/// +0 over -0.
pub(crate) fn go_max(a: f64, b: f64) -> f64 {
    -go_min(-a, -b)
}

/// Returns the value of `step()`, which is zero for instant queries.
pub(super) fn step_seconds(query: EvalGrid) -> f64 {
    if query.start_ms == query.end_ms { 0.0 } else { query.step_ms as f64 / 1000.0 }
}

/// Resolves an `@` modifier to a timestamp in milliseconds.
pub(super) fn resolve_at_ms(at: Option<AtModifier>, options: &EvalOptions) -> Option<i64> {
    at.map(|at| match at {
        AtModifier::Time(t_ms) => t_ms,
        AtModifier::Start => options.query.start_ms,
        AtModifier::End => options.query.end_ms,
    })
}

/// Returns the grid for the inner expression of a subquery that is evaluated on `outer`. Its steps are
/// multiples of the subquery's step, from the start of the first range (exclusive) to the end of the last
/// range (inclusive).
///
/// # Errors
/// [`EvalError::BadData`] if the range, step or offset is invalid.
pub fn subquery_grid(
    subquery: &Subquery,
    outer: EvalGrid,
    options: &EvalOptions,
) -> Result<EvalGrid, EvalError> {
    let range_ms = resolve_duration_ms(&subquery.range, false, options)?;
    let offset_ms = resolve_duration_ms(&subquery.offset, true, options)?;
    let step_ms = match &subquery.step {
        Some(step) => resolve_duration_ms(step, false, options)?,
        None => options.default_subquery_step_ms,
    };
    let step_ms = step_ms.max(1);
    let last = outer.time(outer.steps().saturating_sub(1));
    let (first, last) = match resolve_at_ms(subquery.at, options) {
        Some(t_ms) => (t_ms, t_ms),
        None => (outer.start_ms, last),
    };
    let range_start_ms = first.saturating_sub(offset_ms).saturating_sub(range_ms);
    let mut start_ms = range_start_ms / step_ms * step_ms;
    if start_ms <= range_start_ms {
        start_ms += step_ms;
    }
    Ok(EvalGrid { start_ms, end_ms: last.saturating_sub(offset_ms), step_ms })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ast::{Expr, ExprKind, NumberLiteral, Pos};

    fn subquery(range_ms: i64, step_ms: i64) -> Subquery {
        let number = ExprKind::Number(NumberLiteral { value: 1.0, duration: false });
        Subquery {
            expr: Expr { pos: Pos::default(), kind: number },
            range: Duration::Constant(range_ms),
            step: Some(Duration::Constant(step_ms)),
            offset: Duration::Constant(0),
            at: None,
        }
    }

    #[test]
    fn subquery_grid_is_aligned_and_left_open() {
        let options = EvalOptions::new(EvalGrid::instant(100));
        let grid = subquery_grid(&subquery(40, 20), EvalGrid::instant(100), &options).unwrap();
        assert_eq!((grid.start_ms, grid.end_ms, grid.steps()), (80, 100, 2));
        let grid = subquery_grid(&subquery(40, 20), EvalGrid::instant(-95), &options).unwrap();
        assert_eq!((grid.start_ms, grid.end_ms), (-120, -95));
    }

    #[test]
    fn step_function_returns_query_step() {
        let options = EvalOptions::new(EvalGrid { start_ms: 0, end_ms: 60_000, step_ms: 15_000 });
        let twice = DurationExpr::Binary(
            BinaryOp::Mul,
            Box::new(DurationExpr::Step),
            Box::new(DurationExpr::Number(NumberLiteral { value: 2.0, duration: false })),
        );
        let duration = Duration::Expr(Box::new(twice));
        assert_eq!(resolve_duration_ms(&duration, false, &options), Ok(30_000));
        let options = EvalOptions::new(EvalGrid::instant(5));
        assert!(resolve_duration_ms(&duration, false, &options).is_err());
    }
}
