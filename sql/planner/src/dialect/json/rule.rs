//! Rewrites the expressions whose meaning depends on whether their text operands are JSON.

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, plan_err};
use datafusion::config::ConfigOptions;
use datafusion::logical_expr::utils::{merge_schema, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, binary_expr, lit};
use datafusion::optimizer::AnalyzerRule;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};
use tricord_sql::functions::JSON_AS_TEXT;

use super::source::{JsonSource, Scope, json_source};
use crate::dialect::{call, rewrite_parts, text_literal};
use crate::traversal::RewritePlan;

/// A stored float below this value is written with `.0` instead of an exponent if it is whole.
const MAX_PLAIN_FLOAT: u64 = 1_000_000_000_000_000;
/// The maximum number of members in `@>` that become conditions of their own.
const MAX_MEMBER_CONDITIONS: usize = 16;

/// Runs before type coercion, because a cast to text ends a value's treatment as JSON.
#[derive(Debug)]
pub(in crate::dialect) struct JsonRule;

impl AnalyzerRule for JsonRule {
    fn analyze(&self, plan: LogicalPlan, _: &ConfigOptions) -> Result<LogicalPlan> {
        plan.clone().rewrite_up_with_subqueries(|node| rewrite_node(node, &plan)).data()
    }

    fn name(&self) -> &str {
        "json_operands"
    }
}

/// Returns whether the optimizer may move `->>` toward the scans. It would take a cast of text to JSON along, below
/// the filter that excludes invalid text, and it would add a column to only one term of a recursive query.
pub(crate) fn can_read_members_early(root: &LogicalPlan) -> Result<bool> {
    let outcome = root.apply_with_subqueries(|node| {
        let is_unchecked = |text: &Expr| match text {
            Expr::ScalarFunction(call) if matches!(call.name(), "concat" | "json_encode") => false,
            _ => text.any_column_refs() && json_source(text, Scope { node, root, lookups: 0 }).is_none(),
        };
        let find_cast = |expr: &Expr| match expr {
            Expr::ScalarFunction(call)
                if matches!(call.name(), "json" | "jsonb") && call.args.iter().any(is_unchecked) =>
            {
                Ok(TreeNodeRecursion::Stop)
            }
            _ => Ok(TreeNodeRecursion::Continue),
        };
        match node {
            LogicalPlan::RecursiveQuery(_) => Ok(TreeNodeRecursion::Stop),
            _ => node.apply_expressions(|expr| expr.apply(find_cast)),
        }
    })?;
    Ok(outcome != TreeNodeRecursion::Stop)
}

fn rewrite_node(original: LogicalPlan, root: &LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let scope = Scope { node: &original, root, lookups: 0 };
    let mut node = rewrite_parts(original.clone(), |part| {
        Ok(rewrite_expr(&part, scope)?.map_or(Transformed::no(part), Transformed::yes))
    })?;

    match &mut node.data {
        LogicalPlan::Filter(filter) => {
            let conditions = split_conjunction(&filter.predicate);
            let narrowed = conditions.iter().map(|condition| read_members(condition, scope));
            let narrowed = narrowed.collect::<Result<Vec<_>>>()?;
            if narrowed.iter().any(Option::is_some) {
                let conditions =
                    narrowed.into_iter().zip(conditions).map(|(new, old)| new.unwrap_or(old.clone()));
                filter.predicate = conditions.reduce(Expr::and).unwrap_or(lit(true));
                node.transformed = true;
            }
        }
        // The other keys are usually tie-breakers, which are not worth parsing.
        LogicalPlan::Sort(sort) => {
            if let Some(first) = sort.expr.first()
                && matches!(text_source(&first.expr, scope), Some(JsonSource::Member | JsonSource::Computed))
            {
                let key = first.with_expr(sort_key(&first.expr)?);
                sort.expr.insert(0, key);
                node.transformed = true;
            }
        }
        _ => {}
    }
    Ok(node)
}

/// Like [`json_source`], but excludes arrays.
fn text_source(expr: &Expr, scope: Scope<'_>) -> Option<JsonSource> {
    let is_text = || expr.get_type(&merge_schema(&scope.node.inputs())).is_ok_and(|found| found.is_string());
    json_source(expr, scope).filter(|_| is_text())
}

fn is_valid_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

fn sort_key(json: &Expr) -> Result<Expr> {
    call("json_sort_key", vec![json.clone()])
}

fn rewrite_expr(expr: &Expr, scope: Scope<'_>) -> Result<Option<Expr>> {
    let function = match expr {
        Expr::BinaryExpr(operation) => return rewrite_operator(operation, scope),
        Expr::InList(test) if text_source(&test.expr, scope).is_some() => {
            let is_json = |item: &Expr| {
                text_literal(item).is_some_and(is_valid_json) || json_source(item, scope).is_some()
            };
            if !test.list.iter().all(is_json) {
                return Ok(None);
            }
            let keys = test.list.iter().map(sort_key).collect::<Result<Vec<_>>>()?;
            return Ok(Some(sort_key(&test.expr)?.in_list(keys, test.negated)));
        }
        Expr::ScalarFunction(function) if function.name().starts_with("json") => function,
        _ => return Ok(None),
    };
    let Some(first) = function.args.first() else { return Ok(None) };

    let mut arguments = function.args.clone();
    match (function.name(), first) {
        ("json" | "jsonb", _) => return Ok(None),
        ("json_encode", _) if json_source(first, scope).is_some() => {
            arguments.pop();
            arguments.push(lit(true));
        }
        ("jsonb_delete", _) if json_source(first, scope).is_none() => {
            return plan_err!(
                "the operator - does not exist for text; cast the left operand to a number or jsonb"
            );
        }
        // Without the cast, a scan can read single members, and `line::json ->> key` skips invalid lines.
        (_, Expr::ScalarFunction(cast)) => match (cast.name(), cast.args.as_slice()) {
            ("json", [text]) => arguments[0] = text.clone(),
            ("jsonb", [json])
                if json_source(json, scope).is_some_and(|source| source != JsonSource::Computed) =>
            {
                arguments[0] = json.clone();
            }
            _ => return Ok(None),
        },
        _ => return Ok(None),
    }
    Ok(Some(function.func.call(arguments)))
}

/// Rewrites `||` and the comparisons if one operand is JSON, and the other one is JSON or a JSON literal.
fn rewrite_operator(BinaryExpr { left, op, right }: &BinaryExpr, scope: Scope<'_>) -> Result<Option<Expr>> {
    use Operator as O;
    let is_equality = matches!(op, O::Eq | O::NotEq | O::IsDistinctFrom | O::IsNotDistinctFrom);
    if !is_equality && !matches!(op, O::Lt | O::LtEq | O::Gt | O::GtEq | O::StringConcat) {
        return Ok(None);
    }

    let applies = match (text_source(left, scope), text_source(right, scope)) {
        (Some(left), Some(right)) => !is_equality || [left, right].contains(&JsonSource::Computed),
        (Some(_), None) => text_literal(right).is_some_and(is_valid_json),
        (None, Some(_)) => text_literal(left).is_some_and(is_valid_json),
        (None, None) => false,
    };
    Ok(match op {
        _ if !applies => None,
        O::StringConcat => Some(call("jsonb_concat", vec![(**left).clone(), (**right).clone()])?),
        _ => Some(binary_expr(sort_key(left)?, *op, sort_key(right)?)),
    })
}

/// Expresses a filter with `?` or `@>` on a stored column through `->>`, for which a scan renders no JSON and
/// skips blocks. The result may be NULL instead of false.
fn read_members(condition: &Expr, scope: Scope<'_>) -> Result<Option<Expr>> {
    let Expr::ScalarFunction(function) = condition else { return Ok(None) };
    let [column @ Expr::Column(_), operand] = function.args.as_slice() else { return Ok(None) };
    let has_only_strings = match json_source(column, scope) {
        Some(JsonSource::Labels) => true,
        Some(JsonSource::Column) => false,
        _ => return Ok(None),
    };
    let member = |key: &str| call(JSON_AS_TEXT, vec![column.clone(), lit(key)]);

    let members: Map<String, Value> = match (function.name(), text_literal(operand)) {
        ("jsonb_exists", Some(key)) if has_only_strings => return Ok(Some(member(key)?.is_not_null())),
        ("jsonb_contains", Some(json)) => serde_json::from_str(json).unwrap_or_default(),
        _ => return Ok(None),
    };

    let mut conditions = Vec::new();
    let mut is_equivalent = members.len() <= MAX_MEMBER_CONDITIONS;
    for (key, value) in members.iter().take(MAX_MEMBER_CONDITIONS) {
        // `->>` gives the same text for the string "1" and the number 1.
        is_equivalent &= value.as_str().is_some_and(|text| has_only_strings || !is_valid_json(text));
        let texts = match (value, value.as_i64()) {
            (Value::String(text), _) => vec![lit(text.as_str())],
            (Value::Bool(value), _) => vec![lit(value.to_string())],
            (_, Some(number)) if (1..MAX_PLAIN_FLOAT).contains(&number.unsigned_abs()) => {
                vec![lit(number.to_string()), lit(format!("{number}.0"))]
            }
            _ => continue,
        };
        conditions.push(member(key)?.in_list(texts, false));
    }

    conditions.extend((!is_equivalent).then(|| condition.clone()));
    Ok(conditions.into_iter().reduce(Expr::and))
}
