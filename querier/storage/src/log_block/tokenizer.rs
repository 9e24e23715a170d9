//! Splits a log line into tokens and classifies each as constant or variable.
//!
//! A token is a run of letters, digits and `_`, a UUID, or a timestamp. It is variable if it contains a digit
//! or is a value that follows a key, as in `user=alice` and `"user":"alice"`, because such values usually
//! occur in many combinations.

pub(super) use tricord_logql::pipeline::fields::PLACEHOLDER;

use crate::event_columns::ascii::{BYTE_CLASSES, DIGIT, OTHER, UUID_DASHES, UUID_LEN, is_uuid};
use crate::event_columns::timestamps;

/// A line with more tokens is unlikely to be a recurring message, so it gets no template.
const MAX_TOKENS: usize = 250;

/// A token of a log line.
#[derive(Clone, Copy, Debug)]
pub(super) struct LineToken<'a> {
    pub(super) text: &'a str,
    pub(super) is_variable: bool,
}

/// Splits a line into `tokens`, and writes it to `template` with a placeholder for each variable token.
/// Returns `false` if the line has too many tokens or contains the placeholder byte.
pub(super) fn tokenize<'a>(line: &'a str, tokens: &mut Vec<LineToken<'a>>, template: &mut String) -> bool {
    tokens.clear();
    template.clear();

    let bytes = line.as_bytes();
    let mut offset = 0;
    let mut copied = 0;
    while offset < bytes.len() {
        let start = offset;
        let mut classes = 0;
        while let Some(class) = bytes.get(offset).map(|byte| BYTE_CLASSES[usize::from(*byte)])
            && class != OTHER
        {
            classes |= class;
            offset += 1;
        }

        if classes != 0 {
            if offset - start == UUID_DASHES[0] && is_uuid(&bytes[start..]) {
                (offset, classes) = (start + UUID_LEN, DIGIT);
            }
            if offset - start == 4 && classes == DIGIT && bytes.get(offset) == Some(&b'-') {
                offset = start + timestamps::match_len(&bytes[start..]).unwrap_or(4);
            }

            let is_variable = classes & DIGIT != 0
                || (ends_with_key_separator(&bytes[..start])
                    && !starts_quoted_sentence(bytes, start, offset));
            tokens.push(LineToken { text: &line[start..offset], is_variable });
            if is_variable {
                template.push_str(&line[copied..start]);
                template.push(PLACEHOLDER);
                copied = offset;
            }
        }

        if bytes.get(offset).is_some_and(|byte| *byte == PLACEHOLDER as u8) || tokens.len() > MAX_TOKENS {
            return false;
        }
        offset += 1;
    }

    template.push_str(line.get(copied..).unwrap_or_default());
    true
}

/// Returns whether `prefix` ends with a logfmt or JSON key separator, so that a value follows.
pub(super) fn ends_with_key_separator(prefix: &[u8]) -> bool {
    matches!(prefix, [.., b'='] | [.., b'=' | b':', b'"'] | [.., b'"', b':'])
}

/// Returns whether the token follows a quote and precedes a space. Most quoted messages start this way, and
/// their first word rarely varies.
fn starts_quoted_sentence(bytes: &[u8], start: usize, end: usize) -> bool {
    start > 0 && bytes[start - 1] == b'"' && bytes.get(end) == Some(&b' ')
}
