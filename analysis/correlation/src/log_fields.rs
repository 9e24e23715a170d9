//! The fields of one log record: its labels, its metadata, and the JSON or logfmt fields in its line.

use serde_json::Value;
use tricord_model::logs::DETECTED_LEVEL;
use tricord_model::logs::level::ERROR_LEVELS;
use tricord_trace_analysis::source_links::CodeLocations;

use crate::resource::any_of;

/// Fields beyond this number are ignored.
const MAX_FIELDS: usize = 500;
/// Fields with a longer name are ignored, which bounds the size of the names of nested JSON fields.
const MAX_NAME_BYTES: usize = 200;

/// Returns a LogQL stage that keeps the lines with an error level, or else the other lines.
pub(crate) fn level_filter(is_error: bool) -> String {
    format!("| {DETECTED_LEVEL}{}{}", if is_error { "=~" } else { "!~" }, any_of(ERROR_LEVELS))
}

/// Field names and values. Labels and metadata precede the fields of the line.
#[derive(Debug, Default)]
pub(crate) struct LogFields(Vec<(String, String)>);

/// Converts an attribute name to the name under which ingestion stores it in a log record.
pub(crate) fn to_field_name(name: &str) -> String {
    let mut converted = String::with_capacity(name.len());
    let mut is_after_separator = false;
    for character in name.chars() {
        let is_valid = character.is_ascii_alphanumeric() || character == '_';
        if is_valid {
            converted.push(character);
        } else if !is_after_separator {
            converted.push('_');
        }
        is_after_separator = !is_valid;
    }
    converted
}

impl LogFields {
    pub(crate) fn new<'a>(labels: impl Iterator<Item = (&'a str, &'a str)>, line: &str) -> Self {
        let mut fields = Self::default();
        labels.for_each(|(name, value)| fields.add(name, value.to_owned()));
        match serde_json::from_str::<Value>(line) {
            Ok(object @ Value::Object(_)) => fields.add_json("", object),
            _ => fields.add_logfmt(line),
        }
        fields
    }

    /// Returns the value of the first of `names` that is set, or an empty string. The names may have dots.
    pub(crate) fn first(&self, names: &[&str]) -> &str {
        let find = |name: &&str| {
            let name = to_field_name(name);
            self.0.iter().find(|(field, _)| *field == name)
        };
        names.iter().find_map(find).map_or("", |(_, value)| value.as_str())
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(_, value)| value.as_str())
    }

    /// Returns the code locations in these fields and in the record's `line`.
    pub(crate) fn code_locations(&self, line: &str) -> CodeLocations {
        CodeLocations::from_log(|names| self.first(names).to_owned(), self.values(), line)
    }

    fn add(&mut self, name: &str, value: String) {
        if !value.is_empty() && name.len() <= MAX_NAME_BYTES && self.0.len() < MAX_FIELDS {
            self.0.push((to_field_name(name), value));
        }
    }

    fn add_json(&mut self, name: &str, value: Value) {
        match value {
            Value::String(text) => self.add(name, text),
            Value::Number(number) => self.add(name, number.to_string()),
            Value::Object(members) if name.len() < MAX_NAME_BYTES => {
                for (key, member) in members {
                    self.add_json(&if name.is_empty() { key } else { format!("{name}_{key}") }, member);
                }
            }
            _ => {}
        }
    }

    fn add_logfmt(&mut self, mut rest: &str) {
        while let Some((before, after)) = rest.split_once('=') {
            let (value, len) = if after.starts_with('"') {
                let mut strings = serde_json::Deserializer::from_str(after).into_iter::<String>();
                let Some(Ok(value)) = strings.next() else { return };
                (value, strings.byte_offset())
            } else {
                let len = after.find(char::is_whitespace).unwrap_or(after.len());
                (after[..len].to_owned(), len)
            };
            self.add(before.rsplit(char::is_whitespace).next().unwrap_or_default(), value);
            rest = &after[len..];
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_fields_in_labels_json_and_logfmt() {
        for (line, name, expected) in [
            (r#"{"code":{"line":{"number":7}}}"#, "code.line.number", "7"),
            (r#"{"code.file.path":"/app/a.py"}"#, "code.file.path", "/app/a.py"),
            (r#"level=error stack="a=b\n\"c\"" trace_id=1f"#, "stack", "a=b\n\"c\""),
            (r#"level=error stack="a=b\n\"c\"" trace_id=1f"#, "trace_id", "1f"),
            (r#"id=é msg="unterminated trace_id=1f"#, "trace_id", ""),
            ("pod=other", "pod", "cart-1"),
        ] {
            assert_eq!(
                LogFields::new([("pod", "cart-1")].into_iter(), line).first(&[name]),
                expected,
                "{line}"
            );
        }
    }
}
