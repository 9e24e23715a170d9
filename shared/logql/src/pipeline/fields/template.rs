//! Determines the labels that a parser extracts from the lines of a template.
//!
//! The JSON and logfmt parsers run on a sample line, in which a numbered marker replaces each placeholder. The
//! markers in the resulting labels identify their tokens. A pattern is matched against the template itself.

use std::fmt::Write as _;
use std::ops::Range;

use super::PLACEHOLDER;
use super::literal_masks::{LiteralMasks, advance_through_token};
use super::split::{LeafField, LineFormat, scan_key, split_fields};
use crate::pipeline::json::{scan_value, skip_whitespace, unescape};
use crate::pipeline::labels::{ERROR_LABEL, LineLabels, RequiredNames};
use crate::pipeline::pattern::{LinePattern, LiteralSearch};
use crate::pipeline::step::PipelineStep;
use crate::pipeline::substring_finder::SubstringFinder;

/// A marker is this prefix, followed by the index of its placeholder. Digits are valid wherever a token is.
const MARKER_PREFIX: &str = "73105";
const MARKER_INDEX_DIGITS: usize = 3;
const MARKER_LEN: usize = MARKER_PREFIX.len() + MARKER_INDEX_DIGITS;

/// The constant text of similar lines.
#[derive(Clone, Copy, Debug)]
pub struct LineTemplate<'t> {
    /// The text, with a [`PLACEHOLDER`] for each token. Tokens are never empty.
    pub text: &'t str,
    /// Whether each token is a leaf value from [`split_fields`]. Otherwise it is a word, which consists of ASCII
    /// letters, digits and `_`, or a UUID or timestamp.
    pub has_leaf_tokens: bool,
}

/// The labels that a parser extracts from each line of a template.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TemplateFields {
    /// The labels that the lines have.
    pub fields: Vec<TemplateField>,
    /// The labels are valid only if all tokens of these placeholders satisfy their rule.
    pub rules: Vec<(usize, TokenRule)>,
}

/// A label whose value consists of constant text and tokens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TemplateField {
    /// The index in [`FieldQuery::names`](super::FieldQuery::names).
    pub name_index: usize,
    /// The parts of the value.
    pub pieces: Vec<ValuePiece>,
    syntax: ValueSyntax,
}

/// A part of a label's value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValuePiece {
    /// Constant text.
    Text(String),
    /// The token of the placeholder with this index.
    Token(usize),
}

/// A condition on a token, without which it could change the structure of its line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TokenRule {
    /// The token is a word that starts with a digit.
    Number,
    /// The token is such a word, `true`, `false` or `null`.
    JsonLiteral,
    /// The token does not contain this byte.
    Without(u8),
}

/// The way in which the concatenated pieces of a field become its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ValueSyntax {
    Plain,
    /// The content of a quoted string, which may have escape sequences.
    Quoted,
    /// An unquoted JSON value, which may be `null`.
    JsonLiteral,
}

impl TemplateField {
    /// Converts the concatenated pieces, which start at `start` in `buffer`, to the label's value. Returns `false`
    /// if the line must be parsed instead.
    #[inline]
    pub fn finish_value(&self, buffer: &mut Vec<u8>, start: usize) -> bool {
        let raw = &buffer[start..];
        match self.syntax {
            ValueSyntax::JsonLiteral => raw != b"null",
            ValueSyntax::Quoted if raw.contains(&b'\\') => {
                let mut value = String::new();
                let is_valid = std::str::from_utf8(raw).is_ok_and(|raw| unescape(raw, &mut value));

                buffer.truncate(start);
                buffer.extend_from_slice(value.as_bytes());
                is_valid
            }
            ValueSyntax::Plain | ValueSyntax::Quoted => true,
        }
    }
}

/// Returns the labels in `names` that a JSON or logfmt parser extracts.
pub(super) fn trace_parser(
    parser: &PipelineStep,
    format: LineFormat,
    names: &RequiredNames,
    template: LineTemplate<'_>,
) -> Option<TemplateFields> {
    let (sample, marker_offsets) = build_sample(template.text)?;
    let mut leaves = Vec::new();
    if split_fields(&sample, &mut leaves) != Some(format) {
        return None;
    }

    let mut result = TemplateFields::default();
    let mut syntaxes = Vec::with_capacity(marker_offsets.len());
    for (placeholder, offset) in marker_offsets.into_iter().enumerate() {
        // A token outside a value is a part of a key.
        let leaf = leaves.iter().find(|leaf| leaf.value.contains(&offset))?;
        let (syntax, rule) = classify_token(&sample, format, leaf);

        syntaxes.push(syntax);
        result.rules.extend(rule.filter(|_| !template.has_leaf_tokens).map(|rule| (placeholder, rule)));
    }

    let mut labels = LineLabels::default();
    parser.clone().parse(&sample, &mut labels, Some(names));
    if labels.get_for_filter(ERROR_LABEL).is_some() {
        return None;
    }

    for (name, value, _) in labels.iter() {
        let Some(name_index) = names.position(name) else { continue };
        let pieces = split_at_markers(value)?;
        let syntax = match pieces[..] {
            [ValuePiece::Token(placeholder)] => *syntaxes.get(placeholder)?,
            _ => ValueSyntax::Plain,
        };
        result.fields.push(TemplateField { name_index, pieces, syntax });
    }
    Some(result)
}

/// Returns the JSON text of the first top-level member with each key in `names`.
pub(super) fn trace_json_members(
    names: &RequiredNames,
    template: LineTemplate<'_>,
) -> Option<TemplateFields> {
    // Only lines with leaf tokens are known to be valid JSON.
    if !template.has_leaf_tokens || !template.text.starts_with('{') {
        return None;
    }

    let (sample, _) = build_sample(template.text)?;
    let bytes = sample.as_bytes();
    let mut result = TemplateFields::default();
    let mut separator = 0;

    while bytes.get(separator) != Some(&b'}') {
        let (key, start) = scan_key(&sample, skip_whitespace(bytes, separator + 1))?;
        let (_, end) = scan_value(&sample, start).ok()?;
        separator = skip_whitespace(bytes, end);

        let is_new = |name_index: &usize| result.fields.iter().all(|field| field.name_index != *name_index);
        if let Some(name_index) = names.position(key).filter(is_new) {
            let pieces = split_at_markers(&sample[start..end])?;
            result.fields.push(TemplateField { name_index, pieces, syntax: ValueSyntax::Plain });
        }
    }
    Some(result)
}

/// Returns the sample line of a template, and the offset of each marker in it.
fn build_sample(template: &str) -> Option<(String, Vec<usize>)> {
    // An escape sequence could consume a part of a marker, or spell one.
    if template.contains(MARKER_PREFIX) || template.contains("\\u") || template.contains("\\\u{1}") {
        return None;
    }

    let mut segments = template.split(PLACEHOLDER);
    let mut sample = segments.next()?.to_owned();
    let mut marker_offsets = Vec::new();
    for (index, segment) in segments.enumerate() {
        marker_offsets.push(sample.len());
        write!(sample, "{MARKER_PREFIX}{index:0MARKER_INDEX_DIGITS$}{segment}").ok()?;
    }

    let has_valid_markers = marker_offsets.len() <= 10usize.pow(MARKER_INDEX_DIGITS as u32);
    has_valid_markers.then_some((sample, marker_offsets))
}

/// Returns the syntax of a token that is the entire value of `leaf`, and the rule for a word in that value.
fn classify_token(sample: &str, format: LineFormat, leaf: &LeafField) -> (ValueSyntax, Option<TokenRule>) {
    match (sample.as_bytes()[leaf.value.start - 1], format) {
        (b'"', _) => (ValueSyntax::Quoted, None),
        (_, LineFormat::Logfmt) => (ValueSyntax::Plain, Some(TokenRule::Without(b' '))),
        (b'[', LineFormat::Json) => (ValueSyntax::Plain, None),
        _ if leaf.value.len() == MARKER_LEN => (ValueSyntax::JsonLiteral, Some(TokenRule::JsonLiteral)),
        _ => (ValueSyntax::Plain, Some(TokenRule::Number)),
    }
}

fn split_at_markers(mut value: &str) -> Option<Vec<ValuePiece>> {
    let mut pieces = Vec::new();
    while let Some((text, marker)) = value.split_once(MARKER_PREFIX) {
        let (index, rest) = marker.split_at_checked(MARKER_INDEX_DIGITS)?;
        push_text(&mut pieces, text);
        pieces.push(ValuePiece::Token(index.parse().ok()?));
        value = rest;
    }

    push_text(&mut pieces, value);
    Some(pieces)
}

fn push_text(pieces: &mut Vec<ValuePiece>, text: &str) {
    if !text.is_empty() {
        pieces.push(ValuePiece::Text(text.to_owned()));
    }
}

/// Returns the labels in `names` that a pattern captures.
pub(super) fn match_pattern(
    pattern: &LinePattern,
    names: &RequiredNames,
    template: LineTemplate<'_>,
) -> Option<TemplateFields> {
    if template.has_leaf_tokens {
        return None;
    }

    let mut search = TemplateSearch { rules: Vec::new(), is_exact: true };
    let mut captures: Vec<(usize, Range<usize>)> = Vec::new();
    pattern.capture_with(template.text, &mut search, |name, range| {
        captures.extend(names.position(name).map(|name_index| (name_index, range)));
    });

    let to_field = |(name_index, range): (usize, Range<usize>)| {
        let first_placeholder = template.text[..range.start].matches(PLACEHOLDER).count();
        let mut pieces = Vec::new();
        for (index, text) in template.text[range].split(PLACEHOLDER).enumerate() {
            pieces.extend(index.checked_sub(1).map(|index| ValuePiece::Token(first_placeholder + index)));
            push_text(&mut pieces, text);
        }
        TemplateField { name_index, pieces, syntax: ValueSyntax::Plain }
    };

    let fields = captures.into_iter().map(to_field).collect();
    search.is_exact.then_some(TemplateFields { fields, rules: search.rules })
}

/// Finds the literals of a pattern in the constant text of a template.
struct TemplateSearch {
    /// The punctuation that the skipped tokens must not contain.
    rules: Vec<(usize, TokenRule)>,
    /// Whether all results hold for every line of the template.
    is_exact: bool,
}

impl LiteralSearch for TemplateSearch {
    fn starts_with(&mut self, rest: &str, literal: &str) -> bool {
        let constant = rest.split(PLACEHOLDER).next().unwrap_or_default();
        let is_found = constant.starts_with(literal);

        self.is_exact &= is_found || !literal.starts_with(constant);
        is_found
    }

    fn find(&mut self, template: &str, from: usize, literal: &str, _: &SubstringFinder) -> Option<usize> {
        if literal.len() > LiteralMasks::MAX_LITERAL_BYTES || literal.contains(PLACEHOLDER) {
            self.is_exact = false;
            return None;
        }

        let masks = LiteralMasks::new(literal.as_bytes(), false);
        let mut placeholder = template[..from].matches(PLACEHOLDER).count();
        let mut constant_state = 0u128;
        let mut token_state = 0u128;

        for (offset, byte) in template.bytes().enumerate().skip(from) {
            if byte == PLACEHOLDER as u8 {
                self.rules
                    .extend(masks.token_punctuation().map(|byte| (placeholder, TokenRule::Without(byte))));
                placeholder += 1;

                token_state =
                    advance_through_token((constant_state | token_state) << 1 | 1, masks.word_positions);
                constant_state = 0;
            } else {
                token_state = token_state << 1 & masks.positions(byte);
                constant_state = (constant_state << 1 | 1) & masks.positions(byte);
            }

            self.is_exact &= token_state & masks.accept_bit == 0;
            if constant_state & masks.accept_bit != 0 {
                return Some(offset + 1 - literal.len());
            }
        }
        None
    }
}
