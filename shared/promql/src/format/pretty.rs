//! Pretty-prints long queries on multiple lines, as `/api/v1/format_query` does.

use std::fmt;

use crate::ast::{Expr, ExprKind};

use super::PrintedOperand;

/// Expressions longer than this are split into multiple lines.
const MAX_LINE_BYTES: usize = 100;

/// Formats a query, splitting each subexpression that is longer than 100 bytes and indenting by two spaces
/// per level.
#[must_use]
pub fn pretty(expr: &Expr) -> String {
    format_indented(expr, 0)
}

fn format_indented(expr: &Expr, level: usize) -> String {
    let indent = "  ".repeat(level);
    let inner = level + 1;
    let line = expr.to_string();
    if let ExprKind::Unary(op, operand) = &expr.kind {
        let operand = format_operand(&PrintedOperand::for_unary(operand), level);
        return format!("{indent}{}{}", op.as_str(), operand.trim());
    }
    if line.len() <= MAX_LINE_BYTES {
        // Prometheus does not indent short subqueries.
        let is_subquery = matches!(expr.kind, ExprKind::Subquery(_));
        return if is_subquery { line } else { format!("{indent}{line}") };
    }
    match &expr.kind {
        ExprKind::Paren(child) => format!("{indent}(\n{}\n{indent})", format_indented(child, inner)),
        ExprKind::Binary(binary) => {
            let operator = fmt::from_fn(|f| binary.fmt_operator(f));
            let lhs = format_operand(&PrintedOperand::for_binary(binary.op, &binary.lhs, true), inner);
            let rhs = format_operand(&PrintedOperand::for_binary(binary.op, &binary.rhs, false), inner);
            format!("{lhs}\n{indent}{operator}\n{rhs}")
        }
        ExprKind::Aggregate(aggregate) => {
            let operator = fmt::from_fn(|f| aggregate.fmt_operator(f));
            let args: Vec<_> = aggregate.param.iter().chain([&aggregate.expr]).collect();
            format!("{indent}{operator}(\n{}\n{indent})", format_args_indented(&args, inner))
        }
        ExprKind::Call(call) if !call.args.is_empty() => {
            let args: Vec<_> = call.args.iter().collect();
            format!("{indent}{}(\n{}\n{indent})", call.func.as_str(), format_args_indented(&args, inner))
        }
        ExprKind::Subquery(subquery) => {
            let suffix = fmt::from_fn(|f| subquery.fmt_suffix(f));
            format!("{}{suffix}", format_operand(&PrintedOperand::for_subquery(&subquery.expr), level))
        }
        _ => format!("{indent}{line}"),
    }
}

fn format_args_indented(exprs: &[&Expr], level: usize) -> String {
    exprs.iter().map(|expr| format_indented(expr, level)).collect::<Vec<_>>().join(",\n")
}

fn format_operand(operand: &PrintedOperand<'_>, level: usize) -> String {
    if !operand.needs_parens && !operand.omit_plus_sign {
        return format_indented(operand.expr, level);
    }
    let indent = "  ".repeat(level);
    let line = operand.to_string();
    if line.len() <= MAX_LINE_BYTES {
        return format!("{indent}{line}");
    }
    format!("{indent}(\n{}\n{indent})", format_indented(operand.expr, level + 1))
}
