//! The `unpack` parser. The line is a JSON object: `_entry` holds the original line and the other string
//! fields become labels.

use super::json::{NO_END_OF_OBJECT, Value, after_space, text, value};
use super::labels::{Sink, push_name};

const ENTRY: &str = "_entry";

/// The `unpack` stage. Reuses its buffers across lines.
#[derive(Clone, Debug, Default)]
pub(super) struct Unpack {
    name: String,
    text: String,
}

impl Unpack {
    /// Writes the `_entry` field to `entry` and returns whether it exists. If it does not, no labels are
    /// extracted.
    pub(super) fn read(
        &mut self,
        line: &str,
        sink: &mut Sink<'_>,
        entry: &mut String,
    ) -> Result<bool, &'static str> {
        if line.is_empty() {
            return Ok(false);
        }
        if !line.starts_with('{') {
            return Err("expecting json object(6), but it is not");
        }
        let mut packed = None;
        texts(line, |key, value| {
            if matches!(key, Value::Text(ENTRY, false)) {
                packed = Some(value);
            }
        })?;
        let Some(packed) = packed else { return Ok(false) };
        entry.clear();
        entry.push_str(packed.text(&mut self.text));
        texts(line, |key, value| {
            if !matches!(key, Value::Text(ENTRY, false)) {
                self.name.clear();
                push_name(&mut self.name, key.text(&mut self.text));
                if sink.wants(&self.name) {
                    sink.put(&self.name, value.text(&mut self.text));
                }
            }
        })?;
        Ok(true)
    }
}

/// Calls `visit` with the key and value of each string field of a JSON object.
fn texts<'l>(line: &'l str, mut each: impl FnMut(Value<'l>, Value<'l>)) -> Result<(), &'static str> {
    let bytes = line.as_bytes();
    let mut at = 1;
    loop {
        at = after_space(bytes, at);
        match bytes.get(at) {
            Some(b'"') => {}
            Some(b'}') => return Ok(()),
            _ => return Err(NO_END_OF_OBJECT),
        }
        let (raw, escaped, end) = text(line, at + 1)?;
        let colon = after_space(bytes, end);
        if bytes.get(colon) != Some(&b':') {
            return Err(NO_END_OF_OBJECT);
        }
        let (found, end) = value(line, after_space(bytes, colon + 1))?;
        if matches!(found, Value::Text(..)) {
            each(Value::Text(raw, escaped), found);
        }
        at = after_space(bytes, end);
        match bytes.get(at) {
            Some(b',') => at += 1,
            Some(b'}') => return Ok(()),
            _ => return Err(NO_END_OF_OBJECT),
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
        labels.begin(&[]);
        let result = Unpack::default().read(line, &mut Sink::new(&mut labels, None), &mut entry);
        let labels: Vec<_> = labels.iter().map(|(name, value, _)| format!("{name}={value}")).collect();
        assert_eq!(
            result.map(|_| (entry.as_str(), labels.join(" "))),
            expected.map(|(a, b)| (a, b.to_owned()))
        );
    }

    #[test]
    fn the_entry_becomes_the_line() {
        check(r#"{"_entry":"GET \"/\"","pod":"p","n":5,"o":{"x":"y"}}"#, Ok(("GET \"/\"", "pod=p")));
        check(r#"{"pod":"p"}"#, Ok(("unchanged", "")));
        check("", Ok(("unchanged", "")));
        check("{", Err(NO_END_OF_OBJECT));
        check("text", Err("expecting json object(6), but it is not"));
        check(r#"{"_entry":"x","pod":"p" "#, Err(NO_END_OF_OBJECT));
    }
}
