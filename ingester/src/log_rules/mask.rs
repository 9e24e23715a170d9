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
use crate::decode::Allowance;
use crate::decode::logs::document::edit_fields;
use crate::decode::logs::{Pairs, SERVICE_NAME, is_field_or_duplicate, name_service};
use crate::error::Error;

/// The entry of a mask's `in` list that selects the log line.
pub(super) const LINE: &str = "line";
/// The entry of a mask's `in` list that selects the log line and all fields.
const ALL: &str = "*";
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
                "the key for hashes has {} bytes, {MIN_KEY_BYTES} are the least: `openssl rand -hex 32` makes one",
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
enum By {
    Nothing,
    /// A replacement template and the number of capture group references in it.
    Text(String, usize),
    Hash(HashKey),
}

/// A compiled `mask` action.
#[derive(Clone, Debug)]
pub(super) struct Mask {
    find: Regex,
    by: By,
    in_line: bool,
    in_all_fields: bool,
    /// Names of the labels and metadata fields to mask.
    fields: Vec<String>,
}

/// Identifies a value in a record: the line, or a label or metadata field by index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Line,
    Label(usize),
    Metadata(usize),
}

/// The values of a record that a mask changed.
#[derive(Debug, Default)]
pub(super) struct Masked(Vec<(Place, String)>);

impl Mask {
    pub(super) fn new(written: file::Mask, key: Option<&HashKey>) -> Result<Self, String> {
        let find = compile_search(&written.find).map_err(|error| format!("find: {error}"))?;
        let by = match (written.replace, written.hash) {
            (Some(_), true) => return Err("replace and hash exclude each other".to_owned()),
            (Some(text), false) => By::Text(text.clone(), count_groups(&find, &text)?),
            (None, true) => By::Hash(key.ok_or("hash needs a key: say with hash_key where it is")?.clone()),
            (None, false) => By::Nothing,
        };
        let in_all_fields = written.places.iter().any(|place| place == ALL);
        let is_field = |place: &String| place != LINE && place != ALL;
        let in_line = in_all_fields || written.places.iter().any(|place| place == LINE);
        let fields: Vec<String> = written.places.into_iter().filter(is_field).collect();
        check_names(&fields)?;
        if !in_line && fields.is_empty() {
            return Err("in: name `line`, fields, or \"*\" for all".to_owned());
        }
        Ok(Self { find, by, in_line, in_all_fields, fields })
    }

    fn is_in(&self, field: &str) -> bool {
        self.in_all_fields || self.fields.iter().any(|name| is_field_or_duplicate(field, name))
    }

    /// Returns the values that the mask changes. If `is_document` is set, the line holds the record's fields
    /// as JSON.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the decode budget is exhausted.
    pub(super) fn run(
        &self,
        stream: &[(&str, &str)],
        row: &LogRow<'_>,
        is_document: bool,
        allowance: &mut Allowance,
    ) -> Result<Masked, Error> {
        let mut masked = Vec::new();
        if self.in_line
            && let Some(text) = self.text(row.line, allowance)?
        {
            masked.push((Place::Line, text));
        } else if is_document && let Some(text) = self.mask_document(row.line, None, allowance)? {
            // Skipped if the whole line was masked, which would otherwise hash a value twice.
            masked.push((Place::Line, text));
        }
        for (at, (name, value)) in row.metadata.iter().enumerate() {
            let text = if self.is_in(name) {
                self.text(value, allowance)?
            } else if value.starts_with(['[', '{']) && self.fields.iter().any(|field| field.starts_with(name))
            {
                // Arrays and deeply nested objects are stored as JSON, which can contain the selected fields.
                self.mask_document(value, Some(name), allowance)?
            } else {
                None
            };
            masked.extend(text.map(|text| (Place::Metadata(at), text)));
        }
        for (at, (name, value)) in stream.iter().enumerate().filter(|(_, (name, _))| self.is_in(name)) {
            let Some(text) = self.text(value, allowance)? else { continue };
            // `service_name` may have been copied from this label, in which case it must be masked too.
            let copy = stream.iter().position(|pair| *pair == (SERVICE_NAME, value));
            if let Some(copy) = copy.filter(|_| *name != SERVICE_NAME && !self.is_in(SERVICE_NAME)) {
                masked.push((Place::Label(copy), text.clone()));
            }
            masked.push((Place::Label(at), text));
        }
        Ok(Masked(masked))
    }

    /// Masks the selected fields inside a JSON document, or inside the JSON value of field `outer`. Returns
    /// `None` if nothing matches.
    fn mask_document(
        &self,
        document: &str,
        outer: Option<&str>,
        allowance: &mut Allowance,
    ) -> Result<Option<String>, Error> {
        if !self.in_all_fields && self.fields.is_empty() {
            return Ok(None);
        }
        let mut failure = None;
        let edited = edit_fields(document, outer, &mut |name, value| {
            if !self.is_in(name) {
                return None;
            }
            self.text(value, allowance).map_err(|error| failure = Some(error)).ok().flatten()
        });
        if let Some(error) = failure {
            return Err(error);
        }
        // An earlier mask can break the JSON syntax. The unparsed rest may contain a selected field, so it is
        // masked too.
        let rest = self.text(edited.unparsed, allowance)?;
        let is_changed = edited.is_changed || rest.is_some();
        Ok(is_changed.then(|| edited.text + rest.as_deref().unwrap_or(edited.unparsed)))
    }

    /// Returns the masked value, or `None` if the regex does not match.
    fn text(&self, text: &str, allowance: &mut Allowance) -> Result<Option<String>, Error> {
        if !self.find.is_match(text) {
            return Ok(None);
        }
        let (mut masked, mut end) = (String::new(), 0);
        for found in self.find.captures_iter(text) {
            for span in self.spans(&found) {
                // Skip a nested group, which was masked with its enclosing group.
                let (Some(between), Some(part)) = (text.get(end..span.start), text.get(span.range())) else {
                    continue;
                };
                if part.is_empty() {
                    continue;
                }
                masked.push_str(between);
                match &self.by {
                    By::Nothing => {}
                    By::Text(by, groups) => {
                        allowance.charge(by.len() + groups * part.len())?;
                        found.interpolate_string_into(text, by, &mut masked);
                    }
                    By::Hash(key) => {
                        allowance.charge(2 * HASH_BYTES)?;
                        key.push_hash(part, &mut masked);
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
    fn spans(&self, found: &Captures) -> Vec<Span> {
        let mut spans: Vec<Span> = match self.by {
            By::Text(..) => Vec::new(),
            By::Nothing | By::Hash(_) => {
                found.iter().skip(1).flatten().filter(|span| !span.is_empty()).collect()
            }
        };
        if spans.is_empty() {
            spans.extend(found.get_match().map(|found| found.span()));
        }
        spans.sort_unstable_by_key(|span| (span.start, Reverse(span.end)));
        spans
    }
}

/// Counts the capture group references in a template. Fails if the regex does not define one of the groups.
fn count_groups(find: &Regex, text: &str) -> Result<usize, String> {
    let info = find.group_info();
    let (mut count, mut unknown) = (0, None);
    let by_number = |number: usize, _: &mut String| {
        count += 1;
        if number >= info.group_len(PatternID::ZERO) {
            unknown.get_or_insert(number.to_string());
        }
    };
    let mut unnamed = None;
    let by_name = |name: &str| {
        let number = info.to_index(PatternID::ZERO, name);
        if number.is_none() {
            unnamed.get_or_insert(name.to_owned());
        }
        number
    };
    interpolate::string(text, by_number, by_name, &mut String::new());
    match unnamed.or(unknown) {
        Some(name) => Err(format!(
            "replace: the expression has no group {name:?}; ${{1}}x is group 1 before an x, and $$ a dollar"
        )),
        None => Ok(count),
    }
}

impl Masked {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn line<'a>(&'a self, line: &'a str) -> &'a str {
        self.0.iter().find(|(place, _)| *place == Place::Line).map_or(line, |(_, text)| text)
    }

    pub(super) fn stream<'a>(&'a self, stream: &[(&'a str, &'a str)]) -> Pairs<'a> {
        let mut stream = self.fields(stream, Place::Label);
        name_service(&mut stream);
        stream
    }

    pub(super) fn metadata<'a>(&'a self, metadata: &[(&'a str, &'a str)]) -> Pairs<'a> {
        self.fields(metadata, Place::Metadata)
    }

    /// Returns `fields` with the masked values substituted. Fields with an empty value are removed.
    fn fields<'a>(&'a self, fields: &[(&'a str, &'a str)], place: fn(usize) -> Place) -> Pairs<'a> {
        let mut fields = fields.to_vec();
        for (at, field) in fields.iter_mut().enumerate() {
            if let Some((_, text)) = self.0.iter().find(|(known, _)| *known == place(at)) {
                field.1 = text;
            }
        }
        fields.retain(|(_, value)| !value.is_empty());
        fields
    }
}
