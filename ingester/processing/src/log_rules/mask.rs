//! The `mask` action: removes, replaces or hashes regex matches.
//!
//! A mask works on values. `record` and `otlp` visit the fields of log records, exemplars and spans, and `value`
//! visits the strings inside a field that holds JSON. At each level, a `prefilter` first searches the undecoded
//! bytes, so that only the few values that can match are decoded.

mod key;
mod otlp;
mod prefilter;
mod record;
mod value;

use std::cmp::Reverse;

use hmac::{Hmac, Mac};
use regex_automata::Span;
use regex_automata::meta::Regex;
use regex_automata::util::captures::Captures;
use regex_automata::util::interpolate;
use regex_automata::util::primitives::PatternID;
use sha2::Sha256;
use tricord_model::{compile_search, parse_search};

use self::prefilter::Prefilter;
use self::value::Coverage;
use super::file::{self, MaskSignal};
use super::relabel::check_names;
use crate::decode::DecodeBudget;
use crate::decode::logs::{append_key, is_field_or_duplicate};
use crate::error::Error;

pub(crate) use value::{MaskState, Masker, is_identifier};

/// The entry of a mask's `in` list that selects the log line.
const LINE_TARGET: &str = "line";
/// The entry of a mask's `in` list that adds the stream labels to the default scope.
const ALL_TARGETS: &str = "*";
/// Shorter keys can be found by brute force.
const MIN_KEY_BYTES: usize = 16;
/// Hashes are truncated to this length, which is 32 hex digits.
const HASH_BYTES: usize = 16;

/// The secret HMAC key for masks that hash. It must not appear in any output.
#[derive(Clone, Debug)]
pub(super) struct HashKey(Hmac<Sha256>);

impl HashKey {
    pub(super) fn new(key: &[u8]) -> Result<Self, String> {
        if key.len() < MIN_KEY_BYTES {
            return Err(format!(
                "hash key has {} bytes, but at least {MIN_KEY_BYTES} are required; generate one with \
                 `openssl rand -hex 32`",
                key.len()
            ));
        }
        Hmac::new_from_slice(key).map(Self).map_err(|error| error.to_string())
    }

    fn push_hash(&self, text: &str, out: &mut String) {
        let mut hash = self.0.clone();
        hash.update(text.as_bytes());
        out.push_str(&hex::encode(&hash.finalize().into_bytes()[..HASH_BYTES]));
    }
}

/// The replacement for a match.
#[derive(Clone, Debug)]
enum Replacement {
    Remove,
    /// A replacement template and the number of capture group references in it.
    Template(String, usize),
    Hash(HashKey),
}

/// A compiled `mask` action.
#[derive(Clone, Debug)]
pub(crate) struct RegexMask {
    regex: Regex,
    prefilter: Prefilter,
    /// Whether the pattern mentions a quote, so that it may be written for JSON text instead of for a value.
    has_json_syntax: bool,
    replacement: Replacement,
    signals: Vec<MaskSignal>,
    /// How the mask applies to the line, and to the metadata and stream labels that it does not name.
    line_coverage: Coverage,
    metadata_coverage: Coverage,
    label_coverage: Coverage,
    /// The names of the fields to mask, each with a filter for its keys.
    fields: Vec<(String, Prefilter)>,
}

impl RegexMask {
    pub(super) fn new(config: file::MaskConfig, key: Option<&HashKey>) -> Result<Self, String> {
        let regex = compile_search(&config.find).map_err(|error| format!("find: {error}"))?;
        let pattern = parse_search(&config.find).map_err(|error| format!("find: {error}"))?;
        let is_beyond_logs = config.is_beyond_logs();
        let replacement = match (config.replace, config.hash) {
            (Some(_), true) => return Err("replace and hash are mutually exclusive".to_owned()),
            (Some(template), false) => {
                Replacement::Template(template.clone(), count_group_refs(&regex, &template)?)
            }
            (None, true) => Replacement::Hash(key.ok_or("hash requires a key; set hash_key")?.clone()),
            (None, false) => Replacement::Remove,
        };

        let is_default_scope = config.targets.is_none();
        let mut names = config.targets.unwrap_or_default();
        let in_labels = names.iter().any(|name| name == ALL_TARGETS);
        let in_metadata = is_default_scope || in_labels;
        let in_line = in_metadata || names.iter().any(|name| name == LINE_TARGET);
        names.retain(|name| name != LINE_TARGET && name != ALL_TARGETS);

        check_names(&names)?;
        if !in_line && names.is_empty() {
            return Err("in: list is empty; specify `line`, field names, or \"*\" for all".to_owned());
        }
        if config.signals.is_empty() {
            return Err("signals: list is empty; specify `logs`, `spans` or `exemplars`".to_owned());
        }
        if !in_metadata && names.is_empty() && is_beyond_logs {
            return Err("in: spans and exemplars have no line; name their fields, or remove `in`".to_owned());
        }

        let coverage = |is_covered: bool| if is_covered { Coverage::Implicit } else { Coverage::Uncovered };
        Ok(Self {
            regex,
            prefilter: Prefilter::new(&pattern),
            has_json_syntax: ["\"", r"\x22", r"\W"].into_iter().any(|quote| config.find.contains(quote)),
            replacement,
            signals: config.signals,
            line_coverage: coverage(in_line),
            metadata_coverage: coverage(in_metadata),
            label_coverage: coverage(in_labels),
            fields: names.iter().map(|name| (name.clone(), Prefilter::for_field(name))).collect(),
        })
    }

    pub(super) fn has_signal(&self, signal: MaskSignal) -> bool {
        self.signals.contains(&signal)
    }

    fn has_field(&self, field: &str) -> bool {
        self.fields.iter().any(|(name, _)| is_field_or_duplicate(field, name))
    }

    /// Returns whether `key` can be a part of a named field other than its first, as `email` is of `user_email`.
    fn has_nested_key(&self, key: &str) -> bool {
        let mut part = String::new();
        append_key(key, true, &mut part);

        let is_part_end = |rest: &str| rest.is_empty() || rest.starts_with('_');
        self.fields.iter().any(|(name, _)| name.split(part.as_str()).skip(1).any(is_part_end))
    }

    /// Returns how the mask applies to a top-level field, which is `unnamed` unless the mask names it.
    fn coverage(&self, field: &str, unnamed: Coverage) -> Coverage {
        if self.has_field(field) { Coverage::Named } else { unnamed }
    }

    /// Returns whether JSON or an OTLP message may have the key of a field that the mask names.
    fn may_contain_field(&self, bytes: &[u8]) -> bool {
        self.fields.iter().any(|(_, filter)| filter.is_found(bytes) || filter.may_be_escaped(bytes))
    }

    /// Masks plain text. Returns `None` if the regex does not match.
    fn mask_text(&self, text: &str, budget: &mut DecodeBudget) -> Result<Option<String>, Error> {
        if !self.regex.is_match(text) {
            return Ok(None);
        }

        let mut masked = String::new();
        let mut end = 0;
        for captures in self.regex.captures_iter(text) {
            for span in self.spans_to_mask(&captures) {
                // Skip a nested group, which was masked with its enclosing group.
                let (Some(prefix), Some(matched)) = (text.get(end..span.start), text.get(span.range()))
                else {
                    continue;
                };
                if matched.is_empty() {
                    continue;
                }

                masked.push_str(prefix);
                match &self.replacement {
                    Replacement::Remove => {}
                    Replacement::Template(template, group_refs) => {
                        budget.charge(template.len() + group_refs * matched.len())?;
                        captures.interpolate_string_into(text, template, &mut masked);
                    }
                    Replacement::Hash(key) => {
                        budget.charge(2 * HASH_BYTES)?;
                        key.push_hash(matched, &mut masked);
                    }
                }
                end = span.end;
            }
        }

        masked.push_str(&text[end..]);
        Ok((end > 0).then_some(masked))
    }

    /// Returns the sorted spans to mask in a match: its non-empty capture groups, or the whole match if there
    /// are none. A template always replaces the whole match, because it can refer to the groups.
    fn spans_to_mask(&self, captures: &Captures) -> Vec<Span> {
        let mut spans: Vec<Span> = match self.replacement {
            Replacement::Template(..) => Vec::new(),
            Replacement::Remove | Replacement::Hash(_) => {
                captures.iter().skip(1).flatten().filter(|span| !span.is_empty()).collect()
            }
        };
        if spans.is_empty() {
            spans.extend(captures.get_match().map(|found| found.span()));
        }
        spans.sort_unstable_by_key(|span| (span.start, Reverse(span.end)));
        spans
    }
}

/// Counts the capture group references in a template. Fails if the regex does not define one of the groups.
fn count_group_refs(regex: &Regex, template: &str) -> Result<usize, String> {
    let info = regex.group_info();
    let mut count = 0;
    let mut unknown_number = None;
    let by_number = |number: usize, _: &mut String| {
        count += 1;
        if number >= info.group_len(PatternID::ZERO) {
            unknown_number.get_or_insert(number.to_string());
        }
    };

    let mut unknown_name = None;
    let by_name = |name: &str| {
        let number = info.to_index(PatternID::ZERO, name);
        if number.is_none() {
            unknown_name.get_or_insert(name.to_owned());
        }
        number
    };

    interpolate::string(template, by_number, by_name, &mut String::new());
    match unknown_name.or(unknown_number) {
        Some(name) => Err(format!(
            "replace: the regex has no group {name:?}; write ${{1}}x for group 1 followed by x, and $$ \
             for a dollar sign"
        )),
        None => Ok(count),
    }
}
