//! Evaluates line filters against templates, so that most lines do not have to be reconstructed.
//!
//! All lines of a template share its constant text and differ only in their tokens. There are therefore three
//! cases: a search literal occurs in all of the lines, it occurs in none, or the result depends on each
//! line's tokens. Only the last case requires reading tokens or reconstructing the line.
//!
//! A literal is matched against a template with the Shift-And algorithm: the state has one bit for each
//! prefix of the literal that can end at the current position. A placeholder matches any sequence of the
//! bytes that occur in its column.

use std::collections::HashMap;

use memchr::memmem;
use tricord_logql::pipeline::CompiledLineFilter;

use super::lines::LineReader;
use super::tokenizer::PLACEHOLDER;
use crate::Error;
use crate::columns::ascii::is_word_byte;
use crate::columns::decode::ColumnContent;

/// Longer literals are truncated to this length, because the match state is a `u128`.
const MAX_LITERAL_BYTES: usize = u128::BITS as usize;
/// Larger columns are not scanned. They are assumed to contain every byte that a token can contain.
const MAX_SCANNED_BYTES: usize = 4 << 10;
/// The bytes other than letters and digits that occur in UUID and timestamp tokens.
const TOKEN_PUNCTUATION: &[u8] = b"-+:., ";
/// The two non-ASCII characters that case-fold to ASCII letters: the long s and the Kelvin sign.
const ASCII_FOLDING_CHARS: [&str; 2] = ["\u{17f}", "\u{212a}"];

/// The line filters of a query. A line matches if it passes all of them.
#[derive(Clone, Debug, Default)]
pub struct LineFilters {
    filters: Vec<PreparedFilter>,
}

#[derive(Clone, Debug)]
struct PreparedFilter {
    filter: CompiledLineFilter,
    /// The filter's pattern can match a line only if the line contains one of these literals. Empty if no
    /// literals are known.
    literals: Vec<SearchLiteral>,
}

/// A search string, prepared for Shift-And matching.
#[derive(Clone, Debug)]
struct SearchLiteral {
    bytes: Vec<u8>,
    ignore_case: bool,
    /// For each byte value, a bit mask of the positions at which it occurs in the literal.
    byte_masks: Vec<u128>,
    /// Whether the filter's pattern matches every line that contains the literal.
    is_sufficient: bool,
}

/// The result of matching the filters against a template.
#[derive(Clone, Debug)]
enum TemplateMatch {
    /// All lines of the template have this result.
    Uniform(MatchResult),
    /// A line contains the query's only literal if and only if one of its tokens in these columns does.
    DependsOnTokens(Vec<u32>),
}

/// Whether a line passes the filters, as far as its template and tokens determine it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MatchResult {
    Yes,
    No,
    /// The line must be reconstructed and tested.
    Maybe,
}

impl LineFilters {
    /// Prepares the filters for matching against templates.
    #[must_use]
    pub fn new(filters: Vec<CompiledLineFilter>) -> Self {
        let prepared = filters.into_iter().map(|filter| {
            let literals = filter.literals().map(|extracted| {
                let to_literal =
                    |text: &String| SearchLiteral::new(text, extracted.ignore_case, extracted.is_exact);
                extracted.alternatives.iter().map(to_literal).collect()
            });
            PreparedFilter { literals: literals.unwrap_or_default(), filter }
        });
        Self { filters: prepared.collect() }
    }

    /// Returns whether there are no filters, so that every line matches.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.filters.is_empty()
    }

    /// Returns whether a line passes all filters.
    #[must_use]
    pub fn matches(&self, line: &str) -> bool {
        self.filters.iter().all(|filter| filter.filter.matches(line))
    }
}

impl SearchLiteral {
    fn new(text: &str, ignore_case: bool, is_sufficient: bool) -> Self {
        let text = &text.as_bytes()[..text.len().min(MAX_LITERAL_BYTES)];
        let mut byte_masks = vec![0u128; 256];
        for (offset, byte) in text.iter().enumerate() {
            byte_masks[usize::from(*byte)] |= 1 << offset;
            if ignore_case {
                byte_masks[usize::from(byte.to_ascii_lowercase())] |= 1 << offset;
                byte_masks[usize::from(byte.to_ascii_uppercase())] |= 1 << offset;
            }
        }
        let is_sufficient = is_sufficient && text.len() < MAX_LITERAL_BYTES;
        Self { bytes: text.to_vec(), ignore_case, byte_masks, is_sufficient }
    }

    fn accept_bit(&self) -> u128 {
        1 << (self.bytes.len().max(1) - 1)
    }

    fn occurs_in(&self, haystack: &[u8]) -> bool {
        if !self.ignore_case {
            return memmem::find(haystack, &self.bytes).is_some();
        }
        let mut state = 0u128;
        haystack.iter().any(|byte| {
            state = (state << 1 | 1) & self.byte_masks[usize::from(*byte)];
            state & self.accept_bit() != 0
        })
    }

    /// Determines which parts of the literal a column can contain. `is_verbatim` is set if the column holds
    /// entire lines.
    fn column_match(&self, content: &ColumnContent<'_>, is_verbatim: bool) -> ColumnMatch {
        let mask_for =
            |bytes: &[u8]| bytes.iter().fold(0, |mask, byte| mask | self.byte_masks[usize::from(*byte)]);
        let [text, ..] = content.strings;

        let mut mask = mask_for(content.alphabet);
        if is_verbatim {
            mask = u128::MAX;
        } else if text.len() > MAX_SCANNED_BYTES {
            mask |= mask_for(TOKEN_PUNCTUATION)
                | (0..=u8::MAX)
                    .filter(|byte| is_word_byte(*byte))
                    .fold(0, |mask, byte| mask | self.byte_masks[usize::from(byte)]);
        } else {
            mask |= mask_for(text);
        }
        mask |= content.strings[1..].iter().fold(0, |mask, text| mask | mask_for(text));

        // Encoded numbers, IDs and timestamps are not inspected individually, so they may always contain the
        // literal.
        let may_contain =
            !content.alphabet.is_empty() || content.strings.iter().any(|text| self.occurs_in(text));
        ColumnMatch { mask, may_contain }
    }
}

/// The parts of a literal that the tokens of a column can contain.
#[derive(Clone, Copy, Debug)]
struct ColumnMatch {
    /// A bit mask of the literal's positions whose byte occurs in the column.
    mask: u128,
    /// Whether a single token may contain the entire literal.
    may_contain: bool,
}

type TokenMatchCache = HashMap<(u32, u16), bool, foldhash::fast::RandomState>;

/// Matches line filters against the rows of one block, and caches intermediate results.
pub(crate) struct BlockMatcher<'s> {
    line_filters: &'s LineFilters,
    /// Indexed by template.
    template_matches: Vec<Option<TemplateMatch>>,
    /// Indexed by literal and then by column.
    column_matches: Vec<Vec<Option<ColumnMatch>>>,
    /// Whether a token contains the query's only literal, keyed by column and value code.
    token_matches: TokenMatchCache,
    token: Vec<u8>,
}

impl<'s> BlockMatcher<'s> {
    pub(crate) fn new(line_filters: &'s LineFilters) -> Self {
        let template_matches = Vec::new();
        let column_matches = Vec::new();
        let token_matches = HashMap::default();
        Self { line_filters, template_matches, column_matches, token_matches, token: Vec::new() }
    }

    /// Matches a row without reconstructing its line. `time_ns` must be the row's timestamp.
    #[inline]
    pub(crate) fn match_row(
        &mut self,
        lines: &mut LineReader<'_>,
        row: usize,
        time_ns: i64,
    ) -> Result<MatchResult, Error> {
        if self.line_filters.is_empty() {
            return Ok(MatchResult::Yes);
        }

        let template = lines.row_index.shape(row);
        if self.template_matches.get(template).is_none_or(Option::is_none) {
            self.template_matches.resize(lines.template_count(), None);
            self.template_matches[template] = Some(self.match_template(lines, template)?);
        }

        match &self.template_matches[template] {
            Some(TemplateMatch::Uniform(result)) => Ok(*result),
            Some(TemplateMatch::DependsOnTokens(columns)) => {
                let [filter] = &self.line_filters.filters[..] else { return Ok(MatchResult::Maybe) };
                let contains = any_token_contains(
                    lines,
                    (row, time_ns),
                    columns,
                    &filter.literals,
                    (&mut self.token_matches, &mut self.token),
                )?;
                Ok(if contains == filter.filter.is_positive() { MatchResult::Yes } else { MatchResult::No })
            }
            None => Ok(MatchResult::Maybe),
        }
    }

    fn match_template(
        &mut self,
        lines: &mut LineReader<'_>,
        template: usize,
    ) -> Result<TemplateMatch, Error> {
        let is_single_literal = matches!(&self.line_filters.filters[..], [PreparedFilter { literals, .. }] if literals.len() == 1);
        let mut combined = MatchResult::Yes;
        let mut literal_index = 0;

        for filter in &self.line_filters.filters {
            let mut found = if filter.literals.is_empty() { MatchResult::Maybe } else { MatchResult::No };
            for literal in &filter.literals {
                let mut columns = Vec::new();
                let contains = self.find_literal(lines, template, literal, literal_index, &mut columns)?;
                if is_single_literal
                    && literal.is_sufficient
                    && contains == MatchResult::Maybe
                    && !columns.is_empty()
                {
                    return Ok(TemplateMatch::DependsOnTokens(columns));
                }

                match contains {
                    MatchResult::Yes => found = MatchResult::Yes,
                    MatchResult::Maybe if found == MatchResult::No => found = MatchResult::Maybe,
                    _ => {}
                }
                literal_index += 1;
            }

            let result = match (found, filter.filter.is_positive()) {
                (MatchResult::Maybe, _) => MatchResult::Maybe,
                (found, true) => found,
                (MatchResult::Yes, false) => MatchResult::No,
                (MatchResult::No, false) => MatchResult::Yes,
            };
            match result {
                MatchResult::No => return Ok(TemplateMatch::Uniform(MatchResult::No)),
                MatchResult::Maybe => combined = MatchResult::Maybe,
                MatchResult::Yes => {}
            }
        }
        Ok(TemplateMatch::Uniform(combined))
    }

    /// Determines whether the lines of a template contain a literal. If the literal can occur only within
    /// single tokens, adds their columns to `token_columns`.
    fn find_literal(
        &mut self,
        lines: &mut LineReader<'_>,
        template: usize,
        literal: &SearchLiteral,
        literal_index: usize,
        token_columns: &mut Vec<u32>,
    ) -> Result<MatchResult, Error> {
        let is_in_template = |template| memmem::find(template, &literal.bytes).is_some();
        // A literal that contains the placeholder byte must not match a placeholder.
        let is_plain =
            literal.is_sufficient && !literal.ignore_case && !literal.bytes.contains(&(PLACEHOLDER as u8));
        if is_plain && is_in_template(lines.template(template)) {
            return Ok(MatchResult::Yes);
        }

        lines.open_columns()?;
        let Some(values) = &lines.columns else { return Ok(MatchResult::Maybe) };
        let line = lines.template(template);
        let contains = |letter: &&str| memmem::find(line, letter.as_bytes()).is_some();
        if literal.ignore_case && (template == 0 || ASCII_FOLDING_CHARS.iter().any(contains)) {
            return Ok(MatchResult::Maybe);
        }

        if self.column_matches.len() <= literal_index {
            self.column_matches.resize(literal_index + 1, Vec::new());
        }
        let column_matches = &mut self.column_matches[literal_index];
        let mut columns = lines.row_index.columns(template).iter();

        // Both states have a bit for each prefix of the literal that ends at the current position.
        // `constant_state` matches only constant text, and `state` also matches tokens.
        let mut constant_state = 0u128;
        let mut state = 0u128;
        let mut crosses_token_boundary = false;
        for byte in line.iter().copied() {
            if byte != PLACEHOLDER as u8 {
                let mask = literal.byte_masks[usize::from(byte)];
                constant_state = (constant_state << 1 | 1) & mask;
                state = (state << 1 | 1) & mask;
                if constant_state & literal.accept_bit() != 0 {
                    return Ok(if literal.is_sufficient { MatchResult::Yes } else { MatchResult::Maybe });
                }
            } else if let Some(column) = columns.next() {
                let column_index = *column as usize;
                column_matches.resize(column_matches.len().max(column_index + 1), None);
                let column_match = match column_matches[column_index] {
                    Some(column_match) => column_match,
                    None => *column_matches[column_index]
                        .insert(literal.column_match(&values.content(*column)?, template == 0)),
                };

                let carried = advance_through_token(state << 1, column_match.mask);
                let started = advance_through_token(1, column_match.mask);
                crosses_token_boundary |= carried & literal.accept_bit() != 0;
                if started & literal.accept_bit() != 0
                    && column_match.may_contain
                    && !token_columns.contains(column)
                {
                    token_columns.push(*column);
                }
                (constant_state, state) = (0, carried | started);
            }
            crosses_token_boundary |= state & literal.accept_bit() != 0 && byte != PLACEHOLDER as u8;
        }

        let may_contain = crosses_token_boundary || !token_columns.is_empty();
        if crosses_token_boundary {
            token_columns.clear();
        }
        Ok(if may_contain { MatchResult::Maybe } else { MatchResult::No })
    }
}

/// Returns whether any of a row's tokens in `columns` contains one of the literals.
fn any_token_contains(
    lines: &mut LineReader<'_>,
    (row, time_ns): (usize, i64),
    columns: &[u32],
    literals: &[SearchLiteral],
    (token_matches, token): (&mut TokenMatchCache, &mut Vec<u8>),
) -> Result<bool, Error> {
    let Some(values) = &mut lines.columns else { return Ok(true) };
    for (column, position) in
        lines.row_index.row_positions(row).filter(|(column, _)| columns.contains(column))
    {
        let code = values.token_code((column, position), row)?;
        if let Some(cached) = code.and_then(|code| token_matches.get(&(column, code))) {
            if *cached {
                return Ok(true);
            }
            continue;
        }

        token.clear();
        values.append_token((column, position), (row, time_ns), token)?;
        let contains = literals.iter().any(|literal| literal.occurs_in(token));
        if let Some(code) = code {
            token_matches.insert((column, code), contains);
        }
        if contains {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns all literal prefixes that can end inside a token, starting from `initial`. `mask` has the
/// literal's positions that the token's bytes can match.
fn advance_through_token(initial: u128, mask: u128) -> u128 {
    let mut reachable = 0;
    let mut frontier = initial & mask;
    while frontier & !reachable != 0 {
        reachable |= frontier;
        frontier = frontier << 1 & mask;
    }
    reachable
}
