//! The words of a line, and which of them vary.
//!
//! A word is a run of letters, digits and `_`, a UUID, or a time. It varies where it has a digit, and where it is a value behind a
//! key, as in `user=alice` and `"user":"alice"`: most of these come in many combinations.

use crate::columns::ascii::{CLASSES, DIGIT, OTHER, UUID, UUID_DASHES, is_uuid};
use crate::columns::timestamps;

/// Stands for a word in a template.
pub(super) const MARK: char = '\u{1}';
/// Lines of more words are no messages.
const MAX_WORDS: usize = 250;

/// A word of a line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Word<'a> {
    pub(super) text: &'a str,
    pub(super) varies: bool,
}

/// Splits a line into `words`, and puts it into `template` with a mark for each word that varies. Answers whether it can be
/// put together again.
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

/// Whether a value begins behind this.
pub(super) fn is_value(before: &[u8]) -> bool {
    matches!(before, [.., b'='] | [.., b'=' | b':', b'"'] | [.., b'"', b':'])
}

/// Whether a word in quotes is followed by others: most messages begin so, and the first word of them varies little.
fn is_sentence(bytes: &[u8], start: usize, end: usize) -> bool {
    start > 0 && bytes[start - 1] == b'"' && bytes.get(end) == Some(&b' ')
}
