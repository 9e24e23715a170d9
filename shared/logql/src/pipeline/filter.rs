//! Compiles and evaluates label filters.

use tricord_model::Matcher;

use super::ip::IpRange;
use super::labels::LineLabels;
use crate::ast::{Comparison, LabelFilter};
use crate::numbers::{parse_bytes, parse_duration, parse_number};

/// The value of `__error__` if a label value cannot be converted for a comparison.
const LABEL_FILTER_ERROR: &str = "LabelFilterErr";

/// A comparison of a label value with a number, a duration or a byte size.
#[derive(Clone, Copy, Debug)]
pub(super) enum NumericComparison {
    Number(Comparison, f64),
    Duration(Comparison, i64),
    Bytes(Comparison, u64),
}

impl NumericComparison {
    /// Returns whether the label value `text` satisfies the comparison.
    ///
    /// # Errors
    /// Returns an error message if `text` cannot be converted to the type of the comparison.
    pub(super) fn matches(self, text: &str) -> Result<bool, String> {
        Ok(match self {
            Self::Number(op, value) => op.holds(&parse_number(text)?, &value),
            Self::Duration(op, value) => op.holds(&parse_duration(text)?, &value),
            Self::Bytes(op, value) => op.holds(&parse_bytes(text)?, &value),
        })
    }
}

/// The labels of the line that a filter tests.
pub(super) trait FilterLabels {
    fn value(&self, name: &str) -> Option<&str>;

    /// Records that a value cannot be converted for a comparison.
    fn set_conversion_error(&mut self, details: &str);
}

impl FilterLabels for LineLabels {
    fn value(&self, name: &str) -> Option<&str> {
        self.get_for_filter(name)
    }

    fn set_conversion_error(&mut self, details: &str) {
        self.set_error(LABEL_FILTER_ERROR, details);
    }
}

/// A compiled label filter expression.
#[derive(Clone, Debug)]
pub(super) enum CompiledLabelFilter {
    Text(Matcher),
    Numeric(String, NumericComparison),
    /// The label name, whether the operator is `=` rather than `!=`, and the address range.
    Ip(String, bool, IpRange),
    And(Box<CompiledLabelFilter>, Box<CompiledLabelFilter>),
    Or(Box<CompiledLabelFilter>, Box<CompiledLabelFilter>),
}

impl CompiledLabelFilter {
    pub(super) fn new(filter: &LabelFilter) -> Result<Self, String> {
        let compile_pair = |a: &LabelFilter, b: &LabelFilter| {
            Ok::<_, String>((Box::new(Self::new(a)?), Box::new(Self::new(b)?)))
        };
        Ok(match filter {
            LabelFilter::Text(matcher) => Self::Text(matcher.clone()),
            LabelFilter::Number(label, op, value) => {
                Self::Numeric(label.clone(), NumericComparison::Number(*op, *value))
            }
            LabelFilter::Duration(label, op, value) => {
                Self::Numeric(label.clone(), NumericComparison::Duration(*op, *value))
            }
            LabelFilter::Bytes(label, op, value) => {
                Self::Numeric(label.clone(), NumericComparison::Bytes(*op, *value))
            }
            LabelFilter::Ip { label, is_equal, pattern } => {
                Self::Ip(label.clone(), *is_equal, IpRange::new(pattern)?)
            }
            LabelFilter::And(left, right) => {
                compile_pair(left, right).map(|(left, right)| Self::And(left, right))?
            }
            LabelFilter::Or(left, right) => {
                compile_pair(left, right).map(|(left, right)| Self::Or(left, right))?
            }
        })
    }

    /// Returns whether a line matches. If a label value cannot be converted for a numeric comparison, that
    /// comparison matches and sets `__error__`.
    pub(super) fn matches(&self, labels: &mut impl FilterLabels) -> bool {
        match self {
            Self::Text(matcher) => matcher.matches(labels.value(&matcher.name).unwrap_or_default()),
            Self::Numeric(label, comparison) => compare_label(labels, label, *comparison),
            Self::Ip(label, is_equal, ip_range) => {
                labels.value(label).is_some_and(|text| ip_range.occurs_in(text) == *is_equal)
            }
            Self::And(left, right) => left.matches(labels) && right.matches(labels),
            Self::Or(left, right) => left.matches(labels) || right.matches(labels),
        }
    }
}

fn compare_label(labels: &mut impl FilterLabels, label: &str, comparison: NumericComparison) -> bool {
    match labels.value(label).map(|text| comparison.matches(text)) {
        None => false,
        Some(Ok(is_match)) => is_match,
        Some(Err(error)) => {
            labels.set_conversion_error(&error);
            true
        }
    }
}

/// Calls `visit` with the name of each label that `filter` reads.
pub(crate) fn for_each_label<'a>(filter: &'a LabelFilter, visit: &mut impl FnMut(&'a str)) {
    match filter {
        LabelFilter::Text(matcher) => visit(&matcher.name),
        LabelFilter::Number(label, ..) | LabelFilter::Duration(label, ..) | LabelFilter::Bytes(label, ..) => {
            visit(label);
        }
        LabelFilter::Ip { label, .. } => visit(label),
        LabelFilter::And(left, right) | LabelFilter::Or(left, right) => {
            for_each_label(left, visit);
            for_each_label(right, visit);
        }
    }
}
