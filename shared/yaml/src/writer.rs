//! Writes YAML in the layout of libyaml, without folding long lines.
//!
//! The text must not change, because the entity tags of rule groups are digests of it. That rules out
//! `serde-saphyr`, which quotes strings differently. A value is serialized as JSON first, which keeps the
//! order of fields and compiles no further serializer for its type.

use indexmap::IndexMap;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::scalar::PlainScalar;
use crate::tree::NULL_SPELLINGS;

/// A longer key is written after a `?`, because parsers limit how far they search for the colon.
const MAX_SIMPLE_KEY_BYTES: usize = 128;

/// Serializes `value` as a YAML document. As in JSON, keys become strings, and NaN and infinity become null.
///
/// # Errors
/// If `value` cannot be serialized as JSON.
pub fn to_string<T: Serialize + ?Sized>(value: &T) -> Result<String, serde_json::Error> {
    let mut out = String::new();
    write_node(&mut out, &serde_json::value::to_raw_value(value)?, 0)?;
    Ok(out)
}

/// Writes a node up to the end of its last line. `out` is indented for its first line.
fn write_node(out: &mut String, node: &RawValue, indent: usize) -> Result<(), serde_json::Error> {
    let json = node.get();
    match json.as_bytes() {
        [b'"', ..] => write_string(out, &serde_json::from_str::<String>(json)?, indent),
        [b'[', _, _, ..] => {
            for item in serde_json::from_str::<Vec<&RawValue>>(json)? {
                write_indented(out, indent, "- ");
                write_node(out, item, indent + 2)?;
            }
        }
        [b'{', _, _, ..] => {
            for (key, value) in serde_json::from_str::<IndexMap<String, &RawValue>>(json)? {
                write_entry(out, &key, value, indent)?;
            }
        }
        _ => {
            out.push_str(&json.replace("e+", "e"));
            out.push('\n');
        }
    }
    Ok(())
}

fn write_entry(
    out: &mut String,
    key: &str,
    value: &RawValue,
    indent: usize,
) -> Result<(), serde_json::Error> {
    if key.len() > MAX_SIMPLE_KEY_BYTES || key.contains(['\n', '\r', '\u{85}']) {
        write_indented(out, indent, "? ");
        write_string(out, key, indent + 2);
        write_indented(out, indent, ": ");
        return write_node(out, value, indent + 2);
    }

    // Without quotes, `<<` would be a merge key.
    write_indented(out, indent, &if key == "<<" { "'<<'".to_owned() } else { quote(key) });
    let (separator, value_indent) = match value.get().as_bytes() {
        [b'[', _, _, ..] => (":\n", indent),
        [b'{', _, _, ..] => (":\n", indent + 2),
        _ => (": ", indent + 2),
    };
    out.push_str(separator);
    write_node(out, value, value_indent)
}

/// Appends `text`, and indents it if it starts a line.
fn write_indented(out: &mut String, indent: usize, text: &str) {
    if out.ends_with('\n') {
        out.extend(std::iter::repeat_n(' ', indent));
    }
    out.push_str(text);
}

/// Writes a string of several lines as a literal block if possible, and any other on one line.
fn write_string(out: &mut String, text: &str, indent: usize) {
    let has_trailing_space = text.ends_with(' ') || text.contains(" \n");
    if !text.contains('\n') || has_trailing_space || text.contains(is_unprintable) {
        out.push_str(&quote(text));
        out.push('\n');
        return;
    }

    out.push_str(if text.starts_with([' ', '\n']) { "|2" } else { "|" });
    out.push_str(match text.as_bytes() {
        [b'\n'] | [.., b'\n', b'\n'] => "+\n",
        [.., b'\n'] => "\n",
        _ => "-\n",
    });
    for line in text.lines() {
        if !line.is_empty() {
            write_indented(out, indent.max(2), line);
        }
        out.push('\n');
    }
}

/// Returns a string on one line, in quotes if it needs them.
fn quote(text: &str) -> String {
    if text.contains('\n') || text.contains(is_unprintable) {
        return format!("\"{}\"", text.chars().map(escape).collect::<String>());
    }

    let starts_with_indicator = text.starts_with(|first| " #,[]{}&*!|>'\"%@`".contains(first))
        || ["- ", "? ", "---", "..."].iter().any(|prefix| text.starts_with(prefix))
        || matches!(text, "-" | "?");
    let ends_early = text.contains(": ") || text.contains(" #") || text.ends_with([' ', ':']);
    let has_other_type = NULL_SPELLINGS.contains(&text) || !PlainScalar::is_string(text);

    if starts_with_indicator || ends_early || has_other_type {
        return format!("'{}'", text.replace('\'', "''"));
    }
    text.to_owned()
}

/// Returns whether a character must be escaped. U+2028 and U+2029 are line breaks in YAML 1.1.
fn is_unprintable(character: char) -> bool {
    (character.is_control() && character != '\n')
        || matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

/// Returns a character as it is written in double quotes.
fn escape(character: char) -> String {
    const ESCAPED: &str = "\0\x07\x08\t\n\x0b\x0c\r\x1b\"\\\u{85}\u{2028}\u{2029}";
    const NAMES: &str = "0abtnvfre\"\\NLP";

    let code = u32::from(character);
    match ESCAPED.chars().zip(NAMES.chars()).find(|(escaped, _)| *escaped == character) {
        Some((_, name)) => format!("\\{name}"),
        None if !is_unprintable(character) => character.to_string(),
        None if code <= 0xFF => format!("\\x{code:02X}"),
        None => format!("\\u{code:04X}"),
    }
}
