//! Character encodings of YAML files: UTF-8 and UTF-16, with or without a byte order mark.

use crate::{Error, SourcePosition};

/// Decodes the contents of a file and removes a leading byte order mark.
///
/// # Errors
/// [`Error`] with the position of the first invalid character.
pub fn decode(bytes: &[u8]) -> Result<String, Error> {
    // Without a byte order mark, YAML requires the first character to be ASCII.
    match bytes {
        [0xFF, 0xFE, rest @ ..] => decode_utf16(rest, u16::from_le_bytes),
        [0xFE, 0xFF, rest @ ..] => decode_utf16(rest, u16::from_be_bytes),
        [_, 0, ..] => decode_utf16(bytes, u16::from_le_bytes),
        [0, _, ..] => decode_utf16(bytes, u16::from_be_bytes),
        [0xEF, 0xBB, 0xBF, rest @ ..] => decode_utf8(rest),
        _ => decode_utf8(bytes),
    }
}

fn decode_utf8(bytes: &[u8]) -> Result<String, Error> {
    std::str::from_utf8(bytes).map(str::to_owned).map_err(|error| {
        let valid = String::from_utf8_lossy(&bytes[..error.valid_up_to()]);
        invalid_encoding("UTF-8", &valid)
    })
}

fn decode_utf16(bytes: &[u8], code_unit: fn([u8; 2]) -> u16) -> Result<String, Error> {
    let (pairs, remainder) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for decoded in char::decode_utf16(pairs.iter().copied().map(code_unit)) {
        let character = decoded.map_err(|_| invalid_encoding("UTF-16", &text))?;
        text.push(character);
    }
    if remainder.is_empty() { Ok(text) } else { Err(invalid_encoding("UTF-16", &text)) }
}

fn invalid_encoding(encoding: &str, valid_prefix: &str) -> Error {
    Error::new(format!("invalid {encoding}")).with_position(SourcePosition::after(valid_prefix))
}
