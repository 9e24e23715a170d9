//! The pretty printer for the `format_query` API. Short queries stay on one line; long queries get one line
//! per component.

use super::{format_aggregation_name, format_operator, format_range, quoted};
use crate::ast::{Binary, Expr, LogExpr, MetricExpr, Unwrap};
use crate::operator::apply_to_scalars;

/// Longer expressions are split over several lines.
const MAX_LINE_CHARS: usize = 100;

/// Formats a query for display, with line breaks and indentation. Constant subexpressions are folded.
#[must_use]
pub fn pretty(expr: &Expr) -> String {
    let mut out = Vec::new();
    match expr {
        Expr::Log(log) => push_log_lines(log, 0, &mut out),
        Expr::Metric(metric) => push_metric_lines(&with_constants_folded(metric), 0, false, &mut out),
    }
    out.join("\n")
}

fn indented(depth: usize, text: &str) -> String {
    format!("{}{text}", "  ".repeat(depth))
}

/// Appends `text` as one line if it fits, and returns whether it did.
fn push_if_fits(text: &str, depth: usize, out: &mut Vec<String>) -> bool {
    let is_short = text.chars().count() <= MAX_LINE_CHARS;
    if is_short {
        out.push(indented(depth, text));
    }
    is_short
}

fn push_log_lines(log: &LogExpr, depth: usize, out: &mut Vec<String>) {
    if push_if_fits(&log.to_string(), depth, out) {
        return;
    }
    let selector = LogExpr { matchers: log.matchers.clone(), stages: Vec::new() };
    out.push(indented(depth, &selector.to_string()));
    out.extend(log.stages.iter().map(|stage| indented(depth + 1, &stage.to_string())));
}

/// Appends the lines of a metric expression. A multi-line binary expression is parenthesized only if it is
/// itself an operand of a binary operator (`is_operand`).
fn push_metric_lines(metric: &MetricExpr, depth: usize, is_operand: bool, out: &mut Vec<String>) {
    if push_if_fits(&metric.to_string(), depth, out) {
        return;
    }
    match metric {
        MetricExpr::Range(aggregation) => {
            out.push(indented(depth, &format!("{}(", aggregation.op.as_str())));
            out.extend(aggregation.param.map(|param| indented(depth + 1, &format!("{param},"))));
            push_log_lines(&aggregation.log, depth + 1, out);
            if let Some(unwrap) = &aggregation.unwrap {
                let without_filters = Unwrap { filters: Vec::new(), ..unwrap.clone() };
                out.push(indented(depth + 2, &without_filters.to_string()));
                out.extend(unwrap.filters.iter().map(|filter| indented(depth + 2, &format!("| {filter}"))));
            }
            if let Some(last) = out.last_mut() {
                last.push_str(&format!(" {}", format_range(aggregation)));
            }
            let grouping = aggregation.grouping.as_ref().map(|grouping| format!(" {grouping}"));
            out.push(indented(depth, &format!("){}", grouping.unwrap_or_default())));
        }
        MetricExpr::Vector(vector) => {
            out.push(indented(depth, &format!("{}(", format_aggregation_name(vector))));
            out.extend(vector.param.map(|param| indented(depth + 1, &format!("{param},"))));
            push_metric_lines(&vector.expr, depth + 1, false, out);
            out.push(indented(depth, ")"));
        }
        MetricExpr::Binary(binary) => {
            let depth = if is_operand {
                out.push(indented(depth, "("));
                depth + 1
            } else {
                depth
            };
            push_metric_lines(&binary.left, depth + 1, true, out);
            out.push(indented(depth, &format_operator(binary)));
            push_metric_lines(&binary.right, depth + 1, true, out);
            if is_operand {
                out.push(indented(depth - 1, ")"));
            }
        }
        MetricExpr::LabelReplace(replace) => {
            out.push(indented(depth, "label_replace("));
            push_metric_lines(&replace.expr, depth + 1, false, out);
            for argument in [&replace.dst, &replace.replacement, &replace.src, &replace.regex] {
                if let Some(last) = out.last_mut() {
                    last.push(',');
                }
                out.push(indented(depth + 1, &quoted(argument)));
            }
            out.push(indented(depth, ")"));
        }
        MetricExpr::Number(_) | MetricExpr::VectorOf(_) => out.push(indented(depth, &metric.to_string())),
    }
}

fn with_constants_folded(metric: &MetricExpr) -> MetricExpr {
    let mut metric = metric.clone();
    fold_constants(&mut metric);
    metric
}

fn fold_constants(metric: &mut MetricExpr) {
    match metric {
        MetricExpr::Vector(vector) => fold_constants(&mut vector.expr),
        MetricExpr::LabelReplace(replace) => fold_constants(&mut replace.expr),
        MetricExpr::Binary(binary) => {
            fold_constants(&mut binary.left);
            fold_constants(&mut binary.right);
            if let Some(value) = constant_value(binary) {
                *metric = MetricExpr::Number(value);
            }
        }
        MetricExpr::Range(_) | MetricExpr::Number(_) | MetricExpr::VectorOf(_) => {}
    }
}

/// Returns the result of a binary operation on two number literals, if it is finite and can therefore be
/// written as a literal.
fn constant_value(binary: &Binary) -> Option<f64> {
    let (MetricExpr::Number(left), MetricExpr::Number(right)) = (&binary.left, &binary.right) else {
        return None;
    };
    Some(apply_to_scalars(binary.op, *left, *right)).filter(|value| value.is_finite())
}
