//! The `unwrap` stage, which converts a label value to a sample value.

use super::filter::Filter;
use super::labels::LineLabels;
use crate::ast::{Conversion, Unwrap};
use crate::numbers::{bytes, duration, number};

const UNWRAP_ERROR: &str = "SampleExtractionErr";

/// A compiled `unwrap` expression with the label filters that follow it.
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

    /// Returns the sample value of a line, or `None` if the label is missing or a filter drops the line. If
    /// the conversion fails, records an error in `labels` and uses 0.
    pub(super) fn unwrap(&self, labels: &mut LineLabels) -> Option<f64> {
        let text = labels.tested(&self.label)?;
        let value = converted(self.conversion, text).unwrap_or_else(|error| {
            labels.fail(UNWRAP_ERROR, &error);
            0.0
        });
        self.filters.iter().all(|filter| filter.passes(labels)).then_some(value)
    }
}

/// Parses a label value as a number, a size in bytes or a duration in seconds.
pub(super) fn converted(conversion: Conversion, text: &str) -> Result<f64, String> {
    match conversion {
        Conversion::None => number(text),
        Conversion::Bytes => bytes(text).map(|bytes| bytes as f64),
        Conversion::Duration | Conversion::DurationSeconds => duration(text).map(|ns| ns as f64 / 1e9),
    }
}
