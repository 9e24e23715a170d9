//! `unwrap`: the number in a label.

use super::filter::Filter;
use super::labels::LineLabels;
use crate::ast::{Conversion, Unwrap};
use crate::numbers::{bytes, duration, number};

const UNWRAP_ERROR: &str = "SampleExtractionErr";

/// An `unwrap` that is ready to run.
#[derive(Clone, Debug)]
pub(super) struct Number {
    label: String,
    conversion: Conversion,
    filters: Vec<Filter>,
}

impl Number {
    pub(super) fn new(unwrap: &Unwrap) -> Result<Self, String> {
        let filters = unwrap.filters.iter().map(Filter::new).collect::<Result<_, _>>()?;
        Ok(Self { label: unwrap.label.clone(), conversion: unwrap.conversion, filters })
    }

    /// The number of a line; none where it lacks the label or a filter drops it, and 0 with an error where the label has
    /// something else.
    pub(super) fn unwrap(&self, labels: &mut LineLabels) -> Option<f64> {
        let text = labels.tested(&self.label)?;
        let value = converted(self.conversion, text).unwrap_or_else(|error| {
            labels.fail(UNWRAP_ERROR, &error);
            0.0
        });
        self.filters.iter().all(|filter| filter.passes(labels)).then_some(value)
    }
}

/// The number in a text.
pub(super) fn converted(conversion: Conversion, text: &str) -> Result<f64, String> {
    match conversion {
        Conversion::None => number(text),
        Conversion::Bytes => bytes(text).map(|bytes| bytes as f64),
        Conversion::Duration | Conversion::DurationSeconds => duration(text).map(|ns| ns as f64 / 1e9),
    }
}
