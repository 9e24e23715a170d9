//! Reads the labels that a query's parser would extract directly from the token columns of a block.

use std::ops::Range;
use std::rc::Rc;

use foldhash::HashMap;
use smallvec::SmallVec;
use tricord_logql::pipeline::fields::{
    FieldQuery, LineTemplate, PLACEHOLDER, StreamFieldQuery, TemplateFields, TokenRule, ValuePiece,
};

use super::lines::LineReader;
use super::token_selection::{TokenSelection, TokenSlot};
use crate::Error;
use crate::event_columns::ascii::is_word_byte;

/// The maximum number of templates that a query caches across blocks. The cache is cleared when it is full.
const MAX_CACHED_TEMPLATES: usize = 1 << 12;
/// A row gets a new run key only while there are fewer keys than this, or than rows that reused one. Otherwise most
/// values are distinct, and keys only add work.
const FREE_RUN_KEYS: usize = 64;
/// A filter's result is cached for the values with a smaller code.
const MAX_CACHED_CODES: usize = 256;
/// The codes of this many tokens fit in a run key, with one byte each.
const MAX_CODED_TOKENS: usize = 4;
/// Distinguishes the run keys of [`FieldReader::read_codes`] from those of [`FieldReader::run_key`].
const CODED_KEY_FLAG: u64 = 1 << 63;

/// A row whose fields are identified without their text.
#[derive(Clone, Copy)]
pub(crate) struct CodedRow {
    /// Rows with the same key differ only in the unwrapped field.
    pub(crate) run_key: u64,
    /// The value of the unwrapped field.
    pub(crate) value: f64,
}

/// The names and values of a row's fields.
pub(crate) type FieldPairs<'a> = SmallVec<[(&'a str, &'a str); 8]>;

type FieldsByText = HashMap<Box<[u8]>, Option<Rc<TemplateFields>>>;

/// Cache of the labels of each template text, shared by all blocks of a query.
#[derive(Default)]
pub(crate) struct TemplateFieldCache {
    /// One map for word templates, and one for field templates.
    by_text: [FieldsByText; 2],
}

impl TemplateFieldCache {
    fn get(&mut self, query: &FieldQuery, text: &[u8], has_leaf_tokens: bool) -> Option<Rc<TemplateFields>> {
        let cached = &mut self.by_text[usize::from(has_leaf_tokens)];
        if let Some(fields) = cached.get(text) {
            return fields.clone();
        }
        if cached.len() >= MAX_CACHED_TEMPLATES {
            cached.clear();
        }

        let template = LineTemplate { text: std::str::from_utf8(text).ok()?, has_leaf_tokens };
        let fields = query.template_fields(template).map(Rc::new);
        cached.insert(text.into(), fields.clone());
        fields
    }
}

/// The labels of a template, with the slot of each token in their values.
struct TemplatePlan {
    fields: Rc<TemplateFields>,
    slots: Vec<TokenSlot>,
    /// The fields that are one token and have a filter of their own.
    filtered_tokens: Vec<FilteredToken>,
    /// The index in `slots` of the unwrapped field, if it is one token.
    unwrapped_slot: Option<usize>,
    /// Whether rows can be [coded](CodedRow).
    supports_codes: bool,
}

struct FilteredToken {
    /// The index in [`TemplateFields::fields`].
    field_index: usize,
    slot: TokenSlot,
    /// Whether the field's filters reject a value, by its code.
    rejections: Vec<Option<bool>>,
}

impl TemplatePlan {
    fn new(
        query: &FieldQuery,
        fields: Rc<TemplateFields>,
        mut select: impl FnMut(usize) -> TokenSlot,
    ) -> Self {
        let mut slots = Vec::new();
        let mut filtered_tokens = Vec::new();
        let mut unwrapped_slot = None;

        for (field_index, field) in fields.fields.iter().enumerate() {
            for piece in &field.pieces {
                let ValuePiece::Token(placeholder) = piece else { continue };
                if field.pieces.len() == 1 && query.unwrapped_index() == Some(field.name_index) {
                    unwrapped_slot = Some(slots.len());
                }

                let slot = select(*placeholder);
                slots.push(slot);

                if field.pieces.len() == 1 && query.has_own_filter(field.name_index) {
                    filtered_tokens.push(FilteredToken { field_index, slot, rejections: Vec::new() });
                }
            }
        }

        let supports_codes =
            slots.len() <= MAX_CODED_TOKENS && unwrapped_slot.is_some() == query.unwrapped_index().is_some();
        Self { fields, slots, filtered_tokens, unwrapped_slot, supports_codes }
    }
}

/// Reads the fields of a block's rows, one row at a time.
#[derive(Default)]
pub(crate) struct FieldReader {
    /// Indexed by template. `None` if the lines must be parsed.
    plans: Vec<Option<TemplatePlan>>,
    selection: TokenSelection,
    /// The concatenated values of the loaded row.
    text: Vec<u8>,
    /// The name index of each of those values, and its range in `text`.
    values: Vec<(usize, Range<usize>)>,
    run_keys: HashMap<SmallVec<[u8; 40]>, u64>,
    reused_run_keys: usize,
    key: Vec<u8>,
}

impl FieldReader {
    /// Prepares to read the rows of `templates`.
    pub(crate) fn new(
        query: &FieldQuery,
        cache: &mut TemplateFieldCache,
        lines: &mut LineReader<'_>,
        templates: &[usize],
    ) -> Result<Self, Error> {
        let mut reader = Self::default();
        let mut rule_checker = RuleChecker::default();
        reader.plans.resize_with(lines.template_count(), || None);

        for template in templates.iter().copied().filter(|template| *template > 0) {
            let (text, placeholders) = inline_constant_tokens(lines, template)?;
            let Some(fields) = cache.get(query, &text, lines.is_field_template(template)) else { continue };

            let mut is_valid = true;
            for (placeholder, rule) in &fields.rules {
                let column = lines.row_index.columns(template)[placeholders[*placeholder]];
                is_valid = is_valid && rule_checker.check(lines, column, *rule)?;
            }
            if !is_valid {
                continue;
            }

            let select = |index: usize| reader.selection.select(lines, template, placeholders[index]);
            reader.plans[template] = Some(TemplatePlan::new(query, fields, select));
        }
        Ok(reader)
    }

    /// Returns whether a filter rejects a field that has few distinct values. Each of them is tested once.
    #[inline]
    pub(crate) fn is_rejected(
        &mut self,
        query: &StreamFieldQuery<'_>,
        lines: &mut LineReader<'_>,
        row: usize,
        time_ns: i64,
    ) -> Result<bool, Error> {
        let Some(plan) = &mut self.plans[lines.row_index.shape(row)] else { return Ok(false) };

        for FilteredToken { field_index, slot, rejections } in &mut plan.filtered_tokens {
            let field = &plan.fields.fields[*field_index];
            let location = self.selection.locate(lines, row, *slot);
            let code = lines.tokens()?.token_code(location, row)?;
            let is_cached = |code: &usize| *code < MAX_CACHED_CODES && !query.is_shadowed(field.name_index);
            let Some(code) = code.map(usize::from).filter(is_cached) else { continue };

            if rejections.get(code).is_none_or(Option::is_none) {
                self.text.clear();
                lines.tokens()?.append_token(location, (row, time_ns), &mut self.text)?;
                let is_rejected = field.finish_value(&mut self.text, 0)
                    && std::str::from_utf8(&self.text)
                        .is_ok_and(|value| query.rejects(field.name_index, value));

                rejections.resize(rejections.len().max(code + 1), None);
                rejections[code] = Some(is_rejected);
            }
            if rejections[code] == Some(true) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Identifies a row by its template and the codes of its tokens. Returns `None` if a field has many distinct values, or
    /// if the unwrapped field is not an integer.
    #[inline]
    pub(crate) fn read_codes(
        &mut self,
        lines: &mut LineReader<'_>,
        row: usize,
    ) -> Result<Option<CodedRow>, Error> {
        let template = lines.row_index.shape(row);
        let Some(plan) = self.plans[template].as_ref().filter(|plan| plan.supports_codes) else {
            return Ok(None);
        };

        let mut coded =
            CodedRow { run_key: CODED_KEY_FLAG | (template as u64) << (8 * MAX_CODED_TOKENS), value: 0.0 };
        for (index, slot) in plan.slots.iter().enumerate() {
            let location = self.selection.locate(lines, row, *slot);
            let tokens = lines.tokens()?;

            if plan.unwrapped_slot == Some(index) {
                let Some(integer) = tokens.token_integer(location, row)? else { return Ok(None) };
                coded.value = integer as f64;
            } else {
                let Some(Ok(code)) = tokens.token_code(location, row)?.map(u8::try_from) else {
                    return Ok(None);
                };
                coded.run_key |= u64::from(code) << (8 * index);
            }
        }
        Ok(Some(coded))
    }

    /// Loads the fields of a row. Returns `false` if its line must be parsed instead.
    #[inline]
    pub(crate) fn load(
        &mut self,
        lines: &mut LineReader<'_>,
        row: usize,
        time_ns: i64,
    ) -> Result<bool, Error> {
        let Some(plan) = &self.plans[lines.row_index.shape(row)] else { return Ok(false) };
        let mut slots = plan.slots.iter();
        self.text.clear();
        self.values.clear();

        for field in &plan.fields.fields {
            let start = self.text.len();
            for piece in &field.pieces {
                if let ValuePiece::Text(text) = piece {
                    self.text.extend_from_slice(text.as_bytes());
                } else if let Some(slot) = slots.next() {
                    let location = self.selection.locate(lines, row, *slot);
                    lines.tokens()?.append_token(location, (row, time_ns), &mut self.text)?;
                }
            }

            if !field.finish_value(&mut self.text, start) {
                return Ok(false);
            }
            self.values.push((field.name_index, start..self.text.len()));
        }
        Ok(true)
    }

    /// Returns the loaded fields, given [`FieldQuery::names`].
    #[inline]
    pub(crate) fn pairs<'a>(&'a self, names: &'a [String]) -> Result<FieldPairs<'a>, Error> {
        let corrupt = || Error::corrupt("log field is not valid UTF-8");
        let text = std::str::from_utf8(&self.text).map_err(|_| corrupt())?;

        let mut pairs = FieldPairs::new();
        for (name_index, range) in &self.values {
            pairs.push((names[*name_index].as_str(), text.get(range.clone()).ok_or_else(corrupt)?));
        }
        Ok(pairs)
    }

    /// Returns a key that rows share if they have the same `metadata_code`, and their loaded fields differ only in
    /// those that the query consumes.
    pub(crate) fn run_key(&mut self, query: &StreamFieldQuery<'_>, metadata_code: u64) -> Option<u64> {
        self.key.clear();
        self.key.extend_from_slice(&metadata_code.to_le_bytes());
        for (name_index, range) in self.values.iter().filter(|(name_index, _)| !query.consumes(*name_index)) {
            // UTF-8 never contains the byte 0xff.
            self.key.extend_from_slice(&[0xff, *name_index as u8]);
            self.key.extend_from_slice(&self.text[range.clone()]);
        }

        if let Some(run_key) = self.run_keys.get(self.key.as_slice()) {
            self.reused_run_keys += 1;
            return Some(*run_key);
        }
        let run_key = self.run_keys.len() as u64;
        (self.run_keys.len() < FREE_RUN_KEYS.max(self.reused_run_keys)).then(|| {
            self.run_keys.insert(SmallVec::from_slice(&self.key), run_key);
            run_key
        })
    }
}

/// Returns the text of a template, and the original index of each of its placeholders. A word that is the same in all
/// rows replaces its placeholder, because it may be a part of a key, as in `k8s`, or of a pattern's literal.
fn inline_constant_tokens(
    lines: &mut LineReader<'_>,
    template: usize,
) -> Result<(Vec<u8>, Vec<usize>), Error> {
    let original = lines.template(template).to_vec();
    let placeholder_count = lines.row_index.columns(template).len();
    if lines.is_field_template(template) {
        return Ok((original, (0..placeholder_count).collect()));
    }

    let mut text = Vec::with_capacity(original.len());
    let mut placeholders = Vec::new();
    for (placeholder, constant_text) in original.split(|byte| *byte == PLACEHOLDER as u8).enumerate() {
        text.extend_from_slice(constant_text);
        let Some(column) = lines.row_index.columns(template).get(placeholder).copied() else { break };

        let (values, column) = lines.tokens()?.column(column)?;
        match values.constant(column).filter(|token| !token.contains(&(PLACEHOLDER as u8))) {
            Some(token) => text.extend_from_slice(token),
            None => {
                text.push(PLACEHOLDER as u8);
                placeholders.push(placeholder);
            }
        }
    }
    Ok((text, placeholders))
}

/// Checks whether all tokens of a column satisfy a rule, and caches the result.
#[derive(Default)]
struct RuleChecker(HashMap<(u32, TokenRule), bool>);

impl RuleChecker {
    fn check(&mut self, lines: &mut LineReader<'_>, column: u32, rule: TokenRule) -> Result<bool, Error> {
        if let Some(is_satisfied) = self.0.get(&(column, rule)) {
            return Ok(*is_satisfied);
        }

        let (values, index) = lines.tokens()?.column(column)?;
        let content = values.content(index)?;
        let all_bytes = |predicate: &dyn Fn(&u8) -> bool| {
            content.alphabet.iter().all(predicate)
                && content.strings.iter().all(|text| text.iter().all(predicate))
        };

        let is_number = |token: &[u8]| {
            token.first().is_some_and(u8::is_ascii_digit) && token.iter().copied().all(is_word_byte)
        };
        let is_keyword = |token: &[u8]| matches!(token, b"true" | b"false" | b"null");

        let is_satisfied = match rule {
            TokenRule::Without(byte) => all_bytes(&|candidate| *candidate != byte),
            _ if all_bytes(&u8::is_ascii_digit) => true,
            TokenRule::Number => values.all_strings(index, is_number)?,
            TokenRule::JsonLiteral => {
                values.all_strings(index, |token| is_number(token) || is_keyword(token))?
            }
        };
        self.0.insert((column, rule), is_satisfied);
        Ok(is_satisfied)
    }
}
