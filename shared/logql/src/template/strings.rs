//! Loki's string functions.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tricord_template::dialect::{FunctionArgs, FunctionResult, ParameterType};
use tricord_template::escape;
use tricord_template::text::{GoString, to_str_lossy};
use tricord_template::value::Value;

use super::{Env, Function, decode, json};

const ONE_STRING: &[ParameterType] = &[ParameterType::Text];
const TWO_STRINGS: &[ParameterType] = &[ParameterType::Text; 2];
const THREE_STRINGS: &[ParameterType] = &[ParameterType::Text; 3];
const COUNT_AND_STRING: &[ParameterType] = &[ParameterType::Int, ParameterType::Text];

pub(super) static FUNCTIONS: &[Function] = &[
    Function::new("__line__", &[], |env, _| Ok(Value::text(env.context.line()))),
    Function::new("ToLower", ONE_STRING, |env, args| env.text_result(lower(args.text(0)))),
    Function::new("lower", ONE_STRING, |env, args| env.text_result(lower(args.text(0)))),
    Function::new("ToUpper", ONE_STRING, |env, args| env.text_result(upper(args.text(0)))),
    Function::new("upper", ONE_STRING, |env, args| env.text_result(upper(args.text(0)))),
    Function::new("title", ONE_STRING, |env, args| env.text_result(title(args.text(0)))),
    Function::new(
        "Replace",
        &[ParameterType::Text, ParameterType::Text, ParameterType::Text, ParameterType::Int],
        |env, args| {
            let limit = usize::try_from(args.int(3)).unwrap_or(usize::MAX);
            replace(env, args.text(0), args.text(1), args.text(2), limit)
        },
    ),
    Function::new("replace", THREE_STRINGS, |env, args| {
        replace(env, args.text(2), args.text(0), args.text(1), usize::MAX)
    }),
    Function::new("Trim", TWO_STRINGS, |_, args| trim(args, 0, 1, true, true)),
    Function::new("TrimLeft", TWO_STRINGS, |_, args| trim(args, 0, 1, true, false)),
    Function::new("TrimRight", TWO_STRINGS, |_, args| trim(args, 0, 1, false, true)),
    Function::new("trimAll", TWO_STRINGS, |_, args| trim(args, 1, 0, true, true)),
    Function::new("TrimSpace", ONE_STRING, |_, args| trim_space(args)),
    Function::new("trim", ONE_STRING, |_, args| trim_space(args)),
    Function::new("TrimPrefix", TWO_STRINGS, |_, args| trim_prefix(args, 0, 1)),
    Function::new("trimPrefix", TWO_STRINGS, |_, args| trim_prefix(args, 1, 0)),
    Function::new("TrimSuffix", TWO_STRINGS, |_, args| trim_suffix(args, 0, 1)),
    Function::new("trimSuffix", TWO_STRINGS, |_, args| trim_suffix(args, 1, 0)),
    Function::new("trunc", COUNT_AND_STRING, |_, args| trunc(args)),
    Function::new("substr", &[ParameterType::Int, ParameterType::Int, ParameterType::Text], |_, args| {
        substr(args)
    }),
    Function::new("contains", TWO_STRINGS, |_, args| {
        Ok(Value::Bool(find(args.text(1), args.text(0)).is_some()))
    }),
    Function::new("hasPrefix", TWO_STRINGS, |_, args| {
        Ok(Value::Bool(args.text(1).starts_with(args.text(0))))
    }),
    Function::new("hasSuffix", TWO_STRINGS, |_, args| Ok(Value::Bool(args.text(1).ends_with(args.text(0))))),
    Function::new("repeat", COUNT_AND_STRING, |env, args| {
        let mut out = env.builder();
        let count = check_repeat_count(args.int(0))?;
        if !args.text(1).is_empty() {
            (0..count).try_for_each(|_| out.push(args.text(1)))?;
        }
        env.text_result(out.into_bytes())
    }),
    Function::new("indent", COUNT_AND_STRING, |env, args| indent(env, &args, b"")),
    Function::new("nindent", COUNT_AND_STRING, |env, args| indent(env, &args, b"\n")),
    Function::new("alignLeft", COUNT_AND_STRING, |env, args| align(env, args, false)),
    Function::new("alignRight", COUNT_AND_STRING, |env, args| align(env, args, true)),
    Function::new("b64enc", ONE_STRING, |env, args| env.text_result(STANDARD.encode(args.text(0)))),
    Function::new("b64dec", ONE_STRING, |env, args| match decode::base64_decode(args.text(0)) {
        Ok(text) => env.text_result(text),
        Err(offset) => env.text_result(format!("illegal base64 data at input byte {offset}")),
    }),
    Function::new("urlencode", ONE_STRING, |env, args| env.text_result(escape::escape_query(args.text(0)))),
    Function::new("urldecode", ONE_STRING, |env, args| {
        env.text_result(escape::unescape_query(args.text(0))?)
    }),
    Function::new("fromJson", ONE_STRING, |env, args| json::parse(args.text(0), &env.budget)),
    Function::variadic("default", &[ParameterType::Any], ParameterType::Any, |_, mut args| {
        let is_given = args.0.get(1).is_some_and(Value::is_true);
        Ok(args.take(usize::from(is_given)))
    }),
];

fn check_repeat_count(count: i64) -> Result<usize, String> {
    usize::try_from(count).map_err(|_| "strings: negative Repeat count".into())
}

/// Maps a character to a single uppercase character, as Go does. For example, `ß` stays unchanged.
fn to_upper_char(character: char) -> char {
    let mut mapped = character.to_uppercase();
    match (mapped.next(), mapped.next()) {
        (Some(only), None) => only,
        // For Greek letters with an iota subscript, Go uses the single-character title case form as the
        // uppercase.
        _ => match u32::from(character) {
            code @ 0x1f80..=0x1faf if code & 8 == 0 => char::from_u32(code + 8).unwrap_or(character),
            code @ (0x1fb3 | 0x1fc3 | 0x1ff3) => char::from_u32(code + 9).unwrap_or(character),
            _ => character,
        },
    }
}

fn upper(text: &[u8]) -> Vec<u8> {
    if text.is_ascii() {
        return text.to_ascii_uppercase();
    }
    to_str_lossy(text).chars().map(to_upper_char).collect::<String>().into_bytes()
}

fn lower(text: &[u8]) -> Vec<u8> {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let lower = |character: char| character.to_lowercase().next().unwrap_or(character);
    to_str_lossy(text).chars().map(lower).collect::<String>().into_bytes()
}

/// Converts the first letter of each word to title case. Digits and `_` are word characters.
fn title(text: &[u8]) -> Vec<u8> {
    let mut is_word_start = true;
    let to_title_char = |character: char| match character {
        'Ǆ' | 'ǅ' | 'ǆ' => 'ǅ',
        'Ǉ' | 'ǈ' | 'ǉ' => 'ǈ',
        'Ǌ' | 'ǋ' | 'ǌ' => 'ǋ',
        'Ǳ' | 'ǲ' | 'ǳ' => 'ǲ',
        _ => to_upper_char(character),
    };
    let text = to_str_lossy(text);
    let mapped = text.chars().map(|character| {
        let mapped = if is_word_start { to_title_char(character) } else { character };
        is_word_start = if character.is_ascii() {
            !character.is_ascii_alphanumeric() && character != '_'
        } else {
            character.is_whitespace()
        };
        mapped
    });
    mapped.collect::<String>().into_bytes()
}

fn find(text: &[u8], needle: &[u8]) -> Option<usize> {
    if let (Ok(text), Ok(needle)) = (std::str::from_utf8(text), std::str::from_utf8(needle)) {
        return text.find(needle);
    }
    if needle.is_empty() { Some(0) } else { text.windows(needle.len()).position(|window| window == needle) }
}

/// Replaces up to `limit` occurrences of `old`. An empty `old` matches before each character and at the end.
fn replace(env: &Env<'_>, text: &[u8], old: &[u8], new: &[u8], limit: usize) -> FunctionResult<'static> {
    let mut out = env.builder();
    let mut rest = text;
    for count in 0..limit {
        if old.is_empty() {
            let mut length = 0;
            if count > 0 {
                let Some(&first) = rest.first() else { break };
                // An invalid UTF-8 byte counts as one character.
                let size = [1, 2, 3, 4]
                    .into_iter()
                    .find(|&size| std::str::from_utf8(&rest[..size.min(rest.len())]).is_ok());
                length = if first < 0x80 { 1 } else { size.unwrap_or(1).min(rest.len()) };
            }
            out.push(&rest[..length])?;
            rest = &rest[length..];
        } else {
            let Some(offset) = find(rest, old) else { break };
            out.push(&rest[..offset])?;
            rest = &rest[offset + old.len()..];
        }
        out.push(new)?;
    }
    out.push(rest)?;
    env.text_result(out.into_bytes())
}

fn trim(
    mut args: FunctionArgs<'_>,
    text_index: usize,
    cutset_index: usize,
    left: bool,
    right: bool,
) -> FunctionResult<'_> {
    let text = args.take_text(text_index);
    let cutset = to_str_lossy(args.text(cutset_index)).into_owned();
    Ok(Value::Text(trim_by(text, left, right, |character| cutset.contains(character))))
}

fn trim_space(mut args: FunctionArgs<'_>) -> FunctionResult<'_> {
    let is_space = |character: char| character.is_whitespace();
    Ok(Value::Text(trim_by(args.take_text(0), true, true, is_space)))
}

fn trim_by(text: GoString<'_>, left: bool, right: bool, should_trim: impl Fn(char) -> bool) -> GoString<'_> {
    let (mut start, mut end) = (0, text.len());
    if let Ok(valid) = std::str::from_utf8(&text) {
        if left {
            start = end - valid.trim_start_matches(&should_trim).len();
        }
        if right {
            end = start + valid[start..].trim_end_matches(&should_trim).len();
        }
    } else {
        // An invalid UTF-8 byte counts as U+FFFD.
        let characters: Vec<(char, usize)> = text
            .utf8_chunks()
            .flat_map(|chunk| {
                let valid = chunk.valid().chars().map(|character| (character, character.len_utf8()));
                valid.chain(chunk.invalid().iter().map(|_| (char::REPLACEMENT_CHARACTER, 1)))
            })
            .collect();
        let size = |(character, size): &(char, usize)| should_trim(*character).then_some(*size);
        if left {
            start = characters.iter().map_while(size).sum();
        }
        if right && start < end {
            end -= characters.iter().rev().map_while(size).sum::<usize>();
        }
    }
    text.slice(start..end)
}

fn trim_prefix(mut args: FunctionArgs<'_>, text_index: usize, prefix_index: usize) -> FunctionResult<'_> {
    let text = args.take_text(text_index);
    let start = if text.starts_with(args.text(prefix_index)) { args.text(prefix_index).len() } else { 0 };
    let end = text.len();
    Ok(Value::Text(text.slice(start..end)))
}

fn trim_suffix(mut args: FunctionArgs<'_>, text_index: usize, suffix_index: usize) -> FunctionResult<'_> {
    let text = args.take_text(text_index);
    let dropped = if text.ends_with(args.text(suffix_index)) { args.text(suffix_index).len() } else { 0 };
    let end = text.len() - dropped;
    Ok(Value::Text(text.slice(0..end)))
}

/// Returns the first `count` bytes, or the last bytes if `count` is negative.
fn trunc(mut args: FunctionArgs<'_>) -> FunctionResult<'_> {
    let text = args.take_text(1);
    let count = args.int(0);
    let length = text.len();
    let size = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX).min(length);
    Ok(Value::Text(text.slice(if count < 0 { length - size..length } else { 0..size })))
}

fn substr(mut args: FunctionArgs<'_>) -> FunctionResult<'_> {
    let text = args.take_text(2);
    let (start, end) = (args.int(0), args.int(1));
    let length = text.len();
    let valid_offset = |offset: i64| usize::try_from(offset).ok().filter(|&offset| offset <= length);
    let (from, to) = match (valid_offset(start), valid_offset(end)) {
        (from, Some(to)) if start < 0 => (from.unwrap_or(0), to),
        (_, None) if start < 0 => {
            return Err(if end < 0 {
                format!("runtime error: slice bounds out of range [:{end}]")
            } else {
                format!("runtime error: slice bounds out of range [:{end}] with length {length}")
            });
        }
        (Some(from), to) => (from, to.unwrap_or(length)),
        (None, None) => return Err(format!("runtime error: slice bounds out of range [{start}:{length}]")),
        (None, Some(to)) => (usize::MAX, to),
    };
    if from > to {
        return Err(format!("runtime error: slice bounds out of range [{start}:{to}]"));
    }
    Ok(Value::Text(text.slice(from..to)))
}

fn indent(env: &Env<'_>, args: &FunctionArgs<'_>, prefix: &[u8]) -> FunctionResult<'static> {
    let mut out = env.builder();
    out.push(prefix)?;
    let spaces = check_repeat_count(args.int(0))?;
    for (index, line) in args.text(1).split(|&byte| byte == b'\n').enumerate() {
        if index > 0 {
            out.push(b"\n")?;
        }
        out.fill(b' ', spaces)?;
        out.push(line)?;
    }
    env.text_result(out.into_bytes())
}

/// Truncates or pads a string to a width in characters. Right alignment keeps the end of the string.
fn align<'a>(env: &Env<'a>, mut args: FunctionArgs<'a>, to_right: bool) -> FunctionResult<'a> {
    let text = args.take_text(1);
    let Ok(width) = usize::try_from(args.int(0)) else { return Ok(Value::Text(text)) };
    let decoded = to_str_lossy(&text);
    let length = decoded.chars().count();
    if length == width {
        return Ok(Value::Text(text));
    }
    if length > width {
        let cut = if to_right { length - width } else { width };
        let offset = decoded.char_indices().nth(cut).map_or(decoded.len(), |(offset, _)| offset);
        return env.text_result(if to_right { &decoded[offset..] } else { &decoded[..offset] });
    }
    let mut out = env.builder();
    if !to_right {
        out.push(decoded.as_bytes())?;
    }
    out.fill(b' ', width - length)?;
    if to_right {
        out.push(decoded.as_bytes())?;
    }
    env.text_result(out.into_bytes())
}
