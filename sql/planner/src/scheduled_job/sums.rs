//! Finds the columns of a query whose value over a range is the sum of their values over its periods.

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, DuplicateTreatment, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Query,
    SetExpr, TableFactor,
};

use crate::dialect::calls::function_name;
use crate::dialect::syntax::item_expr;
use crate::statement::parse_with;

const BOUNDS: [&str; 2] = ["$start", "$end"];

/// Returns the indexes of the columns that are a `count` or `sum` over the rows of the period.
#[must_use]
pub fn additive_columns(text: &str) -> Vec<usize> {
    let lowercase = text.to_lowercase();
    let reads_clock = ["now(", "current_time", "current_date"].iter().any(|name| lowercase.contains(name));
    if reads_clock || BOUNDS.iter().any(|bound| text.matches(bound).count() != 1) {
        return Vec::new();
    }

    let mut columns = Vec::new();
    let parsed = parse_with(text, &mut |query| columns = find_columns(query).unwrap_or_default());
    if parsed.is_ok() { columns } else { Vec::new() }
}

fn find_columns(query: &Query) -> Option<Vec<usize>> {
    let SetExpr::Select(select) = query.body.as_ref() else { return None };
    let [from] = select.from.as_slice() else { return None };
    let condition = select.selection.as_ref()?;

    let reads_tables = matches!(from.relation, TableFactor::Table { .. }) && query.with.is_none();
    let drops_groups = query.limit_clause.is_some()
        || query.fetch.is_some()
        || select.distinct.is_some()
        || select.having.is_some()
        || select.qualify.is_some();
    if !reads_tables || drops_groups || !BOUNDS.iter().all(|bound| is_limited_by(condition, bound)) {
        return None;
    }

    let exprs = select.projection.iter().map(item_expr).collect::<Option<Vec<_>>>()?;
    Some((0..exprs.len()).filter(|index| is_sum(exprs[*index])).collect())
}

/// Returns whether a condition requires a comparison with the unmodified parameter `bound`.
fn is_limited_by(condition: &Expr, bound: &str) -> bool {
    use BinaryOperator::{And, Gt, GtEq, Lt, LtEq};
    match condition {
        Expr::Nested(inner) => is_limited_by(inner, bound),
        Expr::BinaryOp { left, op: And, right } => is_limited_by(left, bound) || is_limited_by(right, bound),
        Expr::BinaryOp { left, op: Gt | GtEq | Lt | LtEq, right }
        | Expr::Between { negated: false, low: left, high: right, .. } => {
            [left, right].iter().any(|operand| operand.to_string().as_str() == bound)
        }
        _ => false,
    }
}

fn is_sum(expr: &Expr) -> bool {
    match expr {
        Expr::Nested(inner) | Expr::Cast { expr: inner, .. } => is_sum(inner),
        Expr::Function(call) => {
            let FunctionArguments::List(list) = &call.args else { return false };
            let name = function_name(&call.name);
            if let ("coalesce", [FunctionArg::Unnamed(FunctionArgExpr::Expr(inner)), default]) =
                (name.as_str(), list.args.as_slice())
            {
                return is_sum(inner) && default.to_string().as_str() == "0";
            }

            matches!(name.as_str(), "count" | "sum")
                && call.over.is_none()
                && list.duplicate_treatment != Some(DuplicateTreatment::Distinct)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_counts_and_sums_over_the_period_are_additive() {
        let period = "FROM spans WHERE time >= $start AND time < $end";
        for (query, expected) in [
            (
                format!(
                    "SELECT name, count(*) AS n, max(duration_ns) AS m, sum(duration_ns) AS s {period} GROUP BY 1"
                ),
                vec![1, 3],
            ),
            ("SELECT count(*) FROM logs WHERE time BETWEEN $start AND $end".to_owned(), vec![0]),
            (
                format!("SELECT coalesce(sum(weight), 0) AS a, coalesce(sum(weight), 1) AS b {period}"),
                vec![0],
            ),
            (format!("SELECT count(DISTINCT name) AS n {period}"), vec![]),
            (format!("SELECT count(*) AS n {period} HAVING count(*) > 5"), vec![]),
            (format!("SELECT count(*) AS n {period} OR true"), vec![]),
            (
                "SELECT count(*) FROM logs WHERE time >= $start - interval '1 hour' AND time < $end"
                    .to_owned(),
                vec![],
            ),
        ] {
            assert_eq!(additive_columns(&query), expected, "{query}");
        }
    }
}
