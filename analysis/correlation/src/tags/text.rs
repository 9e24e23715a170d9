//! Decodes an uploaded file to text, in the encodings that spreadsheets save.

use tricord_engine::Error;

/// The characters of Windows-1252 at 0x80 to 0x9F. All other bytes equal their code points.
const WINDOWS_1252: [char; 32] = [
    '€', '\u{fffd}', '‚', 'ƒ', '„', '…', '†', '‡', 'ˆ', '‰', 'Š', '‹', 'Œ', '\u{fffd}', 'Ž', '\u{fffd}',
    '\u{fffd}', '‘', '’', '“', '”', '•', '–', '—', '˜', '™', 'š', '›', 'œ', '\u{fffd}', 'ž', 'Ÿ',
];
/// The number of characters of a cell that an error message repeats.
const MAX_QUOTED_CHARS: usize = 80;

/// Returns the text of a file without its byte order mark and with `\n` as the line ending, and a warning if
/// the encoding is a guess.
///
/// # Errors
/// An error message if the file is not text, or is invalid in the encoding that it declares.
pub fn decode(bytes: &[u8]) -> Result<(String, Option<String>), Error> {
    let mut warning = None;
    let text = match bytes {
        // The signatures of ZIP archives (xlsx, ods) and of compound files (xls).
        [b'P', b'K', 3, 4, ..] | [0xD0, 0xCF, 0x11, 0xE0, ..] => {
            return Err(Error::BadData(
                "the file is a spreadsheet workbook; save the sheet as CSV and upload that".to_owned(),
            ));
        }
        [0xFF, 0xFE, ..] | [_, 0, ..] => decode_utf16(bytes, u16::from_le_bytes).map_err(Error::BadData)?,
        [0xFE, 0xFF, ..] | [0, ..] => decode_utf16(bytes, u16::from_be_bytes).map_err(Error::BadData)?,
        _ => match std::str::from_utf8(bytes) {
            Ok(text) => text.to_owned(),
            Err(error) if bytes.starts_with("\u{feff}".as_bytes()) => {
                return Err(Error::BadData(format!("invalid UTF-8 at byte {}", error.valid_up_to())));
            }
            Err(_) => {
                let message = "the file is not valid UTF-8 and was read as Windows-1252; if it has another \
                     encoding, save it as UTF-8";
                warning = Some(message.to_owned());
                bytes.iter().copied().map(decode_windows_1252).collect()
            }
        },
    };
    if text.contains('\0') {
        return Err(Error::BadData(
            "the file is not text; upload uncompressed CSV or JSON in UTF-8 or UTF-16".to_owned(),
        ));
    }
    // Some Windows programs end a text file with Ctrl-Z.
    let text = text.trim_start_matches('\u{feff}').trim_end_matches('\u{1a}');
    Ok((normalize_line_endings(text), warning))
}

fn decode_utf16(bytes: &[u8], code_unit: fn([u8; 2]) -> u16) -> Result<String, String> {
    let (pairs, remainder) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(code_unit)).collect();
    text.ok()
        .filter(|_| remainder.is_empty())
        .ok_or_else(|| "invalid UTF-16; save the file as UTF-8".to_owned())
}

fn decode_windows_1252(byte: u8) -> char {
    match byte {
        0x80..=0x9F => WINDOWS_1252[usize::from(byte - 0x80)],
        _ => char::from(byte),
    }
}

pub(super) fn normalize_line_endings(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// Removes whitespace and invisible characters from both ends of a cell.
pub(super) fn trim(cell: &str) -> &str {
    cell.trim_matches(|c: char| c.is_whitespace() || matches!(c, '\u{200b}' | '\u{feff}'))
}

/// Quotes and shortens a cell for an error message.
pub(super) fn quote(cell: &str) -> String {
    format!("{:?}", cell.chars().take(MAX_QUOTED_CHARS).collect::<String>())
}
