//! Assigns roles to the fields of a JSON log document: one becomes the log line, one the timestamp and some
//! become stream labels. The rest become metadata.

use std::collections::BTreeMap;

use super::document::remove_fields;
use super::fields::append_key;
use super::syslog::MAX_FUTURE_NS;
use super::time::{parse_epoch_timestamp, parse_rfc3339};
use super::{LabelPairs, RecordFields, is_field_or_duplicate, truncate_for_message};

/// The time fields of Vector, rsyslog (two) and syslog-ng.
const SHIPPER_TIME_FIELDS: [&str; 4] = ["timestamp", "timereported", "timegenerated", "ISODATE"];
/// An older fallback time may be a business date, a duration or an unset clock, for which retention would reject the record.
const MAX_FALLBACK_AGE_NS: i64 = 24 * 3_600 * 1_000_000_000;

/// Assigns roles to the fields of a document, by their flattened names.
#[derive(Clone, Debug)]
pub struct FieldMapping {
    /// Candidates for the log line. The first that the document has is used.
    message: Vec<String>,
    /// Candidates for the timestamp.
    time: Vec<String>,
    /// Candidates for the timestamp of a document that has none of `time`. Applications also use these names
    /// for other data, so an unsuitable value is kept as metadata instead of failing the document.
    fallback_time: Vec<&'static str>,
    /// The age up to which a value in `fallback_time` is suitable.
    max_fallback_age_ns: i64,
    /// Fields that become stream labels.
    stream: Vec<String>,
    /// Whether the client set `_stream_fields`. If so, those fields become labels even if they match
    /// `ignored`.
    has_explicit_stream: bool,
    /// Fields to drop. A trailing `*` matches any suffix.
    ignored: Vec<String>,
    /// Stream labels for the documents that lack them.
    labels: BTreeMap<String, String>,
    /// The Elasticsearch index in the request's path, or an empty string.
    pub(super) index: String,
}

impl Default for FieldMapping {
    fn default() -> Self {
        let names = |names: &[&str]| names.iter().map(|name| metadata_name(name)).collect();
        Self {
            message: names(&["message", "log", "msg", "MESSAGE"]),
            time: names(&["@timestamp"]),
            fallback_time: SHIPPER_TIME_FIELDS.to_vec(),
            max_fallback_age_ns: MAX_FALLBACK_AGE_NS,
            // These identify the application, not its instance. Otherwise each pod would be a separate
            // stream.
            stream: names(&[
                "service.name",
                "service",
                "app",
                "application",
                "job",
                "container.name",
                "kubernetes.namespace",
                "kubernetes.namespace_name",
                "kubernetes.pod_namespace",
                "kubernetes.container.name",
                "kubernetes.container_name",
                "kubernetes.labels.app",
                "host",
                "host.name",
                "hostname",
                // The program and the host, as syslog-ng, rsyslog, Vector and journald name them.
                "PROGRAM",
                "programname",
                "appname",
                "SYSLOG_IDENTIFIER",
                "HOST",
                "fromhost",
                "_HOSTNAME",
            ]),
            has_explicit_stream: false,
            ignored: Vec::new(),
            labels: BTreeMap::new(),
            index: String::new(),
        }
    }
}

/// Converts a document key to its metadata name.
fn metadata_name(name: &str) -> String {
    let mut fields = RecordFields::default();
    let name = fields.sanitize_name_copied(name);
    fields.get(name).to_owned()
}

/// Returns the metadata names that an entry of `ignore_fields` can refer to. The names differ if a key has
/// leading or repeated punctuation. For example, `a._b` becomes `a_b` if it is a single key, but `a__b` if it
/// is the key `_b` nested in `a`.
fn ignored_names(entry: &str) -> [String; 3] {
    let (path, wildcard) = entry.strip_suffix('*').map_or((entry, ""), |path| (path, "*"));
    let mut single = String::new();
    let mut nested = String::new();
    append_key(path, false, &mut single);
    for (index, key) in path.split('.').enumerate() {
        append_key(key, index > 0, &mut nested);
    }
    [metadata_name(path), single, nested].map(|name| name + wildcard)
}

impl FieldMapping {
    /// Returns the defaults for newline-delimited JSON, in which Fluent Bit names the timestamp `date`. Scripts use
    /// this format to send old logs, whose times must not be replaced.
    #[must_use]
    pub fn with_date_field() -> Self {
        let mut mapping = Self { max_fallback_age_ns: 20 * 365 * MAX_FALLBACK_AGE_NS, ..Self::default() };
        mapping.fallback_time.push("date");
        mapping
    }

    /// Adds `labels` to the stream of each document that has no labels with these names.
    pub fn with_labels(self, labels: BTreeMap<String, String>) -> Self {
        Self { labels, ..self }
    }

    /// Sets the Elasticsearch index of the documents whose action names none.
    #[must_use]
    pub fn with_index(self, index: String) -> Self {
        Self { index, ..self }
    }

    /// Applies a query parameter whose value is a comma-separated list of field names. Returns false if the
    /// parameter is unknown.
    pub fn set_parameter(&mut self, parameter: &str, names: &str) -> bool {
        let entries = || names.split(',').map(str::trim).filter(|name| !name.is_empty());
        let list = match parameter {
            "_msg_field" => &mut self.message,
            "_time_field" => {
                if entries().next().is_some() {
                    self.fallback_time.clear();
                }
                &mut self.time
            }
            "_stream_fields" => {
                self.has_explicit_stream |= entries().next().is_some();
                &mut self.stream
            }
            "ignore_fields" => {
                self.ignored = entries().flat_map(ignored_names).collect();
                self.ignored.dedup();
                return true;
            }
            _ => return false,
        };

        if entries().next().is_some() {
            *list = entries().map(metadata_name).collect();
        }
        true
    }

    /// Returns whether a field is a candidate for the log line. A wildcard does not exclude it, so that
    /// `ignore_fields=*` drops the metadata but not the text.
    pub(super) fn is_message(&self, name: &str) -> bool {
        let is_in = |names: &[String]| names.iter().any(|candidate| candidate == name);
        is_in(&self.message) && !is_in(&self.ignored)
    }

    /// Removes the log line from the sorted `fields` and returns it.
    pub(super) fn take_message<'r>(&self, fields: &mut LabelPairs<'r>) -> Option<&'r str> {
        let mut candidates = self.message.iter().filter(|name| !self.ignored.contains(name));
        let index = candidates.find_map(|name| field_index(fields, name))?;
        Some(fields.remove(index).1)
    }

    /// Removes the timestamp from the sorted `fields` and returns it in nanoseconds. The default is `now_ns`.
    pub(super) fn take_time(&self, fields: &mut LabelPairs<'_>, now_ns: i64) -> Result<i64, String> {
        let Some(index) = self.time.iter().find_map(|name| field_index(fields, name)) else {
            return Ok(self.take_fallback_time(fields, now_ns).unwrap_or(now_ns));
        };

        let (_, text) = fields.remove(index);
        let time_ns = parse_rfc3339(text).or_else(|| parse_epoch_timestamp(text));
        time_ns.ok_or_else(|| format!("invalid timestamp {:?}", truncate_for_message(text)))
    }

    fn take_fallback_time(&self, fields: &mut LabelPairs<'_>, now_ns: i64) -> Option<i64> {
        let plausible =
            now_ns.saturating_sub(self.max_fallback_age_ns)..=now_ns.saturating_add(MAX_FUTURE_NS);
        let (index, time_ns) = self.fallback_time.iter().find_map(|name| {
            let index = field_index(fields, name)?;
            let time_ns = parse_unambiguous_time(fields[index].1)?;
            plausible.contains(&time_ns).then_some((index, time_ns))
        })?;

        fields.remove(index);
        Some(time_ns)
    }

    /// Removes the stream labels and the ignored fields from the sorted `fields`, and returns the labels.
    pub(super) fn take_labels<'l, 'r: 'l>(&'l self, fields: &mut LabelPairs<'r>) -> LabelPairs<'l> {
        let mut labels = LabelPairs::new();
        fields.retain(|pair| {
            let is_label = self.stream.iter().any(|name| name == pair.0);
            let is_kept = !self.is_ignored(pair.0);
            if is_label && (is_kept || self.has_explicit_stream) {
                labels.push(*pair);
            }
            !is_label && is_kept
        });

        for (name, value) in &self.labels {
            if !labels.iter().any(|(existing, _)| existing == name) {
                labels.push((name, value));
            }
        }
        labels
    }

    fn is_ignored(&self, name: &str) -> bool {
        self.ignored.iter().any(|ignored| match ignored.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => is_field_or_duplicate(name, ignored),
        })
    }

    /// Removes the ignored fields from `json`, which must be valid. Returns `None` if nothing was removed.
    /// `outer` is the name of the field that holds `json`, or `None` for a top-level document.
    pub(super) fn without_ignored(&self, json: &str, outer: Option<&str>) -> Option<String> {
        if self.ignored.is_empty() || !json.contains('{') {
            return None;
        }
        remove_fields(json, outer, &|name| self.is_ignored(name))
    }
}

/// Parses a Unix time, or a date and time with a zone, into nanoseconds.
fn parse_unambiguous_time(text: &str) -> Option<i64> {
    let time_of_day = text.get("YYYY-MM-DD".len()..).unwrap_or_default();
    let has_zone = time_of_day.contains(['Z', 'z', '+', '-']);
    parse_rfc3339(text).filter(|_| has_zone).or_else(|| parse_epoch_timestamp(text))
}

/// Returns the position of a field in the sorted `fields`.
fn field_index(fields: &[(&str, &str)], name: &str) -> Option<usize> {
    fields.binary_search_by(|(field, _)| (*field).cmp(name)).ok()
}
