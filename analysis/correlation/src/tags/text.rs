//! Decodes an uploaded file to text, and cleans up its cells.

use tricord_model::text::{decode_text, decode_text_as};

/// The number of characters of a cell that an error message repeats.
const MAX_QUOTED_CHARS: usize = 80;

/// Returns the text of a file, with `\n` as the line ending. `charset` is the encoding that the client declared.
pub(super) fn decode(bytes: &[u8], charset: Option<&str>) -> Result<String, String> {
    // The signatures of ZIP archives (xlsx, ods) and of compound files (xls).
    if matches!(bytes, [b'P', b'K', 3, 4, ..] | [0xD0, 0xCF, 0x11, 0xE0, ..]) {
        return Err("the file is a spreadsheet workbook; save the sheet as CSV and upload that".to_owned());
    }

    let text = match charset {
        Some(charset) => decode_text_as(bytes, charset).map_err(|error| error.to_string())?,
        None => decode_text(bytes).map_err(|error| {
            format!("{error}, or declare its encoding, as in Content-Type: text/csv; charset=windows-1252")
        })?,
    };
    // Some Windows programs end a text file with Ctrl-Z.
    Ok(normalize_line_endings(text.trim_end_matches('\u{1a}')))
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
