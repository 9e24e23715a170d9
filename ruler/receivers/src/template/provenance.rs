//! Tracks which bytes of a string the template's author wrote.
//!
//! In `printf "<%s|Runbook>" .Annotations.runbook_url`, the brackets are markup and the URL is alert text. To
//! distinguish them, a string that contains both has a *shadow* of the same length, in which the author's bytes
//! are unchanged and every ASCII byte of alert text is replaced with a different one. The shadow of a
//! function's result is the result of calling the function with the shadows of its arguments. A string without
//! a shadow is escaped entirely, so losing track of a string can only break markup, never admit it.

use std::borrow::Cow;
use std::cell::RefCell;
use std::collections::HashMap;
use std::rc::Rc;

use tricord_template::dialect::{FunctionArgs, FunctionResult, NativeFunction};
use tricord_template::pattern::replace_matches;
use tricord_template::text::{GoString, to_str_lossy};
use tricord_template::value::Value;

use super::data::{self, STRINGS_TYPE};
use super::dialect::{AlertmanagerDialect, Env};
use super::escape::TextSegment;

/// A computed string and its shadow. Holding the string keeps its address from being reused.
struct ShadowEntry {
    _text: Rc<[u8]>,
    shadow: Rc<[u8]>,
}

/// The shadows of computed strings, by the address of the string.
#[derive(Default)]
pub(super) struct ShadowTable(RefCell<HashMap<*const u8, ShadowEntry>>);

impl ShadowTable {
    /// Records the shadow of a computed string. A shadow of a different length is ignored.
    pub(super) fn insert(&self, value: &Value<'_>, shadow: &[u8]) {
        if let Value::Text(GoString::Shared(text)) = value
            && text.len() == shadow.len()
        {
            let entry = ShadowEntry { _text: Rc::clone(text), shadow: shadow.into() };
            self.0.borrow_mut().insert(text.as_ptr(), entry);
        }
    }

    /// Returns whether a shadow was recorded for `value`.
    pub(super) fn contains(&self, value: &Value<'_>) -> bool {
        matches!(value, Value::Text(GoString::Shared(text)) if self.0.borrow().contains_key(&text.as_ptr()))
    }

    /// Returns the shadow of `value`, or `None` if the author wrote none of it.
    pub(super) fn get<'a>(&self, value: &Value<'a>) -> Option<GoString<'a>> {
        match value {
            // Only constants are borrowed: the notification's strings are reference-counted.
            Value::Text(text @ GoString::Borrowed(_)) | Value::Html(text) => Some(text.clone()),
            Value::Text(GoString::Shared(text)) => {
                self.0.borrow().get(&text.as_ptr()).map(|entry| GoString::Shared(Rc::clone(&entry.shadow)))
            }
            _ => None,
        }
    }
}

/// Copies a value for a list or map, so that a constant is still recognized as the author's text.
pub(super) fn to_element(env: &Env<'_>, value: &Value<'_>) -> Value<'static> {
    let element = value.to_static();
    if let Value::Text(GoString::Borrowed(constant)) = value
        && env.context.is_chat()
    {
        env.context.shadows.insert(&element, constant);
    }
    element
}

/// Calls a function. If the function copies its arguments into a string, records the shadow of that string.
pub(super) fn call<'a>(
    env: &Env<'a>,
    name: &str,
    function: NativeFunction<AlertmanagerDialect>,
    args: FunctionArgs<'a>,
) -> FunctionResult<'a> {
    let shadows = &env.context.shadows;
    let has_markup = args.0.iter().any(|argument| shadows.get(argument).is_some());
    let shadow = match name {
        "html" => {
            let result = function(env, args)?;
            // The ampersands start entities, which must not be escaped again.
            let shadow = result.bytes().iter().map(|&byte| if byte == b'&' { byte } else { mask(byte) });
            shadows.insert(&result, &shadow.collect::<Vec<_>>());
            return Ok(result);
        }
        "reReplaceAll" if has_markup => replace_in_shadow(env, &args),
        "print" | "printf" | "println" | "join" | "Join" | "toUpper" | "toLower" | "title" | "trimSpace"
            if has_markup =>
        {
            let shadow_args =
                args.0.iter().map(|argument| to_shadow(env, argument)).collect::<Result<_, _>>()?;
            function(env, FunctionArgs(shadow_args))
        }
        _ => return function(env, args),
    };
    let result = function(env, args)?;
    if let Ok(shadow) = shadow {
        shadows.insert(&result, shadow.bytes());
    }
    Ok(result)
}

/// Returns the shadow of the result of `reReplaceAll`, whose pattern must be matched against the real text.
fn replace_in_shadow<'a>(env: &Env<'a>, args: &FunctionArgs<'a>) -> FunctionResult<'a> {
    let (replacement, shadow) = (to_shadow(env, args.get(1))?, to_shadow(env, args.get(2))?);
    let regex = env.regex(args.get(0))?;
    env.text_result(replace_matches(
        env.builder(),
        &regex,
        args.text(2),
        shadow.bytes(),
        replacement.bytes(),
        true,
        Some(&env.budget),
    )?)
}

/// Returns the argument that replaces `value` when a function computes a shadow.
fn to_shadow<'a>(env: &Env<'_>, value: &Value<'a>) -> FunctionResult<'a> {
    if let Some(shadow) = env.context.shadows.get(value) {
        return Ok(Value::Text(shadow));
    }
    match value {
        Value::List(list) if value.type_name() == STRINGS_TYPE => {
            let items = list.items().iter().map(|item| to_shadow(env, item)).collect::<Result<_, _>>()?;
            Ok(Value::list(STRINGS_TYPE, items))
        }
        Value::Missing | Value::Nil | Value::Bool(_) | Value::Int(..) | Value::Float(_) => Ok(value.clone()),
        _ => env.text_result(data::to_bytes(env, value)?.into_iter().map(mask).collect::<Vec<_>>()),
    }
}

/// Returns a byte that differs from an ASCII `byte` even after case conversion. Whitespace stays whitespace,
/// so that `trimSpace` removes the same bytes from a string and its shadow.
fn mask(byte: u8) -> u8 {
    match byte {
        0x80.. => byte,
        b' ' => b'\t',
        b'\t'..=b'\r' => b' ',
        b'x' | b'X' => b'y',
        _ => b'x',
    }
}

/// Splits `text` into the author's markup and the text to escape. Non-ASCII characters are never markup.
pub(super) fn segments<'a>(text: &'a [u8], shadow: &'a [u8]) -> impl Iterator<Item = TextSegment<'a>> {
    let is_markup = |index: usize| text[index].is_ascii() && shadow.get(index) == Some(&text[index]);
    let mut start = 0;
    std::iter::from_fn(move || {
        let is_first_markup = (start < text.len()).then(|| is_markup(start))?;
        let end =
            (start..text.len()).find(|&index| is_markup(index) != is_first_markup).unwrap_or(text.len());
        let text: Cow<'a, str> = to_str_lossy(&text[std::mem::replace(&mut start, end)..end]);
        Some(TextSegment { text, is_markup: is_first_markup })
    })
}
