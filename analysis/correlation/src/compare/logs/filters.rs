//! Recognizes the labels that a log selection filters on. Such labels trivially differ from the baseline.

use std::collections::BTreeSet;

use tricord_logql::ast::{LabelFilter, LineNeedle, LineOp, Stage};
use tricord_model::Matcher;
use tricord_model::logs::DETECTED_LEVEL;
use tricord_traceql::value::Value;

use crate::compare::counts::ValueCounts;

/// The labels that hold a line's level. They derive from each other or from the text of the line.
const LEVEL_LABELS: [&str; 5] = [DETECTED_LEVEL, "level", "severity", "severity_number", "severity_text"];

/// The conditions that a selection adds to its scope.
#[derive(Default)]
pub(super) struct SelectionFilters {
    labels: BTreeSet<String>,
    /// The substrings that `|=` filters search for.
    substrings: Vec<String>,
}

impl SelectionFilters {
    pub(super) fn new(matchers: &[Matcher], stages: &[Stage]) -> Self {
        let mut filters = Self::default();
        filters.labels.extend(matchers.iter().map(|matcher| matcher.name.clone()));
        for stage in stages {
            match stage {
                Stage::Label(filter) => filters.add_labels(filter),
                Stage::Line(filter) if filter.op == LineOp::Contains => {
                    filters.substrings.extend(filter.any.iter().filter_map(|needle| match needle {
                        LineNeedle::Text(text) if !text.is_empty() => Some(text.clone()),
                        _ => None,
                    }));
                }
                _ => {}
            }
        }
        let has_line_filter = stages.iter().any(|stage| matches!(stage, Stage::Line(_)));
        if has_line_filter || LEVEL_LABELS.iter().any(|label| filters.labels.contains(*label)) {
            filters.labels.extend(LEVEL_LABELS.map(str::to_owned));
        }
        filters
    }

    fn add_labels(&mut self, filter: &LabelFilter) {
        let label = match filter {
            LabelFilter::Text(matcher) => &matcher.name,
            LabelFilter::Number(label, ..)
            | LabelFilter::Duration(label, ..)
            | LabelFilter::Bytes(label, ..)
            | LabelFilter::Ip { label, .. } => label,
            LabelFilter::And(left, right) | LabelFilter::Or(left, right) => {
                self.add_labels(left);
                self.add_labels(right);
                return;
            }
        };
        self.labels.insert(label.clone());
    }

    /// Returns whether the selection filters on a label, by its name or by searching for text in its values.
    pub(super) fn contains(&self, label: &str, selected_values: &ValueCounts) -> bool {
        let is_searched = |value: &Value<'static>| match value {
            Value::Text(text) => self.substrings.iter().any(|substring| text.contains(substring.as_str())),
            _ => false,
        };
        self.labels.contains(label) || selected_values.keys().all(is_searched)
    }
}
