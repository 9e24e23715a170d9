//! TraceQL's binary operators.

use std::fmt;

use tricord_model::named_enum;
use tricord_series::{ArithmeticOperator, Comparison};

named_enum! {
    /// A binary operator.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Op {
        And = "&&",
        Or = "||",
        Equal = "=",
        NotEqual = "!=",
        Less = "<",
        LessOrEqual = "<=",
        Greater = ">",
        GreaterOrEqual = ">=",
        Regex = "=~",
        NotRegex = "!~",
        Add = "+",
        Subtract = "-",
        Multiply = "*",
        Divide = "/",
        Modulo = "%",
        Power = "^",
    }
}

impl Op {
    /// Returns whether the operator is a comparison or a regex match.
    #[must_use]
    pub fn is_comparison(self) -> bool {
        use Op::{Equal, Greater, GreaterOrEqual, Less, LessOrEqual, NotEqual, NotRegex, Regex};
        matches!(self, Equal | NotEqual | Less | LessOrEqual | Greater | GreaterOrEqual | Regex | NotRegex)
    }

    /// Returns the corresponding comparison. Returns `None` for other operators, including regex matches.
    #[inline]
    pub(crate) fn comparison(self) -> Option<Comparison> {
        Some(match self {
            Self::Equal => Comparison::Equal,
            Self::NotEqual => Comparison::NotEqual,
            Self::Less => Comparison::Less,
            Self::LessOrEqual => Comparison::LessOrEqual,
            Self::Greater => Comparison::Greater,
            Self::GreaterOrEqual => Comparison::GreaterOrEqual,
            _ => return None,
        })
    }

    /// Returns the corresponding float arithmetic, if any.
    #[inline]
    pub(crate) fn arithmetic(self) -> Option<ArithmeticOperator> {
        Some(match self {
            Self::Add => ArithmeticOperator::Add,
            Self::Subtract => ArithmeticOperator::Sub,
            Self::Multiply => ArithmeticOperator::Mul,
            Self::Divide => ArithmeticOperator::Div,
            Self::Modulo => ArithmeticOperator::Mod,
            Self::Power => ArithmeticOperator::Pow,
            _ => return None,
        })
    }

    /// Returns the equivalent comparison for swapped operands.
    #[must_use]
    pub fn mirrored(self) -> Self {
        match self {
            Self::Less => Self::Greater,
            Self::LessOrEqual => Self::GreaterOrEqual,
            Self::Greater => Self::Less,
            Self::GreaterOrEqual => Self::LessOrEqual,
            other => other,
        }
    }
}

impl fmt::Display for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
