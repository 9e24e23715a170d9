//! Detects fields in log lines: structured metadata, the labels that the query's parsers extracted and, for
//! lines without such labels, the labels that the `json` or `logfmt` parser would extract.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::{Value, json};
use tricord_engine::Error;
use tricord_fragment::log::{LogLine, LogLines};
use tricord_logql::ast::{LogExpr, Parser, Stage};
use tricord_logql::pipeline::{LabelCategory, Pipeline, PipelineInput, RequiredLabels, push_sanitized_name};
use tricord_model::Labels;

use super::value_type::FieldValueType;

/// The label that a parser sets when it fails on a line.
const ERROR_LABEL: &str = "__error__";
/// Appended to an extracted label's name if the stream already has a label with that name.
const EXTRACTED_SUFFIX: &str = "_extracted";

/// A detected field and the values observed for it.
#[derive(Debug, Default)]
pub(super) struct DetectedField {
    /// Number of observed values per type.
    type_counts: [u64; FieldValueType::ALL.len()],
    types_by_value: foldhash::HashMap<String, FieldValueType>,
    /// The distinct values, in order of first occurrence.
    ordered_values: Vec<String>,
    /// The parsers that extract the field. Empty if the field is only structured metadata.
    parsers: BTreeSet<&'static str>,
    /// The field's key path in a JSON line.
    json_path: Option<Vec<String>>,
}

impl DetectedField {
    fn add_value(&mut self, value: &str) {
        let value_type = self.types_by_value.get(value).copied().unwrap_or_else(|| {
            self.ordered_values.push(value.to_owned());
            *self.types_by_value.entry(value.to_owned()).or_insert(FieldValueType::infer_from(value))
        });
        self.type_counts[value_type as usize] += 1;
    }

    /// Returns the most frequent type, so that one outlier does not change how the field is displayed.
    fn dominant_type(&self) -> FieldValueType {
        let mut best = FieldValueType::String;
        for &kind in FieldValueType::ALL.iter().rev() {
            if self.type_counts[kind as usize] > self.type_counts[best as usize] {
                best = kind;
            }
        }
        best
    }

    /// Returns the distinct values, starting with the values of the newest lines.
    pub(super) fn values(&self) -> impl Iterator<Item = &str> {
        self.ordered_values.iter().map(String::as_str)
    }

    /// Renders the field as an entry of the `detected_fields` response.
    pub(super) fn to_json(&self, name: &str) -> Value {
        let parsers = if self.parsers.is_empty() { Value::Null } else { json!(self.parsers) };
        let mut field = json!({
            "label": name,
            "type": self.dominant_type().as_str(),
            "cardinality": self.ordered_values.len(),
            "parsers": parsers,
        });
        if let Some(path) = &self.json_path {
            field["jsonPath"] = json!(path);
        }
        field
    }
}

/// A parser that is tried on lines from which the query extracted no labels.
struct FallbackParser {
    name: &'static str,
    pipeline: Pipeline,
}

/// Collects the fields of log lines.
pub(super) struct FieldDetector {
    fallback_parsers: Vec<FallbackParser>,
    /// Whether the query has a `json` stage.
    has_json_parser: bool,
    /// Whether the query has a `logfmt` stage.
    has_logfmt_parser: bool,
    fields: BTreeMap<String, DetectedField>,
}

impl FieldDetector {
    pub(super) fn new(log: &LogExpr, now_ns: i64) -> Result<Self, Error> {
        let has_json_parser = log.stages.iter().any(|stage| matches!(stage, Stage::Parser(Parser::Json(_))));
        let has_logfmt_parser =
            log.stages.iter().any(|stage| matches!(stage, Stage::Parser(Parser::Logfmt { .. })));

        let fallback = |name, parser| {
            let log = LogExpr { matchers: vec![], stages: vec![Stage::Parser(parser)] };
            let pipeline = Pipeline::new(&log, None, &RequiredLabels::All, now_ns)?;
            Ok::<_, Error>(FallbackParser { name, pipeline })
        };
        let logfmt = Parser::Logfmt { strict: false, keep_empty: false, fields: vec![] };
        let fallback_parsers = vec![fallback("json", Parser::Json(vec![]))?, fallback("logfmt", logfmt)?];
        Ok(Self { fallback_parsers, has_json_parser, has_logfmt_parser, fields: BTreeMap::new() })
    }

    /// Returns the fields, sorted by name.
    pub(super) fn fields(&self) -> impl Iterator<Item = (&str, &DetectedField)> {
        self.fields.iter().map(|(name, field)| (name.as_str(), field))
    }

    /// Records the fields of `lines`.
    pub(super) fn add_lines(&mut self, lines: &LogLines) {
        let mut streams: HashMap<u32, Labels> = HashMap::new();
        for line in &lines.lines {
            let Some(labels) = lines.labels.get(line.labels_index as usize) else { continue };
            for (name, value) in &labels.metadata {
                self.field_mut(name).add_value(value);
            }
            if labels.parsed.is_empty() {
                let stream = streams.entry(line.labels_index).or_insert_with(|| {
                    Labels::from_pairs(
                        labels.stream.iter().map(|(name, value)| (name.as_str(), value.as_str())),
                    )
                });
                self.try_fallback_parsers(line, stream);
                continue;
            }

            let is_json = self.has_json_parser && line.text.trim_start().starts_with('{');
            let mut paths = JsonPathIndex::new(line, is_json);
            for (name, value) in
                labels.parsed.iter().filter(|(name, _)| !name.starts_with(ERROR_LABEL_PREFIX))
            {
                // `logfmt` also finds pairs in the strings of a JSON line.
                let is_logfmt = self.has_logfmt_parser && (!is_json || paths.is_absent(name));
                let parser = if is_logfmt { Some("logfmt") } else { self.has_json_parser.then_some("json") };

                let field = self.field_mut(name);
                field.add_value(value);
                field.parsers.extend(parser);
                field.json_path = field.json_path.take().or_else(|| paths.find(name));
            }
        }
    }

    /// Records the fields from the first fallback parser that extracts labels from `line` without an error.
    fn try_fallback_parsers(&mut self, line: &LogLine, stream: &Labels) {
        for fallback in &mut self.fallback_parsers {
            fallback.pipeline.set_stream(stream);
            let record = PipelineInput { time_ns: line.time_ns, line: &line.text, metadata: &[] };
            let Some(output) = fallback.pipeline.run(&record) else { continue };
            let parsed = output.labels.iter().filter(|(_, _, category)| *category == LabelCategory::Parsed);
            let parsed: Vec<(&str, &str)> = parsed.map(|(name, value, _)| (name, value)).collect();
            if parsed.is_empty() || parsed.iter().any(|(name, _)| *name == ERROR_LABEL) {
                continue;
            }
            let mut paths = JsonPathIndex::new(line, fallback.name == "json");
            for (name, value) in parsed {
                let field = self.fields.entry(name.to_owned()).or_default();
                field.add_value(value);
                field.parsers.insert(fallback.name);
                field.json_path = field.json_path.take().or_else(|| paths.find(name));
            }
            return;
        }
    }

    fn field_mut(&mut self, name: &str) -> &mut DetectedField {
        self.fields.entry(name.to_owned()).or_default()
    }
}

/// The prefix of the labels that report parser errors.
const ERROR_LABEL_PREFIX: &str = "__error";

/// Maps label names to key paths in one JSON line. The line is parsed lazily on the first lookup, because
/// most fields already have a path from an earlier line.
struct JsonPathIndex<'a> {
    unparsed_line: Option<&'a str>,
    by_label: HashMap<String, Vec<String>>,
}

impl<'a> JsonPathIndex<'a> {
    fn new(line: &'a LogLine, is_json: bool) -> Self {
        Self { unparsed_line: is_json.then_some(line.text.as_str()), by_label: HashMap::new() }
    }

    fn find(&mut self, label: &str) -> Option<Vec<String>> {
        if let Some(text) = self.unparsed_line.take()
            && let Ok(value) = serde_json::from_str::<Value>(text)
        {
            self.walk(&value, &mut vec![]);
        }
        let path =
            self.by_label.get(label).or_else(|| self.by_label.get(label.strip_suffix(EXTRACTED_SUFFIX)?));
        path.cloned()
    }

    /// Returns whether the line is valid JSON without a key for `label`.
    fn is_absent(&mut self, label: &str) -> bool {
        self.find(label).is_none() && !self.by_label.is_empty()
    }

    fn walk(&mut self, value: &Value, path: &mut Vec<String>) {
        let Value::Object(members) = value else {
            if let Entry::Vacant(entry) = self.by_label.entry(label_name(path)) {
                entry.insert(path.clone());
            }
            return;
        };
        for (name, value) in members {
            path.push(name.clone());
            self.walk(value, path);
            path.pop();
        }
    }
}

/// Returns the label name that the `json` parser derives from `path`.
fn label_name(path: &[String]) -> String {
    let mut label = String::new();
    for name in path {
        if !label.is_empty() {
            label.push('_');
        }
        push_sanitized_name(&mut label, name);
    }
    label
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn field_has_most_frequent_value_type() {
        let mut field = DetectedField::default();
        ["true", "15", "11", "1e3", "slow", "12", "12"].iter().for_each(|value| field.add_value(value));
        assert_eq!((field.dominant_type(), field.ordered_values.len()), (FieldValueType::Int, 6));
        assert_eq!(
            field.to_json("ms"),
            json!({"label": "ms", "type": "int", "cardinality": 6, "parsers": null})
        );
        assert_eq!(DetectedField::default().dominant_type(), FieldValueType::String);
    }

    #[test]
    fn finds_json_path_of_label() {
        let text = r#"{"user":{"address":{"city":"Lyon"}},"9lives":1,"ünï":2,"level":"x"}"#;
        let line = LogLine { text: text.to_owned(), ..LogLine::default() };
        let mut paths = JsonPathIndex::new(&line, true);
        assert_eq!(
            paths.find("user_address_city"),
            Some(["user", "address", "city"].map(String::from).to_vec())
        );
        assert_eq!(paths.find("_9lives"), Some(vec!["9lives".to_owned()]));
        assert_eq!(paths.find("_n_"), Some(vec!["ünï".to_owned()]));
        assert_eq!(paths.find("level_extracted"), Some(vec!["level".to_owned()]));
        assert_eq!(paths.find("nothing"), None);
        assert_eq!(JsonPathIndex::new(&line, false).find("level"), None);
    }
}
