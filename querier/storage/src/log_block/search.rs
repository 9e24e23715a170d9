//! Evaluates line filters against templates, so that most lines do not have to be reconstructed.
//!
//! All lines of a template share its constant text and differ only in their tokens. A search literal therefore occurs
//! in all of the lines, or in those whose tokens contain it, or it may span a token and the adjacent text. Only the
//! last case requires reconstructing a line, and only if the line has each of the literal's words.

mod literal;

use foldhash::HashMap;
use tricord_logql::pipeline::fields::LiteralMasks;
use tricord_logql::pipeline::{CompiledLineFilter, FilterLiterals};

use super::lines::LineReader;
use super::token_selection::{TokenSelection, TokenSlot};
use crate::Error;
use crate::event_columns::ascii::is_word_byte;
use literal::{ColumnMatch, LiteralOccurrence, SearchLiteral};

/// The number of words of a literal that are searched for separately.
const MAX_WORDS_PER_LITERAL: usize = 4;
/// The literals of a filter with more alternatives are not split into words.
const MAX_SPLIT_ALTERNATIVES: usize = 8;

/// The line filters of a query. A line matches if it passes all of them.
#[derive(Clone, Debug, Default)]
pub struct LineFilters {
    filters: Vec<PreparedFilter>,
    literals: Vec<SearchLiteral>,
}

#[derive(Clone, Debug)]
struct PreparedFilter {
    filter: CompiledLineFilter,
    /// The filter's expression can match a line only if the line contains one of these. Empty if none are known.
    alternatives: Vec<FilterAlternative>,
}

/// A literal of a filter and its longest words, as indexes into [`LineFilters::literals`].
#[derive(Clone, Debug)]
struct FilterAlternative {
    literal: usize,
    words: Vec<usize>,
    /// Whether the filter's expression matches every line that contains the literal.
    is_sufficient: bool,
}

/// Whether a line passes the filters, as far as its template and tokens determine it. The order makes `min` a
/// conjunction and `max` a disjunction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MatchResult {
    No,
    /// The line must be reconstructed and tested.
    Maybe,
    Yes,
}

impl LineFilters {
    /// Prepares the filters for matching against templates.
    #[must_use]
    pub fn new(filters: Vec<CompiledLineFilter>) -> Self {
        let mut prepared = Self::default();
        for filter in filters {
            let alternatives = filter.literals().map(|literals| prepared.add_alternatives(literals));
            prepared.filters.push(PreparedFilter { filter, alternatives: alternatives.unwrap_or_default() });
        }
        prepared
    }

    fn add_alternatives(&mut self, literals: &FilterLiterals) -> Vec<FilterAlternative> {
        let mut add_literal = |text: &str| {
            self.literals.push(SearchLiteral::new(text, literals.ignore_case));
            self.literals.len() - 1
        };
        let should_split = literals.alternatives.len() <= MAX_SPLIT_ALTERNATIVES;

        let to_alternative = |text: &String| {
            let words = text.split(|c: char| !u8::try_from(c).is_ok_and(is_word_byte));
            let mut words: Vec<&str> =
                words.filter(|word| should_split && word.len() > 1 && word != text).collect();
            words.sort_by_key(|word| std::cmp::Reverse(word.len()));
            words.truncate(MAX_WORDS_PER_LITERAL);

            FilterAlternative {
                literal: add_literal(text),
                words: words.into_iter().map(&mut add_literal).collect(),
                is_sufficient: literals.is_exact && text.len() <= LiteralMasks::MAX_LITERAL_BYTES,
            }
        };
        literals.alternatives.iter().map(to_alternative).collect()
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

/// The filters that remain to be evaluated for each line of a template.
#[derive(Clone)]
struct TemplateCondition {
    /// The result of the filters that the template decides.
    decided: MatchResult,
    filters: Vec<FilterCondition>,
}

#[derive(Clone)]
struct FilterCondition {
    is_positive: bool,
    alternatives: Vec<AlternativeCondition>,
}

/// A filter's expression has `result` if a line passes all `searches`. Otherwise this alternative does not match.
#[derive(Clone)]
struct AlternativeCondition {
    searches: Vec<TokenSearch>,
    result: MatchResult,
}

/// A line passes this search if one of the tokens contains the literal.
#[derive(Clone)]
struct TokenSearch {
    literal: usize,
    /// Each token, with the index of its cache in [`TokenTester::results`].
    tokens: Vec<(TokenSlot, usize)>,
}

impl FilterCondition {
    fn evaluate(
        &self,
        mut passes: impl FnMut(&TokenSearch) -> Result<bool, Error>,
    ) -> Result<MatchResult, Error> {
        let mut found = MatchResult::No;
        'alternatives: for alternative in &self.alternatives {
            for search in &alternative.searches {
                if !passes(search)? {
                    continue 'alternatives;
                }
            }
            found = found.max(alternative.result);
        }

        Ok(match (found, self.is_positive) {
            (MatchResult::Yes, false) => MatchResult::No,
            (MatchResult::No, false) => MatchResult::Yes,
            _ => found,
        })
    }
}

/// Matches line filters against the rows of one block.
pub(crate) struct BlockMatcher<'s> {
    /// Indexed by template. Empty if there are no filters.
    conditions: Vec<TemplateCondition>,
    tester: TokenTester<'s>,
}

impl<'s> BlockMatcher<'s> {
    /// Prepares to match the rows of `templates`.
    pub(crate) fn new(
        line_filters: &'s LineFilters,
        lines: &mut LineReader<'_>,
        templates: &[usize],
    ) -> Result<Self, Error> {
        let mut tester = TokenTester::new(&line_filters.literals);
        let mut conditions = Vec::new();

        if !line_filters.is_empty() {
            let unknown = TemplateCondition { decided: MatchResult::Maybe, filters: Vec::new() };
            conditions.resize(lines.template_count(), unknown);
            for template in templates.iter().copied() {
                conditions[template] = tester.plan_template(&line_filters.filters, lines, template)?;
            }
        }
        Ok(Self { conditions, tester })
    }

    /// Returns whether any line of a template may pass the filters.
    pub(crate) fn may_match_template(&self, template: usize) -> bool {
        self.conditions.get(template).is_none_or(|condition| condition.decided != MatchResult::No)
    }

    /// Matches a row without reconstructing its line. `time_ns` must be the row's timestamp.
    #[inline]
    pub(crate) fn match_row(
        &mut self,
        lines: &mut LineReader<'_>,
        row: usize,
        time_ns: i64,
    ) -> Result<MatchResult, Error> {
        if self.conditions.is_empty() {
            return Ok(MatchResult::Yes);
        }

        let condition = &self.conditions[lines.row_index.shape(row)];
        let mut result = condition.decided;
        for filter in &condition.filters {
            if result == MatchResult::No {
                break;
            }
            result = result.min(filter.evaluate(|search| self.tester.passes(lines, search, row, time_ns))?);
        }
        Ok(result)
    }
}

/// Searches the tokens of a block for literals, and caches intermediate results.
struct TokenTester<'s> {
    literals: &'s [SearchLiteral],
    selection: TokenSelection,
    /// Indexed by literal and then by column.
    column_matches: Vec<Vec<Option<ColumnMatch>>>,
    /// The index in `results` for each pair of a literal and a column.
    result_indexes: HashMap<(usize, u32), usize>,
    /// Whether a token contains a literal, by the token's value code.
    results: Vec<Vec<Option<bool>>>,
    token: Vec<u8>,
}

impl<'s> TokenTester<'s> {
    fn new(literals: &'s [SearchLiteral]) -> Self {
        Self {
            literals,
            selection: TokenSelection::default(),
            column_matches: vec![Vec::new(); literals.len()],
            result_indexes: HashMap::default(),
            results: Vec::new(),
            token: Vec::new(),
        }
    }

    fn plan_template(
        &mut self,
        filters: &[PreparedFilter],
        lines: &mut LineReader<'_>,
        template: usize,
    ) -> Result<TemplateCondition, Error> {
        let mut condition = TemplateCondition { decided: MatchResult::Yes, filters: Vec::new() };
        for PreparedFilter { filter, alternatives } in filters {
            let mut planned = FilterCondition { is_positive: filter.is_positive(), alternatives: Vec::new() };
            for alternative in alternatives {
                planned.alternatives.extend(self.plan_alternative(alternative, lines, template)?);
            }

            if alternatives.is_empty() {
                condition.decided = MatchResult::Maybe;
            } else if planned.alternatives.iter().all(|alternative| alternative.searches.is_empty()) {
                condition.decided = condition.decided.min(planned.evaluate(|_| Ok(true))?);
            } else {
                condition.filters.push(planned);
            }

            if condition.decided == MatchResult::No {
                break;
            }
        }
        Ok(condition)
    }

    /// Returns `None` if no line of the template contains the alternative.
    fn plan_alternative(
        &mut self,
        alternative: &FilterAlternative,
        lines: &mut LineReader<'_>,
        template: usize,
    ) -> Result<Option<AlternativeCondition>, Error> {
        let mut find = |literal: usize| {
            let occurrence =
                self.literals[literal].find_in_template(lines, template, &mut self.column_matches[literal]);
            occurrence.map(|occurrence| (literal, occurrence))
        };

        let mut required = vec![find(alternative.literal)?];
        let is_exact = !matches!(required[0].1, LiteralOccurrence::Unknown);
        if !is_exact {
            required = alternative.words.iter().copied().map(find).collect::<Result<_, _>>()?;
        }

        let mut searches = Vec::new();
        for (literal, occurrence) in required {
            let LiteralOccurrence::InTokens(placeholders) = occurrence else { continue };
            if placeholders.is_empty() {
                return Ok(None);
            }

            let select = |placeholder: usize| {
                let slot = self.selection.select(lines, template, placeholder);
                let next_index = self.result_indexes.len();
                (slot, *self.result_indexes.entry((literal, slot.column)).or_insert(next_index))
            };
            searches.push(TokenSearch { literal, tokens: placeholders.into_iter().map(select).collect() });
            self.results.resize(self.result_indexes.len(), Vec::new());
        }

        let result =
            if is_exact && alternative.is_sufficient { MatchResult::Yes } else { MatchResult::Maybe };
        Ok(Some(AlternativeCondition { searches, result }))
    }

    fn passes(
        &mut self,
        lines: &mut LineReader<'_>,
        search: &TokenSearch,
        row: usize,
        time_ns: i64,
    ) -> Result<bool, Error> {
        for (slot, result_index) in search.tokens.iter().copied() {
            let location = self.selection.locate(lines, row, slot);
            let tokens = lines.tokens()?;
            let results = &mut self.results[result_index];
            let code = tokens.token_code(location, row)?.map(usize::from);

            let contains = match code.and_then(|code| results.get(code).copied().flatten()) {
                Some(contains) => contains,
                None => {
                    self.token.clear();
                    tokens.append_token(location, (row, time_ns), &mut self.token)?;
                    let contains = self.literals[search.literal].occurs_in_buffer(&mut self.token);

                    if let Some(code) = code {
                        results.resize(results.len().max(code + 1), None);
                        results[code] = Some(contains);
                    }
                    contains
                }
            };
            if contains {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
