//! Accumulates the metadata fields of a log record. Most strings are borrowed from the request body. The rest
//! are written to one buffer, which is reused for the next record.

use std::collections::HashSet;
use std::fmt::Write;

use super::LabelPairs;

/// Memory limit for the fields of one record. Flattening repeats an outer key in every nested name, so the
/// size of the input does not bound this memory.
const MAX_RECORD_FIELD_BYTES: usize = 16 << 20;
/// Memory that a field uses in addition to its name and value, including the copies made for sorting.
const FIELD_OVERHEAD_BYTES: usize = 128;
/// Maximum number of fields in a record, or of labels in a stream.
pub(super) const MAX_FIELDS: usize = MAX_RECORD_FIELD_BYTES / FIELD_OVERHEAD_BYTES;
/// Number of fields for which buffers are preallocated.
pub(super) const TYPICAL_FIELDS: usize = 32;

/// Returns the rejection reason for fields that exceed the memory limit.
pub(super) fn oversized_reason() -> String {
    format!(
        "log fields exceed {} MiB after flattening; send fewer fields or shorter keys",
        MAX_RECORD_FIELD_BYTES >> 20
    )
}

/// A field name, field value or log line.
#[derive(Clone, Copy, Debug)]
pub enum FieldText<'a> {
    /// A slice of the request body, or a constant.
    Borrowed(&'a str),
    /// Start and end offsets in the buffer of the owning [`RecordFields`].
    Buffered(usize, usize),
}

/// The fields of a log record, in input order.
#[derive(Debug, Default)]
pub struct RecordFields<'a> {
    buffer: String,
    pairs: Vec<(FieldText<'a>, FieldText<'a>)>,
    /// Set when [`MAX_RECORD_FIELD_BYTES`] is exceeded. The fields are then incomplete and must not be
    /// stored.
    is_oversized: bool,
    /// Keys passed to [`RecordFields::begin_key`], each with the index of its first pair.
    keys: Vec<(&'a str, usize)>,
    /// The strings in the buffer that encode bytes.
    pub(super) base64: Vec<FieldText<'a>>,
    pub(super) original_keys: Vec<OriginalKey<'a>>,
}

/// A key that a mask may not recognize in its sanitized form, such as an email address.
#[derive(Debug)]
pub(super) struct OriginalKey<'a> {
    pub(super) key: FieldText<'a>,
    /// The name that ends with the sanitized key, and the length of the outer name in it.
    pub(super) name: FieldText<'a>,
    pub(super) outer_bytes: usize,
}

impl<'a> RecordFields<'a> {
    /// Creates buffers that fit a typical record, because growing them dominates the cost of a small request.
    pub(super) fn with_typical_capacity() -> Self {
        Self {
            buffer: String::with_capacity(TYPICAL_FIELDS * 32),
            pairs: Vec::with_capacity(TYPICAL_FIELDS),
            is_oversized: false,
            keys: Vec::with_capacity(TYPICAL_FIELDS),
            base64: Vec::new(),
            original_keys: Vec::new(),
        }
    }

    /// Removes all fields but keeps the allocations.
    pub(crate) fn clear(&mut self) {
        self.buffer.clear();
        self.pairs.clear();
        self.keys.clear();
        self.base64.clear();
        self.original_keys.clear();
        self.is_oversized = false;
    }

    /// Records that the following fields come from the attribute `key`, for
    /// [`RecordFields::drop_repeated_keys`].
    pub(super) fn begin_key(&mut self, key: &'a str) {
        // Remove the previous key if it produced no fields, so that it does not replace an earlier attribute.
        self.keys.pop_if(|(_, first)| *first == self.pairs.len());
        self.keys.push((key, self.pairs.len()));
    }

    /// Keeps only the last attribute of each key. OTLP requires unique keys, so a repeated key is a
    /// replacement, as in Loki, and not a collision.
    pub(super) fn drop_repeated_keys(&mut self) {
        // Comparing a few keys pairwise is faster than hashing them.
        const MAX_PAIRWISE_KEYS: usize = 32;
        let is_repeated = |index: usize| self.keys[..index].iter().any(|(key, _)| *key == self.keys[index].0);
        if self.keys.len() <= MAX_PAIRWISE_KEYS && !(1..self.keys.len()).any(is_repeated) {
            return;
        }
        let mut seen = HashSet::new();
        let mut retained = Vec::new();
        while let Some((key, first)) = self.keys.pop() {
            let pairs = self.pairs.drain(first..).rev();
            if seen.insert(key) {
                retained.extend(pairs);
            }
        }
        self.pairs.extend(retained.into_iter().rev());
    }

    /// Returns whether `bytes` more fit in the memory limit. If not, marks the fields as oversized.
    pub(super) fn try_reserve(&mut self, bytes: usize) -> bool {
        self.is_oversized |=
            self.buffer.len() + self.pairs.len() * FIELD_OVERHEAD_BYTES + bytes > MAX_RECORD_FIELD_BYTES;
        !self.is_oversized
    }

    /// Returns whether fields were dropped because of the memory limit.
    pub(super) fn is_oversized(&self) -> bool {
        self.is_oversized
    }

    /// Returns the size of the names and values that were generated instead of borrowed from the request.
    pub(super) fn generated_bytes(&self) -> usize {
        self.buffer.len()
    }

    /// Clears the fields and returns their allocations for reuse with a different lifetime.
    pub(crate) fn recycle<'b>(mut self) -> RecordFields<'b> {
        self.clear();
        let placeholder = (FieldText::Borrowed(""), FieldText::Borrowed(""));
        let pairs = self.pairs.into_iter().map(|_| placeholder).collect();
        RecordFields { buffer: self.buffer, pairs, ..RecordFields::default() }
    }

    /// Resolves `text` to a string slice.
    pub(crate) fn get(&self, text: FieldText<'a>) -> &str {
        match text {
            FieldText::Borrowed(text) => text,
            FieldText::Buffered(from, to) => self.buffer.get(from..to).unwrap_or_default(),
        }
    }

    /// Calls `write` to append a string to the buffer, and returns a handle to that string.
    pub(crate) fn write_text(&mut self, write: impl FnOnce(&mut String)) -> FieldText<'a> {
        let start = self.buffer.len();
        write(&mut self.buffer);
        FieldText::Buffered(start, self.buffer.len())
    }

    /// Formats a short value, such as a number, into the buffer.
    pub(crate) fn write_display(&mut self, value: impl std::fmt::Display) -> FieldText<'a> {
        // Writing to a String does not fail.
        self.write_text(|out| {
            let _ = write!(out, "{value}");
        })
    }

    /// Converts a key to a valid LogQL label name. Valid names are unchanged; in other keys, each run of
    /// non-alphanumeric characters becomes one underscore.
    pub(crate) fn sanitize_name(&mut self, key: &'a str) -> FieldText<'a> {
        if super::is_valid_label_name(key) {
            FieldText::Borrowed(key)
        } else {
            self.sanitize_name_copied(key)
        }
    }

    /// Like [`RecordFields::sanitize_name`], for a key that cannot be borrowed from the body. It is always
    /// sanitized and copied to the buffer.
    pub(crate) fn sanitize_name_copied(&mut self, key: &str) -> FieldText<'a> {
        let start = self.buffer.len();
        let is_unusual = push_name(key, &mut self.buffer);
        self.finish_name(start, 0, is_unusual.then_some(key))
    }

    /// Returns the flattened name of `key` inside the field `outer`.
    pub(crate) fn nested_name(&mut self, outer: FieldText<'a>, key: &str) -> FieldText<'a> {
        let outer_bytes = self.get(outer).len();
        if !self.try_reserve(outer_bytes + key.len()) {
            return FieldText::Borrowed("");
        }

        let start = self.buffer.len();
        match outer {
            FieldText::Borrowed(outer) => self.buffer.push_str(outer),
            FieldText::Buffered(from, to) => self.buffer.extend_from_within(from..to),
        }
        self.buffer.push('_');
        let is_unusual = push_name_segment(key, &mut self.buffer);
        self.finish_name(start, outer_bytes, is_unusual.then_some(key))
    }

    /// Returns the name from `start` to the end of the buffer, and keeps its `original` key for masks.
    fn finish_name(&mut self, start: usize, outer_bytes: usize, original: Option<&str>) -> FieldText<'a> {
        let name = FieldText::Buffered(start, self.buffer.len());
        if let Some(key) = original
            && self.try_reserve(key.len() + self.original_keys.len() * size_of::<OriginalKey<'_>>())
        {
            let key = self.write_text(|out| out.push_str(key));
            self.original_keys.push(OriginalKey { key, name, outer_bytes });
        }
        name
    }

    /// Adds a field, unless its name or value is empty or the memory limit is reached.
    pub(crate) fn push(&mut self, name: FieldText<'a>, value: FieldText<'a>) {
        if !self.get(value).is_empty() && !self.get(name).is_empty() && self.try_reserve(FIELD_OVERHEAD_BYTES)
        {
            self.pairs.push((name, value));
        }
    }

    /// Like [`RecordFields::push`], for borrowed strings.
    pub(crate) fn push_borrowed(&mut self, name: &'a str, value: &'a str) {
        self.push(FieldText::Borrowed(name), FieldText::Borrowed(value));
    }

    /// Appends all fields to `pairs`.
    pub(crate) fn append_to<'r>(&'r self, pairs: &mut LabelPairs<'r>) {
        pairs.extend(self.pairs.iter().map(|(name, value)| (self.get(*name), self.get(*value))));
    }

    /// Returns all fields, sorted and with unique names; see [`super::sort_fields`].
    pub(crate) fn sorted_pairs<'r>(&'r self, duplicate_names: &'r mut Vec<String>) -> LabelPairs<'r> {
        let mut pairs = Vec::with_capacity(self.pairs.len() + 1);
        self.append_to(&mut pairs);
        super::sort_fields(&mut pairs, duplicate_names);
        pairs
    }
}

/// Appends `key` to the flattened name in `out`, with the same result as [`RecordFields::sanitize_name`] for
/// a top-level key and [`RecordFields::nested_name`] for a nested key.
pub(crate) fn append_key(key: &str, is_nested: bool, out: &mut String) {
    if is_nested {
        out.push('_');
        push_name_segment(key, out);
    } else if super::is_valid_label_name(key) {
        out.push_str(key);
    } else {
        push_name(key, out);
    }
}

/// Appends `key` as a valid label name. Returns whether it is unusual: it starts with a digit, or has characters other
/// than ASCII letters, digits, dots and underscores.
pub fn push_name(key: &str, out: &mut String) -> bool {
    if key.starts_with(|c: char| c.is_ascii_digit()) {
        out.push_str("key_");
    }
    push_name_segment(key, out)
}

fn push_name_segment(key: &str, out: &mut String) -> bool {
    if !key.is_ascii() {
        push_sanitized(&escape_non_latin(key), out);
        return true;
    }
    push_sanitized(key, out) || key.starts_with(|c: char| c.is_ascii_digit())
}

/// Replaces non-ASCII characters with their code points in each dot-separated segment that has no ASCII
/// letter. Sanitizing would otherwise reduce all such segments to the same underscore.
fn escape_non_latin(key: &str) -> String {
    let mut escaped = String::new();
    for segment in key.split_inclusive('.') {
        let is_latin = segment.bytes().any(|byte| byte.is_ascii_alphabetic());
        for c in segment.chars() {
            if is_latin || c.is_ascii() {
                escaped.push(c);
            } else {
                // Writing to a String does not fail.
                let _ = write!(escaped, "u{:04x}", u32::from(c));
            }
        }
    }
    escaped
}

/// Returns whether it replaced a character other than a dot.
fn push_sanitized(key: &str, out: &mut String) -> bool {
    let mut has_symbol = false;
    let mut follows_underscore = false;
    for c in key.chars() {
        let is_allowed = c.is_ascii_alphanumeric();
        if is_allowed || !follows_underscore {
            out.push(if is_allowed { c } else { '_' });
        }
        has_symbol |= !is_allowed && !matches!(c, '.' | '_');
        follows_underscore = !is_allowed;
    }
    has_symbol
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sanitizes_keys_into_label_names() {
        let check = |key: &str, expected: &str| {
            let mut fields = RecordFields::default();
            let name = fields.sanitize_name(key);
            assert_eq!(fields.get(name), expected);
        };
        check("http.method", "http_method");
        check("as__it_is", "as__it_is");
        check("_under", "_under");
        check("9starts.with-digit", "key_9starts_with_digit");
        check("Ünï code", "_n_code");
        check("", "");
        check("名前", "u540du524d");
        check("user.名1", "user_u540d1");
    }

    #[test]
    fn joins_nested_keys_with_underscores() {
        let mut fields = RecordFields::default();
        let outer = fields.sanitize_name("k8s");
        let inner = fields.nested_name(outer, "pod.labels");
        let innermost = fields.nested_name(inner, "app");
        let value = fields.write_display(7);
        fields.push(innermost, value);
        fields.push(outer, FieldText::Borrowed(""));
        fields.push_borrowed("a", "1");
        fields.push_borrowed("a", "2");
        assert_eq!(
            fields.sorted_pairs(&mut Vec::new()),
            [("a", "2"), ("a_dup1", "1"), ("k8s_pod_labels_app", "7")]
        );
        fields.clear();
        assert_eq!(fields.sorted_pairs(&mut Vec::new()), []);
    }

    #[test]
    fn nested_names_stop_growing_at_the_memory_limit() {
        let key = "k".repeat(1 << 20);
        let mut fields = RecordFields::default();
        for _ in 0..100 {
            fields.nested_name(FieldText::Borrowed(&key), "a");
        }
        assert!(fields.is_oversized() && fields.generated_bytes() <= MAX_RECORD_FIELD_BYTES);
        fields.clear();
        assert!(!fields.is_oversized());
    }
}
