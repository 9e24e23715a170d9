//! The pretty printer for the `format_query` API. Short queries stay on one line; long queries get one line
//! per component.

use super::{operator, quoted, range, vector_name};
use crate::ast::{Binary, Expr, LogExpr, MetricExpr, Unwrap};
use crate::operator::of_numbers;

/// Longer expressions are split over several lines.
const MAX_LINE_CHARS: usize = 100;

/// Formats a query for display, with line breaks and indentation. Constant subexpressions are folded.
#[must_use]
pub fn pretty(expr: &Expr) -> String {
    let mut out = Vec::new();
    match expr {
        Expr::Log(log) => log_lines(log, 0, &mut out),
        Expr::Metric(metric) => metric_lines(&folded(metric), 0, false, &mut out),
    }
    out.join("\n")
}

fn line(depth: usize, text: &str) -> String {
    format!("{}{text}", "  ".repeat(depth))
}

/// Appends `text` as one line if it fits, and returns whether it did.
fn fits(text: &str, depth: usize, out: &mut Vec<String>) -> bool {
    let is_short = text.chars().count() <= MAX_LINE_CHARS;
    if is_short {
        out.push(line(depth, text));
    }
    is_short
}

fn log_lines(log: &LogExpr, depth: usize, out: &mut Vec<String>) {
    if fits(&log.to_string(), depth, out) {
        return;
    }
    let selector = LogExpr { matchers: log.matchers.clone(), stages: Vec::new() };
    out.push(line(depth, &selector.to_string()));
    out.extend(log.stages.iter().map(|stage| line(depth + 1, &stage.to_string())));
}

/// A multi-line binary expression is parenthesized only if it is itself an operand of a binary operator
/// (`is_operand`).
fn metric_lines(metric: &MetricExpr, depth: usize, beside_operator: bool, out: &mut Vec<String>) {
    if fits(&metric.to_string(), depth, out) {
        return;
    }
    match metric {
        MetricExpr::Range(aggregation) => {
            out.push(line(depth, &format!("{}(", aggregation.op.as_str())));
            out.extend(aggregation.param.map(|param| line(depth + 1, &format!("{param},"))));
            log_lines(&aggregation.log, depth + 1, out);
            if let Some(unwrap) = &aggregation.unwrap {
                let alone = Unwrap { filters: Vec::new(), ..unwrap.clone() };
                out.push(line(depth + 2, &alone.to_string()));
                out.extend(unwrap.filters.iter().map(|filter| line(depth + 2, &format!("| {filter}"))));
            }
            if let Some(last) = out.last_mut() {
                last.push_str(&format!(" {}", range(aggregation)));
            }
            let grouping = aggregation.grouping.as_ref().map(|grouping| format!(" {grouping}"));
            out.push(line(depth, &format!("){}", grouping.unwrap_or_default())));
        }
        MetricExpr::Vector(vector) => {
            out.push(line(depth, &format!("{}(", vector_name(vector))));
            out.extend(vector.param.map(|param| line(depth + 1, &format!("{param},"))));
            metric_lines(&vector.expr, depth + 1, false, out);
            out.push(line(depth, ")"));
        }
        MetricExpr::Binary(binary) => {
            let depth = if beside_operator {
                out.push(line(depth, "("));
                depth + 1
            } else {
                depth
            };
            metric_lines(&binary.left, depth + 1, true, out);
            out.push(line(depth, &operator(binary)));
            metric_lines(&binary.right, depth + 1, true, out);
            if beside_operator {
                out.push(line(depth - 1, ")"));
            }
        }
        MetricExpr::LabelReplace(replace) => {
            out.push(line(depth, "label_replace("));
            metric_lines(&replace.expr, depth + 1, false, out);
            for argument in [&replace.dst, &replace.replacement, &replace.src, &replace.regex] {
                if let Some(last) = out.last_mut() {
                    last.push(',');
                }
                out.push(line(depth + 1, &quoted(argument)));
            }
            out.push(line(depth, ")"));
        }
        MetricExpr::Number(_) | MetricExpr::VectorOf(_) => out.push(line(depth, &metric.to_string())),
    }
}

fn folded(metric: &MetricExpr) -> MetricExpr {
    let mut metric = metric.clone();
    fold(&mut metric);
    metric
}

fn fold(metric: &mut MetricExpr) {
    match metric {
        MetricExpr::Vector(vector) => fold(&mut vector.expr),
        MetricExpr::LabelReplace(replace) => fold(&mut replace.expr),
        MetricExpr::Binary(binary) => {
            fold(&mut binary.left);
            fold(&mut binary.right);
            if let Some(value) = constant(binary) {
                *metric = MetricExpr::Number(value);
            }
        }
        MetricExpr::Range(_) | MetricExpr::Number(_) | MetricExpr::VectorOf(_) => {}
    }
}

/// Returns the result of a binary operation on two number literals, if it is finite and can therefore be
/// written as a literal.
fn constant(binary: &Binary) -> Option<f64> {
    let (MetricExpr::Number(left), MetricExpr::Number(right)) = (&binary.left, &binary.right) else {
        return None;
    };
    Some(of_numbers(binary.op, *left, *right)).filter(|value| value.is_finite())
}
