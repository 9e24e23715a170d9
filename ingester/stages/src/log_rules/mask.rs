//! The `mask` action: removes, replaces or hashes regex matches in a record's line or fields.

use std::cmp::Reverse;

use hmac::{Hmac, Mac};
use regex_automata::Span;
use regex_automata::meta::Regex;
use regex_automata::util::captures::Captures;
use regex_automata::util::interpolate;
use regex_automata::util::primitives::PatternID;
use sha2::Sha256;
use tricord_model::{LogRow, compile_search};

use super::file;
use super::relabel::check_names;
use crate::decode::DecodeBudget;
use crate::decode::logs::document::edit_fields;
use crate::decode::logs::{LabelPairs, SERVICE_NAME, ensure_service_name, is_field_or_duplicate};
use crate::error::Error;

/// The entry of a mask's `in` list that selects the log line.
pub(super) const LINE_TARGET: &str = "line";
/// The entry of a mask's `in` list that selects the log line and all fields.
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
pub(super) struct RegexMask {
    regex: Regex,
    replacement: Replacement,
    in_line: bool,
    in_all_fields: bool,
    /// Names of the labels and metadata fields to mask.
    fields: Vec<String>,
}

/// Identifies a value in a record: the line, or a label or metadata field by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FieldRef {
    Line,
    Label(usize),
    Metadata(usize),
}

/// The values of a record that a mask changed.
#[derive(Debug, Default)]
pub(super) struct MaskedFields(Vec<(FieldRef, String)>);

impl RegexMask {
    pub(super) fn new(config: file::MaskConfig, key: Option<&HashKey>) -> Result<Self, String> {
        let regex = compile_search(&config.find).map_err(|error| format!("find: {error}"))?;
        let replacement = match (config.replace, config.hash) {
            (Some(_), true) => return Err("replace and hash are mutually exclusive".to_owned()),
            (Some(template), false) => {
                Replacement::Template(template.clone(), count_group_refs(&regex, &template)?)
            }
            (None, true) => Replacement::Hash(key.ok_or("hash requires a key; set hash_key")?.clone()),
            (None, false) => Replacement::Remove,
        };

        let in_all_fields = config.targets.iter().any(|target| target == ALL_TARGETS);
        let is_field = |target: &String| target != LINE_TARGET && target != ALL_TARGETS;
        let in_line = in_all_fields || config.targets.iter().any(|target| target == LINE_TARGET);
        let fields: Vec<String> = config.targets.into_iter().filter(is_field).collect();
        check_names(&fields)?;
        if !in_line && fields.is_empty() {
            return Err("in: list is empty; specify `line`, field names, or \"*\" for all".to_owned());
        }

        Ok(Self { regex, replacement, in_line, in_all_fields, fields })
    }

    fn covers_field(&self, field: &str) -> bool {
        self.in_all_fields || self.fields.iter().any(|name| is_field_or_duplicate(field, name))
    }

    /// Returns the values that the mask changes. If `is_document` is set, the line holds the record's fields
    /// as JSON.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the decode budget is exhausted.
    pub(super) fn apply(
        &self,
        stream: &[(&str, &str)],
        row: &LogRow<'_>,
        is_document: bool,
        budget: &mut DecodeBudget,
    ) -> Result<MaskedFields, Error> {
        let mut masked = Vec::new();
        if self.in_line
            && let Some(text) = self.mask_value(row.line, budget)?
        {
            masked.push((FieldRef::Line, text));
        } else if is_document && let Some(text) = self.mask_document(row.line, None, budget)? {
            // Fields inside the document are masked only if the mask did not already change the line, so that
            // no value is hashed twice.
            masked.push((FieldRef::Line, text));
        }

        for (index, (name, value)) in row.metadata.iter().enumerate() {
            let text = if self.covers_field(name) {
                self.mask_value(value, budget)?
            } else if value.starts_with(['[', '{']) && self.fields.iter().any(|field| field.starts_with(name))
            {
                // Arrays and deeply nested objects are stored as JSON, which can contain the selected fields.
                self.mask_document(value, Some(name), budget)?
            } else {
                None
            };
            masked.extend(text.map(|text| (FieldRef::Metadata(index), text)));
        }

        for (index, (name, value)) in
            stream.iter().enumerate().filter(|(_, (name, _))| self.covers_field(name))
        {
            let Some(text) = self.mask_value(value, budget)? else { continue };
            // `service_name` may have been copied from this label, in which case it must be masked too.
            let service_index = stream.iter().position(|pair| *pair == (SERVICE_NAME, value));
            if let Some(service_index) =
                service_index.filter(|_| *name != SERVICE_NAME && !self.covers_field(SERVICE_NAME))
            {
                masked.push((FieldRef::Label(service_index), text.clone()));
            }
            masked.push((FieldRef::Label(index), text));
        }

        Ok(MaskedFields(masked))
    }

    /// Masks the selected fields inside a JSON document, or inside the JSON value of field `outer`. Returns
    /// `None` if nothing matches.
    fn mask_document(
        &self,
        document: &str,
        outer: Option<&str>,
        budget: &mut DecodeBudget,
    ) -> Result<Option<String>, Error> {
        if !self.in_all_fields && self.fields.is_empty() {
            return Ok(None);
        }

        let mut failure = None;
        let edited = edit_fields(document, outer, &mut |name, value| {
            if !self.covers_field(name) {
                return None;
            }
            self.mask_value(value, budget).map_err(|error| failure = Some(error)).ok().flatten()
        });
        if let Some(error) = failure {
            return Err(error);
        }

        // An earlier mask can break the JSON syntax. The unparsed rest may contain a selected field, so it is
        // masked too.
        let rest = self.mask_value(edited.unparsed, budget)?;
        let is_changed = edited.is_changed || rest.is_some();
        Ok(is_changed.then(|| edited.text + rest.as_deref().unwrap_or(edited.unparsed)))
    }

    /// Returns the masked value, or `None` if the regex does not match.
    fn mask_value(&self, text: &str, budget: &mut DecodeBudget) -> Result<Option<String>, Error> {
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

impl MaskedFields {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the masked line, or `line` if it is unchanged.
    pub(super) fn line<'a>(&'a self, line: &'a str) -> &'a str {
        self.0.iter().find(|(field_ref, _)| *field_ref == FieldRef::Line).map_or(line, |(_, text)| text)
    }

    /// Returns `stream` with the masked values substituted.
    pub(super) fn stream<'a>(&'a self, stream: &[(&'a str, &'a str)]) -> LabelPairs<'a> {
        let mut stream = self.fields(stream, FieldRef::Label);
        ensure_service_name(&mut stream);
        stream
    }

    /// Returns `metadata` with the masked values substituted.
    pub(super) fn metadata<'a>(&'a self, metadata: &[(&'a str, &'a str)]) -> LabelPairs<'a> {
        self.fields(metadata, FieldRef::Metadata)
    }

    /// Returns `fields` with the masked values substituted. Fields with an empty value are removed.
    fn fields<'a>(
        &'a self,
        fields: &[(&'a str, &'a str)],
        field_ref: fn(usize) -> FieldRef,
    ) -> LabelPairs<'a> {
        let mut fields = fields.to_vec();
        for (index, field) in fields.iter_mut().enumerate() {
            if let Some((_, text)) = self.0.iter().find(|(masked_ref, _)| *masked_ref == field_ref(index)) {
                field.1 = text;
            }
        }
        fields.retain(|(_, value)| !value.is_empty());
        fields
    }
}
