//! Evaluates line filters against templates, so that most lines do not have to be reconstructed.
//!
//! All lines of a template share its constant text and differ only in their tokens. A search literal
//! therefore occurs in all of the lines, in none, or depending on the tokens. Only the last case requires
//! reading tokens or reconstructing the line.
//!
//! A literal is matched against a template with the Shift-And algorithm: the state has one bit for each
//! prefix of the literal that can end at the current position. A placeholder matches any sequence of the
//! bytes that occur in its column.

use std::collections::HashMap;

use memchr::memmem;
use tricord_logql::pipeline::LineTest;

use super::lines::Lines;
use super::words::MARK;
use crate::Error;
use crate::columns::ascii::is_word;
use crate::columns::decode::Content;

/// Longer literals are truncated to this length, because the match state is a `u128`.
const MAX_BYTES: usize = u128::BITS as usize;
/// Larger columns are not scanned. They are assumed to contain every byte that a token can contain.
const MAX_SCANNED: usize = 4 << 10;
/// The bytes other than letters and digits that occur in UUID and timestamp tokens.
const SIGNS: &[u8] = b"-+:., ";
/// The two non-ASCII characters that case-fold to ASCII letters: the long s and the Kelvin sign.
const LETTERS: [&str; 2] = ["\u{17f}", "\u{212a}"];

/// The line filters of a query. A line matches if it passes all of them.
#[derive(Clone, Debug, Default)]
pub struct Search {
    tests: Vec<Test>,
}

#[derive(Clone, Debug)]
struct Test {
    test: LineTest,
    /// The filter's pattern can match a line only if the line contains one of these literals. Empty if no
    /// literals are known.
    texts: Vec<Text>,
}

/// A search string, prepared for Shift-And matching.
#[derive(Clone, Debug)]
struct Text {
    text: Vec<u8>,
    ignore_case: bool,
    /// For each byte value, a bit mask of the positions at which it occurs in the literal.
    places: Vec<u128>,
    /// Whether the filter's pattern matches every line that contains the literal.
    is_enough: bool,
}

/// The result of matching the filters against a template.
#[derive(Clone, Debug)]
enum Known {
    /// All lines of the template have this result.
    All(Passes),
    /// A line contains the query's only literal if and only if one of its tokens in these columns does.
    Words(Vec<u32>),
}

/// Whether a line passes the filters, as far as its template and tokens determine it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Passes {
    Yes,
    No,
    /// The line must be reconstructed and tested.
    Perhaps,
}

impl Search {
    /// Prepares the filters for matching against templates.
    #[must_use]
    pub fn new(tests: Vec<LineTest>) -> Self {
        let prepared = tests.into_iter().map(|test| {
            let texts = test.literals().map(|found| {
                let text = |text: &String| Text::new(text, found.ignore_case, found.is_enough);
                found.any.iter().map(text).collect()
            });
            Test { texts: texts.unwrap_or_default(), test }
        });
        Self { tests: prepared.collect() }
    }

    /// Returns whether there are no filters, so that every line matches.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tests.is_empty()
    }

    /// Returns whether a line passes all filters.
    #[must_use]
    pub fn passes(&self, line: &str) -> bool {
        self.tests.iter().all(|test| test.test.passes(line))
    }
}

impl Text {
    fn new(text: &str, ignore_case: bool, is_enough: bool) -> Self {
        let text = &text.as_bytes()[..text.len().min(MAX_BYTES)];
        let mut places = vec![0u128; 256];
        for (at, byte) in text.iter().enumerate() {
            places[usize::from(*byte)] |= 1 << at;
            if ignore_case {
                places[usize::from(byte.to_ascii_lowercase())] |= 1 << at;
                places[usize::from(byte.to_ascii_uppercase())] |= 1 << at;
            }
        }
        let is_enough = is_enough && text.len() < MAX_BYTES;
        Self { text: text.to_vec(), ignore_case, places, is_enough }
    }

    fn end(&self) -> u128 {
        1 << (self.text.len().max(1) - 1)
    }

    fn is_in(&self, text: &[u8]) -> bool {
        if !self.ignore_case {
            return memmem::find(text, &self.text).is_some();
        }
        let mut begun = 0u128;
        text.iter().any(|byte| {
            begun = (begun << 1 | 1) & self.places[usize::from(*byte)];
            begun & self.end() != 0
        })
    }

    /// Determines which parts of the literal a column can contain. `is_verbatim` is set if the column holds
    /// entire lines.
    fn word(&self, content: &Content<'_>, is_any: bool) -> Word {
        let all = |bytes: &[u8]| bytes.iter().fold(0, |all, byte| all | self.places[usize::from(*byte)]);
        let [text, ..] = content.texts;
        let mut places = all(content.other);
        if is_any {
            places = u128::MAX;
        } else if text.len() > MAX_SCANNED {
            places |= all(SIGNS)
                | (0..=u8::MAX)
                    .filter(|byte| is_word(*byte))
                    .fold(0, |places, byte| places | self.places[usize::from(byte)]);
        } else {
            places |= all(text);
        }
        places |= content.texts[1..].iter().fold(0, |places, text| places | all(text));
        // Encoded numbers, IDs and timestamps are not inspected individually, so they may always contain the
        // literal.
        let may_have = !content.other.is_empty() || content.texts.iter().any(|text| self.is_in(text));
        Word { places, may_have }
    }
}

/// The parts of a literal that the tokens of a column can contain.
#[derive(Clone, Copy, Debug)]
struct Word {
    /// A bit mask of the literal's positions whose byte occurs in the column.
    places: u128,
    /// Whether a single token may contain the entire literal.
    may_have: bool,
}

type Kinds = HashMap<(u32, u16), bool, foldhash::fast::RandomState>;

/// Matches line filters against the rows of one block, and caches intermediate results.
pub(crate) struct Searcher<'s> {
    search: &'s Search,
    /// Indexed by template.
    known: Vec<Option<Known>>,
    /// Indexed by literal and then by column.
    words: Vec<Vec<Option<Word>>>,
    /// Whether a token contains the query's only literal, keyed by column and value code.
    kinds: Kinds,
    word: Vec<u8>,
}

impl<'s> Searcher<'s> {
    pub(crate) fn new(search: &'s Search) -> Self {
        let (known, words, kinds) = (Vec::new(), Vec::new(), HashMap::default());
        Self { search, known, words, kinds, word: Vec::new() }
    }

    /// Matches a row without reconstructing its line. `time_ns` must be the row's timestamp.
    #[inline]
    pub(crate) fn passes(
        &mut self,
        lines: &mut Lines<'_>,
        row: usize,
        time_ns: i64,
    ) -> Result<Passes, Error> {
        if self.search.is_empty() {
            return Ok(Passes::Yes);
        }
        let template = lines.places.kind(row);
        if self.known.get(template).is_none_or(Option::is_none) {
            self.known.resize(lines.templates(), None);
            self.known[template] = Some(self.look(lines, template)?);
        }
        match &self.known[template] {
            Some(Known::All(passes)) => Ok(*passes),
            Some(Known::Words(columns)) => {
                let [test] = &self.search.tests[..] else { return Ok(Passes::Perhaps) };
                let has = has_in_words(
                    lines,
                    (row, time_ns),
                    columns,
                    &test.texts,
                    (&mut self.kinds, &mut self.word),
                )?;
                Ok(if has == test.test.passes_with_it() { Passes::Yes } else { Passes::No })
            }
            None => Ok(Passes::Perhaps),
        }
    }

    fn look(&mut self, lines: &mut Lines<'_>, template: usize) -> Result<Known, Error> {
        let is_only = matches!(&self.search.tests[..], [Test { texts, .. }] if texts.len() == 1);
        let (mut all, mut number) = (Passes::Yes, 0);
        for test in &self.search.tests {
            let mut found = if test.texts.is_empty() { Passes::Perhaps } else { Passes::No };
            for text in &test.texts {
                let mut columns = Vec::new();
                let has = self.find(lines, template, text, number, &mut columns)?;
                if is_only && text.is_enough && has == Passes::Perhaps && !columns.is_empty() {
                    return Ok(Known::Words(columns));
                }
                match has {
                    Passes::Yes => found = Passes::Yes,
                    Passes::Perhaps if found == Passes::No => found = Passes::Perhaps,
                    _ => {}
                }
                number += 1;
            }
            let passes = match (found, test.test.passes_with_it()) {
                (Passes::Perhaps, _) => Passes::Perhaps,
                (found, true) => found,
                (Passes::Yes, false) => Passes::No,
                (Passes::No, false) => Passes::Yes,
            };
            match passes {
                Passes::No => return Ok(Known::All(Passes::No)),
                Passes::Perhaps => all = Passes::Perhaps,
                Passes::Yes => {}
            }
        }
        Ok(Known::All(all))
    }

    /// Determines whether the lines of a template contain a literal. If the literal can occur only within
    /// single tokens, adds their columns to `token_columns`.
    fn find(
        &mut self,
        lines: &mut Lines<'_>,
        template: usize,
        text: &Text,
        number: usize,
        in_words: &mut Vec<u32>,
    ) -> Result<Passes, Error> {
        let is_there = |template| memmem::find(template, &text.text).is_some();
        // A literal that contains the placeholder byte must not match a placeholder.
        let is_plain = text.is_enough && !text.ignore_case && !text.text.contains(&(MARK as u8));
        if is_plain && is_there(lines.template(template)) {
            return Ok(Passes::Yes);
        }
        lines.open()?;
        let Some(values) = &lines.columns else { return Ok(Passes::Perhaps) };
        let line = lines.template(template);
        let has = |letter: &&str| memmem::find(line, letter.as_bytes()).is_some();
        if text.ignore_case && (template == 0 || LETTERS.iter().any(has)) {
            return Ok(Passes::Perhaps);
        }
        if self.words.len() <= number {
            self.words.resize(number + 1, Vec::new());
        }
        let words = &mut self.words[number];
        let mut columns = lines.places.columns(template).iter();
        // The prefixes of the literal that end here: `constant_state` uses only constant text, and `state`
        // also uses tokens.
        let (mut fixed, mut begun, mut is_across) = (0u128, 0u128, false);
        for byte in line.iter().copied() {
            if byte != MARK as u8 {
                let places = text.places[usize::from(byte)];
                fixed = (fixed << 1 | 1) & places;
                begun = (begun << 1 | 1) & places;
                if fixed & text.end() != 0 {
                    return Ok(if text.is_enough { Passes::Yes } else { Passes::Perhaps });
                }
            } else if let Some(column) = columns.next() {
                let at = *column as usize;
                words.resize(words.len().max(at + 1), None);
                let word = match words[at] {
                    Some(word) => word,
                    None => *words[at].insert(text.word(&values.content(*column)?, template == 0)),
                };
                let carried = through(begun << 1, word.places);
                let new = through(1, word.places);
                is_across |= carried & text.end() != 0;
                if new & text.end() != 0 && word.may_have && !in_words.contains(column) {
                    in_words.push(*column);
                }
                (fixed, begun) = (0, carried | new);
            }
            is_across |= begun & text.end() != 0 && byte != MARK as u8;
        }
        let may_have = is_across || !in_words.is_empty();
        if is_across {
            in_words.clear();
        }
        Ok(if may_have { Passes::Perhaps } else { Passes::No })
    }
}

/// Returns whether any of a row's tokens in `columns` contains one of the literals.
fn has_in_words(
    lines: &mut Lines<'_>,
    (row, time_ns): (usize, i64),
    columns: &[u32],
    texts: &[Text],
    (kinds, word): (&mut Kinds, &mut Vec<u8>),
) -> Result<bool, Error> {
    let Some(values) = &mut lines.columns else { return Ok(true) };
    for (column, place) in lines.places.of(row).filter(|(column, _)| columns.contains(column)) {
        let kind = values.kind(column, place)?;
        if let Some(known) = kind.and_then(|kind| kinds.get(&(column, kind))) {
            if *known {
                return Ok(true);
            }
            continue;
        }
        word.clear();
        values.write(column, place, time_ns, word)?;
        let has = texts.iter().any(|text| text.is_in(word));
        if let Some(kind) = kind {
            kinds.insert((column, kind), has);
        }
        if has {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns all literal prefixes that can end inside a token, starting from `initial`. `mask` has the
/// literal's positions that the token's bytes can match.
fn through(first: u128, places: u128) -> u128 {
    let (mut all, mut step) = (0, first & places);
    while step & !all != 0 {
        all |= step;
        step = step << 1 & places;
    }
    all
}
