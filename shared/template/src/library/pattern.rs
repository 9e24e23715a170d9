//! The regular expression functions `match` and `reReplaceAll`.

use std::borrow::Cow;

use regex_automata::meta::Regex;
use tricord_model::text::quote_bytes;

use crate::dialect::{Dialect, FunctionArgs, FunctionEnv, FunctionResult, ParameterType, TemplateFunction};
use crate::escape::can_backquote;
use crate::pattern::replace_all;
use crate::text::to_str_lossy;
use crate::value::Value;

/// If a compiled expression uses at most this much memory, matching it costs one byte of the work budget per
/// byte of text. Larger expressions cost more per byte.
const SMALL_REGEX_BYTES: usize = 128 << 10;

impl<D: Dialect> TemplateFunction<D> {
    /// `match` and `reReplaceAll`.
    pub const PATTERN_FUNCTIONS: &'static [Self] = &[
        Self::new("match", &[ParameterType::Regex, ParameterType::Text], |env, args| {
            let regex = prepare_regex(env, args.get(0), args.text(1).len())?;
            Ok(Value::Bool(regex.is_match(args.text(1))))
        }),
        Self::new(
            "reReplaceAll",
            &[ParameterType::Regex, ParameterType::Text, ParameterType::Text],
            replace::<D>,
        ),
    ];
}

/// Returns the compiled expression, and charges the budget for matching it against `length` bytes.
fn prepare_regex<'v, D: Dialect>(
    env: &FunctionEnv<'_, D>,
    pattern: &'v Value<'_>,
    length: usize,
) -> Result<Cow<'v, Regex>, String> {
    let regex = env.regex(pattern)?;
    let excess_bytes = regex.memory_usage().saturating_sub(SMALL_REGEX_BYTES);
    env.budget.spend(length.saturating_mul(1 + excess_bytes / 256))?;
    Ok(regex)
}

fn replace<'a, D: Dialect>(env: &FunctionEnv<'a, D>, args: FunctionArgs<'a>) -> FunctionResult<'a> {
    let (pattern, text) = (args.text(0), args.text(2));
    let regex = prepare_regex(env, args.get(0), text.len()).map_err(|reason| {
        let source = to_str_lossy(pattern);
        let quoted = if can_backquote(&source) { format!("`{source}`") } else { quote_bytes(pattern) };
        format!("regexp: Compile({quoted}): {reason}")
    })?;
    let replacement = to_str_lossy(args.text(1));
    env.text_result(replace_all(
        env.builder(),
        &regex,
        text,
        replacement.as_bytes(),
        true,
        Some(&env.budget),
    )?)
}
