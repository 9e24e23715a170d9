//! Type checking: rejects expressions that can never match because their types are incompatible.

use tricord_model::compile_anchored;

use crate::ast::{Attribute, Expr, Intrinsic, Op, Scope};
use crate::value::Value;

/// The type of an expression as far as it is known at parse time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Type {
    Unknown,
    Nil,
    Bool,
    Number,
    Text,
    Status,
    Kind,
}

/// Checks that the expression in a span filter can be a boolean.
pub(super) fn filter(expr: &Expr) -> Result<(), String> {
    match type_of(expr)? {
        Type::Bool | Type::Unknown => Ok(()),
        _ => Err(format!("{{ {expr} }} is no condition: compare it with something")),
    }
}

/// Checks that the argument of `by()` references a span attribute.
pub(super) fn group(expr: &Expr) -> Result<(), String> {
    type_of(expr)?;
    if asks_span(expr) { Ok(()) } else { Err(format!("by({expr}) names nothing that a span has")) }
}

/// Checks that the argument of an aggregate can be a number and references a span attribute.
pub(super) fn aggregate(expr: &Expr) -> Result<(), String> {
    match type_of(expr)? {
        Type::Number | Type::Unknown if asks_span(expr) => Ok(()),
        Type::Number | Type::Unknown => Err(format!("{expr} names nothing that a span has")),
        _ => Err(format!("{expr} is no number")),
    }
}

fn asks_span(expr: &Expr) -> bool {
    match expr {
        Expr::Value(_) => false,
        Expr::Attribute(_) => true,
        Expr::Not(of) | Expr::Minus(of) | Expr::Exists(of, _) | Expr::OfOne(_, of) => asks_span(of),
        Expr::Binary(_, left, right) => asks_span(left) || asks_span(right),
    }
}

fn type_of(expr: &Expr) -> Result<Type, String> {
    Ok(match expr {
        Expr::Value(value) => match value {
            Value::Nil => Type::Nil,
            Value::Bool(_) => Type::Bool,
            Value::Int(_) | Value::Float(_) | Value::Duration(_) => Type::Number,
            Value::Text(_) => Type::Text,
            Value::Status(_) => Type::Status,
            Value::Kind(_) => Type::Kind,
        },
        Expr::Attribute(Attribute::Named(..) | Attribute::OfParent(_)) => Type::Unknown,
        Expr::Attribute(Attribute::Intrinsic(field)) => type_of_field(*field),
        Expr::Not(of) => match type_of(of)? {
            Type::Bool | Type::Unknown => Type::Bool,
            _ => {
                return Err(format!(
                    "`!` goes before conditions: put brackets around one, as in !({of} = …)"
                ));
            }
        },
        Expr::Minus(of) => match type_of(of)? {
            Type::Number | Type::Unknown => Type::Number,
            _ => return Err(format!("{of} is no number: it cannot have a minus")),
        },
        Expr::Exists(of, exists) => {
            type_of(of)?;
            let is_service = |expr: &Expr| matches!(expr, Expr::Attribute(Attribute::Named(Scope::Resource, name)) if name == "service.name");
            let is_field = matches!(&**of, Expr::Attribute(Attribute::Intrinsic(_)));
            if !exists && (is_field || is_service(of)) {
                return Err(format!("every span has {of}, if an empty one: it is never nil"));
            }
            Type::Bool
        }
        Expr::OfOne(_, of) => match type_of(of)? {
            Type::Bool | Type::Unknown => Type::Bool,
            _ => return Err(format!("some takes a condition: compare {of} with something")),
        },
        Expr::Binary(op, left, right) => binary(*op, left, right)?,
    })
}

fn type_of_field(field: Intrinsic) -> Type {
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
        | Intrinsic::NestedSetParent => Type::Number,
        Intrinsic::Status => Type::Status,
        Intrinsic::Kind => Type::Kind,
        _ => Type::Text,
    }
}

fn binary(op: Op, left: &Expr, right: &Expr) -> Result<Type, String> {
    let types = (type_of(left)?, type_of(right)?);
    let known = match types {
        (Type::Unknown, known) | (known, Type::Unknown) => known,
        (a, b) if a == b => a,
        _ => return Err(format!("{left} and {right} have different types: `{op}` cannot hold between them")),
    };
    let (takes, gives): (&[Type], Type) = match op {
        Op::And | Op::Or => (&[Type::Bool], Type::Bool),
        Op::Equal | Op::NotEqual => return Ok(Type::Bool),
        Op::Less | Op::LessOrEqual | Op::Greater | Op::GreaterOrEqual => {
            (&[Type::Number, Type::Text], Type::Bool)
        }
        Op::Regex | Op::NotRegex => {
            let Expr::Value(Value::Text(pattern)) = right else {
                return Err(format!("`{op}` takes a regular expression between quotes, not {right}"));
            };
            compile_anchored(pattern)
                .map_err(|error| format!("{right} is no regular expression: {error}"))?;
            (&[Type::Text], Type::Bool)
        }
        Op::Add | Op::Subtract | Op::Multiply | Op::Divide | Op::Modulo | Op::Power => {
            (&[Type::Number], Type::Number)
        }
    };
    if known == Type::Unknown || takes.contains(&known) {
        return Ok(gives);
    }
    Err(format!("`{op}` is not defined between {left} and {right}"))
}
