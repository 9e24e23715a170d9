//! The type that a number has in PostgreSQL.

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{Cast, TryCast};
use datafusion::logical_expr::{BinaryExpr, Expr, ExprSchemable, Operator};

use super::decimals::{UNCONSTRAINED, constant_digits};
use NumberKind::{Bigint, Float, Integer, Numeric, Other};

/// The functions whose result has the common type of their arguments.
pub(super) const COMMON_TYPE_FUNCTIONS: [&str; 10] =
    ["abs", "coalesce", "gcd", "greatest", "lcm", "least", "make_array", "nullif", "nvl", "array_concat"];

/// The type of a number, or of an array's elements. An operator converts its operands to the greater kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NumberKind {
    /// No number, or NULL.
    Other,
    /// `smallint` or `integer`.
    Integer,
    Bigint,
    /// `numeric`, whose text has at least this many digits after the decimal point.
    Numeric(i64),
    /// `real` or `double precision`.
    Float,
}

impl NumberKind {
    pub(super) fn from_type(data_type: &DataType) -> Self {
        match data_type {
            DataType::List(item) => Self::from_type(item.data_type()),
            DataType::Int64 | DataType::UInt64 => Bigint,
            DataType::Decimal128(_, scale) | DataType::Decimal256(_, scale) => {
                Numeric(i64::from(*scale).max(0))
            }
            _ if data_type.is_integer() => Integer,
            _ if data_type.is_floating() => Float,
            _ => Other,
        }
    }

    pub(super) fn from_value(value: &ScalarValue) -> Self {
        match value {
            ScalarValue::Int64(Some(value)) if i32::try_from(*value).is_ok() => Integer,
            ScalarValue::UInt64(Some(_)) => Numeric(0),
            ScalarValue::Float64(Some(value)) => {
                Numeric(value.to_string().split_once('.').map_or(0, |(_, fraction)| fraction.len() as i64))
            }
            _ if value.is_null() => Other,
            _ => Self::from_type(&value.data_type()),
        }
    }

    /// Returns the kind of a column or an expression whose values have any of these kinds.
    pub(super) fn common(kinds: impl Iterator<Item = Self>) -> Self {
        let combine = |a: Self, b: Self| match a.max(b) {
            Numeric(_) => Numeric(a.scale().min(b.scale())),
            kind => kind,
        };
        kinds.filter(|kind| *kind != Other).reduce(combine).unwrap_or(Other)
    }

    pub(super) fn scale(self) -> i64 {
        if let Numeric(scale) = self { scale } else { 0 }
    }

    pub(super) fn is_numeric(self) -> bool {
        matches!(self, Numeric(_))
    }

    /// Returns the kind of an expression, given the kinds of its children.
    pub(super) fn from_expr(expr: &Expr, operands: &[Self], schema: &DFSchema) -> Result<Self> {
        let first = operands.first().copied().unwrap_or(Other);
        let greatest = operands.iter().copied().max().unwrap_or(Other);

        let kind = match expr {
            Expr::Alias(_) | Expr::Negative(_) => first,
            Expr::Literal(value, _) => Self::from_value(value),
            Expr::BinaryExpr(BinaryExpr { op, .. }) => match op {
                Operator::Multiply if greatest.is_numeric() => {
                    Numeric(operands.iter().map(|kind| kind.scale()).fold(0, i64::saturating_add))
                }
                Operator::Divide if greatest.is_numeric() => Numeric(0),
                Operator::BitwiseAnd | Operator::BitwiseOr | Operator::BitwiseXor => greatest,
                _ if op.is_numerical_operators() => greatest,
                _ => Other,
            },
            Expr::Cast(Cast { expr: value, field }) | Expr::TryCast(TryCast { expr: value, field }) => {
                match field.data_type() {
                    target if *target != UNCONSTRAINED => Self::from_type(target),
                    _ => Numeric(constant_digits(value).map_or(first.scale(), |(_, scale)| i64::from(scale))),
                }
            }
            Expr::Case(case) => {
                let branches = operands.get(usize::from(case.expr.is_some())..).unwrap_or_default();
                Self::common(branches.chunks(2).filter_map(|branch| branch.last().copied()))
            }
            Expr::ScalarFunction(call) => match Self::from_call(call.name(), &call.args, operands) {
                Some(kind) => kind,
                // Nearly all functions that return integers have the type `integer` in PostgreSQL.
                None => match Self::from_type(&expr.get_type(schema)?) {
                    Bigint => Integer,
                    kind => kind,
                },
            },
            Expr::AggregateFunction(call) => Self::from_aggregate(call.func.name(), first, expr, schema)?,
            Expr::WindowFunction(call) if matches!(call.fun.name(), "lag" | "lead") => {
                Self::common(operands.iter().copied().take(call.params.args.len()).step_by(2))
            }
            Expr::WindowFunction(call) => Self::from_aggregate(call.fun.name(), first, expr, schema)?,
            _ => Other,
        };
        Ok(kind)
    }

    fn from_call(name: &str, args: &[Expr], operands: &[Self]) -> Option<Self> {
        let common = Self::common(operands.iter().copied());
        let constant = args.iter().find_map(Expr::as_literal);
        Some(match (name, operands) {
            _ if COMMON_TYPE_FUNCTIONS.contains(&name) => common,
            ("array_element" | "array_slice" | "whole_field", [first, ..]) => *first,
            ("round" | "trunc", [Float, _]) => Float,
            ("round" | "trunc", [_, _]) => {
                match args[1].as_literal().map(|digits| digits.cast_to(&DataType::Int64)) {
                    Some(Ok(ScalarValue::Int64(Some(digits)))) => Numeric(digits.max(0)),
                    _ => Numeric(0),
                }
            }
            ("div" | "factorial", _) | ("log", [_, _]) => Numeric(0),
            ("extract", _) => {
                match constant.and_then(|field| field.try_as_str()?).map(str::to_lowercase).as_deref() {
                    Some("epoch" | "second" | "seconds") => Numeric(6),
                    Some("millisecond" | "milliseconds") => Numeric(3),
                    _ => Numeric(0),
                }
            }
            (
                "ceil" | "exp" | "floor" | "ln" | "log" | "log10" | "power" | "round" | "sign" | "sqrt"
                | "trunc",
                _,
            ) => {
                if common.is_numeric() {
                    Numeric(0)
                } else {
                    Float
                }
            }
            ("date_part", _) => Float,
            _ => return None,
        })
    }

    fn from_aggregate(name: &str, value: Self, expr: &Expr, schema: &DFSchema) -> Result<Self> {
        Ok(match (name, value) {
            ("count" | "row_number", _) | ("sum", Integer) => Bigint,
            ("ntile", _) => Integer,
            ("sum", Bigint) => Numeric(0),
            ("avg" | "stddev" | "stddev_pop" | "var_pop" | "var_samp", Integer | Bigint | Numeric(_)) => {
                Numeric(0)
            }
            ("sum" | "min" | "max" | "mode" | "percentile_disc" | "array_agg" | "bit_and" | "bit_or", _) => {
                value
            }
            ("first_value" | "last_value" | "nth_value", _) => value,
            _ => Self::from_type(&expr.get_type(schema)?),
        })
    }
}
