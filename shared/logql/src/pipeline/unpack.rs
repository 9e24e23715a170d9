//! The `unpack` parser. The line is a JSON object: `_entry` holds the original line and the other string
//! fields become labels.

use super::json::{RawJsonValue, UNTERMINATED_OBJECT, scan_string, scan_value, skip_whitespace};
use super::labels::{LabelSink, push_sanitized_name};

const ENTRY_KEY: &str = "_entry";

/// The `unpack` stage. Reuses its buffers across lines.
#[derive(Clone, Debug, Default)]
pub(super) struct UnpackParser {
    name: String,
    text: String,
}

impl UnpackParser {
    /// Writes the `_entry` field to `entry` and returns whether it exists. If it does not, no labels are
    /// extracted.
    pub(super) fn parse(
        &mut self,
        line: &str,
        sink: &mut LabelSink<'_>,
        entry: &mut String,
    ) -> Result<bool, &'static str> {
        if line.is_empty() {
            return Ok(false);
        }
        if !line.starts_with('{') {
            return Err("expecting json object(6), but it is not");
        }
        let mut packed = None;
        for_each_string_field(line, |key, value| {
            if matches!(key, RawJsonValue::String(ENTRY_KEY, false)) {
                packed = Some(value);
            }
        })?;
        let Some(packed) = packed else { return Ok(false) };
        entry.clear();
        entry.push_str(packed.to_label_value(&mut self.text));
        for_each_string_field(line, |key, value| {
            if !matches!(key, RawJsonValue::String(ENTRY_KEY, false)) {
                self.name.clear();
                push_sanitized_name(&mut self.name, key.to_label_value(&mut self.text));
                if sink.needs(&self.name) {
                    sink.insert(&self.name, value.to_label_value(&mut self.text));
                }
            }
        })?;
        Ok(true)
    }
}

/// Calls `visit` with the key and value of each string field of a JSON object.
fn for_each_string_field<'l>(
    line: &'l str,
    mut visit: impl FnMut(RawJsonValue<'l>, RawJsonValue<'l>),
) -> Result<(), &'static str> {
    let bytes = line.as_bytes();
    let mut offset = 1;
    loop {
        offset = skip_whitespace(bytes, offset);
        match bytes.get(offset) {
            Some(b'"') => {}
            Some(b'}') => return Ok(()),
            _ => return Err(UNTERMINATED_OBJECT),
        }
        let (raw, escaped, end) = scan_string(line, offset + 1)?;
        let colon = skip_whitespace(bytes, end);
        if bytes.get(colon) != Some(&b':') {
            return Err(UNTERMINATED_OBJECT);
        }
        let (field_value, end) = scan_value(line, skip_whitespace(bytes, colon + 1))?;
        if matches!(field_value, RawJsonValue::String(..)) {
            visit(RawJsonValue::String(raw, escaped), field_value);
        }
        offset = skip_whitespace(bytes, end);
        match bytes.get(offset) {
            Some(b',') => offset += 1,
            Some(b'}') => return Ok(()),
            _ => return Err(UNTERMINATED_OBJECT),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::labels::LineLabels;
    use super::*;

    #[track_caller]
    fn check(line: &str, expected: Result<(&str, &str), &str>) {
        let (mut labels, mut entry) = (LineLabels::default(), "unchanged".to_owned());
        labels.start_line(&[]);
        let result = UnpackParser::default().parse(line, &mut LabelSink::new(&mut labels, None), &mut entry);
        let labels: Vec<_> = labels.iter().map(|(name, value, _)| format!("{name}={value}")).collect();
        assert_eq!(
            result.map(|_| (entry.as_str(), labels.join(" "))),
            expected.map(|(a, b)| (a, b.to_owned()))
        );
    }

    #[test]
    fn entry_field_replaces_line() {
        check(r#"{"_entry":"GET \"/\"","pod":"p","n":5,"o":{"x":"y"}}"#, Ok(("GET \"/\"", "pod=p")));
        check(r#"{"pod":"p"}"#, Ok(("unchanged", "")));
        check("", Ok(("unchanged", "")));
        check("{", Err(UNTERMINATED_OBJECT));
        check("text", Err("expecting json object(6), but it is not"));
        check(r#"{"_entry":"x","pod":"p" "#, Err(UNTERMINATED_OBJECT));
    }
}
