//! Label functions: `label_replace`, `label_join` and `sort_by_label`, and the result labels of `absent`.

use std::cmp::Ordering;

use regex_automata::meta::Regex;
use tricord_model::{Labels, METRIC_NAME, MatchOp, allocation, compile_anchored, expand_template};

use super::{EvalError, Evaluator, Result, merge_same_labels, string_arg};
use crate::ast::{Call, Expr, ExprKind};
use crate::functions::Function;
use crate::kernels::natural;
use crate::value::{EvalGrid, QueryValue, SeriesColumn};

fn compile(pattern: &str) -> Result<Regex> {
    let invalid =
        |_| EvalError::Execution(format!("invalid regular expression in label_replace(): {pattern}"));
    compile_anchored(pattern).map_err(invalid)
}

fn check_label_name(name: &str, role: &str, function: &str) -> Result<()> {
    if !name.is_empty() {
        return Ok(());
    }
    Err(EvalError::Execution(format!("invalid {role} label name in {function}(): {name}")))
}

impl Evaluator<'_> {
    pub(super) fn eval_label_replace(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let (target, template) = (string_arg(call.args.get(1))?, string_arg(call.args.get(2))?);
        let (source, pattern) = (string_arg(call.args.get(3))?, string_arg(call.args.get(4))?);
        let regex = compile(pattern)?;
        check_label_name(target, "destination", "label_replace")?;
        let mut columns = self.eval_columns(&call.args[0], grid)?;
        let mut captures = regex.create_captures();
        for column in &mut columns {
            let text = column.labels.get(source).unwrap_or("");
            tricord_model::search_checkpoint(&regex, text);
            regex.captures(text, &mut captures);
            if captures.is_match() {
                let value = expand_template(template, &regex, &captures, text);
                set_label(column, target, &value);
            }
        }
        merge_same_labels(columns).map(QueryValue::Vector)
    }

    pub(super) fn eval_label_join(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let (target, separator) = (string_arg(call.args.get(1))?, string_arg(call.args.get(2))?);
        let sources = call.args[3..].iter().map(|arg| string_arg(Some(arg))).collect::<Result<Vec<_>>>()?;
        for source in &sources {
            check_label_name(source, "source", "label_join")?;
        }
        check_label_name(target, "destination", "label_join")?;
        let mut columns = self.eval_columns(&call.args[0], grid)?;
        for column in &mut columns {
            let values: Vec<&str> =
                sources.iter().map(|source| column.labels.get(source).unwrap_or("")).collect();
            allocation::charge(values.iter().map(|value| value.len() + separator.len()).sum());
            let value = values.join(separator);
            set_label(column, target, &value);
        }
        merge_same_labels(columns).map(QueryValue::Vector)
    }

    pub(super) fn eval_sort_by_label(&mut self, call: &Call, grid: EvalGrid) -> Result<QueryValue> {
        let names = call.args[1..].iter().map(|arg| string_arg(Some(arg))).collect::<Result<Vec<_>>>()?;
        let mut columns = self.eval_columns(&call.args[0], grid)?;
        let compare = |a: &Labels, b: &Labels| {
            let by_name = |name: &&str| {
                let order = natural::compare(a.get(name).unwrap_or(""), b.get(name).unwrap_or(""));
                (order != Ordering::Equal).then_some(order)
            };
            names.iter().find_map(by_name).unwrap_or_else(|| a.cmp(b))
        };
        columns.sort_by(|a, b| match call.func {
            Function::SortByLabelDesc => compare(&b.labels, &a.labels),
            _ => compare(&a.labels, &b.labels),
        });
        Ok(QueryValue::Vector(columns))
    }
}

fn set_label(column: &mut SeriesColumn, name: &str, value: &str) {
    // The builder and the new labels each have a copy of the value.
    allocation::charge(2 * value.len());

    let mut builder = column.labels.to_builder();
    builder.set(name, value);
    column.labels = builder.finish();
    if name == METRIC_NAME {
        column.drop_name = false;
    }
}

/// Returns the result labels of `absent` and `absent_over_time`: the labels that the selector sets with a
/// single equality matcher.
pub(super) fn labels_for_absent(expr: &Expr) -> Labels {
    let matchers = match &expr.without_parens().kind {
        ExprKind::VectorSelector(selector) => &selector.matchers,
        ExprKind::MatrixSelector(matrix) => &matrix.selector.matchers,
        _ => return Labels::empty(),
    };
    let mut builder = Labels::empty().to_builder();
    let mut seen: Vec<&str> = Vec::new();
    for matcher in matchers.iter().filter(|matcher| matcher.name != METRIC_NAME) {
        if matcher.op == MatchOp::Equal && !seen.contains(&matcher.name.as_str()) {
            builder.set(&matcher.name, &matcher.value);
            seen.push(&matcher.name);
        } else {
            builder.remove(&matcher.name);
        }
    }
    builder.finish()
}
