//! Reads and builds the expressions of a syntax tree.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::helpers::attached_token::AttachedToken;
use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CaseWhen, CastKind, DataType, Expr, FunctionArg, FunctionArgExpr, FunctionArguments,
    ObjectName, Value,
};

use super::syntax::base_name;
use crate::traversal::visit_expressions;

/// Moves an expression out of the tree.
pub(crate) fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, Expr::value(Value::Null))
}

pub(super) fn text_syntax(text: &str) -> Expr {
    Expr::value(Value::SingleQuotedString(text.to_owned()))
}

pub(super) fn number_syntax(number: u64) -> Expr {
    Expr::value(Value::Number(number.to_string(), false))
}

pub(super) fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }
}

pub(crate) fn cast_syntax(value: Expr, data_type: DataType) -> Expr {
    Expr::Cast { kind: CastKind::Cast, expr: Box::new(value), data_type, format: None }
}

/// Returns `CASE WHEN condition THEN result END`.
pub(super) fn case_when(condition: Expr, result: Expr) -> Expr {
    Expr::Case {
        case_token: AttachedToken::empty(),
        end_token: AttachedToken::empty(),
        operand: None,
        conditions: vec![CaseWhen { condition, result }],
        else_result: None,
    }
}

/// Returns a function's name without its schema, and in lowercase even if it is quoted.
pub(crate) fn function_name(name: &ObjectName) -> String {
    base_name(name).to_lowercase()
}

/// Returns the name and the positional arguments of a function call.
pub(super) fn as_call(expr: &mut Expr) -> Option<(String, Vec<&mut Expr>)> {
    let Expr::Function(call) = expr else { return None };
    let FunctionArguments::List(list) = &mut call.args else { return None };
    Some((function_name(&call.name), positional(&mut list.args)?))
}

/// Returns the arguments if all are positional.
pub(crate) fn positional(arguments: &mut [FunctionArg]) -> Option<Vec<&mut Expr>> {
    let exprs = arguments.iter_mut().map(|argument| match argument {
        FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr),
        _ => None,
    });
    exprs.collect()
}

pub(super) fn reads_columns(expr: &Expr) -> bool {
    let find = |part: &Expr| match part {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    visit_expressions(expr, find).is_break()
}
