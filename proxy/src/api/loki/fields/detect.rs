//! Detects fields in log lines: structured metadata, the labels that the query's parsers extracted and, for
//! lines without such labels, the labels that the `json` or `logfmt` parser would extract.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde_json::{Value, json};
use tricord_fragment::log::{LogLine, LogLines};
use tricord_logql::ast::{LogExpr, Parser, Stage};
use tricord_logql::pipeline::{Category, Needs, Pipeline, Record, push_name};
use tricord_model::Labels;
use tricord_proxy_engine::Error;

use super::kind::{KINDS, Kind};

/// The label that a parser sets when it fails on a line.
const ERROR: &str = "__error__";
/// Appended to an extracted label's name if the stream already has a label with that name.
const EXTRACTED: &str = "_extracted";

/// A detected field and the values observed for it.
#[derive(Debug, Default)]
pub(super) struct Field {
    /// Number of observed values per type.
    kinds: [u64; KINDS.len()],
    values: HashSet<String>,
    /// The distinct values, in order of first occurrence.
    order: Vec<String>,
    /// The parsers that extract the field. Empty if the field is only structured metadata.
    parsers: BTreeSet<&'static str>,
    /// The field's key path in a JSON line.
    path: Option<Vec<String>>,
}

impl Field {
    fn take(&mut self, value: &str) {
        self.kinds[Kind::of(value) as usize] += 1;
        if !self.values.contains(value) {
            self.values.insert(value.to_owned());
            self.order.push(value.to_owned());
        }
    }

    /// Returns the most frequent type, so that one outlier does not change how the field is displayed.
    fn kind(&self) -> Kind {
        let mut best = Kind::String;
        for kind in KINDS.into_iter().rev() {
            if self.kinds[kind as usize] > self.kinds[best as usize] {
                best = kind;
            }
        }
        best
    }

    /// Returns the distinct values, starting with the values of the newest lines.
    pub(super) fn values(&self) -> impl Iterator<Item = &str> {
        self.order.iter().map(String::as_str)
    }

    /// Renders the field as an entry of the `detected_fields` response.
    pub(super) fn json(&self, name: &str) -> Value {
        let parsers = if self.parsers.is_empty() { Value::Null } else { json!(self.parsers) };
        let mut field = json!({
            "label": name,
            "type": self.kind().as_str(),
            "cardinality": self.order.len(),
            "parsers": parsers,
        });
        if let Some(path) = &self.path {
            field["jsonPath"] = json!(path);
        }
        field
    }
}

/// A parser that is tried on lines from which the query extracted no labels.
struct Attempt {
    name: &'static str,
    pipeline: Pipeline,
}

/// Collects the fields of log lines.
pub(super) struct Detector {
    attempts: Vec<Attempt>,
    /// The names of the `json` and `logfmt` parsers in the query.
    own: Vec<&'static str>,
    fields: BTreeMap<String, Field>,
}

impl Detector {
    pub(super) fn new(log: &LogExpr, now_ns: i64) -> Result<Self, Error> {
        let own = log.stages.iter().filter_map(|stage| match stage {
            Stage::Parser(Parser::Json(_)) => Some("json"),
            Stage::Parser(Parser::Logfmt { .. }) => Some("logfmt"),
            _ => None,
        });
        let attempt = |name, parser| {
            let log = LogExpr { matchers: vec![], stages: vec![Stage::Parser(parser)] };
            let pipeline = Pipeline::new(&log, None, &Needs::All, now_ns)?;
            Ok::<_, Error>(Attempt { name, pipeline })
        };
        let logfmt = Parser::Logfmt { strict: false, keep_empty: false, fields: vec![] };
        let attempts = vec![attempt("json", Parser::Json(vec![]))?, attempt("logfmt", logfmt)?];
        Ok(Self { attempts, own: own.collect(), fields: BTreeMap::new() })
    }

    /// Returns the fields, sorted by name.
    pub(super) fn fields(&self) -> impl Iterator<Item = (&str, &Field)> {
        self.fields.iter().map(|(name, field)| (name.as_str(), field))
    }

    /// Records the fields of `lines`.
    pub(super) fn look_at(&mut self, lines: &LogLines) {
        let mut streams: HashMap<u32, Labels> = HashMap::new();
        for line in &lines.lines {
            let Some(labels) = lines.labels.get(line.labels as usize) else { continue };
            for (name, value) in &labels.metadata {
                self.field(name).take(value);
            }
            if labels.parsed.is_empty() {
                let stream = streams.entry(line.labels).or_insert_with(|| {
                    Labels::from_pairs(
                        labels.stream.iter().map(|(name, value)| (name.as_str(), value.as_str())),
                    )
                });
                self.attempt(line, stream);
                continue;
            }
            let mut paths = Paths::of(line, self.own.contains(&"json"));
            for (name, value) in labels.parsed.iter().filter(|(name, _)| !name.starts_with(ERROR_PREFIX)) {
                let own = self.own.clone();
                let field = self.field(name);
                field.take(value);
                field.parsers.extend(own);
                field.path = field.path.take().or_else(|| paths.find(name));
            }
        }
    }

    /// Records the fields from the first fallback parser that extracts labels from `line` without an error.
    fn attempt(&mut self, line: &LogLine, stream: &Labels) {
        for attempt in &mut self.attempts {
            attempt.pipeline.set_stream(stream);
            let record = Record { time_ns: line.time_ns, line: &line.text, metadata: &[] };
            let Some(output) = attempt.pipeline.run(&record) else { continue };
            let parsed = output.labels.iter().filter(|(_, _, category)| *category == Category::Parsed);
            let parsed: Vec<(&str, &str)> = parsed.map(|(name, value, _)| (name, value)).collect();
            if parsed.is_empty() || parsed.iter().any(|(name, _)| *name == ERROR) {
                continue;
            }
            let mut paths = Paths::of(line, attempt.name == "json");
            for (name, value) in parsed {
                let field = self.fields.entry(name.to_owned()).or_default();
                field.take(value);
                field.parsers.insert(attempt.name);
                field.path = field.path.take().or_else(|| paths.find(name));
            }
            return;
        }
    }

    fn field(&mut self, name: &str) -> &mut Field {
        self.fields.entry(name.to_owned()).or_default()
    }
}

/// The prefix of the labels that report parser errors.
const ERROR_PREFIX: &str = "__error";

/// Maps label names to key paths in one JSON line. The line is parsed lazily on the first lookup, because
/// most fields already have a path from an earlier line.
struct Paths<'a> {
    text: Option<&'a str>,
    known: HashMap<String, Vec<String>>,
}

impl<'a> Paths<'a> {
    fn of(line: &'a LogLine, is_json: bool) -> Self {
        Self { text: is_json.then_some(line.text.as_str()), known: HashMap::new() }
    }

    fn find(&mut self, label: &str) -> Option<Vec<String>> {
        if let Some(text) = self.text.take()
            && let Ok(value) = serde_json::from_str::<Value>(text)
        {
            self.walk(&value, &mut vec![]);
        }
        let known = self.known.get(label).or_else(|| self.known.get(label.strip_suffix(EXTRACTED)?));
        known.cloned()
    }

    fn walk(&mut self, value: &Value, path: &mut Vec<String>) {
        let Value::Object(members) = value else {
            if let Entry::Vacant(place) = self.known.entry(label_of(path)) {
                place.insert(path.clone());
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
fn label_of(path: &[String]) -> String {
    let mut label = String::new();
    for name in path {
        if !label.is_empty() {
            label.push('_');
        }
        push_name(&mut label, name);
    }
    label
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_is_what_most_of_its_values_are() {
        let mut field = Field::default();
        ["true", "15", "11", "1e3", "slow", "12", "12"].iter().for_each(|value| field.take(value));
        assert_eq!((field.kind(), field.order.len()), (Kind::Int, 6));
        assert_eq!(
            field.json("ms"),
            json!({"label": "ms", "type": "int", "cardinality": 6, "parsers": null})
        );
        assert_eq!(Field::default().kind(), Kind::String);
    }

    #[test]
    fn labels_lead_back_to_their_paths() {
        let text = r#"{"user":{"address":{"city":"Lyon"}},"9lives":1,"ünï":2,"level":"x"}"#;
        let line = LogLine { text: text.to_owned(), ..LogLine::default() };
        let mut paths = Paths::of(&line, true);
        assert_eq!(
            paths.find("user_address_city"),
            Some(["user", "address", "city"].map(String::from).to_vec())
        );
        assert_eq!(paths.find("_9lives"), Some(vec!["9lives".to_owned()]));
        assert_eq!(paths.find("_n_"), Some(vec!["ünï".to_owned()]));
        assert_eq!(paths.find("level_extracted"), Some(vec!["level".to_owned()]));
        assert_eq!(paths.find("nothing"), None);
        assert_eq!(Paths::of(&line, false).find("level"), None);
    }
}
