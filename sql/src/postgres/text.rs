//! Text functions, hashes and encodings.

mod format;

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use datafusion::arrow::array::{Array, AsArray, StringViewBuilder};
use datafusion::common::{Result, exec_datafusion_err, exec_err};
use datafusion::logical_expr::ColumnarValue;
use md5::{Digest as _, Md5};
use sha2::{Digest as _, Sha256};

use super::Overload;
pub(super) use format::{FORMAT, argument_text, value_text};
use format::{quote_ident, quote_literal};

/// The number of bytes in one line of base64 text.
const BASE64_LINE_BYTES: usize = 57;

pub(super) const FUNCTIONS: &[Overload] = crate::overloads! {
    "lower"(text: Text) -> Text = text.chars().map(lower).collect::<String>(),
        batch = |arguments, _| Ok(map_ascii(arguments, str::make_ascii_lowercase));
    "upper"(text: Text) -> Text = text.chars().map(upper).collect::<String>(),
        batch = |arguments, _| Ok(map_ascii(arguments, str::make_ascii_uppercase));
    "initcap"(text: Text) -> Text = initcap(text);
    "chr"(code: Int8) -> Text = match u32::try_from(code).ok().and_then(char::from_u32) {
        Some(character) if code > 0 => character.to_string(),
        _ => return exec_err!("chr() requires a valid code point other than 0, but got {code}"),
    };
    "lpad"(text: Text, length: Int8) -> Text = pad(text, length, " ", true);
    "lpad"(text: Text, length: Int8, fill: Text) -> Text = pad(text, length, fill, true);
    "rpad"(text: Text, length: Int8) -> Text = pad(text, length, " ", false);
    "rpad"(text: Text, length: Int8, fill: Text) -> Text = pad(text, length, fill, false);

    "output_text"[c](value: Any) -> Text = value_text(value, c.argument_type(0), c)?;
    "quote_ident"(name: Text) -> Text = quote_ident(name);
    "quote_literal"[c](value: Any) -> Text = argument_text(value, 0, c)?.map(|text| quote_literal(&text));
    "quote_nullable"[c](value: Any) -> Text
        = argument_text(value, 0, c)?.map_or("NULL".to_owned(), |text| quote_literal(&text));
    "uuid"(text: Text) -> Text = uuid(text)?;

    "md5"(text: Text) -> Text = hex::encode(Md5::digest(text));
    "md5"(bytes: Bytea) -> Text = hex::encode(Md5::digest(bytes));
    "sha256"(bytes: Bytea) -> Bytea = Sha256::digest(bytes).to_vec();
    "encode"(bytes: Bytea, format: Text) -> Text = encode(bytes, format)?;
    "decode"(text: Text, format: Text) -> Bytea = decode(text, format)?;
    "convert_to"(text: Text, encoding: Text) -> Bytea = check_encoding(encoding).map(|()| text.as_bytes())?;
    "convert_from"(bytes: Bytea, encoding: Text) -> Text = convert_from(bytes, encoding)?;
    "cast_to_text"(bytes: Bytea) -> Text = format!("\\x{}", hex::encode(bytes));
    "cast_to_bytea"(text: Text) -> Bytea = match text.strip_prefix("\\x") {
        Some(digits) => decode(digits, "hex")?,
        None => decode(text, "escape")?,
    };
};

/// Like PostgreSQL, maps each character on its own, and to one character.
fn lower(character: char) -> char {
    character.to_lowercase().next().unwrap_or(character)
}

fn upper(character: char) -> char {
    let mut mapped = character.to_uppercase();
    if mapped.len() == 1 { mapped.next().unwrap_or(character) } else { character }
}

/// Changes the case of a column if it has only ASCII text.
fn map_ascii(arguments: &[ColumnarValue], change: fn(&mut str)) -> Option<ColumnarValue> {
    let [ColumnarValue::Array(texts)] = arguments else { return None };
    let texts = texts.as_string_view_opt().filter(|texts| texts.is_ascii())?;

    let mut result = StringViewBuilder::with_capacity(texts.len());
    let mut buffer = String::new();
    for text in texts {
        text.unwrap_or_default().clone_into(&mut buffer);
        change(&mut buffer);
        result.append_option(text.map(|_| &buffer));
    }
    Some(ColumnarValue::Array(Arc::new(result.finish())))
}

fn initcap(text: &str) -> String {
    let mut is_in_word = false;
    let change = |character: char| {
        if std::mem::replace(&mut is_in_word, character.is_alphanumeric()) {
            lower(character)
        } else {
            upper(character)
        }
    };
    text.chars().map(change).collect()
}

/// Cuts or fills text to `length` characters. The function's cap has checked that length.
fn pad(text: &str, length: i64, fill: &str, is_left: bool) -> String {
    let length = usize::try_from(length).unwrap_or(0);
    let kept: String = text.chars().take(length).collect();
    let missing = length - kept.chars().count();

    let fill_length = fill.chars().count().max(1);
    let mut padding = fill.repeat(missing / fill_length);
    padding.extend(fill.chars().take(missing % fill_length));

    if is_left { padding + &kept } else { kept + &padding }
}

/// Returns the standard form of a UUID.
fn uuid(text: &str) -> Result<String> {
    let bare = text.strip_prefix('{').and_then(|text| text.strip_suffix('}')).unwrap_or(text);
    let mut digits = bare.replace('-', "").to_ascii_lowercase();
    if digits.len() != 32 || !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return exec_err!("invalid input syntax for type uuid: \"{text}\"");
    }

    for position in [20, 16, 12, 8] {
        digits.insert(position, '-');
    }
    Ok(digits)
}

fn encode(bytes: &[u8], format: &str) -> Result<String> {
    let base64_line =
        |line: &[u8]| STANDARD.encode(line) + if line.len() == BASE64_LINE_BYTES { "\n" } else { "" };
    let escape = |byte: &u8| match *byte {
        b'\\' => Cow::Borrowed(r"\\"),
        0 | 128.. => format!("\\{byte:03o}").into(),
        _ => char::from(*byte).to_string().into(),
    };

    match format.to_ascii_lowercase().as_str() {
        "hex" => Ok(hex::encode(bytes)),
        "base64" => Ok(bytes.chunks(BASE64_LINE_BYTES).map(base64_line).collect()),
        "escape" => Ok(bytes.iter().map(escape).collect()),
        _ => exec_err!("unrecognized encoding \"{format}\"; use hex, base64 or escape"),
    }
}

fn decode(text: &str, format: &str) -> Result<Vec<u8>> {
    let digits = || text.split_ascii_whitespace().collect::<String>();
    let bytes = match format.to_ascii_lowercase().as_str() {
        "hex" => hex::decode(digits()).ok(),
        "base64" => STANDARD.decode(digits()).ok(),
        "escape" => unescape(text.as_bytes()),
        _ => return exec_err!("unrecognized encoding \"{format}\"; use hex, base64 or escape"),
    };
    bytes.ok_or_else(|| exec_datafusion_err!("invalid {format} input for type bytea"))
}

fn unescape(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(rest.len());
    loop {
        let (byte, tail) = match *rest {
            [] => return Some(bytes),
            [b'\\', b'\\', ref tail @ ..] => (b'\\', tail),
            [b'\\', high @ b'0'..=b'3', middle @ b'0'..=b'7', low @ b'0'..=b'7', ref tail @ ..] => {
                ((high - b'0') * 64 + (middle - b'0') * 8 + (low - b'0'), tail)
            }
            [b'\\', ..] => return None,
            [byte, ref tail @ ..] => (byte, tail),
        };
        bytes.push(byte);
        rest = tail;
    }
}

fn check_encoding(encoding: &str) -> Result<()> {
    if ["utf8", "utf-8"].iter().any(|name| name.eq_ignore_ascii_case(encoding)) {
        Ok(())
    } else {
        exec_err!("the encoding \"{encoding}\" is not supported; use UTF8")
    }
}

fn convert_from<'a>(bytes: &'a [u8], encoding: &str) -> Result<&'a str> {
    check_encoding(encoding)?;
    std::str::from_utf8(bytes).map_err(|_| exec_datafusion_err!("invalid byte sequence for encoding UTF8"))
}
