//! Converts the columns and conditions of a scan to a storage query.

use std::sync::Arc;

use tricord_fragment::sql::{TableScan, ValueTest};
use tricord_logql::ast::{LineFilter, LineNeedle, LineOp, LogExpr, Stage};
use tricord_logql::pipeline::fields::FieldQuery;
use tricord_logql::pipeline::{Pipeline, RequiredColumns, RequiredLabels, TextUsage};
use tricord_model::Labels;
use tricord_model::logs::PATTERN_LABEL;
use tricord_storage::log_block::{FilterProbe, LineFilters};
use tricord_storage::logs::{LogsQuery, RequiredStrings};

use super::LogField;

/// Bloom filters are not probed for longer lists of values, because that costs as much as reading a block.
const MAX_PROBED_VALUES: usize = 16_384;
/// The number of words from `ILIKE` patterns that storage searches for.
const MAX_SEARCHED_WORDS: usize = 4;

/// Returns the query for a scan, without a time range.
pub(crate) fn build(scan: &TableScan) -> LogsQuery {
    let mut query = LogsQuery::default();
    let mut label_tests: Vec<(String, ValueTest)> = Vec::new();
    let mut line_filters = Vec::new();
    let mut filter_labels = Vec::new();
    for condition in &scan.conditions {
        let Some(field) = LogField::from_column(&condition.column) else { continue };
        let test = &condition.test;
        match field {
            LogField::Label(name) => label_tests.push((name.to_owned(), test.clone())),
            LogField::Metadata(name) | LogField::MetadataOrLabel(name) => {
                filter_labels.push(name.to_owned());
                query.required_strings.extend(required_strings(field, test));
            }
            LogField::Line => {
                if let ValueTest::Contains(text) = test {
                    let any = vec![LineNeedle::Text(text.clone())];
                    line_filters.push(Stage::Line(LineFilter { op: LineOp::Contains, any }));
                }
                query.required_strings.extend(required_strings(field, test));
            }
            LogField::AllLabels | LogField::AllMetadata => {}
        }
    }

    // ASCII words need no escaping. They exclude `s`, which matches `ſ` in `ILIKE` but not in LogQL.
    let is_separator = |c: char| !c.is_ascii_alphanumeric() || c.eq_ignore_ascii_case(&'s');
    let words = scan.line_substrings.iter().flat_map(|text| text.split(is_separator));
    for word in words.filter(|word| word.len() > 1).take(MAX_SEARCHED_WORDS) {
        let any = vec![LineNeedle::Text(format!("(?i){word}"))];
        line_filters.push(Stage::Line(LineFilter { op: LineOp::Matches, any }));

        let probe = FilterProbe::new(word, true);
        if !probe.matches_every_filter() {
            query
                .required_strings
                .push(RequiredStrings { any_of: vec![probe], is_in_labels: Arc::new(|_| false) });
        }
    }

    if !label_tests.is_empty() {
        query.stream_filter = Some(Arc::new(move |labels: &Labels| {
            label_tests.iter().all(|(name, test)| test.accepts(labels.get(name)))
        }));
    }

    // The filters only skip lines, so the scan is still correct without them.
    let log = LogExpr { matchers: Vec::new(), stages: line_filters };
    if let Ok(mut pipeline) = Pipeline::new(&log, None, &RequiredLabels::All, 0) {
        query.line_filters = LineFilters::new(pipeline.take_line_filters());
    }

    query.fields = FieldQuery::for_json_members(&scan.line_members).map(Arc::new);
    query.reads = required_columns(scan, filter_labels);
    query
}

/// Returns the parts of a record that the columns need, and that the conditions on `filter_labels` need.
fn required_columns(scan: &TableScan, filter_labels: Vec<String>) -> RequiredColumns {
    let fields: Vec<LogField<'_>> = scan.columns.iter().filter_map(LogField::from_column).collect();
    let mut names = filter_labels.clone();
    names.extend(fields.iter().filter_map(|field| field.metadata_name()).map(str::to_owned));
    // If the pattern label is requested by name, storage computes it instead of reading stored metadata.
    let reads_all = fields.contains(&LogField::AllMetadata) || names.iter().any(|name| name == PATTERN_LABEL);
    RequiredColumns {
        text: if fields.contains(&LogField::Line) { TextUsage::Full } else { TextUsage::Unused },
        metadata: (!reads_all).then_some(names),
        filter_labels,
    }
}

/// Returns the Bloom filter probes for a test of the line or of metadata, if they can rule out a block.
fn required_strings(field: LogField<'_>, test: &ValueTest) -> Option<RequiredStrings> {
    let any_of: Vec<FilterProbe> = match test {
        ValueTest::OneOf(values) if values.len() > MAX_PROBED_VALUES => return None,
        ValueTest::OneOf(values) => values.iter().map(|value| FilterProbe::new(value, false)).collect(),
        ValueTest::Contains(text) => vec![FilterProbe::new(text, false)],
    };
    if any_of.iter().any(FilterProbe::matches_every_filter) {
        return None;
    }
    let label_test = field.label_name().map(|name| (name.to_owned(), test.clone()));
    let is_in_labels =
        move |labels: &Labels| label_test.as_ref().is_some_and(|(name, test)| test.accepts(labels.get(name)));
    Some(RequiredStrings { any_of, is_in_labels: Arc::new(is_in_labels) })
}
