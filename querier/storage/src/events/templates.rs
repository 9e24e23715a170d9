//! Finding what lines have in common.
//!
//! Lines that differ only in words that vary by themselves are a group. Groups whose lines differ in few words beside are
//! brought together, as names make many groups of one message. What is left is a template: a line in which a mark stands
//! for each word that varies.
//!
//! The words of all lines lie in columns. A value behind a key has the column of that key in all templates, and so have the
//! parts of a time with which lines begin: neighbours in time are then neighbours in the column.

use std::collections::HashMap;
use std::hash::BuildHasher;

use super::words::{MARK, Word, is_value, split};
use super::writer::Row;
use crate::columns::ascii::is_word;
use crate::columns::timestamps;

/// A template of fewer lines costs more than it saves.
const MIN_LINES: usize = 4;
/// So many templates may differ in words alone.
const MAX_ALIKE: usize = 64;

type Map<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

/// What the lines of a block were taken apart to.
#[derive(Default)]
pub(super) struct Templates<'a> {
    /// Texts with marks, and the column of each mark.
    pub(super) templates: Vec<(String, Vec<u32>)>,
    /// The template of each row, from 1; 0 for lines that stay whole.
    pub(super) rows: Vec<u64>,
    pub(super) columns: Vec<Words<'a>>,
}

/// The words of a column, in the order of rows.
#[derive(Default)]
pub(super) struct Words<'a> {
    pub(super) words: Vec<&'a str>,
    /// The times of their rows, where the first word is a time.
    pub(super) times: Vec<i64>,
}

impl<'a> Words<'a> {
    fn push(&mut self, word: &'a str, time_ns: i64) {
        if self.words.is_empty() && timestamps::len(word.as_bytes()).is_some() || !self.times.is_empty() {
            self.times.push(time_ns);
        }
        self.words.push(word);
    }
}

/// Lines that differ only in words that vary by themselves.
struct Group<'a> {
    /// Those of its first line.
    words: Vec<Word<'a>>,
    lines: usize,
    kind: usize,
}

/// Groups that are alike.
struct Kind<'a> {
    /// A line of it.
    line: &'a str,
    /// Its words: `None` where they vary.
    words: Vec<Option<&'a str>>,
    lines: usize,
    /// Its number among the templates from 1, or 0.
    template: u64,
}

/// Takes lines apart.
pub(super) fn find<'a>(rows: &[Row<'a>]) -> Templates<'a> {
    let (mut groups, mut numbers): (Vec<Group<'a>>, Map<String, usize>) = Default::default();
    let (mut kinds, mut alike): (Vec<Kind<'a>>, Map<String, Vec<usize>>) = Default::default();
    // Words that vary, row by row.
    let (mut row_groups, mut values) = (Vec::with_capacity(rows.len()), Vec::new());
    let (mut words, mut template) = (Vec::new(), String::new());
    for row in rows {
        if !split(row.line, &mut words, &mut template) {
            row_groups.push(None);
            continue;
        }
        let number = match numbers.get(&template) {
            Some(number) => *number,
            None => {
                let kind = find_kind(row.line, &words, &mut kinds, &mut alike);
                groups.push(Group { words: words.clone(), lines: 0, kind });
                numbers.insert(template.clone(), groups.len() - 1);
                groups.len() - 1
            }
        };
        groups[number].lines += 1;
        kinds[groups[number].kind].lines += 1;
        values.extend(words.iter().filter(|word| word.varies).map(|word| word.text));
        row_groups.push(Some(number));
    }
    let mut found = Templates::default();
    let mut columns = Map::default();
    for kind in kinds.iter_mut().filter(|kind| kind.lines >= MIN_LINES) {
        found.add(kind, &mut columns);
    }
    found.fill(&groups, &kinds, rows, &row_groups, &values);
    found
}

/// The kind that has the most words in common with a line, or a new one.
fn find_kind<'a>(
    line: &'a str,
    words: &[Word<'a>],
    kinds: &mut Vec<Kind<'a>>,
    alike: &mut Map<String, Vec<usize>>,
) -> usize {
    let alike = alike.entry(between(line, words)).or_default();
    let fixed = words.iter().filter(|word| !word.varies).count();
    let common = |kind: &usize| {
        let both = kinds[*kind].words.iter().zip(words);
        both.filter(|(known, word)| !word.varies && **known == Some(word.text)).count()
    };
    let best = alike.iter().map(|kind| (common(kind), *kind)).max_by_key(|(common, _)| *common);
    if let Some((common, kind)) = best
        && (common * 2 > fixed || fixed == 0 || alike.len() >= MAX_ALIKE)
    {
        for (known, word) in kinds[kind].words.iter_mut().zip(words) {
            if word.varies || *known != Some(word.text) {
                *known = None;
            }
        }
        return kind;
    }
    let words = words.iter().map(|word| (!word.varies).then_some(word.text)).collect();
    kinds.push(Kind { line, words, lines: 0, template: 0 });
    alike.push(kinds.len() - 1);
    kinds.len() - 1
}

/// A line with a mark for each word.
fn between(line: &str, words: &[Word<'_>]) -> String {
    with_words(line, words.iter().map(|word| (word.text.len(), None)))
}

/// A line with other words: their lengths there, and what stands in place of them, else a mark.
fn with_words<'a>(line: &str, words: impl Iterator<Item = (usize, Option<&'a str>)>) -> String {
    let (bytes, mut text, mut from) = (line.as_bytes(), String::with_capacity(line.len()), 0);
    for (len, word) in words {
        let start = from + bytes[from..].iter().take_while(|byte| !is_word(**byte)).count();
        text.push_str(&line[from..start]);
        match word {
            Some(word) => text.push_str(word),
            None => text.push(MARK),
        }
        from = start + len;
    }
    text.push_str(&line[from..]);
    text
}

impl<'a> Templates<'a> {
    fn add(&mut self, kind: &mut Kind<'a>, columns: &mut Map<u64, u32>) {
        let mut words = Vec::new();
        split(kind.line, &mut words, &mut String::new());
        let text =
            with_words(kind.line, words.iter().map(|word| word.text.len()).zip(kind.words.iter().copied()));
        let hasher = foldhash::fast::FixedState::default();
        let (mut of_marks, mut before, mut from) = (Vec::new(), hasher.hash_one("start"), 0);
        for (at, _) in text.match_indices(MARK) {
            let literal = &text[from..at];
            before = if is_value(&text.as_bytes()[..at]) {
                hasher.hash_one(("key", key(literal)))
            } else if literal.bytes().any(is_word) {
                hasher.hash_one((self.templates.len(), at))
            } else {
                hasher.hash_one((before, literal))
            };
            from = at + MARK.len_utf8();
            of_marks.push(*columns.entry(before).or_insert_with(|| {
                self.columns.push(Words::default());
                self.columns.len() as u32 - 1
            }));
        }
        self.templates.push((text, of_marks));
        kind.template = self.templates.len() as u64;
    }

    /// Puts each line's words into their columns.
    fn fill(
        &mut self,
        groups: &[Group<'a>],
        kinds: &[Kind<'a>],
        rows: &[Row<'a>],
        row_groups: &[Option<usize>],
        mut values: &[&'a str],
    ) {
        let places: Vec<Places<'a>> = groups.iter().map(|group| self.places(group, kinds)).collect();
        for (row, group) in rows.iter().zip(row_groups) {
            let Some(places) = group.map(|group| &places[group]) else {
                self.rows.push(0);
                continue;
            };
            self.rows.push(places.template);
            let (own, rest) = values.split_at(places.varying);
            let mut own = own.iter();
            for (column, word) in &places.words {
                if let Some(word) = word.or_else(|| own.next().copied()) {
                    self.columns[*column as usize].push(word, row.time_ns);
                }
            }
            values = rest;
        }
    }

    /// Where the words of a group's lines go.
    fn places(&self, group: &Group<'a>, kinds: &[Kind<'a>]) -> Places<'a> {
        let kind = &kinds[group.kind];
        let template = (kind.template as usize).checked_sub(1).map(|number| &self.templates[number]);
        let columns = template.map_or(&[][..], |(_, columns)| columns);
        let words = group.words.iter().zip(&kind.words).filter(|(_, known)| known.is_none());
        let words = words.map(|(word, _)| (!word.varies).then_some(word.text));
        Places {
            template: kind.template,
            words: columns.iter().copied().zip(words).collect(),
            varying: group.words.iter().filter(|word| word.varies).count(),
        }
    }
}

/// Where the words of a group's lines go.
struct Places<'a> {
    template: u64,
    /// The column of each mark, and its word unless that varies within the group.
    words: Vec<(u32, Option<&'a str>)>,
    /// How many words vary.
    varying: usize,
}

/// The last word before a value, with what stands between them.
fn key(literal: &str) -> &str {
    let bytes = literal.as_bytes();
    let end = bytes.iter().rposition(|byte| is_word(*byte)).map_or(0, |at| at + 1);
    let start = bytes[..end].iter().rposition(|byte| !is_word(*byte)).map_or(0, |at| at + 1);
    literal.get(start..).unwrap_or(literal)
}
