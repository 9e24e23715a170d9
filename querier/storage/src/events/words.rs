//! Splits a log line into tokens and classifies each as constant or variable.
//!
//! A token is a run of letters, digits and `_`, a UUID, or a timestamp. It is variable if it contains a digit
//! or is a value that follows a key, as in `user=alice` and `"user":"alice"`, because such values usually
//! occur in many combinations.

use crate::columns::ascii::{CLASSES, DIGIT, OTHER, UUID, UUID_DASHES, is_uuid};
use crate::columns::timestamps;

/// Replaces a variable token in a template.
pub(super) const MARK: char = '\u{1}';
/// A line with more tokens is unlikely to be a recurring message, so it gets no template.
const MAX_WORDS: usize = 250;

/// A token of a log line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Word<'a> {
    pub(super) text: &'a str,
    pub(super) varies: bool,
}

/// Splits a line into `tokens`, and writes it to `template` with a placeholder for each variable token.
/// Returns `false` if the line has too many tokens or contains the placeholder byte.
pub(super) fn split<'a>(line: &'a str, words: &mut Vec<Word<'a>>, template: &mut String) -> bool {
    words.clear();
    template.clear();
    let bytes = line.as_bytes();
    let (mut at, mut copied) = (0, 0);
    while at < bytes.len() {
        let (start, mut classes) = (at, 0);
        while let Some(class) = bytes.get(at).map(|byte| CLASSES[usize::from(*byte)])
            && class != OTHER
        {
            classes |= class;
            at += 1;
        }
        if classes != 0 {
            if at - start == UUID_DASHES[0] && is_uuid(&bytes[start..]) {
                (at, classes) = (start + UUID, DIGIT);
            }
            if at - start == 4 && classes == DIGIT && bytes.get(at) == Some(&b'-') {
                at = start + timestamps::len(&bytes[start..]).unwrap_or(4);
            }
            let varies =
                classes & DIGIT != 0 || (is_value(&bytes[..start]) && !is_sentence(bytes, start, at));
            words.push(Word { text: &line[start..at], varies });
            if varies {
                template.push_str(&line[copied..start]);
                template.push(MARK);
                copied = at;
            }
        }
        if bytes.get(at).is_some_and(|byte| *byte == MARK as u8) || words.len() > MAX_WORDS {
            return false;
        }
        at += 1;
    }
    template.push_str(line.get(copied..).unwrap_or_default());
    true
}

/// Returns whether `prefix` ends with a logfmt or JSON key separator, so that a value follows.
pub(super) fn is_value(before: &[u8]) -> bool {
    matches!(before, [.., b'='] | [.., b'=' | b':', b'"'] | [.., b'"', b':'])
}

/// Returns whether the token follows a quote and precedes a space. Most quoted messages start this way, and
/// their first word rarely varies.
fn is_sentence(bytes: &[u8], start: usize, end: usize) -> bool {
    start > 0 && bytes[start - 1] == b'"' && bytes.get(end) == Some(&b' ')
}
