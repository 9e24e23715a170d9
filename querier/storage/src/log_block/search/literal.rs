//! Determines where a search string can occur in the lines of a template.
//!
//! A literal is matched with [`LiteralMasks`]. A placeholder matches any sequence of the bytes that occur in its column.

use memchr::memmem::{self, Finder};
use tricord_logql::pipeline::fields::{LiteralMasks, PLACEHOLDER, advance_through_token};

use crate::Error;
use crate::event_columns::decode::ColumnContent;
use crate::log_block::lines::LineReader;

/// Larger columns are not scanned. They are assumed to contain every byte that a token can contain.
const MAX_SCANNED_BYTES: usize = 1 << 10;
/// The two non-ASCII characters that case-fold to ASCII letters: the long s and the Kelvin sign.
const ASCII_FOLDING_CHARS: [&str; 2] = ["\u{17f}", "\u{212a}"];

/// A search string, prepared for Shift-And matching.
#[derive(Clone, Debug)]
pub(super) struct SearchLiteral {
    /// Searches for the string, which is in lowercase if case is ignored.
    finder: Finder<'static>,
    ignore_case: bool,
    masks: LiteralMasks,
}

/// The parts of a template's lines that can contain a literal.
pub(super) enum LiteralOccurrence {
    /// The constant text contains it.
    Always,
    /// Only single tokens can contain it: those of these placeholders, which may be none.
    InTokens(Vec<usize>),
    /// It may also span a token and the adjacent text.
    Unknown,
}

/// The parts of a literal that the tokens of a column can contain.
#[derive(Clone, Copy, Debug)]
pub(super) struct ColumnMatch {
    /// A bit mask of the literal's positions whose byte occurs in the column.
    mask: u128,
    /// Whether a single token may contain the entire literal.
    may_contain: bool,
    /// Whether case is ignored, and the column has one of [`ASCII_FOLDING_CHARS`].
    has_folding_chars: bool,
}

impl SearchLiteral {
    /// Truncates `text` to [`LiteralMasks::MAX_LITERAL_BYTES`].
    pub(super) fn new(text: &str, ignore_case: bool) -> Self {
        let mut bytes = text.as_bytes()[..text.len().min(LiteralMasks::MAX_LITERAL_BYTES)].to_vec();
        if ignore_case {
            bytes.make_ascii_lowercase();
        }

        let masks = LiteralMasks::new(&bytes, ignore_case);
        Self { finder: Finder::new(&bytes).into_owned(), ignore_case, masks }
    }

    /// Returns whether `text` contains the literal. If case is ignored, converts `text` to lowercase.
    pub(super) fn occurs_in_buffer(&self, text: &mut [u8]) -> bool {
        if self.ignore_case {
            text.make_ascii_lowercase();
        }
        self.finder.find(text).is_some()
    }

    fn occurs_in(&self, text: &[u8]) -> bool {
        if self.ignore_case {
            self.occurs_in_buffer(&mut text.to_vec())
        } else {
            self.finder.find(text).is_some()
        }
    }

    fn is_affected_by_folding(&self, text: &[u8]) -> bool {
        let is_in_text = |letter: &&str| memmem::find(text, letter.as_bytes()).is_some();
        self.ignore_case && !text.is_ascii() && ASCII_FOLDING_CHARS.iter().any(is_in_text)
    }

    /// Determines which parts of the literal a column can contain. `has_words` is set if only word templates
    /// use it.
    fn match_column(&self, content: &ColumnContent<'_>, has_words: bool) -> ColumnMatch {
        let mask_for = |bytes: &[u8]| match bytes.len() {
            ..=MAX_SCANNED_BYTES => bytes.iter().fold(0, |mask, byte| mask | self.masks.positions(*byte)),
            _ if has_words => self.masks.token_positions(),
            _ => u128::MAX,
        };

        // Encoded numbers, IDs and timestamps are not inspected here, so they may always contain the literal.
        ColumnMatch {
            mask: content.strings.iter().fold(mask_for(content.alphabet), |mask, text| mask | mask_for(text)),
            may_contain: !content.alphabet.is_empty()
                || content.strings.iter().any(|text| self.occurs_in(text)),
            has_folding_chars: content.strings.iter().any(|text| self.is_affected_by_folding(text)),
        }
    }

    /// Finds the literal in a template. `column_matches` is the literal's cache for the block, indexed by column.
    pub(super) fn find_in_template(
        &self,
        lines: &mut LineReader<'_>,
        template: usize,
        column_matches: &mut Vec<Option<ColumnMatch>>,
    ) -> Result<LiteralOccurrence, Error> {
        // A literal that contains the placeholder byte must not match a placeholder.
        if self.masks.positions(PLACEHOLDER as u8) == 0 && self.occurs_in(lines.template(template)) {
            return Ok(LiteralOccurrence::Always);
        }
        if self.is_affected_by_folding(lines.template(template)) {
            return Ok(LiteralOccurrence::Unknown);
        }

        let is_word_template = template > 0 && !lines.is_field_template(template);
        let mut token_matches = Vec::new();
        for placeholder in 0..lines.row_index.columns(template).len() {
            let column = lines.row_index.columns(template)[placeholder];
            let column_match = match column_matches.get(column as usize).copied().flatten() {
                Some(column_match) => column_match,
                None => {
                    // A field template may use the same metadata column.
                    let has_words = is_word_template && !lines.is_metadata_column(column);
                    let (values, index) = lines.tokens()?.column(column)?;
                    let column_match = self.match_column(&values.content(index)?, has_words);
                    column_matches.resize(column_matches.len().max(column as usize + 1), None);
                    *column_matches[column as usize].insert(column_match)
                }
            };
            token_matches.push(column_match);
        }
        Ok(self.scan_template(lines.template(template), &token_matches))
    }

    fn scan_template(&self, text: &[u8], token_matches: &[ColumnMatch]) -> LiteralOccurrence {
        let mut tokens = token_matches.iter().enumerate();
        let mut placeholders = Vec::new();
        let mut state = 0u128;

        for byte in text.iter().copied() {
            if byte != PLACEHOLDER as u8 {
                state = (state << 1 | 1) & self.masks.positions(byte);
                if state & self.masks.accept_bit != 0 {
                    return LiteralOccurrence::Unknown;
                }
            } else if let Some((placeholder, token)) = tokens.next() {
                let carried = advance_through_token(state << 1, token.mask);
                let started = advance_through_token(1, token.mask);
                if carried & self.masks.accept_bit != 0 || token.has_folding_chars {
                    return LiteralOccurrence::Unknown;
                }

                if started & self.masks.accept_bit != 0 && token.may_contain {
                    placeholders.push(placeholder);
                }
                state = (carried | started) & (self.masks.accept_bit - 1);
            }
        }
        LiteralOccurrence::InTokens(placeholders)
    }
}
