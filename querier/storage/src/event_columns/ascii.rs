//! Byte classes and UUID detection, shared by the column codecs and by the tokenizers that feed them.

use tricord_logql::pipeline::fields;

pub(crate) const OTHER: u8 = 0;
const LETTER: u8 = 1;
pub(crate) const DIGIT: u8 = 2;
/// The class of each byte. `_` counts as a letter.
pub(crate) const BYTE_CLASSES: [u8; 256] = {
    let mut classes = [OTHER; 256];
    let mut byte = 0usize;
    while byte < 128 {
        if (byte as u8).is_ascii_digit() {
            classes[byte] = DIGIT;
        } else if fields::is_word_byte(byte as u8) {
            classes[byte] = LETTER;
        }
        byte += 1;
    }
    classes
};

/// Like [`fields::is_word_byte`], but with a single table lookup.
pub(crate) fn is_word_byte(byte: u8) -> bool {
    BYTE_CLASSES[usize::from(byte)] != OTHER
}

/// Length of a UUID in characters.
pub(crate) const UUID_LEN: usize = 36;
pub(crate) const UUID_DASHES: [usize; 4] = [8, 13, 18, 23];

/// Returns whether `bytes` starts with a lowercase UUID that ends at a word boundary.
pub(crate) fn is_uuid(bytes: &[u8]) -> bool {
    let Some(uuid) = bytes.first_chunk::<UUID_LEN>() else { return false };
    let is_valid = |(index, byte): (usize, &u8)| {
        if UUID_DASHES.contains(&index) { *byte == b'-' } else { matches!(byte, b'0'..=b'9' | b'a'..=b'f') }
    };
    uuid.iter().enumerate().all(is_valid) && !bytes.get(UUID_LEN).is_some_and(|byte| is_word_byte(*byte))
}
