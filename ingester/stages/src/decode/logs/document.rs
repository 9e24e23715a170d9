//! Edits fields inside JSON text that is stored without flattening, so that `ignore_fields` and masks also
//! apply to it.

use super::super::json::{JsonError, JsonReader, JsonToken, push_quoted};
use super::fields::append_key;

/// Objects are flattened into fields up to this depth. Deeper objects stay JSON.
pub(super) const MAX_FLATTENED_DEPTH: u32 = 8;
/// Recursion limit. The bulk decoder rejects documents before they reach this depth.
const MAX_DEPTH: u32 = 160;

/// Callback that receives a field's flattened name and its value. Returns `None` to keep the field, a new
/// value to replace it, or an empty string to remove it.
type FieldEdit<'e> = dyn FnMut(&str, &str) -> Option<String> + 'e;

/// Result of [`edit_fields`].
pub(crate) struct EditedJson<'a> {
    /// The edited JSON, without whitespace between tokens.
    pub(crate) text: String,
    /// Whether a field was replaced or removed.
    pub(crate) is_changed: bool,
    /// The input after the last value that could be parsed. Empty if the input is valid JSON.
    pub(crate) unparsed: &'a str,
}

/// Calls `edit` for every field in `source` and applies the results. For an array, `edit` is called with the
/// entire array and, if it keeps the array, with each member of the objects in it. `outer` is the name of the
/// field that holds `source`, or `None` for a top-level document.
pub(crate) fn edit_fields<'a>(
    source: &'a str,
    outer: Option<&str>,
    edit: &mut FieldEdit<'_>,
) -> EditedJson<'a> {
    let mut editor = JsonEditor {
        source,
        name: outer.unwrap_or_default().to_owned(),
        out: String::with_capacity(source.len()),
        is_changed: false,
        checkpoint: (0, 0),
    };

    let mut json = JsonReader::new(source);
    let copied =
        editor.copy_value(&mut json, u32::from(outer.is_some()), edit).and_then(|()| json.expect_end());
    let mut unparsed = "";
    if copied.is_err() {
        let (source_offset, out_offset) = editor.checkpoint;
        editor.out.truncate(out_offset);
        unparsed = &source[source_offset..];
    }

    EditedJson { text: editor.out, is_changed: editor.is_changed, unparsed }
}

struct JsonEditor<'a> {
    source: &'a str,
    /// Flattened name of the current field.
    name: String,
    out: String,
    is_changed: bool,
    /// Offsets in `source` and `out` after the last complete value.
    checkpoint: (usize, usize),
}

impl<'a> JsonEditor<'a> {
    fn copy_value(
        &mut self,
        json: &mut JsonReader<'a>,
        depth: u32,
        edit: &mut FieldEdit<'_>,
    ) -> Result<(), JsonError> {
        let start = *json;
        let mut is_first = true;
        match json.next_token()? {
            JsonToken::Object if depth < MAX_DEPTH => {
                self.out.push('{');
                while let Some(key) = json.next_member(&mut is_first)? {
                    self.copy_member(&key.unescape(), json, depth, edit)?;
                }
                self.out.push('}');
            }
            JsonToken::Array if depth < MAX_DEPTH => {
                self.out.push('[');
                while json.next_element(&mut is_first)? {
                    self.push_separator();
                    self.copy_value(json, depth + 1, edit)?;
                }
                self.out.push(']');
            }
            _ => {
                *json = start;
                let raw = json.skip_value()?;
                self.out.push_str(raw);
                self.set_checkpoint(raw);
            }
        }
        Ok(())
    }

    fn copy_member(
        &mut self,
        key: &str,
        json: &mut JsonReader<'a>,
        depth: u32,
        edit: &mut FieldEdit<'_>,
    ) -> Result<(), JsonError> {
        let outer_len = self.name.len();
        append_key(key, depth > 0, &mut self.name);

        let mut lookahead = *json;
        let replacement = match lookahead.next_token()? {
            JsonToken::Null => None,
            JsonToken::Object if depth < MAX_FLATTENED_DEPTH => None,
            JsonToken::String(text) => edit(&self.name, &text.unescape()),
            _ => {
                lookahead = *json;
                edit(&self.name, lookahead.skip_value()?)
            }
        };

        if let Some(value) = replacement {
            let raw = json.skip_value()?;
            if !value.is_empty() {
                self.push_key(key);
                push_quoted(&value, &mut self.out);
            }
            self.is_changed = true;
            self.set_checkpoint(raw);
        } else {
            self.push_key(key);
            self.copy_value(json, depth + 1, edit)?;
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

    /// Records that everything up to the end of `raw`, a slice of the source, has been processed.
    fn set_checkpoint(&mut self, raw: &str) {
        let start = raw.as_ptr().addr() - self.source.as_ptr().addr();
        self.checkpoint = (start + raw.len(), self.out.len());
    }
}
