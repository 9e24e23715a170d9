//! Arithmetic and comparison operators on sample values.

use tricord_model::named_enum;

/// An arithmetic operator. Results follow IEEE 754 unless stated otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArithmeticOperator {
    /// Addition.
    Add,
    /// Subtraction.
    Sub,
    /// Multiplication.
    Mul,
    /// Division.
    Div,
    /// Division that returns NaN instead of infinity if the divisor is zero, as in Loki.
    DivOrNan,
    /// Remainder with the sign of the dividend.
    Mod,
    /// Exponentiation.
    Pow,
    /// Four-quadrant arctangent of `left / right`.
    Atan2,
}

impl ArithmeticOperator {
    /// Applies the operator.
    #[must_use]
    #[inline]
    pub fn apply(self, left: f64, right: f64) -> f64 {
        match self {
            Self::Add => left + right,
            Self::Sub => left - right,
            Self::Mul => left * right,
            Self::DivOrNan if right == 0.0 => f64::NAN,
            Self::Div | Self::DivOrNan => left / right,
            Self::Mod => left % right,
            Self::Pow => left.powf(right),
            Self::Atan2 => left.atan2(right),
        }
    }
}

named_enum! {
    /// A comparison operator. If an operand is NaN, only `!=` is true.
    ///
    /// LogQL's public syntax tree re-exports this type, so its methods, its variants and their order must not
    /// change.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
    pub enum Comparison {
        Equal = "==",
        NotEqual = "!=",
        Greater = ">",
        GreaterOrEqual = ">=",
        Less = "<",
        LessOrEqual = "<=",
    }
}

impl Comparison {
    /// Returns whether the comparison is true.
    #[must_use]
    #[inline]
    pub fn holds<T: PartialOrd>(self, left: &T, right: &T) -> bool {
        match self {
            Self::Equal => left == right,
            Self::NotEqual => left != right,
            Self::Less => left < right,
            Self::LessOrEqual => left <= right,
            Self::Greater => left > right,
            Self::GreaterOrEqual => left >= right,
        }
    }
}

/// A binary operator on two float samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FloatOperator {
    /// Computes a new value.
    Arithmetic(ArithmeticOperator),
    /// Keeps the sample if the comparison is true and drops it otherwise.
    Filter(Comparison),
    /// Returns 1 if the comparison is true and 0 otherwise.
    Bool(Comparison),
}

impl FloatOperator {
    /// Creates the operator for a comparison with or without the `bool` modifier.
    #[must_use]
    #[inline]
    pub fn from_comparison(comparison: Comparison, return_bool: bool) -> Self {
        if return_bool { Self::Bool(comparison) } else { Self::Filter(comparison) }
    }

    /// Applies the operator, or returns `None` if a filter drops the sample.
    ///
    /// A filter that matches returns `sample`: the operand that belongs to the series, which may be on either
    /// side.
    #[must_use]
    #[inline]
    pub fn apply(self, left: f64, right: f64, sample: f64) -> Option<f64> {
        match self {
            Self::Arithmetic(arithmetic) => Some(arithmetic.apply(left, right)),
            Self::Filter(comparison) => comparison.holds(&left, &right).then_some(sample),
            Self::Bool(comparison) => Some(f64::from(u8::from(comparison.holds(&left, &right)))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn division_by_zero_depends_on_the_operator() {
        assert_eq!(ArithmeticOperator::Div.apply(1.0, 0.0), f64::INFINITY);
        assert!(ArithmeticOperator::DivOrNan.apply(1.0, -0.0).is_nan());
        assert_eq!(ArithmeticOperator::DivOrNan.apply(1.0, 4.0), 0.25);
    }

    #[test]
    fn comparison_filters_without_bool_modifier() {
        let less = |return_bool| FloatOperator::from_comparison(Comparison::Less, return_bool);
        assert_eq!(less(false).apply(2.0, 5.0, 5.0), Some(5.0));
        assert_eq!(less(false).apply(f64::NAN, 5.0, 5.0), None);
        assert_eq!(less(true).apply(2.0, 5.0, 5.0), Some(1.0));
        assert_eq!(less(true).apply(5.0, 2.0, 2.0), Some(0.0));
    }
}
