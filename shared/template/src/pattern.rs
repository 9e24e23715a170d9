//! Regular expression constants, and replacement as in Go's `regexp` package.

use regex_automata::meta::Regex;
use regex_automata::util::captures::Captures;
use tricord_model::{allocation, search_checkpoint};

use crate::budget::{TextBuilder, WorkBudget};
use crate::text::to_str_lossy;

/// The number of bytes of text that count as one byte of work if a search may read them again.
const RESCANNED_BYTES_PER_COST: usize = 64;

/// A string constant that was compiled when the template was parsed.
#[derive(Debug)]
pub struct CompiledPattern {
    pub(crate) source: Box<[u8]>,
    pub(crate) regex: Regex,
}

/// Returns `text` with every match replaced, built in `out`. If `expand_groups` is set, `replacement` may
/// refer to capture groups.
///
/// The search for each match may read all the remaining text, as with `a*b|a`. A template that has no timeout must
/// pass `rescan_budget`, which is charged for that.
#[inline]
pub fn replace_all(
    out: TextBuilder,
    regex: &Regex,
    text: &[u8],
    replacement: &[u8],
    expand_groups: bool,
    rescan_budget: Option<&WorkBudget>,
) -> Result<Vec<u8>, String> {
    replace_matches(out, regex, text, text, replacement, expand_groups, rescan_budget)
}

/// Like [`replace_all`], but finds the matches in `haystack` and replaces the same ranges of `text`.
///
/// # Panics
/// If `text` is shorter than `haystack`.
pub fn replace_matches(
    mut out: TextBuilder,
    regex: &Regex,
    haystack: &[u8],
    text: &[u8],
    replacement: &[u8],
    expand_groups: bool,
    rescan_budget: Option<&WorkBudget>,
) -> Result<Vec<u8>, String> {
    search_checkpoint(regex, haystack);
    let charge_rescan = |from: usize| {
        allocation::stop_if_abandoned();
        rescan_budget
            .map_or(Ok(()), |budget| budget.spend((haystack.len() - from) / RESCANNED_BYTES_PER_COST))
    };

    let mut copied = 0;
    if expand_groups && replacement.contains(&b'$') {
        let replacement = to_str_lossy(replacement);
        for captures in regex.captures_iter(haystack) {
            let Some(matched) = captures.get_match() else { continue };
            charge_rescan(matched.end())?;
            out.push(&text[copied..matched.start()])?;
            expand_replacement(&mut out, &replacement, text, &captures)?;
            copied = matched.end();
        }
    } else {
        for matched in regex.find_iter(haystack) {
            charge_rescan(matched.end())?;
            out.push(&text[copied..matched.start()])?;
            out.push(replacement)?;
            copied = matched.end();
        }
    }
    out.push(&text[copied..])?;
    Ok(out.into_bytes())
}

/// Substitutes groups for `$1`, `${1}` and `$name`. Names match greedily: `$1x` is the group named `1x`.
fn expand_replacement(
    out: &mut TextBuilder,
    replacement: &str,
    text: &[u8],
    captures: &Captures,
) -> Result<(), String> {
    let mut rest = replacement;
    while let Some(offset) = rest.find('$') {
        out.push(&rest.as_bytes()[..offset])?;
        rest = &rest[offset + 1..];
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
