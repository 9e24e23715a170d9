//! Rewrites comparisons of rows, such as `(a, b) > (1, 2)`, to comparisons of their fields.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, UnaryOperator};

use super::calls::{as_call, binary};
use crate::error::SqlError;
use crate::traversal::visit_expressions;

/// The maximum number of expressions in a row that the rewrite repeats.
const MAX_REPEATED_EXPRESSIONS: usize = 40;
/// DataFusion looks up a longer list in a hash table, in which NULL fields are equal.
const MAX_EXPANDED_ROWS: usize = 100;

pub(super) fn rewrite_syntax(expr: &mut Expr) -> Result<(), SqlError> {
    use BinaryOperator as B;
    match expr {
        Expr::BinaryOp { left, op: op @ (B::Eq | B::NotEq | B::Lt | B::LtEq | B::Gt | B::GtEq), right } => {
            if let (Some(left), Some(right)) = (fields(left), fields(right)) {
                *expr = compare(&left, op, &right)?;
            }
        }
        Expr::BinaryOp { op: B::Overlaps, .. } => {
            let message = "OVERLAPS is not supported; write start1 < end2 AND start2 < end1";
            return Err(SqlError::Invalid(message.to_owned()));
        }
        Expr::InList { expr: row, list, negated } if list.len() <= MAX_EXPANDED_ROWS => {
            let Some(left) = fields(row) else { return Ok(()) };
            let mut matches = Vec::new();
            for item in list.iter_mut() {
                let Some(right) = fields(item) else { return Ok(()) };
                matches.push(compare(&left, &B::Eq, &right)?);
            }

            let any = matches.into_iter().reduce(|left, right| binary(left, B::Or, right));
            let Some(any) = any else { return Ok(()) };
            *expr = if *negated { Expr::UnaryOp { op: UnaryOperator::Not, expr: any.into() } } else { any };
        }
        Expr::IsNull(row) | Expr::IsNotNull(row) => {
            let Some(fields) = fields(row) else { return Ok(()) };
            let test = if matches!(expr, Expr::IsNull(_)) { Expr::IsNull } else { Expr::IsNotNull };
            check_size(&fields)?;
            let tests = fields.into_iter().map(|field| test(Box::new(field)));
            if let Some(all) = tests.reduce(|left, right| binary(left, B::And, right)) {
                *expr = all;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Returns the fields of `(a, b)` or `ROW(a, b)`.
fn fields(row: &mut Expr) -> Option<Vec<Expr>> {
    if let Expr::Tuple(fields) = row {
        return Some(fields.clone());
    }
    let (_, fields) = as_call(row).filter(|(name, _)| name == "row")?;
    Some(fields.into_iter().map(|field| field.clone()).collect())
}

fn check_size(fields: &[Expr]) -> Result<(), SqlError> {
    let mut size = 0;
    let mut count = |_: &Expr| {
        size += 1;
        if size > MAX_REPEATED_EXPRESSIONS { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    if fields.iter().any(|field| visit_expressions(field, &mut count).is_break()) {
        Err(SqlError::Invalid("the row is too complex to compare; compare its fields".to_owned()))
    } else {
        Ok(())
    }
}

fn compare(left: &[Expr], operator: &BinaryOperator, right: &[Expr]) -> Result<Expr, SqlError> {
    use BinaryOperator as B;
    check_size(left)?;
    check_size(right)?;

    let mut pairs = left.iter().zip(right).rev();
    let Some((last_left, last_right)) = pairs.next().filter(|_| left.len() == right.len()) else {
        return Err(SqlError::Invalid("unequal number of entries in row expressions".to_owned()));
    };
    let last = binary(last_left.clone(), operator.clone(), last_right.clone());

    Ok(pairs.fold(last, |rest, (left, right)| {
        let field = |operator| binary(left.clone(), operator, right.clone());
        match operator {
            B::Eq => binary(field(B::Eq), B::And, rest),
            B::NotEq => binary(field(B::NotEq), B::Or, rest),
            _ => {
                let strict = if matches!(operator, B::Lt | B::LtEq) { B::Lt } else { B::Gt };
                binary(field(strict), B::Or, binary(field(B::Eq), B::And, rest))
            }
        }
    }))
}
