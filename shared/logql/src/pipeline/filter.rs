//! Compiles and evaluates label filters.

use tricord_model::Matcher;

use super::address::Addresses;
use super::labels::LineLabels;
use crate::ast::{Comparison, LabelFilter};
use crate::numbers::{bytes, duration, number};

/// The value of `__error__` if a label value cannot be converted for a comparison.
const LABEL_FILTER_ERROR: &str = "LabelFilterErr";

/// A comparison of a label value with a number, a duration or a byte size.
#[derive(Clone, Copy, Debug)]
pub(super) enum Test {
    Number(Comparison, f64),
    Duration(Comparison, i64),
    Bytes(Comparison, u64),
}

impl Test {
    /// Returns whether the label value `text` satisfies the comparison.
    ///
    /// # Errors
    /// Returns an error message if `text` cannot be converted to the type of the comparison.
    pub(super) fn holds(self, text: &str) -> Result<bool, String> {
        Ok(match self {
            Self::Number(how, value) => how.holds(&number(text)?, &value),
            Self::Duration(how, value) => how.holds(&duration(text)?, &value),
            Self::Bytes(how, value) => how.holds(&bytes(text)?, &value),
        })
    }
}

/// A compiled label filter expression.
#[derive(Clone, Debug)]
pub(super) enum Filter {
    Text(Matcher),
    Compared(String, Test),
    Ip(String, bool, Addresses),
    And(Box<Filter>, Box<Filter>),
    Or(Box<Filter>, Box<Filter>),
}

impl Filter {
    pub(super) fn new(filter: &LabelFilter) -> Result<Self, String> {
        let both = |a: &LabelFilter, b: &LabelFilter| {
            Ok::<_, String>((Box::new(Self::new(a)?), Box::new(Self::new(b)?)))
        };
        Ok(match filter {
            LabelFilter::Text(matcher) => Self::Text(matcher.clone()),
            LabelFilter::Number(label, how, value) => {
                Self::Compared(label.clone(), Test::Number(*how, *value))
            }
            LabelFilter::Duration(label, how, value) => {
                Self::Compared(label.clone(), Test::Duration(*how, *value))
            }
            LabelFilter::Bytes(label, how, value) => Self::Compared(label.clone(), Test::Bytes(*how, *value)),
            LabelFilter::Ip { label, is_equal, pattern } => {
                Self::Ip(label.clone(), *is_equal, Addresses::new(pattern)?)
            }
            LabelFilter::And(left, right) => both(left, right).map(|(left, right)| Self::And(left, right))?,
            LabelFilter::Or(left, right) => both(left, right).map(|(left, right)| Self::Or(left, right))?,
        })
    }

    /// Returns whether a line matches. If a label value cannot be converted for a numeric comparison, that
    /// comparison matches and sets `__error__`.
    pub(super) fn passes(&self, labels: &mut LineLabels) -> bool {
        match self {
            Self::Text(matcher) => matcher.matches(labels.tested(&matcher.name).unwrap_or_default()),
            Self::Compared(label, test) => compares(labels, label, *test),
            Self::Ip(label, is_equal, addresses) => {
                labels.tested(label).is_some_and(|text| addresses.is_in(text) == *is_equal)
            }
            Self::And(left, right) => left.passes(labels) && right.passes(labels),
            Self::Or(left, right) => left.passes(labels) || right.passes(labels),
        }
    }
}

fn compares(labels: &mut LineLabels, label: &str, test: Test) -> bool {
    match labels.tested(label).map(|text| test.holds(text)) {
        None => false,
        Some(Ok(passes)) => passes,
        Some(Err(error)) => {
            labels.fail(LABEL_FILTER_ERROR, &error);
            true
        }
    }
}

/// Calls `visit` with the name of each label that `filter` reads.
pub(super) fn each_label<'a>(filter: &'a LabelFilter, each: &mut impl FnMut(&'a str)) {
    match filter {
        LabelFilter::Text(matcher) => each(&matcher.name),
        LabelFilter::Number(label, ..) | LabelFilter::Duration(label, ..) | LabelFilter::Bytes(label, ..) => {
            each(label);
        }
        LabelFilter::Ip { label, .. } => each(label),
        LabelFilter::And(left, right) | LabelFilter::Or(left, right) => {
            each_label(left, each);
            each_label(right, each);
        }
    }
}
