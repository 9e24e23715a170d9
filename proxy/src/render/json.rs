//! JSON strings and arrays, and the envelope of Prometheus API responses.

use std::collections::BTreeSet;
use std::io::Write as _;

/// The bytes that must be escaped in a JSON string. All are ASCII, so multibyte UTF-8 sequences are
/// unaffected.
static NEEDS_ESCAPE: [bool; 256] = {
    let (mut table, mut byte) = ([false; 256], 0u8);
    while byte.is_ascii() {
        table[byte as usize] = matches!(byte, b'"' | b'\\' | ..b' ');
        byte += 1;
    }
    table
};

/// Appends a JSON string.
pub fn write_string(out: &mut Vec<u8>, text: &str) {
    out.push(b'"');
    let mut rest = text.as_bytes();
    while let Some(index) = rest.iter().position(|byte| NEEDS_ESCAPE[usize::from(*byte)]) {
        out.extend_from_slice(&rest[..index]);
        match rest[index] {
            b'"' => out.extend_from_slice(b"\\\""),
            b'\\' => out.extend_from_slice(b"\\\\"),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            control => {
                let _ = write!(out, "\\u{control:04x}");
            }
        }
        rest = &rest[index + 1..];
    }
    out.extend_from_slice(rest);
    out.push(b'"');
}

/// Appends a JSON array. `write_item` renders one item.
pub(super) fn write_list<T>(
    out: &mut Vec<u8>,
    items: impl IntoIterator<Item = T>,
    mut write_item: impl FnMut(&mut Vec<u8>, T),
) {
    out.push(b'[');
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write_item(out, item);
    }
    out.push(b']');
}

/// The JSON object that wraps the data of a successful response.
#[derive(Clone, Debug, Default)]
pub struct SuccessEnvelope {
    /// Messages that indicate that the result may be incorrect or incomplete.
    pub warnings: BTreeSet<String>,
    /// Messages that indicate that the query may not do what its author intended.
    pub infos: BTreeSet<String>,
}

impl SuccessEnvelope {
    /// The text before the data.
    pub const PREFIX: &[u8] = b"{\"status\":\"success\",\"data\":";

    /// Returns the text after the data: the warnings, the infos and the closing brace.
    #[must_use]
    pub fn suffix(&self) -> Vec<u8> {
        let mut out = Vec::new();
        for (key, annotations) in [("warnings", &self.warnings), ("infos", &self.infos)] {
            if !annotations.is_empty() {
                let _ = write!(out, ",\"{key}\":");
                write_list(&mut out, annotations, |out, annotation| write_string(out, annotation));
            }
        }
        out.push(b'}');
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escapes_json_strings() {
        let mut out = Vec::new();
        write_string(&mut out, "a\"b\\c\nd\u{1}ü");
        let text = String::from_utf8(out).unwrap();
        assert_eq!(text, r#""a\"b\\c\nd\u0001ü""#);
        assert_eq!(serde_json::from_str::<String>(&text).unwrap(), "a\"b\\c\nd\u{1}ü");
    }

    #[test]
    fn writes_success_envelope() {
        let envelope = SuccessEnvelope { warnings: BTreeSet::from(["w".into()]), infos: BTreeSet::new() };
        let text = [SuccessEnvelope::PREFIX, b"[]", &envelope.suffix()].concat();
        assert_eq!(text, br#"{"status":"success","data":[],"warnings":["w"]}"#);
    }
}
