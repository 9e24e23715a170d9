//! Type checking: rejects expressions that can never match because their types are incompatible.

use tricord_model::AnchoredPattern;

use crate::ast::{Attribute, Expr, Intrinsic, Op, Scope};
use crate::value::Value;

/// The type of an expression as far as it is known at parse time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum StaticType {
    Unknown,
    Nil,
    Bool,
    Number,
    Text,
    Status,
    Kind,
}

/// Checks that the expression in a span filter can be a boolean.
pub(super) fn check_filter(expr: &Expr) -> Result<(), String> {
    match type_of(expr)? {
        StaticType::Bool | StaticType::Unknown => Ok(()),
        _ => Err(format!("{{ {expr} }} is not a boolean expression; compare it with a value")),
    }
}

/// Checks that the argument of `by()` references a span attribute.
pub(super) fn check_group(expr: &Expr) -> Result<(), String> {
    type_of(expr)?;
    if references_span(expr) {
        Ok(())
    } else {
        Err(format!("by({expr}) does not reference a span attribute"))
    }
}

/// Checks that the argument of an aggregate can be a number and references a span attribute.
pub(super) fn check_aggregate(expr: &Expr) -> Result<(), String> {
    match type_of(expr)? {
        StaticType::Number | StaticType::Unknown if references_span(expr) => Ok(()),
        StaticType::Number | StaticType::Unknown => {
            Err(format!("{expr} does not reference a span attribute"))
        }
        _ => Err(format!("{expr} is not a number")),
    }
}

fn references_span(expr: &Expr) -> bool {
    match expr {
        Expr::Value(_) => false,
        Expr::Attribute(_) => true,
        Expr::Not(operand) | Expr::Minus(operand) | Expr::Exists(operand, _) | Expr::OfOne(_, operand) => {
            references_span(operand)
        }
        Expr::Binary(_, left, right) => references_span(left) || references_span(right),
    }
}

fn type_of(expr: &Expr) -> Result<StaticType, String> {
    Ok(match expr {
        Expr::Value(value) => match value {
            Value::Nil => StaticType::Nil,
            Value::Bool(_) => StaticType::Bool,
            Value::Int(_) | Value::Float(_) | Value::Duration(_) => StaticType::Number,
            Value::Text(_) => StaticType::Text,
            Value::Status(_) => StaticType::Status,
            Value::Kind(_) => StaticType::Kind,
        },
        Expr::Attribute(Attribute::Named(..) | Attribute::OfParent(_) | Attribute::Tag(_)) => {
            StaticType::Unknown
        }
        Expr::Attribute(Attribute::Intrinsic(field)) => type_of_field(*field),
        Expr::Not(operand) => match type_of(operand)? {
            StaticType::Bool | StaticType::Unknown => StaticType::Bool,
            _ => {
                return Err(format!(
                    "`!` requires a boolean operand; put the condition in parentheses, as in \
                     !({operand} = …)"
                ));
            }
        },
        Expr::Minus(operand) => match type_of(operand)? {
            StaticType::Number | StaticType::Unknown => StaticType::Number,
            _ => return Err(format!("cannot negate {operand} because it is not a number")),
        },
        Expr::Exists(operand, exists) => {
            type_of(operand)?;
            let is_service = |expr: &Expr| matches!(expr, Expr::Attribute(Attribute::Named(Scope::Resource, name)) if name == "service.name");
            let is_field = matches!(&**operand, Expr::Attribute(Attribute::Intrinsic(_)));
            if !exists && (is_field || is_service(operand)) {
                return Err(format!("{operand} is never nil because every span has it, even if it is empty"));
            }
            StaticType::Bool
        }
        Expr::OfOne(_, operand) => match type_of(operand)? {
            StaticType::Bool | StaticType::Unknown => StaticType::Bool,
            _ => return Err(format!("some() requires a boolean expression; compare {operand} with a value")),
        },
        Expr::Binary(op, left, right) => type_of_binary(*op, left, right)?,
    })
}

fn type_of_field(field: Intrinsic) -> StaticType {
    match field {
        Intrinsic::Duration
        | Intrinsic::ChildCount
        | Intrinsic::TraceDuration
        | Intrinsic::EventTimeSinceStart
        | Intrinsic::StartTime
        | Intrinsic::EndTime
        | Intrinsic::EventTime
        | Intrinsic::NestedSetLeft
        | Intrinsic::NestedSetRight
        | Intrinsic::NestedSetParent => StaticType::Number,
        Intrinsic::Status => StaticType::Status,
        Intrinsic::Kind => StaticType::Kind,
        _ => StaticType::Text,
    }
}

fn type_of_binary(op: Op, left: &Expr, right: &Expr) -> Result<StaticType, String> {
    let types = (type_of(left)?, type_of(right)?);
    let operand_type = match types {
        (StaticType::Unknown, operand_type) | (operand_type, StaticType::Unknown) => operand_type,
        (a, b) if a == b => a,
        _ => return Err(format!("{left} and {right} have different types and cannot be operands of `{op}`")),
    };
    let (accepted_types, result_type): (&[StaticType], StaticType) = match op {
        Op::And | Op::Or => (&[StaticType::Bool], StaticType::Bool),
        Op::Equal | Op::NotEqual => return Ok(StaticType::Bool),
        Op::Less | Op::LessOrEqual | Op::Greater | Op::GreaterOrEqual => {
            (&[StaticType::Number, StaticType::Text], StaticType::Bool)
        }
        Op::Regex | Op::NotRegex => {
            let Expr::Value(Value::Text(pattern)) = right else {
                return Err(format!("`{op}` requires a quoted regular expression, got {right}"));
            };
            AnchoredPattern::new(pattern)
                .map_err(|error| format!("invalid regular expression {right}: {error}"))?;
            (&[StaticType::Text], StaticType::Bool)
        }
        Op::Add | Op::Subtract | Op::Multiply | Op::Divide | Op::Modulo | Op::Power => {
            (&[StaticType::Number], StaticType::Number)
        }
    };
    if operand_type == StaticType::Unknown || accepted_types.contains(&operand_type) {
        return Ok(result_type);
    }
    Err(format!("`{op}` is not defined for {left} and {right}"))
}
