//! Derives time ranges and conditions for a scan from the filters of a query.

use std::collections::BTreeSet;

use datafusion::logical_expr::expr::{Between, InList, Like};
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{BinaryExpr, Expr, Operator};
use datafusion::scalar::ScalarValue;
use tricord_fragment::sql::{ScanColumn, ScanCondition, StoredTable, TableColumn, ValueTest};
use tricord_sql::functions::JSON_AS_TEXT;
use tricord_sql::schema::{TEXT, column_type, has_members, table_columns};

use crate::dialect::text_literal;

/// A condition on a text column, or on one member of a JSON column.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct TextCondition {
    pub(crate) column: String,
    pub(crate) member: Option<String>,
    pub(crate) test: ValueTest,
}

/// Returns the inclusive range in nanoseconds to which the filters restrict the time columns named `columns`.
pub(crate) fn time_range(filters: &[Expr], columns: &[&str]) -> (i64, i64) {
    let ranges =
        filters.iter().flat_map(split_conjunction).filter_map(|filter| exact_time_range(filter, columns));
    ranges.fold((i64::MIN, i64::MAX), |a, b| (a.0.max(b.0), a.1.min(b.1)))
}

/// Returns the inclusive time range that is equivalent to a filter.
pub(crate) fn exact_time_range(filter: &Expr, columns: &[&str]) -> Option<(i64, i64)> {
    let is_time =
        |expr: &Expr| expr.try_as_col().is_some_and(|column| columns.contains(&column.name.as_str()));
    let nanoseconds = |expr: &Expr| match expr.as_literal()? {
        ScalarValue::TimestampNanosecond(value, _) | ScalarValue::Int64(value) => *value,
        _ => None,
    };
    let (op, value) = match filter {
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_time(left) => (*op, nanoseconds(right)?),
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if is_time(right) => {
            (op.swap()?, nanoseconds(left)?)
        }
        Expr::Between(Between { expr, negated: false, low, high }) if is_time(expr) => {
            return Some((nanoseconds(low)?, nanoseconds(high)?));
        }
        _ => return None,
    };
    match op {
        Operator::Eq => Some((value, value)),
        Operator::GtEq => Some((value, i64::MAX)),
        Operator::Gt => Some((value.checked_add(1)?, i64::MAX)),
        Operator::LtEq => Some((i64::MIN, value)),
        Operator::Lt => Some((i64::MIN, value.checked_sub(1)?)),
        _ => None,
    }
}

/// Returns the [`text_conditions`] that apply to the columns of a stored table.
pub(crate) fn scan_conditions(table: StoredTable, filters: &[Expr]) -> Vec<ScanCondition> {
    let resolve = |TextCondition { column, member, test }| {
        let column = *table_columns(table).iter().find(|known| known.as_str() == column)?;
        let column = match member {
            Some(key) => has_members(column).then_some(ScanColumn::Member(column, key))?,
            None => ScanColumn::Table(column),
        };
        (column_type(&column) == TEXT).then_some(ScanCondition { column, test })
    };
    text_conditions(filters).into_iter().filter_map(resolve).collect()
}

/// Returns the strings that the column `line` must contain, if case is ignored, to pass the filters' `ILIKE`.
pub(crate) fn line_substrings(filters: &[Expr]) -> Vec<String> {
    let substrings = |filter: &Expr| match filter {
        Expr::Like(Like { negated: false, case_insensitive: true, escape_char: None, expr, pattern })
            if expr.try_as_col()?.name == TableColumn::Line.as_str() =>
        {
            text_literal(pattern).map(like_substrings)
        }
        _ => None,
    };
    filters.iter().flat_map(split_conjunction).filter_map(substrings).flatten().collect()
}

/// Returns conditions that every row which passes the filters satisfies.
pub(crate) fn text_conditions(filters: &[Expr]) -> Vec<TextCondition> {
    let mut conditions = Vec::new();
    for filter in filters.iter().flat_map(split_conjunction) {
        let tests = match (filter, allowed_values(filter)) {
            (_, Some((subject, values))) => vec![(subject, ValueTest::one_of(values))],
            (
                Expr::Like(Like {
                    negated: false,
                    case_insensitive: false,
                    escape_char: None,
                    expr,
                    pattern,
                }),
                _,
            ) => {
                let substrings = text_literal(pattern).map(like_substrings).unwrap_or_default();
                substrings.into_iter().map(|text| (expr.as_ref(), ValueTest::Contains(text))).collect()
            }
            (Expr::ScalarFunction(call), _)
                if ["contains", "starts_with", "ends_with"].contains(&call.name()) =>
            {
                let [subject, text] = call.args.as_slice() else { continue };
                text_literal(text)
                    .map(|text| (subject, ValueTest::Contains(text.to_owned())))
                    .into_iter()
                    .collect()
            }
            _ => continue,
        };
        conditions.extend(tests.into_iter().filter_map(|(subject, test)| condition(subject, test)));
    }
    conditions
}

fn condition(subject: &Expr, test: ValueTest) -> Option<TextCondition> {
    let (column, member) = match subject {
        Expr::ScalarFunction(call) if call.name() == JSON_AS_TEXT => {
            (call.args.first()?, Some(text_literal(call.args.get(1)?)?.to_owned()))
        }
        column => (column, None),
    };
    Some(TextCondition { column: column.try_as_col()?.name.clone(), member, test })
}

/// Returns the expression that a filter compares with text, and the strings that pass.
fn allowed_values(filter: &Expr) -> Option<(&Expr, BTreeSet<String>)> {
    let owned = |expr| text_literal(expr).map(str::to_owned);
    match filter {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Eq, right }) => {
            let (subject, value) = if left.as_literal().is_some() { (right, left) } else { (left, right) };
            Some((subject, BTreeSet::from([owned(value.as_ref())?])))
        }
        // The optimizer turns a short list into comparisons.
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            let ((subject, mut values), (other_subject, other_values)) =
                (allowed_values(left)?, allowed_values(right)?);
            values.extend(other_values);
            (subject == other_subject).then_some((subject, values))
        }
        Expr::InList(InList { expr, list, negated: false }) => {
            Some((expr, list.iter().map(owned).collect::<Option<_>>()?))
        }
        _ => None,
    }
}

/// Returns the literal text between the wildcards of a `LIKE` pattern.
fn like_substrings(pattern: &str) -> Vec<String> {
    let (mut substrings, mut current, mut chars) = (Vec::new(), String::new(), pattern.chars());
    while let Some(character) = chars.next() {
        match character {
            '%' | '_' => substrings.push(std::mem::take(&mut current)),
            '\\' => current.extend(chars.next()),
            literal => current.push(literal),
        }
    }
    substrings.into_iter().chain([current]).filter(|text| !text.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use datafusion::prelude::{col, lit};

    use super::*;

    #[test]
    fn strict_bounds_exclude_their_nanosecond() {
        let filters = [col("t").gt(lit(5_i64)).and(lit(9_i64).gt(col("t"))), col("other").lt(lit(7_i64))];
        assert_eq!(time_range(&filters, &["t"]), (6, 8));
        assert_eq!(exact_time_range(&col("t").gt(lit(i64::MAX)), &["t"]), None);
    }

    #[test]
    fn alternatives_are_a_condition_only_on_one_column() {
        let either = |other: &str| text_conditions(&[col("a").eq(lit("x")).or(col(other).eq(lit("y")))]);
        assert_eq!(either("a")[0].test, ValueTest::one_of(["x".to_owned(), "y".to_owned()]));
        assert_eq!(either("b"), []);
        assert_eq!(like_substrings(r"%100\% o_k\\"), ["100% o", r"k\"]);
    }

    #[test]
    fn filters_that_other_values_can_pass_do_not_narrow_a_scan() {
        let filters = [
            col("a").not_eq(lit("x")),
            col("a").not_like(lit("%x%")),
            col("a").ilike(lit("%x%")),
            col("a").in_list(vec![lit("x")], true),
            col("a").in_list(vec![lit("x"), col("b")], false),
            col("t").not_between(lit(1_i64), lit(2_i64)),
            col("t").gt(lit(5_i64)).or(col("a").eq(lit("x"))),
        ];
        assert_eq!(text_conditions(&filters), []);
        assert_eq!(time_range(&filters, &["t"]), (i64::MIN, i64::MAX));
    }
}
