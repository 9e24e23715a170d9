//! The regular expression functions `match` and `reReplaceAll`.

use std::borrow::Cow;

use regex_automata::meta::Regex;

use super::{Env, Function};
use crate::dialect::{Args, FunctionResult, Kind};
use crate::escape::{may_be_raw, quote};
use crate::pattern::replace_all;
use crate::text::characters;
use crate::value::Value;

/// For a compiled expression up to this size, a match is charged only the length of the text. Larger
/// expressions cost more per byte.
const SMALL_REGEX_BYTES: usize = 128 << 10;

pub(super) static TABLE: &[Function] = &[
    Function::new("match", &[Kind::Regex, Kind::Text], |env, args| {
        let regex = regex(env, args.get(0), args.text(1).len())?;
        Ok(Value::Bool(regex.is_match(args.text(1))))
    }),
    Function::new("reReplaceAll", &[Kind::Regex, Kind::Text, Kind::Text], replace),
];

/// Returns the compiled expression, and charges the budget for matching it against `length` bytes.
fn regex<'v>(env: &Env<'_>, pattern: &'v Value<'_>, length: usize) -> Result<Cow<'v, Regex>, String> {
    let regex = env.regex(pattern)?;
    let size = regex.memory_usage().saturating_sub(SMALL_REGEX_BYTES);
    env.budget.spend(length.saturating_mul(1 + size / 256))?;
    Ok(regex)
}

fn replace<'a>(env: &Env<'a>, args: Args<'a>) -> FunctionResult<'a> {
    let (pattern, text) = (args.text(0), args.text(2));
    let regex = regex(env, args.get(0), text.len()).map_err(|reason| {
        let written = characters(pattern);
        let written = if may_be_raw(&written) { format!("`{written}`") } else { quote(pattern, '"', false) };
        format!("regexp: Compile({written}): {reason}")
    })?;
    let replacement = characters(args.text(1));
    env.text(replace_all(env.builder(), &regex, text, replacement.as_bytes(), true)?)
}
