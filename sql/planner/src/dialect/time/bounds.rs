//! Comparisons with constants beyond the range of timestamps, with which BI tools write an open time range.

use datafusion::arrow::datatypes::{DataType, TimeUnit};
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{Between, BinaryExpr, Cast, Expr, Operator, lit};
use tricord_sql::postgres::time::clamp_distant_time;

use crate::dialect::text_literal;

/// Replaces such a constant with the first or last timestamp, which compares in the same way with all others.
pub(in crate::dialect) fn clamp_bounds(mut expr: Expr) -> Result<Transformed<Expr>> {
    use Operator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};

    // Two clamped constants would seem equal, so that comparison remains an error.
    let bounds = match &mut expr {
        Expr::Between(Between { low, high, .. }) => vec![low, high],
        Expr::BinaryExpr(BinaryExpr { left, op: Eq | NotEq | Lt | LtEq | Gt | GtEq, right }) => {
            vec![if clamp(left).is_some() { left } else { right }]
        }
        _ => Vec::new(),
    };

    let mut is_changed = false;
    for bound in bounds {
        if let Some(clamped) = clamp(bound) {
            **bound = clamped;
            is_changed = true;
        }
    }
    Ok(Transformed::new_transformed(expr, is_changed))
}

fn clamp(bound: &Expr) -> Option<Expr> {
    let Expr::Cast(Cast { field, .. }) = bound else { return None };
    let DataType::Timestamp(TimeUnit::Nanosecond, zone) = field.data_type() else { return None };

    let mut value = bound;
    while let Expr::Cast(Cast { expr, field }) = value
        && matches!(field.data_type(), DataType::Timestamp(..) | DataType::Date32)
    {
        value = expr;
    }

    let time_ns = clamp_distant_time(text_literal(value)?)?;
    Some(lit(ScalarValue::TimestampNanosecond(Some(time_ns), zone.clone())))
}
