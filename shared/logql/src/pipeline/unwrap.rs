//! The `unwrap` stage, which converts a label value to a sample value.

use super::filter::CompiledLabelFilter;
use super::labels::LineLabels;
use crate::ast::{Conversion, Unwrap};
use crate::numbers::{parse_bytes, parse_duration, parse_number};

const UNWRAP_ERROR: &str = "SampleExtractionErr";

/// A compiled `unwrap` expression with the label filters that follow it.
#[derive(Clone, Debug)]
pub(super) struct UnwrapStage {
    label: String,
    conversion: Conversion,
    filters: Vec<CompiledLabelFilter>,
}

impl UnwrapStage {
    pub(super) fn new(unwrap: &Unwrap) -> Result<Self, String> {
        let filters = unwrap.filters.iter().map(CompiledLabelFilter::new).collect::<Result<_, _>>()?;
        Ok(Self { label: unwrap.label.clone(), conversion: unwrap.conversion, filters })
    }

    /// Returns the sample value of a line, or `None` if the label is missing or a filter drops the line. If
    /// the conversion fails, records an error in `labels` and uses 0.
    pub(super) fn unwrap(&self, labels: &mut LineLabels) -> Option<f64> {
        let text = labels.get_for_filter(&self.label)?;
        let value = parse_value(self.conversion, text).unwrap_or_else(|error| {
            labels.set_error(UNWRAP_ERROR, &error);
            0.0
        });
        self.filters.iter().all(|filter| filter.matches(labels)).then_some(value)
    }
}

/// Parses a label value as a number, a size in bytes or a duration in seconds.
pub(super) fn parse_value(conversion: Conversion, text: &str) -> Result<f64, String> {
    match conversion {
        Conversion::None => parse_number(text),
        Conversion::Bytes => parse_bytes(text).map(|bytes| bytes as f64),
        Conversion::Duration | Conversion::DurationSeconds => parse_duration(text).map(|ns| ns as f64 / 1e9),
    }
}
