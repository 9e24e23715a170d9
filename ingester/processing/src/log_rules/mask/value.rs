//! Applies a mask to one value. If the value is JSON, the mask applies to each decoded string and number in it,
//! and the rest of the text stays as it is.

use std::collections::{HashMap, HashSet};
use std::ops::Range;

use base64::prelude::{BASE64_STANDARD, Engine};
use xxhash_rust::xxh3::xxh3_64;

use super::RegexMask;
use crate::decode::DecodeBudget;
use crate::decode::json::{JsonReader, JsonToken, RawString, push_quoted};
use crate::decode::logs::append_key;
use crate::error::Error;

/// JSON that is nested deeper than this is masked as plain text. The decoders reject such documents.
const MAX_DEPTH: u32 = 160;

/// The reason why a mask applies to a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Coverage {
    /// It does not, but it may name a field inside the value.
    Uncovered,
    /// The mask covers all values, except for IDs.
    Implicit,
    /// The mask names this field or an enclosing one.
    Named,
}

/// The position of a value in the tree that is being masked.
#[derive(Clone, Copy)]
pub(super) struct ValueContext {
    pub(super) coverage: Coverage,
    /// The offsets in [`MaskState::name`] of the names inside the innermost JSON text and array. A field is also
    /// known by these shorter names, so that a mask finds it in a copy of the line or in a list of objects.
    pub(super) text_root: usize,
    pub(super) array_root: usize,
    depth: u32,
}

impl ValueContext {
    pub(super) fn new(coverage: Coverage) -> Self {
        Self { coverage, text_root: 0, array_root: 0, depth: 0 }
    }
}

/// The state that all masks share during a request.
#[derive(Debug)]
pub(crate) struct MaskState {
    /// Limits the bytes that masks generate, because a replacement can be longer than the original value.
    budget: DecodeBudget,
    /// Hashes of the strings in which a decoder encoded bytes.
    base64: HashSet<u64>,
    /// The keys that a mask may match, each with the length of its outer name, by the hash of the sanitized name.
    pub(super) original_keys: HashMap<u64, (usize, String)>,
    /// The flattened name of the current field.
    pub(super) name: String,
}

impl MaskState {
    pub(crate) fn new(limit: usize) -> Self {
        Self {
            budget: DecodeBudget::new(limit),
            base64: HashSet::new(),
            original_keys: HashMap::new(),
            name: String::new(),
        }
    }

    /// Makes masks apply to the bytes that `text` encodes, instead of to the text.
    pub(crate) fn mark_base64(&mut self, text: &str) {
        self.base64.insert(xxh3_64(text.as_bytes()));
    }

    /// Returns the offset in `name` at which the names inside the current field start.
    pub(super) fn inner_name_offset(&self) -> usize {
        self.name.len() + usize::from(!self.name.is_empty())
    }
}

/// Replacements in a JSON text, in ascending order.
struct JsonEdits<'t> {
    source: &'t str,
    edits: Vec<(Range<usize>, String)>,
}

impl JsonEdits<'_> {
    fn offset(&self, json: &JsonReader<'_>) -> usize {
        self.source.len() - json.remaining_bytes()
    }

    /// Returns the offset after all that was read or replaced.
    fn unedited_offset(&self, json: &JsonReader<'_>) -> usize {
        self.offset(json).max(self.edits.last().map_or(0, |(range, _)| range.end))
    }

    /// Returns the offset of the next token.
    fn token_offset(&self, json: &JsonReader<'_>) -> usize {
        self.source.len() - self.source[self.offset(json)..].trim_ascii_start().len()
    }

    fn replace_with_string(&mut self, range: Range<usize>, text: &str) {
        let mut quoted = String::with_capacity(text.len() + 2);
        push_quoted(text, &mut quoted);
        self.edits.push((range, quoted));
    }

    /// Returns the edited text, or `None` if there are no edits.
    fn finish(self) -> Option<String> {
        if self.edits.is_empty() {
            return None;
        }

        let mut text = String::with_capacity(self.source.len());
        let mut copied = 0;
        for (range, replacement) in &self.edits {
            text.push_str(&self.source[copied..range.start]);
            text.push_str(replacement);
            copied = range.end;
        }
        text.push_str(&self.source[copied..]);
        Some(text)
    }
}

/// Applies one mask during a request. The methods return `None` if nothing matches, and [`Error::TooLarge`] if
/// the budget is exhausted.
pub(crate) struct Masker<'a> {
    pub(super) mask: &'a RegexMask,
    pub(super) state: &'a mut MaskState,
}

impl<'a> Masker<'a> {
    pub(crate) fn new(mask: &'a RegexMask, state: &'a mut MaskState) -> Self {
        Self { mask, state }
    }

    /// Masks the value of a top-level field. The line has an empty name.
    #[inline]
    pub(super) fn mask_field(
        &mut self,
        name: &str,
        value: &str,
        coverage: Coverage,
    ) -> Result<Option<String>, Error> {
        if !self.may_change(value, coverage) {
            return Ok(None);
        }

        name.clone_into(&mut self.state.name);
        self.mask_value(value, ValueContext::new(coverage))
    }

    /// Appends `key` to the current name, which the caller must restore, and returns the context of its value.
    pub(super) fn enter_field(&mut self, key: &str, outer: ValueContext) -> ValueContext {
        let is_nested = !self.state.name.is_empty();
        append_key(key, is_nested, &mut self.state.name);

        let roots = [0, outer.text_root, outer.array_root];
        let is_named = roots
            .into_iter()
            .filter_map(|root| self.state.name.get(root..))
            .any(|name| self.mask.has_field(name));
        ValueContext { coverage: if is_named { Coverage::Named } else { outer.coverage }, ..outer }
    }

    #[inline]
    fn may_change(&self, value: &str, coverage: Coverage) -> bool {
        let (bytes, prefilter) = (value.as_bytes(), &self.mask.prefilter);
        let may_match = match coverage {
            Coverage::Uncovered => may_be_json(value) && self.mask.may_contain_field(bytes),
            Coverage::Implicit | Coverage::Named => {
                prefilter.is_found(bytes) || (may_be_json(value) && prefilter.may_be_escaped(bytes))
            }
        };
        may_match || (!self.state.base64.is_empty() && (may_be_json(value) || self.is_base64(value)))
    }

    fn is_base64(&self, value: &str) -> bool {
        let hashes = &self.state.base64;
        !hashes.is_empty() && !value.is_empty() && hashes.contains(&xxh3_64(value.as_bytes()))
    }

    fn is_exempt(&self, value: &str, coverage: Coverage) -> bool {
        coverage == Coverage::Uncovered
            || (coverage == Coverage::Implicit && is_identifier(&self.state.name, value))
    }

    /// Masks the value of the current field.
    pub(super) fn mask_value(&mut self, value: &str, context: ValueContext) -> Result<Option<String>, Error> {
        if !self.may_change(value, context.coverage) {
            return Ok(None);
        }

        if self.is_base64(value)
            && let Ok(bytes) = BASE64_STANDARD.decode(value)
        {
            let masked = self.mask_value(&String::from_utf8_lossy(&bytes), context)?;
            let encoded = masked.map(|text| BASE64_STANDARD.encode(text));
            return Ok(encoded.inspect(|text| self.state.mark_base64(text)));
        }

        if may_be_json(value) {
            let name_bytes = self.state.name.len();
            let inner = ValueContext { text_root: self.state.inner_name_offset(), ..context };
            let mut json = JsonReader::new(value);
            let mut edits = JsonEdits { source: value, edits: Vec::new() };
            let walked = self.mask_json(&mut json, &mut edits, inner);
            self.state.name.truncate(name_bytes);

            let is_valid = match walked {
                Ok(_) => json.expect_end().is_ok(),
                Err(Error::Invalid(_)) => false,
                Err(error) => return Err(error),
            };
            if is_valid {
                return Ok(edits.finish());
            }

            // Invalid JSON is masked as plain text, which finds neither named fields nor escaped matches.
            let is_covered = context.coverage != Coverage::Uncovered;
            if !is_covered || self.mask.prefilter.may_be_escaped(value.as_bytes()) {
                self.mask_fragments(&json, &mut edits, inner)?;
                if let Some(edited) = edits.finish() {
                    let masked = if is_covered { self.mask_text(&edited)? } else { None };
                    return Ok(masked.or(Some(edited)));
                }
            }
        }

        if self.is_exempt(value, context.coverage) { Ok(None) } else { self.mask_text(value) }
    }

    /// Masks the objects and members that follow the syntax error at which `stopped` is.
    fn mask_fragments(
        &mut self,
        stopped: &JsonReader<'_>,
        edits: &mut JsonEdits<'_>,
        outer: ValueContext,
    ) -> Result<(), Error> {
        let source = edits.source;
        let name_bytes = self.state.name.len();
        let mut offset = edits.unedited_offset(stopped);

        while let Some(found) = source[offset..].find(['{', '"']) {
            let start = offset + found;
            offset = start + 1;

            let mut json = JsonReader::new(&source[start..]);
            let walked = if source[start..].starts_with('{') {
                self.mask_json(&mut json, edits, outer).map(drop)
            } else if !source[..start].ends_with('\\')
                && let Ok(Some(key)) = json.next_member(&mut true)
            {
                // The enclosing keys are unknown.
                let is_named = self.mask.has_nested_key(&key.unescape());
                let coverage = if is_named { Coverage::Named } else { outer.coverage };
                self.mask_member(key, start, &mut json, edits, ValueContext { coverage, ..outer })
            } else {
                continue;
            };

            self.state.name.truncate(name_bytes);
            offset = offset.max(edits.unedited_offset(&json));
            match walked {
                Ok(()) | Err(Error::Invalid(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Masks the end of a JSON text, which starts with an unterminated string or another invalid value.
    fn mask_invalid_rest(&mut self, rest: &str, context: ValueContext) -> Result<Option<String>, Error> {
        if !rest.starts_with('"') {
            return if context.coverage == Coverage::Named { self.mask_text(rest) } else { Ok(None) };
        }

        let terminated = format!("{}\"", rest.trim_end_matches('\\'));
        let Ok(JsonToken::String(text)) = JsonReader::new(&terminated).next_token() else { return Ok(None) };
        let Some(masked) = self.mask_value(&text.unescape(), context)? else { return Ok(None) };

        let mut quoted = String::new();
        push_quoted(&masked, &mut quoted);
        quoted.pop();
        Ok(Some(quoted))
    }

    pub(super) fn mask_text(&mut self, text: &str) -> Result<Option<String>, Error> {
        self.mask.mask_text(text, &mut self.state.budget)
    }

    /// Masks the next JSON value. Returns its range if it is a scalar without a match, and [`Error::Invalid`] for
    /// a syntax error.
    fn mask_json(
        &mut self,
        json: &mut JsonReader<'_>,
        edits: &mut JsonEdits<'_>,
        outer: ValueContext,
    ) -> Result<Option<Range<usize>>, Error> {
        if outer.depth >= MAX_DEPTH {
            return Err(Error::Invalid("JSON is nested too deeply".to_owned()));
        }
        let context = ValueContext { depth: outer.depth + 1, ..outer };

        let start = edits.token_offset(json);
        let token = json.next_token();
        if token.is_err()
            && let Some(rest) = self.mask_invalid_rest(&edits.source[start..], context)?
        {
            edits.edits.push((start..edits.source.len(), rest));
        }

        let mut is_first = true;
        let masked = match token? {
            JsonToken::Null => return Ok(None),
            JsonToken::Bool(_) if context.coverage != Coverage::Named => None,
            JsonToken::Bool(value) => self.mask_text(if value { "true" } else { "false" })?,
            JsonToken::Number(number) => self.mask_value(number, context)?,
            JsonToken::String(text) => self.mask_value(&text.unescape(), context)?,
            JsonToken::Array => {
                let element = ValueContext { array_root: self.state.inner_name_offset(), ..context };
                while json.next_element(&mut is_first)? {
                    self.mask_json(json, edits, element)?;
                }
                return Ok(None);
            }
            JsonToken::Object => {
                let mut member_start = edits.offset(json);
                while let Some(key) = json.next_member(&mut is_first)? {
                    self.mask_member(key, member_start, json, edits, context)?;
                    member_start = edits.offset(json);
                }
                return Ok(None);
            }
        };

        let range = start..edits.offset(json);
        let Some(masked) = masked else { return Ok(Some(range)) };
        edits.replace_with_string(range, &masked);
        Ok(None)
    }

    /// Masks an object's member, whose `key` was read from the offset `start`.
    fn mask_member(
        &mut self,
        key: RawString<'_>,
        start: usize,
        json: &mut JsonReader<'_>,
        edits: &mut JsonEdits<'_>,
        outer: ValueContext,
    ) -> Result<(), Error> {
        let source = edits.source;
        let head = &source[start..edits.offset(json)];
        let key_start = start + head.find('"').unwrap_or_default();
        let key_end = start + head.rfind('"').unwrap_or_default() + 1;

        // Keys can be data too, as in a map by email address.
        let key = key.unescape();
        let may_match = outer.coverage == Coverage::Implicit && self.mask.prefilter.is_found(key.as_bytes());
        let masked_key = if may_match { self.mask_text(&key)? } else { None };
        let earlier_edits = edits.edits.len();
        if let Some(masked_key) = &masked_key {
            edits.replace_with_string(key_start..key_end, masked_key);
        }

        let name_bytes = self.state.name.len();
        let context = self.enter_field(&key, outer);
        let unmatched = self.mask_json(json, edits, context)?;

        // A pattern such as `"password":"(\w+)"` or `password.*` needs the key to find the value.
        let is_name = || key.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-' | '.'));
        let needs_key = self.mask.has_json_syntax || (masked_key.is_some() && is_name());
        if let Some(value) = unmatched.filter(|_| needs_key)
            && !self.is_exempt(source[value.clone()].trim_matches('"'), context.coverage)
        {
            let member = &source[key_start..value.end];
            let content_offset =
                value.start - key_start + usize::from(source[value.start..].starts_with('"'));
            let reaches_value = self.mask.regex.find(member).is_some_and(|found| {
                found.end() > content_offset && (self.mask.has_json_syntax || found.start() > 0)
            });

            let masked = if reaches_value { self.mask_text(member)? } else { None };
            match masked {
                Some(masked) if is_valid_member(&masked) => {
                    edits.edits.truncate(earlier_edits);
                    edits.edits.push((key_start..value.end, masked));
                }
                Some(_) => edits.replace_with_string(value, ""),
                None => {}
            }
        }

        self.state.name.truncate(name_bytes);
        Ok(())
    }
}

/// Returns whether `text` starts like a JSON object, array or string.
#[inline]
fn may_be_json(text: &str) -> bool {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    matches!(text.as_bytes().trim_ascii_start(), [b'{' | b'[' | b'"', ..])
}

fn is_valid_member(text: &str) -> bool {
    !text.trim_ascii().is_empty()
        && serde_json::from_str::<serde::de::IgnoredAny>(&format!("{{{text}}}")).is_ok()
}

/// Returns whether a field is a trace or span ID in any spelling, or a number that the OTLP decoder formatted.
/// Patterns for numbers would otherwise match some of them.
pub(crate) fn is_identifier(name: &str, value: &str) -> bool {
    if !value.bytes().all(|byte| byte.is_ascii_hexdigit() || matches!(byte, b'-' | b'.')) {
        return false;
    }
    if matches!(name, "observed_timestamp" | "severity_number") {
        return true;
    }

    let letters: String =
        name.chars().filter(char::is_ascii_alphabetic).map(|c| c.to_ascii_lowercase()).collect();
    ["traceid", "spanid", "traceparent"].into_iter().any(|id| letters.contains(id))
}
