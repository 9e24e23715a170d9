//! Expands the references to a whole row in `to_json(t)`, `json_agg(t)` and `count(t.*)`.

use std::convert::Infallible;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArg, FunctionArgExpr, FunctionArguments, JoinOperator, Select,
};

use super::{element, enclose};
use crate::dialect::call_syntax;
use crate::dialect::calls::{binary, case_when, function_name, number_syntax, text_syntax};
use crate::dialect::joins::{InputColumn, MAX_COLUMNS, UNKNOWN_COLUMNS};
use crate::dialect::syntax::{normalize, quoted, without_suffix};
use crate::traversal::visit_expressions_mut;

/// Rewrites the select list and `HAVING`. Returns whether the result depends on `columns`.
pub(in crate::dialect) fn expand_whole_rows(select: &mut Select, columns: &[InputColumn]) -> bool {
    use JoinOperator as J;
    let mut joins = select.from.iter().flat_map(|table| &table.joins);
    let has_outer_join =
        joins.any(|join| !matches!(join.join_operator, J::Join(_) | J::Inner(_) | J::CrossJoin(_)));
    let mut has_rows = false;
    let mut expanded_columns = 0;

    let mut expand = |expr: &mut Expr| {
        let Some((is_count, argument)) = row_argument(expr) else {
            return ControlFlow::<Infallible>::Continue(());
        };
        let table = match &*argument {
            FunctionArgExpr::QualifiedWildcard(table) => table.0.last().and_then(|part| part.as_ident()),
            FunctionArgExpr::Expr(Expr::Identifier(name)) => {
                Some(name).filter(|name| columns.iter().all(|column| column.name != normalize(name)))
            }
            _ => None,
        };
        let Some(table) = table.cloned() else { return ControlFlow::Continue(()) };
        let fields = columns
            .iter()
            .filter(|column| column.qualifier.as_ref().map(normalize) == Some(normalize(&table)));
        let names: Vec<&str> = fields.map(|column| column.name.as_str()).collect();
        has_rows |= !names.is_empty();
        expanded_columns += names.len();
        if names.is_empty() || names.contains(&UNKNOWN_COLUMNS) || expanded_columns > MAX_COLUMNS {
            return ControlFlow::Continue(());
        }

        let value = |name: &&str| Expr::CompoundIdentifier(vec![table.clone(), quoted(*name)]);
        let member = |name: &&str| {
            let key = format!("{}:", serde_json::Value::from(without_suffix(name)));
            call_syntax("concat", vec![text_syntax(&key), element(value(name))])
        };
        let mut row = if is_count {
            number_syntax(1)
        } else {
            call_syntax("json", vec![enclose("{", ",", names.iter().map(member).collect(), "}")])
        };
        if has_outer_join {
            let value_count = call_syntax("num_nonnulls", names.iter().map(value).collect());
            row = case_when(binary(value_count, BinaryOperator::Gt, number_syntax(0)), row);
        }
        *argument = FunctionArgExpr::Expr(row);
        ControlFlow::Continue(())
    };
    let ControlFlow::Continue(()) = visit_expressions_mut(&mut select.projection, &mut expand);
    let ControlFlow::Continue(()) = visit_expressions_mut(&mut select.having, &mut expand);
    has_rows
}

/// Returns whether a call is `count`, and its argument that can be a row.
fn row_argument(expr: &mut Expr) -> Option<(bool, &mut FunctionArgExpr)> {
    let Expr::Function(call) = expr else { return None };
    let FunctionArguments::List(list) = &mut call.args else { return None };
    let FunctionArg::Unnamed(argument) = list.args.first_mut()? else { return None };
    match function_name(&call.name).as_str() {
        "count" if list.duplicate_treatment.is_none() => Some((true, argument)),
        // `json_agg` has become `array_agg`.
        "json_encode" | "array_agg" => Some((false, argument)),
        _ => None,
    }
}
