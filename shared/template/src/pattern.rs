//! Functions with regular expressions.

use std::borrow::Cow;

use regex_automata::meta::Regex;
use regex_automata::util::captures::Captures;
use tricord_model::compile_search;

use crate::budget::{Builder, COMPILE};
use crate::escape::{may_be_raw, quote};
use crate::functions::{Args, Env, Function, Kind};
use crate::value::{Datum, characters};

/// Expressions up to this size take no time worth counting.
const SMALL: usize = 128 << 10;

pub(crate) static TABLE: &[Function] = &[
    Function::new("match", &[Kind::Text, Kind::Text], |env, args| {
        let regex = regex(env, args.text(0), args.text(1).len())?;
        Ok(Datum::Bool(regex.is_match(args.text(1))))
    }),
    Function::new("reReplaceAll", &[Kind::Text, Kind::Text, Kind::Text], replace),
];

/// Compiles an expression as Go's `regexp` does by default: `.` ends at a newline.
pub(crate) fn compile(pattern: &[u8]) -> Result<Regex, String> {
    compile_search(&characters(pattern)).map_err(|error| error.to_string())
}

/// The expression, compiled. The price is for a text of this length: with large expressions long ones take much time.
fn regex<'e>(env: &'e Env<'_>, pattern: &[u8], length: usize) -> Result<Cow<'e, Regex>, String> {
    let regex = match env.patterns.get(pattern) {
        Some(regex) => Cow::Borrowed(regex),
        None => {
            env.budget.spend(COMPILE)?;
            Cow::Owned(compile(pattern)?)
        }
    };
    let size = regex.memory_usage().saturating_sub(SMALL);
    env.budget.spend(length.saturating_mul(1 + size / 256))?;
    Ok(regex)
}

fn replace(env: &Env<'_>, args: &Args) -> Result<Datum, String> {
    let (pattern, text) = (args.text(0), args.text(2));
    let regex = regex(env, pattern, text.len()).map_err(|reason| {
        let written = characters(pattern);
        let written = if may_be_raw(&written) { format!("`{written}`") } else { quote(pattern, '"', false) };
        format!("regexp: Compile({written}): {reason}")
    })?;
    let replacement = characters(args.text(1));
    let mut out = Builder::default();
    let mut copied = 0;
    for captures in regex.captures_iter(text) {
        let Some(found) = captures.get_match() else { continue };
        out.push(&text[copied..found.start()])?;
        expand(&mut out, &replacement, text, &captures)?;
        copied = found.end();
    }
    out.push(&text[copied..])?;
    env.text(out.0)
}

/// Puts groups in the place of `$1`, `${1}`, `$name`. A name is as long as it can be: `$1x` is the group `1x`.
fn expand(out: &mut Builder, replacement: &str, text: &[u8], captures: &Captures) -> Result<(), String> {
    let mut rest = replacement;
    while let Some(at) = rest.find('$') {
        out.push(&rest.as_bytes()[..at])?;
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            out.push(b"$")?;
            rest = after;
            continue;
        }
        let inner = rest.strip_prefix('{').unwrap_or(rest);
        let is_word = |character: char| character == '_' || character.is_alphanumeric();
        let length = inner.find(|character| !is_word(character)).unwrap_or(inner.len());
        let (name, after) = inner.split_at(length);
        let after = if inner.len() == rest.len() { Some(after) } else { after.strip_prefix('}') };
        let (false, Some(after)) = (name.is_empty(), after) else {
            out.push(b"$")?;
            continue;
        };
        rest = after;
        let group = match name.parse::<usize>() {
            Ok(number) => captures.get_group(number),
            Err(_) => captures.get_group_by_name(name),
        };
        if let Some(span) = group {
            out.push(&text[span.range()])?;
        }
    }
    out.push(rest.as_bytes())
}
