//! Base64 decoding with Go's errors.
//!
//! This is hand-written because the errors are visible in query results. The `base64` crate rejects newlines
//! and reports different offsets.

const BASE64_ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// Decodes base64 and skips newlines. The error is the offset of the first invalid byte.
pub(super) fn base64_decode(text: &[u8]) -> Result<Vec<u8>, usize> {
    let mut out = Vec::with_capacity(text.len() / 4 * 3 + 3);
    let (mut bits, mut count) = (0u32, 0);
    let mut rest = text.iter().enumerate().filter(|(_, byte)| !matches!(byte, b'\r' | b'\n'));
    while let Some((offset, &byte)) = rest.next() {
        if byte == b'=' {
            // Padding is valid only in the third and fourth position of a group, and nothing may follow it.
            match count {
                2 => match rest.next() {
                    Some((_, b'=')) => out.push((bits >> 4) as u8),
                    Some((next, _)) => return Err(next - 1),
                    None => return Err(text.len()),
                },
                3 => out.extend([(bits >> 10) as u8, (bits >> 2) as u8]),
                _ => return Err(offset),
            }
            return rest.next().map_or(Ok(out), |(next, _)| Err(next));
        }
        let Some(value) = BASE64_ALPHABET.iter().position(|&digit| digit == byte) else { return Err(offset) };
        bits = bits << 6 | value as u32;
        count += 1;
        if count == 4 {
            out.extend([(bits >> 16) as u8, (bits >> 8) as u8, bits as u8]);
            (bits, count) = (0, 0);
        }
    }
    if count == 0 { Ok(out) } else { Err(text.len() - count) }
}
