//! Rewrites comparisons of rows, such as `(a, b) > (1, 2)`, to comparisons of their fields.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{BinaryOperator, Expr, UnaryOperator, visit_expressions};

use crate::error::SqlError;

/// The maximum number of expressions in a row that the rewrite repeats.
const MAX_REPEATED_EXPRESSIONS: usize = 40;
/// DataFusion looks up a longer list in a hash table, in which NULL fields are equal.
const MAX_EXPANDED_ROWS: usize = 100;

pub(super) fn rewrite_syntax(expr: &mut Expr) -> Result<(), SqlError> {
    use BinaryOperator as B;
    match expr {
        Expr::BinaryOp { left, op: op @ (B::Eq | B::NotEq | B::Lt | B::LtEq | B::Gt | B::GtEq), right } => {
            if let (Expr::Tuple(left), Expr::Tuple(right)) = (&**left, &**right) {
                *expr = compare(left, op, right)?;
            }
        }
        Expr::InList { expr: row, list, negated } if list.len() <= MAX_EXPANDED_ROWS => {
            let Expr::Tuple(left) = &**row else { return Ok(()) };
            let mut matches = Vec::new();
            for item in list.iter() {
                let Expr::Tuple(right) = item else { return Ok(()) };
                matches.push(compare(left, &B::Eq, right)?);
            }

            let any = matches.into_iter().reduce(|left, right| binary(left, B::Or, right));
            let Some(any) = any else { return Ok(()) };
            *expr = if *negated { Expr::UnaryOp { op: UnaryOperator::Not, expr: any.into() } } else { any };
        }
        _ => {}
    }
    Ok(())
}

fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp { left: left.into(), op, right: right.into() }
}

fn compare(left: &[Expr], operator: &BinaryOperator, right: &[Expr]) -> Result<Expr, SqlError> {
    use BinaryOperator as B;
    let mut size = 0;
    for field in left.iter().chain(right) {
        let _ = visit_expressions(field, |_| {
            size += 1;
            ControlFlow::<()>::Continue(())
        });
    }
    if size > MAX_REPEATED_EXPRESSIONS {
        return Err(SqlError::Invalid(
            "the rows are too complex to compare; compare their fields".to_owned(),
        ));
    }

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
