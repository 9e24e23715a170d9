//! Loki's string functions.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tricord_template::dialect::{Args, FunctionResult, Kind};
use tricord_template::escape;
use tricord_template::text::{Text, characters};
use tricord_template::value::Value;

use super::{Env, Function, decode, json};

const ONE: &[Kind] = &[Kind::Text];
const TWO: &[Kind] = &[Kind::Text; 2];
const THREE: &[Kind] = &[Kind::Text; 3];
const COUNTED: &[Kind] = &[Kind::Int, Kind::Text];

pub(super) static TABLE: &[Function] = &[
    Function::new("__line__", &[], |env, _| Ok(Value::text(env.context.line()))),
    Function::new("ToLower", ONE, |env, args| env.text(lower(args.text(0)))),
    Function::new("lower", ONE, |env, args| env.text(lower(args.text(0)))),
    Function::new("ToUpper", ONE, |env, args| env.text(upper(args.text(0)))),
    Function::new("upper", ONE, |env, args| env.text(upper(args.text(0)))),
    Function::new("title", ONE, |env, args| env.text(title(args.text(0)))),
    Function::new("Replace", &[Kind::Text, Kind::Text, Kind::Text, Kind::Int], |env, args| {
        let limit = usize::try_from(args.int(3)).unwrap_or(usize::MAX);
        replace(env, args.text(0), args.text(1), args.text(2), limit)
    }),
    Function::new("replace", THREE, |env, args| {
        replace(env, args.text(2), args.text(0), args.text(1), usize::MAX)
    }),
    Function::new("Trim", TWO, |_, args| trim(args, 0, 1, true, true)),
    Function::new("TrimLeft", TWO, |_, args| trim(args, 0, 1, true, false)),
    Function::new("TrimRight", TWO, |_, args| trim(args, 0, 1, false, true)),
    Function::new("trimAll", TWO, |_, args| trim(args, 1, 0, true, true)),
    Function::new("TrimSpace", ONE, |_, args| trim_space(args)),
    Function::new("trim", ONE, |_, args| trim_space(args)),
    Function::new("TrimPrefix", TWO, |_, args| trim_prefix(args, 0, 1)),
    Function::new("trimPrefix", TWO, |_, args| trim_prefix(args, 1, 0)),
    Function::new("TrimSuffix", TWO, |_, args| trim_suffix(args, 0, 1)),
    Function::new("trimSuffix", TWO, |_, args| trim_suffix(args, 1, 0)),
    Function::new("trunc", COUNTED, |_, args| trunc(args)),
    Function::new("substr", &[Kind::Int, Kind::Int, Kind::Text], |_, args| substr(args)),
    Function::new("contains", TWO, |_, args| Ok(Value::Bool(find(args.text(1), args.text(0)).is_some()))),
    Function::new("hasPrefix", TWO, |_, args| Ok(Value::Bool(args.text(1).starts_with(args.text(0))))),
    Function::new("hasSuffix", TWO, |_, args| Ok(Value::Bool(args.text(1).ends_with(args.text(0))))),
    Function::new("repeat", COUNTED, |env, args| {
        let mut out = env.builder();
        let count = not_negative(args.int(0))?;
        if !args.text(1).is_empty() {
            (0..count).try_for_each(|_| out.push(args.text(1)))?;
        }
        env.text(out.into_bytes())
    }),
    Function::new("indent", COUNTED, |env, args| indent(env, &args, b"")),
    Function::new("nindent", COUNTED, |env, args| indent(env, &args, b"\n")),
    Function::new("alignLeft", COUNTED, |env, args| align(env, args, false)),
    Function::new("alignRight", COUNTED, |env, args| align(env, args, true)),
    Function::new("b64enc", ONE, |env, args| env.text(STANDARD.encode(args.text(0)))),
    Function::new("b64dec", ONE, |env, args| match decode::from_base64(args.text(0)) {
        Ok(text) => env.text(text),
        Err(at) => env.text(format!("illegal base64 data at input byte {at}")),
    }),
    Function::new("urlencode", ONE, |env, args| env.text(escape::url(args.text(0)))),
    Function::new("urldecode", ONE, |env, args| env.text(decode::from_url(args.text(0))?)),
    Function::new("fromJson", ONE, |env, args| json::parse(args.text(0), &env.budget)),
    Function::variadic("default", &[Kind::Any], Kind::Any, |_, mut args| {
        let is_given = args.0.get(1).is_some_and(Value::is_true);
        Ok(args.take(usize::from(is_given)))
    }),
];

fn not_negative(count: i64) -> Result<usize, String> {
    usize::try_from(count).map_err(|_| "strings: negative Repeat count".into())
}

/// Maps a character to a single uppercase character, as Go does. For example, `ß` stays unchanged.
fn upper_character(character: char) -> char {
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
    characters(text).chars().map(upper_character).collect::<String>().into_bytes()
}

fn lower(text: &[u8]) -> Vec<u8> {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let lower = |character: char| character.to_lowercase().next().unwrap_or(character);
    characters(text).chars().map(lower).collect::<String>().into_bytes()
}

/// Converts the first letter of each word to title case. Digits and `_` are word characters.
fn title(text: &[u8]) -> Vec<u8> {
    let mut begins = true;
    let in_title = |character: char| match character {
        'Ǆ' | 'ǅ' | 'ǆ' => 'ǅ',
        'Ǉ' | 'ǈ' | 'ǉ' => 'ǈ',
        'Ǌ' | 'ǋ' | 'ǌ' => 'ǋ',
        'Ǳ' | 'ǲ' | 'ǳ' => 'ǲ',
        _ => upper_character(character),
    };
    let text = characters(text);
    let mapped = text.chars().map(|character| {
        let mapped = if begins { in_title(character) } else { character };
        begins = if character.is_ascii() {
            !character.is_ascii_alphanumeric() && character != '_'
        } else {
            character.is_whitespace()
        };
        mapped
    });
    mapped.collect::<String>().into_bytes()
}

fn find(text: &[u8], wanted: &[u8]) -> Option<usize> {
    if let (Ok(text), Ok(wanted)) = (std::str::from_utf8(text), std::str::from_utf8(wanted)) {
        return text.find(wanted);
    }
    if wanted.is_empty() { Some(0) } else { text.windows(wanted.len()).position(|window| window == wanted) }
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
            let Some(at) = find(rest, old) else { break };
            out.push(&rest[..at])?;
            rest = &rest[at + old.len()..];
        }
        out.push(new)?;
    }
    out.push(rest)?;
    env.text(out.into_bytes())
}

fn trim(mut args: Args<'_>, of: usize, set: usize, left: bool, right: bool) -> FunctionResult<'_> {
    let text = args.take_text(of);
    let set = characters(args.text(set)).into_owned();
    Ok(Value::Text(trim_by(text, left, right, |character| set.contains(character))))
}

fn trim_space(mut args: Args<'_>) -> FunctionResult<'_> {
    let is_space = |character: char| character.is_whitespace();
    Ok(Value::Text(trim_by(args.take_text(0), true, true, is_space)))
}

fn trim_by(text: Text<'_>, left: bool, right: bool, drops: impl Fn(char) -> bool) -> Text<'_> {
    let (mut start, mut end) = (0, text.len());
    if let Ok(valid) = std::str::from_utf8(&text) {
        if left {
            start = end - valid.trim_start_matches(&drops).len();
        }
        if right {
            end = start + valid[start..].trim_end_matches(&drops).len();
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
        let size = |(character, size): &(char, usize)| drops(*character).then_some(*size);
        if left {
            start = characters.iter().map_while(size).sum();
        }
        if right && start < end {
            end -= characters.iter().rev().map_while(size).sum::<usize>();
        }
    }
    text.slice(start..end)
}

fn trim_prefix(mut args: Args<'_>, of: usize, prefix: usize) -> FunctionResult<'_> {
    let text = args.take_text(of);
    let start = if text.starts_with(args.text(prefix)) { args.text(prefix).len() } else { 0 };
    let end = text.len();
    Ok(Value::Text(text.slice(start..end)))
}

fn trim_suffix(mut args: Args<'_>, of: usize, suffix: usize) -> FunctionResult<'_> {
    let text = args.take_text(of);
    let dropped = if text.ends_with(args.text(suffix)) { args.text(suffix).len() } else { 0 };
    let end = text.len() - dropped;
    Ok(Value::Text(text.slice(0..end)))
}

/// Returns the first `count` bytes, or the last bytes if `count` is negative.
fn trunc(mut args: Args<'_>) -> FunctionResult<'_> {
    let text = args.take_text(1);
    let count = args.int(0);
    let length = text.len();
    let size = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX).min(length);
    Ok(Value::Text(text.slice(if count < 0 { length - size..length } else { 0..size })))
}

fn substr(mut args: Args<'_>) -> FunctionResult<'_> {
    let text = args.take_text(2);
    let (start, end) = (args.int(0), args.int(1));
    let length = text.len();
    let bound = |at: i64| usize::try_from(at).ok().filter(|&at| at <= length);
    let (from, to) = match (bound(start), bound(end)) {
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

fn indent(env: &Env<'_>, args: &Args<'_>, prefix: &[u8]) -> FunctionResult<'static> {
    let mut out = env.builder();
    out.push(prefix)?;
    let spaces = not_negative(args.int(0))?;
    for (index, line) in args.text(1).split(|&byte| byte == b'\n').enumerate() {
        if index > 0 {
            out.push(b"\n")?;
        }
        out.fill(b' ', spaces)?;
        out.push(line)?;
    }
    env.text(out.into_bytes())
}

/// Truncates or pads a string to a width in characters. Right alignment keeps the end of the string.
fn align<'a>(env: &Env<'a>, mut args: Args<'a>, to_right: bool) -> FunctionResult<'a> {
    let text = args.take_text(1);
    let Ok(wanted) = usize::try_from(args.int(0)) else { return Ok(Value::Text(text)) };
    let shown = characters(&text);
    let length = shown.chars().count();
    if length == wanted {
        return Ok(Value::Text(text));
    }
    if length > wanted {
        let cut = if to_right { length - wanted } else { wanted };
        let at = shown.char_indices().nth(cut).map_or(shown.len(), |(at, _)| at);
        return env.text(if to_right { &shown[at..] } else { &shown[..at] });
    }
    let mut out = env.builder();
    if !to_right {
        out.push(shown.as_bytes())?;
    }
    out.fill(b' ', wanted - length)?;
    if to_right {
        out.push(shown.as_bytes())?;
    }
    env.text(out.into_bytes())
}
