//! Regular expressions and the other pattern languages. A search takes linear time, but finding all matches can take
//! quadratic time. If the query ends, searches find nothing, and the caller fails.

mod translate;

use std::borrow::Cow;
use std::cell::RefCell;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use datafusion::arrow::array::{AsArray, BooleanArray};
use datafusion::common::{Result, exec_datafusion_err, exec_err};
use datafusion::logical_expr::ColumnarValue;
use regex_automata::meta::Regex;
use regex_automata::{Anchored, Input as Search, MatchKind};
use tricord_model::{allocation, should_search};

use super::array::bounded_list;
use super::{CallContext, Output, Overload};
use crate::memory::{charge, check_abandoned};
use crate::result_size::check_value_size;
use translate::{like_pattern, similar_pattern, translate};

const MAX_COMPILED_BYTES: usize = 10 << 20;
const MAX_PATTERN_BYTES: usize = 256 << 10;
/// The memory that parsing needs for each byte of a pattern, and for each class such as `\w`.
const PARSED_BYTES_PER_BYTE: usize = 256;
const PARSED_BYTES_PER_CLASS: usize = 8 << 10;
const MAX_RECENT_PATTERNS: usize = 4;
const MAX_RECENT_PATTERN_BYTES: usize = 256 << 10;

thread_local! {
    /// The patterns that this thread compiled last, because compiling one takes longer than matching a small block.
    static RECENT_PATTERNS: RefCell<Vec<(String, Rc<Pattern>)>> = const { RefCell::new(Vec::new()) };
}

pub(super) const FUNCTIONS: &[Overload] = crate::overloads! {
    "like_escape"(pattern: Text, escape: Text) -> Text = like_pattern(pattern, escape)?;
    "similar_to_escape"(pattern: Text, escape: Text) -> Text = similar_pattern(pattern, escape)?;

    "regexp_like"[c](text: Text, pattern: Text) -> Bool = compile(c, pattern, "")?.is_match(text),
        batch = match_constant;
    "regexp_like"[c](text: Text, pattern: Text, flags: Text) -> Bool
        = compile(c, pattern, flags)?.is_match(text), batch = match_constant;
    "substring_from"[c](text: Text, pattern: Text) -> Text = compile(c, pattern, "")?.substring(text);
    "substring_from"(text: Text, start: Int8) -> Text
        = byte_offset(text, start.max(1))?.and_then(|offset| text.get(offset..)).unwrap_or_default();

    "regexp_match"[c](text: Text, pattern: Text) -> TextArray
        = compile(c, pattern, "")?.group_lists(text).next();
    "regexp_match"[c](text: Text, pattern: Text, flags: Text) -> TextArray
        = compile(c, pattern, flags)?.group_lists(text).next();
    "regexp_match_list"[c](text: Text, pattern: Text) -> TextArrays = match_list(c, text, pattern, "")?;
    "regexp_match_list"[c](text: Text, pattern: Text, flags: Text) -> TextArrays
        = match_list(c, text, pattern, flags)?;
    "regexp_split_to_array"[c](text: Text, pattern: Text) -> TextArray = compile(c, pattern, "")?.split(text)?;
    "regexp_split_to_array"[c](text: Text, pattern: Text, flags: Text) -> TextArray
        = compile(c, pattern, flags)?.split(text)?;
    "regexp_replace"[c](text: Text, pattern: Text, replacement: Text) -> Text
        = replace(c, text, pattern, replacement, "")?;
    "regexp_replace"[c](text: Text, pattern: Text, replacement: Text, flags: Text) -> Text
        = replace(c, text, pattern, replacement, flags)?;

    "regexp_count"[c](text: Text, pattern: Text) -> Int8 = compile(c, pattern, "")?.count(text, 1)?;
    "regexp_count"[c](text: Text, pattern: Text, start: Int8) -> Int8
        = compile(c, pattern, "")?.count(text, start)?;
    "regexp_count"[c](text: Text, pattern: Text, start: Int8, flags: Text) -> Int8
        = compile(c, pattern, flags)?.count(text, start)?;

    "regexp_substr"[c](text: Text, pattern: Text) -> Text = compile(c, pattern, "")?.nth_text(text, 1, 1, 0)?;
    "regexp_substr"[c](text: Text, pattern: Text, start: Int8) -> Text
        = compile(c, pattern, "")?.nth_text(text, start, 1, 0)?;
    "regexp_substr"[c](text: Text, pattern: Text, start: Int8, n: Int8) -> Text
        = compile(c, pattern, "")?.nth_text(text, start, n, 0)?;
    "regexp_substr"[c](text: Text, pattern: Text, start: Int8, n: Int8, flags: Text) -> Text
        = compile(c, pattern, flags)?.nth_text(text, start, n, 0)?;
    "regexp_substr"[c](text: Text, pattern: Text, start: Int8, n: Int8, flags: Text, group: Int8) -> Text
        = compile(c, pattern, flags)?.nth_text(text, start, n, group)?;

    "regexp_instr"[c](text: Text, pattern: Text) -> Int8 = compile(c, pattern, "")?.position(text, 1, 1, 0)?;
    "regexp_instr"[c](text: Text, pattern: Text, start: Int8) -> Int8
        = compile(c, pattern, "")?.position(text, start, 1, 0)?;
    "regexp_instr"[c](text: Text, pattern: Text, start: Int8, n: Int8) -> Int8
        = compile(c, pattern, "")?.position(text, start, n, 0)?;
    "regexp_instr"[c](text: Text, pattern: Text, start: Int8, n: Int8, flags: Text) -> Int8
        = compile(c, pattern, flags)?.position(text, start, n, 0)?;
    "regexp_instr"[c](text: Text, pattern: Text, start: Int8, n: Int8, flags: Text, group: Int8) -> Int8
        = compile(c, pattern, flags)?.position(text, start, n, group)?;
};

/// A compiled regular expression.
struct Pattern {
    /// Finds the leftmost match, and prefers the first of several alternatives.
    first: Regex,
    /// Finds the longest match at a given position, if that can be another one.
    longest: Option<Regex>,
}

fn compile(context: &CallContext<'_>, pattern: &str, flags: &str) -> Result<Rc<Pattern>> {
    let key = if flags.is_empty() { Cow::Borrowed(pattern) } else { format!("{flags}\0{pattern}").into() };
    let compiled = context.parse_once(&key, |_| {
        let recent =
            RECENT_PATTERNS.with_borrow(|recent| recent.iter().find(|entry| entry.0 == key).cloned());
        if let Some((_, compiled)) = recent {
            return Ok(compiled);
        }

        let compiled = Rc::new(Pattern::new(pattern, flags)?);
        if compiled.first.memory_usage() <= MAX_RECENT_PATTERN_BYTES {
            RECENT_PATTERNS.with_borrow_mut(|recent| {
                recent.truncate(MAX_RECENT_PATTERNS - 1);
                recent.insert(0, (key.to_string(), Rc::clone(&compiled)));
            });
        }
        Ok(compiled)
    })?;
    Ok(Rc::clone(&compiled))
}

impl Pattern {
    fn new(pattern: &str, flags: &str) -> Result<Self> {
        if pattern.len() + flags.len() > MAX_PATTERN_BYTES {
            return exec_err!("the regular expression is too long: the limit is {MAX_PATTERN_BYTES} bytes");
        }
        let translated = translate(pattern, flags)?;
        let classes = translated.split('\\').filter(|rest| rest.starts_with(['w', 'W', 'p', 'P'])).count();
        charge((translated.len() * PARSED_BYTES_PER_BYTE + classes * PARSED_BYTES_PER_CLASS) as f64)?;

        let is_lazy = ["*?", "+?", "??", "}?"].iter().any(|quantifier| translated.contains(quantifier));
        let prefers_longest = translated.contains('|') && !is_lazy;

        let first = build(&translated, MatchKind::LeftmostFirst)?;
        let longest = prefers_longest.then(|| build(&translated, MatchKind::All)).transpose()?;
        Ok(Self { first, longest })
    }
}

fn build(translated: &str, kind: MatchKind) -> Result<Regex> {
    let config = Regex::config().nfa_size_limit(Some(MAX_COMPILED_BYTES)).match_kind(kind);
    let regex = Regex::builder().configure(config).build(translated).map_err(|error| {
        let reason = match error.syntax_error() {
            Some(regex_syntax::Error::Parse(error)) => error.kind().to_string(),
            Some(regex_syntax::Error::Translate(error)) => error.kind().to_string(),
            _ => format!("it compiles to more than {MAX_COMPILED_BYTES} bytes"),
        };
        exec_datafusion_err!("invalid regular expression: {reason}")
    })?;

    charge(regex.memory_usage() as f64)?;
    Ok(regex)
}

/// Evaluates `regexp_like` for a constant pattern.
fn match_constant(arguments: &[ColumnarValue], context: &CallContext<'_>) -> Result<Option<ColumnarValue>> {
    let constant = |index: usize| match arguments.get(index) {
        Some(ColumnarValue::Scalar(value)) => value.try_as_str().flatten(),
        Some(ColumnarValue::Array(_)) => None,
        None => Some(""),
    };
    let (Some(ColumnarValue::Array(texts)), Some(pattern), Some(flags)) =
        (arguments.first(), constant(1), constant(2))
    else {
        return Ok(None);
    };
    let Some(texts) = texts.as_string_view_opt() else { return Ok(None) };

    let pattern = compile(context, pattern, flags)?;
    let matches = BooleanArray::from_unary(texts, |text| pattern.is_match(text));
    check_abandoned()?;
    Ok(Some(ColumnarValue::Array(Arc::new(matches))))
}

/// Returns the offset of the character at `position`, which counts from 1 and may be the end of the text.
fn byte_offset(text: &str, position: i64) -> Result<Option<usize>> {
    let mut offsets = text.char_indices().map(|(offset, _)| offset).chain([text.len()]);
    Ok(offsets.nth(index_from_one(position)?))
}

fn index_from_one(number: i64) -> Result<usize> {
    let index = usize::try_from(number.saturating_sub(1));
    index.map_err(|_| exec_datafusion_err!("a position or match number must be positive, but is {number}"))
}

impl Pattern {
    fn is_match(&self, text: &str) -> bool {
        should_search(&self.first, text.as_bytes()) && self.first.is_match(text)
    }

    /// Returns the matches from the byte offset `position` on. An empty match may directly follow another match.
    fn matches(&self, text: &str, mut position: Option<usize>) -> impl Iterator<Item = Range<usize>> {
        position = position.filter(|_| should_search(&self.first, text.as_bytes()));

        std::iter::from_fn(move || {
            let start = position.filter(|_| !allocation::is_abandoned())?;
            let mut found = self.first.find(Search::new(text).range(start..))?;
            if let Some(longest) = &self.longest {
                found = longest.find(Search::new(text).range(found.start()..).anchored(Anchored::Yes))?;
            }

            position = if found.is_empty() {
                text.get(found.end()..)?.chars().next().map(|next| found.end() + next.len_utf8())
            } else {
                Some(found.end())
            };
            Some(found.range())
        })
    }

    /// Returns the groups of a match. Group 0 is the match itself.
    fn groups(&self, text: &str, found: Range<usize>) -> Vec<Option<Range<usize>>> {
        let regex = self.longest.as_ref().unwrap_or(&self.first);
        let mut captures = regex.create_captures();
        regex.captures(Search::new(text).range(found).anchored(Anchored::Yes), &mut captures);
        captures.iter().map(|span| Some(span?.range())).collect()
    }

    /// Returns the number of the first group in parentheses, or 0 if there is none.
    fn first_group(&self) -> usize {
        usize::from(self.first.captures_len() > 1)
    }

    fn substring<'a>(&self, text: &'a str) -> Option<&'a str> {
        let found = self.matches(text, Some(0)).next()?;
        text.get(self.groups(text, found).into_iter().nth(self.first_group())??)
    }

    fn group_lists<'a>(&self, text: &'a str) -> impl Iterator<Item = Output<'a>> {
        self.matches(text, Some(0)).map(move |found| {
            let groups = self.groups(text, found).into_iter().skip(self.first_group());
            groups.map(|group| text.get(group?)).collect::<Output<'a>>()
        })
    }

    fn split<'a>(&self, text: &'a str) -> Result<Output<'a>> {
        let mut start = 0;
        let separators = self.matches(text, Some(0)).filter(|found| found.start < text.len());
        let parts = separators.map(Some).chain([None]).filter_map(|separator| match separator {
            Some(found) if found.end == start => None,
            Some(found) => text.get(std::mem::replace(&mut start, found.end)..found.start),
            None => text.get(start..),
        });
        bounded_list("regexp_split_to_array()", parts)
    }

    fn count(&self, text: &str, start: i64) -> Result<i64> {
        Ok(self.matches(text, byte_offset(text, start)?).count() as i64)
    }

    /// Returns a group of the `n`th match from the character `start` on.
    fn nth_group(&self, text: &str, start: i64, n: i64, group: i64) -> Result<Option<Range<usize>>> {
        let Ok(group) = usize::try_from(group) else { return exec_err!("invalid group number {group}") };
        let group = if group == 1 { self.first_group() } else { group };

        let found = self.matches(text, byte_offset(text, start)?).nth(index_from_one(n)?);
        Ok(found.and_then(|found| self.groups(text, found).into_iter().nth(group).flatten()))
    }

    fn nth_text<'a>(&self, text: &'a str, start: i64, n: i64, group: i64) -> Result<Option<&'a str>> {
        Ok(self.nth_group(text, start, n, group)?.and_then(|found| text.get(found)))
    }

    fn position(&self, text: &str, start: i64, n: i64, group: i64) -> Result<i64> {
        let before = self.nth_group(text, start, n, group)?.and_then(|found| text.get(..found.start));
        Ok(before.map_or(0, |before| before.chars().count() as i64 + 1))
    }
}

/// Compiles a pattern whose flags may contain `g`. Also returns the maximum number of matches.
fn compile_global(context: &CallContext<'_>, pattern: &str, flags: &str) -> Result<(Rc<Pattern>, usize)> {
    let limit = if flags.contains('g') { usize::MAX } else { 1 };
    Ok((compile(context, pattern, &flags.replace('g', ""))?, limit))
}

fn match_list<'a>(
    context: &CallContext<'_>,
    text: &'a str,
    pattern: &str,
    flags: &str,
) -> Result<Output<'a>> {
    let (pattern, limit) = compile_global(context, pattern, flags)?;
    bounded_list("regexp_matches()", pattern.group_lists(text).take(limit))
}

fn replace(
    context: &CallContext<'_>,
    text: &str,
    pattern: &str,
    replacement: &str,
    flags: &str,
) -> Result<String> {
    let (pattern, limit) = compile_global(context, pattern, flags)?;
    let has_escapes = replacement.contains('\\');

    let mut result = String::new();
    let mut copied = 0;
    for found in pattern.matches(text, Some(0)).take(limit) {
        result.extend(text.get(copied..found.start));
        copied = found.end;
        if has_escapes {
            expand(replacement, text, &pattern.groups(text, found), &mut result)
        } else {
            result.push_str(replacement)
        }
        check_value_size("regexp_replace()", result.len() as f64, false)?;
    }

    result.extend(text.get(copied..));
    Ok(result)
}

/// Appends a replacement in which `\1` to `\9` stand for groups, and `\&` for the match.
fn expand(replacement: &str, text: &str, groups: &[Option<Range<usize>>], result: &mut String) {
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        match characters.next_if(|next| character == '\\' && matches!(next, '1'..='9' | '&' | '\\')) {
            None | Some('\\') => result.push(character),
            Some(reference) => {
                let group = groups.get(reference.to_digit(10).unwrap_or(0) as usize).cloned().flatten();
                result.extend(group.and_then(|group| text.get(group)));
            }
        }
    }
}
