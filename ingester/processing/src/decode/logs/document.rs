//! Removes fields from JSON text that is stored without flattening, so that `ignore_fields` also applies to it.

use super::super::json::{JsonError, JsonReader, JsonToken, push_quoted};
use super::fields::append_key;

/// Objects are flattened into fields up to this depth. Deeper objects stay JSON.
pub(super) const MAX_FLATTENED_DEPTH: u32 = 8;
/// Recursion limit. The bulk decoder rejects documents before they reach this depth.
const MAX_DEPTH: u32 = 160;

/// Returns valid JSON without the fields whose flattened names are ignored, or `None` if it has no such field.
/// The result has no whitespace between tokens. `outer` is the name of the field that holds `source`, or `None`
/// for a top-level document.
pub(super) fn remove_fields(
    source: &str,
    outer: Option<&str>,
    is_ignored: &dyn Fn(&str) -> bool,
) -> Option<String> {
    let mut editor = JsonEditor {
        is_ignored,
        name: outer.unwrap_or_default().to_owned(),
        out: String::with_capacity(source.len()),
        is_changed: false,
    };

    editor.copy_value(&mut JsonReader::new(source), u32::from(outer.is_some())).ok()?;
    editor.is_changed.then_some(editor.out)
}

struct JsonEditor<'a> {
    is_ignored: &'a dyn Fn(&str) -> bool,
    /// Flattened name of the current field.
    name: String,
    out: String,
    is_changed: bool,
}

impl JsonEditor<'_> {
    fn copy_value(&mut self, json: &mut JsonReader<'_>, depth: u32) -> Result<(), JsonError> {
        let start = *json;
        let mut is_first = true;
        match json.next_token()? {
            JsonToken::Object if depth < MAX_DEPTH => {
                self.out.push('{');
                while let Some(key) = json.next_member(&mut is_first)? {
                    self.copy_member(&key.unescape(), json, depth)?;
                }
                self.out.push('}');
            }
            JsonToken::Array if depth < MAX_DEPTH => {
                self.out.push('[');
                while json.next_element(&mut is_first)? {
                    self.push_separator();
                    self.copy_value(json, depth + 1)?;
                }
                self.out.push(']');
            }
            _ => {
                *json = start;
                self.out.push_str(json.skip_value()?);
            }
        }
        Ok(())
    }

    fn copy_member(&mut self, key: &str, json: &mut JsonReader<'_>, depth: u32) -> Result<(), JsonError> {
        let outer_len = self.name.len();
        append_key(key, depth > 0, &mut self.name);

        let mut lookahead = *json;
        let is_field = match lookahead.next_token()? {
            JsonToken::Null => false,
            JsonToken::Object => depth >= MAX_FLATTENED_DEPTH,
            _ => true,
        };

        if is_field && (self.is_ignored)(&self.name) {
            json.skip_value()?;
            self.is_changed = true;
        } else {
            self.push_key(key);
            self.copy_value(json, depth + 1)?;
        }

        self.name.truncate(outer_len);
        Ok(())
    }

    fn push_separator(&mut self) {
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
    }

    fn push_key(&mut self, key: &str) {
        self.push_separator();
        push_quoted(key, &mut self.out);
        self.out.push(':');
    }
}
