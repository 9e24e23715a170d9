//! A fast path for a label that the query only uses as a number, by unwrapping it or comparing it with
//! numbers. Lines that differ only in that label do not have to run through the pipeline individually.

use super::filter::{CompiledLabelFilter, NumericComparison, for_each_label};
use super::labels::{ERROR_LABEL, EXTRACTED_SUFFIX, LineLabels, RequiredNames};
use super::line_projection::PLACEHOLDER;
use super::step::{LineState, PipelineStep};
use super::unwrap::parse_value;
use super::{ProjectedLine, RequiredLabels};
use crate::ast::{Conversion, LabelFilter, Stage, Unwrap};

/// To trace which words of a line end up in the label, each word is replaced by a numeric marker: this
/// prefix, followed by the word's index.
const MARKER_PREFIX: &str = "73105";
/// Width of the zero-padded index in a marker.
const MARKER_INDEX_DIGITS: usize = 3;

/// A label that is only used as a number, with the comparisons and the conversion that the query applies to
/// it.
#[derive(Clone, Debug)]
pub struct NumericLabel {
    label: String,
    comparisons: Vec<NumericComparison>,
    unwrap: Option<Conversion>,
}

/// The outcome of evaluating the numeric label of a line.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum NumericMatch {
    /// A comparison failed, so the line is dropped.
    Dropped,
    /// All comparisons passed. Holds the unwrapped value, or 0 if the query has no `unwrap`.
    Passed(f64),
}

/// The value of the numeric label, as a template for lines that differ only in their variable words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumericLabelTemplate {
    /// The label value, with the placeholder byte `0x01` for each variable word.
    pub text: String,
    /// For each placeholder, the index of its word in the full line.
    pub word_indexes: Vec<usize>,
}

impl NumericLabel {
    /// Returns `None` if no label is used only as a number.
    pub(super) fn new(
        stages: &[&Stage],
        unwrap: Option<&Unwrap>,
        required_labels: &RequiredLabels,
    ) -> Option<Self> {
        let RequiredLabels::Only(needed) = required_labels else { return None };
        let parser_index = stages.iter().position(|stage| matches!(stage, Stage::Parser(_)))?;
        let mut filters = Vec::new();
        for stage in &stages[parser_index + 1..] {
            let Stage::Label(filter) = stage else { return None };
            collect_conjuncts(filter, &mut filters);
        }
        unwrap
            .into_iter()
            .flat_map(|unwrap| &unwrap.filters)
            .for_each(|filter| collect_conjuncts(filter, &mut filters));
        let first_compared_label = || filters.iter().find_map(|filter| Some(as_comparison(filter)?.0));
        let label = unwrap.map(|unwrap| unwrap.label.clone()).or_else(first_compared_label)?;
        let uses_label = |filter: &LabelFilter| {
            let mut found = false;
            for_each_label(filter, &mut |name| found |= name == label);
            found
        };
        let is_used_before_parser = stages[..parser_index]
            .iter()
            .any(|stage| !matches!(stage, Stage::Label(filter) if !uses_label(filter)));
        if is_used_before_parser
            || label == ERROR_LABEL
            || label.ends_with(EXTRACTED_SUFFIX)
            || needed.contains(&label)
        {
            return None;
        }
        let mut comparisons = Vec::new();
        for filter in filters.into_iter().filter(|filter| uses_label(filter)) {
            comparisons.push(as_comparison(filter)?.1);
        }
        Some(Self { label, comparisons, unwrap: unwrap.map(|unwrap| unwrap.conversion) })
    }

    /// Returns the name of the label.
    #[must_use]
    pub fn label(&self) -> &str {
        &self.label
    }

    /// Evaluates the comparisons and the `unwrap` on a label value. Returns `None` if the value cannot be
    /// converted, in which case the line must run through the pipeline.
    #[must_use]
    pub fn evaluate(&self, text: &str) -> Option<NumericMatch> {
        let value = match self.unwrap {
            Some(conversion) => parse_value(conversion, text).ok()?,
            None => 0.0,
        };
        let mut passes = true;
        for comparison in &self.comparisons {
            passes &= comparison.matches(text).ok()?;
        }
        Some(if passes { NumericMatch::Passed(value) } else { NumericMatch::Dropped })
    }

    /// Runs `parser` on a projected line to find the words that make up the label's value. Returns `None` if
    /// that fails, or if another label contains one of these words.
    pub(super) fn find_template(
        &self,
        parser: &PipelineStep,
        required_names: Option<&RequiredNames>,
        projected: &ProjectedLine,
    ) -> Option<NumericLabelTemplate> {
        if projected.text.contains(MARKER_PREFIX)
            || projected.word_indexes.len() >= 10usize.pow(MARKER_INDEX_DIGITS as u32)
        {
            return None;
        }
        let mut marked_line = String::with_capacity(2 * projected.text.len());
        for (index, segment) in projected.text.split(PLACEHOLDER).enumerate() {
            if index > 0 {
                marked_line.push_str(&format!("{MARKER_PREFIX}{:0MARKER_INDEX_DIGITS$}", index - 1));
            }
            marked_line.push_str(segment);
        }
        let mut labels = LineLabels::default();
        labels.start_line(&[]);
        let mut state = LineState {
            labels: &mut labels,
            required_names,
            original: &marked_line,
            rewritten: &mut String::new(),
            is_rewritten: false,
            scratch: &mut String::new(),
            time_ns: 0,
            now_ns: 0,
        };
        if !parser.clone().run(&mut state) || labels.get(ERROR_LABEL).is_some_and(|error| !error.is_empty()) {
            return None;
        }
        let (mut text, mut marker_indexes) = (String::new(), Vec::new());
        for (index, segment) in labels.get(&self.label)?.split(MARKER_PREFIX).enumerate() {
            let (marker_index, rest) =
                if index == 0 { ("", segment) } else { segment.split_at_checked(MARKER_INDEX_DIGITS)? };
            if index > 0 {
                marker_indexes.push(marker_index);
                text.push(PLACEHOLDER);
            }
            text.push_str(rest);
        }
        let contains_marker = |value: &str| {
            marker_indexes
                .iter()
                .any(|marker_index| value.contains(&format!("{MARKER_PREFIX}{marker_index}")))
        };
        if labels.iter().any(|(name, value, _)| name != self.label && contains_marker(value)) {
            return None;
        }
        let word_index =
            |marker_index: &&str| projected.word_indexes.get(marker_index.parse::<usize>().ok()?).copied();
        let word_indexes = marker_indexes.iter().map(word_index).collect::<Option<Vec<_>>>()?;
        Some(NumericLabelTemplate { text, word_indexes })
    }
}

/// Flattens nested `and` filters into a list of filters that must all match.
fn collect_conjuncts<'f>(filter: &'f LabelFilter, conjuncts: &mut Vec<&'f LabelFilter>) {
    match filter {
        LabelFilter::And(left, right) => {
            collect_conjuncts(left, conjuncts);
            collect_conjuncts(right, conjuncts);
        }
        _ => conjuncts.push(filter),
    }
}

/// Returns the label and the comparison if `filter` is a numeric comparison.
fn as_comparison(filter: &LabelFilter) -> Option<(String, NumericComparison)> {
    match CompiledLabelFilter::new(filter) {
        Ok(CompiledLabelFilter::Numeric(label, comparison)) => Some((label, comparison)),
        _ => None,
    }
}
