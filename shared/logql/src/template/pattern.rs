//! Functions with regular expressions.

use std::sync::Arc;

use regex_automata::meta::Regex;
use regex_automata::util::captures::Captures;
use tricord_model::{compile_search, with_regex_budget};

use super::budget::{Builder, COMPILE};
use super::functions::{Args, Env, Function, Kind};
use super::value::{Value, characters};

const THREE: &[Kind] = &[Kind::Regex, Kind::Text, Kind::Text];

pub(super) static TABLE: &[Function] = &[
    Function::new("regexReplaceAll", THREE, |env, args| replace(env, &args, true)),
    Function::new("regexReplaceAllLiteral", THREE, |env, args| replace(env, &args, false)),
    Function::new("count", &[Kind::Regex, Kind::Text], |env, args| {
        let count = regex(env, &args)?.find_iter(args.text(1)).count();
        Ok(Value::Int(i64::try_from(count).unwrap_or(i64::MAX)))
    }),
];

/// Compiles an expression as Go's `regexp` does by default: `.` ends at a newline.
pub(super) fn compile(pattern: &[u8]) -> Result<Arc<Regex>, String> {
    // A pattern that is computed from a line has its own budget, because it is dropped after the call.
    let regex = with_regex_budget(|| compile_search(&characters(pattern)));
    regex.and_then(|regex| regex).map(Arc::new).map_err(|error| error.to_string())
}

fn regex(env: &Env<'_>, args: &Args<'_>) -> Result<Arc<Regex>, String> {
    if let Value::Regex(regex) = &args.0[0] {
        return Ok(Arc::clone(regex));
    }
    env.budget.spend(COMPILE)?;
    compile(args.text(0))
}

fn replace<'a>(env: &Env<'a>, args: &Args<'a>, expands: bool) -> Result<Value<'a>, String> {
    let regex = regex(env, args)?;
    let (text, replacement) = (args.text(1), args.text(2));
    let mut out = Builder::default();
    let mut copied = 0;
    if expands && replacement.contains(&b'$') {
        let replacement = characters(replacement);
        for captures in regex.captures_iter(text) {
            let Some(found) = captures.get_match() else { continue };
            out.push(&text[copied..found.start()])?;
            expand(&mut out, &replacement, text, &captures)?;
            copied = found.end();
        }
    } else {
        for found in regex.find_iter(text) {
            out.push(&text[copied..found.start()])?;
            out.push(replacement)?;
            copied = found.end();
        }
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
