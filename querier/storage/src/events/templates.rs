//! Extracts templates from the log lines of a block.
//!
//! Lines that differ only in tokens that the tokenizer classifies as variable form a group. Groups that
//! differ in only a few other tokens are merged into a cluster, because names without digits would otherwise
//! split one log statement into many groups. Each cluster with enough lines becomes a template: a line with a
//! placeholder for each token that varies.
//!
//! The variable tokens are stored in columns. Values that follow the same key share a column across
//! templates, and so do the parts of a leading timestamp. Values that are adjacent in time are then adjacent
//! in their column.

use std::collections::HashMap;
use std::hash::BuildHasher;

use super::words::{MARK, Word, is_value, split};
use super::writer::Row;
use crate::columns::ascii::is_word;
use crate::columns::timestamps;

/// A template with fewer lines uses more space than it saves.
const MIN_LINES: usize = 4;
/// The maximum number of clusters with the same skeleton, that is, clusters that differ only in their tokens.
const MAX_ALIKE: usize = 64;

type Map<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

/// The lines of a block, split into templates and token columns.
#[derive(Default)]
pub(super) struct Templates<'a> {
    /// The text of each template, and the column index of each of its placeholders.
    pub(super) templates: Vec<(String, Vec<u32>)>,
    /// The template ID of each row, starting at 1. Lines that are stored verbatim have ID 0.
    pub(super) rows: Vec<u64>,
    pub(super) columns: Vec<Words<'a>>,
}

/// The tokens of one column, in row order.
#[derive(Default)]
pub(super) struct Words<'a> {
    pub(super) words: Vec<&'a str>,
    /// The row timestamp for each token if the first token is a timestamp, and otherwise empty.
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

/// Lines that differ only in tokens that the tokenizer classifies as variable.
struct Group<'a> {
    /// The tokens of the group's first line.
    words: Vec<Word<'a>>,
    lines: usize,
    kind: usize,
}

/// Similar groups that share one template.
struct Kind<'a> {
    /// The cluster's first line.
    line: &'a str,
    /// The tokens of the lines, with `None` for each token that varies.
    words: Vec<Option<&'a str>>,
    lines: usize,
    /// The template ID, starting at 1, or 0 if the cluster has too few lines for a template.
    template: u64,
}

/// Splits the lines of `rows` into templates and token columns.
pub(super) fn find<'a>(rows: &[Row<'a>]) -> Templates<'a> {
    let (mut groups, mut numbers): (Vec<Group<'a>>, Map<String, usize>) = Default::default();
    let (mut kinds, mut alike): (Vec<Kind<'a>>, Map<String, Vec<usize>>) = Default::default();
    // `variable_tokens` holds the variable tokens of all rows, concatenated.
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

/// Adds a line to the cluster that shares the most constant tokens with it, or to a new cluster if none is
/// similar enough. Returns the cluster's index.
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

/// Returns the line with every token replaced by a placeholder.
fn between(line: &str, words: &[Word<'_>]) -> String {
    with_words(line, words.iter().map(|word| (word.text.len(), None)))
}

/// Rebuilds a line with different tokens. Each item has the length of the original token and its replacement,
/// or `None` for a placeholder.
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

    /// Appends the variable tokens of each line to their columns.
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

    /// Maps the tokens of a group's lines to the columns of its template.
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

/// The mapping from the tokens of a group's lines to columns.
struct Places<'a> {
    template: u64,
    /// The column of each placeholder, with its token if that is constant within the group.
    words: Vec<(u32, Option<&'a str>)>,
    /// The number of variable tokens per line.
    varying: usize,
}

/// Returns the end of `literal` from its last word, which is the key and separator that precede a value.
fn key(literal: &str) -> &str {
    let bytes = literal.as_bytes();
    let end = bytes.iter().rposition(|byte| is_word(*byte)).map_or(0, |at| at + 1);
    let start = bytes[..end].iter().rposition(|byte| !is_word(*byte)).map_or(0, |at| at + 1);
    literal.get(start..).unwrap_or(literal)
}
