//! Line projection: builds shortened log lines that omit the fields that a query does not use. The projection
//! is computed once per template.

use std::collections::HashMap;
use std::sync::Arc;

use memchr::memchr;
use smallvec::SmallVec;
use tricord_logql::pipeline::{Amount, Short, Shortener, Weighed};

use super::lines::Lines;
use crate::Error;
use crate::columns::decode::Content;

/// The maximum number of templates that a query caches across blocks. The cache is cleared when it is full.
const MAX_KNOWN: usize = 1 << 14;

type Map<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

/// Cache of projected templates, shared by all blocks of a query.
#[derive(Default)]
pub(crate) struct Shorts<'q> {
    shortener: Option<&'q Shortener>,
    known: Map<Box<[u8]>, Option<Line>>,
    /// The ID of each distinct projected text. Many templates project to the same text.
    texts: Map<String, u32>,
}

/// A projected template and the ID of its text.
#[derive(Clone, Debug)]
struct Line(Arc<Short>, u32);

impl<'q> Shorts<'q> {
    pub(crate) fn new(shortener: Option<&'q Shortener>) -> Self {
        Self { shortener, ..Self::default() }
    }

    fn find(&mut self, template: &[u8]) -> Option<Line> {
        if let Some(known) = self.known.get(template) {
            return known.clone();
        }
        if self.known.len() >= MAX_KNOWN {
            self.known.clear();
        }
        let short = std::str::from_utf8(template).ok().and_then(|text| self.shortener?.shorten(text));
        let line = short.map(|short| {
            let next = self.texts.len() as u32;
            let number = *self.texts.entry(short.text.clone()).or_insert(next);
            Line(Arc::new(short), number)
        });
        self.known.insert(template.into(), line.clone());
        line
    }
}

/// The projections of one block's templates.
#[derive(Default)]
pub(crate) struct BlockShorts {
    /// Indexed by template. `None` means not yet computed, and `Some(None)` means that the entire line must
    /// be read.
    lines: Vec<Option<Option<Line>>>,
    /// The run key for each combination of metadata code, text ID and token codes.
    kinds: Map<SmallVec<[u64; 6]>, u64>,
    text: Vec<u8>,
}

impl BlockShorts {
    /// Appends a row's projected line to `out`. Returns `false` if the row's template has no projection.
    pub(crate) fn append(
        &mut self,
        shorts: &mut Shorts<'_>,
        lines: &mut Lines<'_>,
        (row, time_ns): (usize, i64),
        to: &mut Vec<u8>,
    ) -> Result<bool, Error> {
        let Some(Line(short, _)) = self.find(shorts, lines, row)? else { return Ok(false) };
        lines.append_words(row, time_ns, (&short.text, &short.words), to)?;
        Ok(true)
    }

    /// Extracts and evaluates the numeric label that the query unwraps or compares. Returns `None` if that
    /// requires the entire line.
    pub(crate) fn weigh(
        &mut self,
        shorts: &mut Shorts<'_>,
        lines: &mut Lines<'_>,
        (row, time_ns): (usize, i64),
        amount: &Amount,
    ) -> Result<Option<Weighed>, Error> {
        let mut text = std::mem::take(&mut self.text);
        text.clear();
        let found = self.find(shorts, lines, row)?.and_then(|Line(short, _)| short.amount.as_ref());
        let weighed = match found {
            Some(found) => {
                lines.append_words(row, time_ns, (&found.text, &found.words), &mut text)?;
                std::str::from_utf8(&text).ok().and_then(|text| amount.weigh(text))
            }
            None => None,
        };
        self.text = text;
        Ok(weighed)
    }

    /// Returns a key that rows share if they have the same projected line and the same `metadata_code`, or
    /// `None` if that cannot be determined without building the line. If `is_number_evaluated` is set, the
    /// rows may differ in the numeric label.
    pub(crate) fn kind(
        &mut self,
        shorts: &mut Shorts<'_>,
        lines: &mut Lines<'_>,
        row: usize,
        (metadata, is_weighed): (u64, bool),
    ) -> Result<Option<u64>, Error> {
        let Some(Line(short, number)) = self.find(shorts, lines, row)? else { return Ok(None) };
        let mut kind: SmallVec<[u64; 6]> = SmallVec::from_slice(&[metadata, u64::from(*number)]);
        let without = short.amount.as_ref().filter(|_| is_weighed).map_or(&[][..], |amount| &amount.words);
        if !lines.kinds(row, (short, without), &mut kind)? {
            return Ok(None);
        }
        let next = self.kinds.len() as u64;
        Ok(Some(*self.kinds.entry(kind).or_insert(next)))
    }

    fn find(
        &mut self,
        shorts: &mut Shorts<'_>,
        lines: &mut Lines<'_>,
        row: usize,
    ) -> Result<Option<&Line>, Error> {
        if shorts.shortener.is_none() {
            return Ok(None);
        }
        let template = lines.places.kind(row);
        if self.lines.get(template).is_none_or(Option::is_none) {
            self.lines.resize(lines.templates(), None);
            let found = if template == 0 { None } else { shorts.find(lines.template(template)) };
            let line = match found {
                Some(line) if lines.allows(template, &line.0)? => Some(line),
                _ => None,
            };
            self.lines[template] = Some(line);
        }
        Ok(self.lines[template].as_ref().and_then(Option::as_ref))
    }
}

impl Lines<'_> {
    /// Returns whether the template's columns meet the projection's requirements: some must have only digits,
    /// and some no spaces.
    fn allows(&mut self, template: usize, short: &Short) -> Result<bool, Error> {
        self.open()?;
        let Some(values) = &self.columns else { return Ok(false) };
        let columns = self.places.columns(template);
        let all = |words: &[usize], is_right: fn(&Content<'_>) -> bool| {
            let content = |word: &usize| values.content(*columns.get(*word)?).ok();
            words.iter().all(|word| content(word).is_some_and(|content| is_right(&content)))
        };
        let are_digits = |content: &Content<'_>| {
            let [text, before, behind] = content.texts;
            let is_digits = |text: &[u8]| text.iter().all(u8::is_ascii_digit);
            is_digits(content.other) && is_digits(before) && is_digits(behind) && is_digits(text)
        };
        let are_solid = |content: &Content<'_>| {
            memchr(b' ', content.other).is_none()
                && content.texts.iter().all(|text| memchr(b' ', text).is_none())
        };
        Ok(all(&short.digits, are_digits) && all(&short.solid, are_solid))
    }

    /// Appends `text`, replacing its placeholders with the row's tokens at the indexes in `tokens`.
    fn append_words(
        &mut self,
        row: usize,
        time_ns: i64,
        (text, words): (&str, &[usize]),
        to: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let Some(columns) = &mut self.columns else { return Ok(()) };
        let (mut text, mut words) = (text.as_bytes(), words.iter().peekable());
        for (at, (column, place)) in self.places.of(row).enumerate() {
            if words.next_if(|word| **word == at).is_some() {
                let mark = memchr(1, text).unwrap_or(text.len());
                to.extend_from_slice(&text[..mark]);
                columns.write(column, place, time_ns, to)?;
                text = text.get(mark + 1..).unwrap_or_default();
            }
        }
        to.extend_from_slice(text);
        Ok(())
    }

    /// Appends the value code of each token of the projection, except those in `excluded`. Returns `false` if
    /// a column has too many distinct values to have codes.
    fn kinds(
        &mut self,
        row: usize,
        (short, without): (&Short, &[usize]),
        to: &mut SmallVec<[u64; 6]>,
    ) -> Result<bool, Error> {
        let Some(columns) = &mut self.columns else { return Ok(false) };
        let mut words = short.words.iter().peekable();
        for (at, (column, place)) in self.places.of(row).enumerate() {
            if words.next_if(|word| **word == at).is_some() && !without.contains(&at) {
                let Some(kind) = columns.kind(column, place)? else { return Ok(false) };
                // Include the column, because templates with the same projected text may use different
                // columns.
                to.push(u64::from(column) << u16::BITS | u64::from(kind));
            }
        }
        Ok(true)
    }
}
