//! Which rows' lines pass tests for texts, told by their template where it can be told.
//!
//! All lines of a template have its text, and differ in the words of columns alone. So a text that is looked for is in all of
//! them, or in none, or that depends on the words; then the line has to be put together.
//!
//! A text is followed through a template by the set of its beginnings that may end at a place: a bit for each, as in the
//! Shift-And algorithm. A word takes any number of bytes out of those that its column has.

use std::collections::HashMap;

use memchr::memmem;
use tricord_logql::pipeline::LineTest;

use super::lines::Lines;
use super::words::MARK;
use crate::Error;
use crate::columns::ascii::is_word;
use crate::columns::decode::Content;

/// Of longer texts only the beginning is looked for.
const MAX_BYTES: usize = u128::BITS as usize;
/// Of columns with more text it is taken that they have all bytes that words can have.
const MAX_SCANNED: usize = 4 << 10;
/// What UUIDs and times have beside letters and digits.
const SIGNS: &[u8] = b"-+:., ";
/// Two signs that are letters of ASCII in another case: the long s and that of kelvin.
const LETTERS: [&str; 2] = ["\u{17f}", "\u{212a}"];

/// Tests that each line has to pass.
#[derive(Clone, Debug, Default)]
pub struct Search {
    tests: Vec<Test>,
}

#[derive(Clone, Debug)]
struct Test {
    test: LineTest,
    /// One of these has to be in a line where the test finds something; none where that is not known.
    texts: Vec<Text>,
}

/// A text that is looked for.
#[derive(Clone, Debug)]
struct Text {
    text: Vec<u8>,
    ignore_case: bool,
    /// For each byte, where the text has it.
    places: Vec<u128>,
    /// Whether the test finds something in every line that has it.
    is_enough: bool,
}

/// What is known of the lines of a template.
#[derive(Clone, Debug)]
enum Known {
    /// The same of all of them.
    All(Passes),
    /// They have the only text that is looked for where one of their words in these columns has it.
    Words(Vec<u32>),
}

/// What is known of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Passes {
    Yes,
    No,
    /// Only its text can tell.
    Perhaps,
}

impl Search {
    /// Prepares tests.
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

    /// Whether every line passes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.tests.is_empty()
    }

    /// Whether a line passes.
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

    /// What a column can have of it; `is_any` where its values are whole lines.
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
        // Digits are not looked at one by one.
        let may_have = !content.other.is_empty() || content.texts.iter().any(|text| self.is_in(text));
        Word { places, may_have }
    }
}

/// What a column can have of a text.
#[derive(Clone, Copy, Debug)]
struct Word {
    /// Where the text has a byte that the column has.
    places: u128,
    /// Whether one of its words may have the whole text.
    may_have: bool,
}

type Kinds = HashMap<(u32, u16), bool, foldhash::fast::RandomState>;

/// Looks into the lines of a block.
pub(crate) struct Searcher<'s> {
    search: &'s Search,
    /// By template.
    known: Vec<Option<Known>>,
    /// By text and column.
    words: Vec<Vec<Option<Word>>>,
    /// Whether words have the only text, by column and kind.
    kinds: Kinds,
    word: Vec<u8>,
}

impl<'s> Searcher<'s> {
    pub(crate) fn new(search: &'s Search) -> Self {
        let (known, words, kinds) = (Vec::new(), Vec::new(), HashMap::default());
        Self { search, known, words, kinds, word: Vec::new() }
    }

    /// What is known of the line of a row, which has this time.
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

    /// Whether the lines of a template have a text. Where that depends on single words alone, `in_words` gets their columns.
    fn find(
        &mut self,
        lines: &mut Lines<'_>,
        template: usize,
        text: &Text,
        number: usize,
        in_words: &mut Vec<u32>,
    ) -> Result<Passes, Error> {
        let is_there = |template| memmem::find(template, &text.text).is_some();
        // Marks of a template are no text.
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
        // Beginnings of the text that end here, without words and with them.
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

/// Whether a word of a row in one of these columns has a text.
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

/// The beginnings that end in a word of some bytes, each of which the text has at these places.
fn through(first: u128, places: u128) -> u128 {
    let (mut all, mut step) = (0, first & places);
    while step & !all != 0 {
        all |= step;
        step = step << 1 & places;
    }
    all
}
