//! Derives needles from a query: substrings that every matching line must contain. Storage uses them to skip
//! blocks.

use std::collections::{HashMap, HashSet};

use tricord_model::{Labels, MatchOp, Matcher};

use super::labels::{ERROR, ERROR_DETAILS};
use super::pattern::Pattern;
use super::plan::in_order;
use super::required::required;
use crate::ast::{
    LabelFilter, LabelFormat, LabelValue, LineFilter, LineNeedle, LineOp, LogExpr, Parser, Stage,
};

/// Prefix of a `\u` escape, which can encode any character in JSON and in quoted logfmt values. Needles for
/// parsed values include it as an alternative. For a block that contains no such escape, only the other
/// alternatives matter.
const ESCAPE: &str = "\\u";

/// Characters that start an ANSI escape sequence, which can split a substring until `decolorize` removes it.
const COLOURS: [&str; 2] = ["\u{1b}", "\u{9b}"];

/// This label is derived at ingestion and may not be stored as a string, so it yields no needle.
const LEVEL: &str = tricord_model::logs::DETECTED_LEVEL;

/// A set of alternative substrings. A line can pass the pipeline only if its text or one of its metadata
/// values contains one of them (or a stream label does, see `may_be_label`).
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Needle {
    /// The alternatives. They are never empty strings.
    pub any: Vec<String>,
    /// Whether matching is case-insensitive. If so, the alternatives are lowercase ASCII; `ſ` matches `s`,
    /// and the Kelvin sign matches `k`.
    pub ignore_case: bool,
    /// Whether a stream label value can also satisfy the needle. True for needles derived from label filters.
    #[serde(skip)]
    pub may_be_label: bool,
}

impl Needle {
    /// Returns whether `text` contains one of the alternatives.
    #[must_use]
    pub fn is_in(&self, text: &str) -> bool {
        if !self.ignore_case {
            return self.any.iter().any(|one| text.contains(one.as_str()));
        }
        let fold = |c: char| match c {
            'ſ' => 's',
            '\u{212a}' => 'k',
            _ => c.to_ascii_lowercase(),
        };
        let text: String = text.chars().map(fold).collect();
        self.any.iter().any(|one| text.contains(one.as_str()))
    }

    /// Returns whether a stream label satisfies the needle, in which case the stream's lines need not contain
    /// it.
    #[must_use]
    pub fn is_in_labels(&self, labels: &Labels) -> bool {
        self.may_be_label && labels.iter().any(|(_, value)| self.is_in(value))
    }

    fn new(any: Vec<String>, ignore_case: bool) -> Option<Self> {
        let needle = Self { any, ignore_case: false, may_be_label: false };
        let needle = if ignore_case { needle.without_case()? } else { needle };
        (!needle.any.is_empty() && !needle.any.iter().any(String::is_empty)).then_some(needle)
    }

    /// Reduces each alternative to its longest ASCII run in lowercase, because case folding is only
    /// consistent for ASCII.
    fn without_case(&self) -> Option<Self> {
        let longest = |text: &String| {
            let run = text.split(|c: char| !c.is_ascii()).max_by_key(|run| run.len())?;
            (!run.is_empty()).then(|| run.to_ascii_lowercase())
        };
        let any = self.any.iter().map(longest).collect::<Option<_>>()?;
        Some(Self { any, ignore_case: true, may_be_label: self.may_be_label })
    }

    /// Returns a needle that is satisfied if either needle is.
    fn or(mut self, other: Self) -> Option<Self> {
        if self.ignore_case != other.ignore_case {
            let other = other.without_case()?;
            return self.without_case()?.or(other);
        }
        self.any.extend(other.any);
        Some(self)
    }

    fn shortest(&self) -> usize {
        self.any.iter().map(String::len).min().unwrap_or_default()
    }
}

/// Returns the needles of a query, possibly none. A matching line satisfies all of them.
#[must_use]
pub fn needles(log: &LogExpr) -> Vec<Needle> {
    let (lines, labels) = read(log);
    lines.into_iter().chain(labels).collect()
}

/// Returns only the needles derived from label filters.
pub(super) fn of_labels(log: &LogExpr) -> Vec<Needle> {
    read(log).1
}

/// Returns the needles from line filters and the needles from label filters.
fn read(log: &LogExpr) -> (Vec<Needle>, Vec<Needle>) {
    let (mut lines, mut labels) = (Vec::new(), Vec::new());
    let mut state = State::default();
    for stage in in_order(&log.stages) {
        match stage {
            Stage::Line(filter) => lines.extend(state.line_filter(filter)),
            Stage::Label(filter) => labels.extend(state.label_filter(filter)),
            Stage::Parser(parser) => state.parser(parser),
            Stage::LineFormat(_) => state.line = Line::Formatted,
            Stage::LabelFormat(formats) => formats.iter().for_each(|format| state.label_format(format)),
            Stage::Decolorize => state.add_spellings(&COLOURS),
            Stage::Drop(_) | Stage::Keep(_) => {}
        }
    }
    labels.iter_mut().for_each(|needle| needle.may_be_label = true);
    (lines, labels)
}

/// How the current line relates to the stored line.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Line {
    #[default]
    Stored,
    /// Extracted by `unpack`: a substring of the stored line, except for escape sequences.
    Unpacked,
    /// Rewritten by `line_format`, so unrelated to the stored line.
    Formatted,
}

/// Tracks how the preceding stages have changed the line and its labels.
#[derive(Debug, Default)]
struct State {
    line: Line,
    /// Escape prefixes that the stored line may contain instead of a literal that a later stage sees.
    spellings: Vec<&'static str>,
    /// Labels set by a template. Their values need not appear in the stored line.
    made: HashSet<String>,
    /// Whether a parser ran on a formatted line, so that any label may be computed.
    is_all_made: bool,
    /// Labels set by `{{ contains "..." __line__ }}`, with the needles that a line must satisfy for the label
    /// to be `true`.
    tests: HashMap<String, Vec<Needle>>,
}

impl State {
    fn add_spellings(&mut self, spellings: &[&'static str]) {
        for spelling in spellings {
            if !self.spellings.contains(spelling) {
                self.spellings.push(spelling);
            }
        }
    }

    fn parser(&mut self, parser: &Parser) {
        self.is_all_made |= self.line == Line::Formatted;
        match parser {
            Parser::Json(_) | Parser::Logfmt { .. } => self.add_spellings(&[ESCAPE]),
            Parser::Unpack => {
                self.add_spellings(&[ESCAPE]);
                if self.line == Line::Stored {
                    self.line = Line::Unpacked;
                }
            }
            Parser::Regexp(_) | Parser::Pattern(_) => {}
        }
    }

    fn label_format(&mut self, format: &LabelFormat) {
        let label = &format.label;
        self.tests.remove(label);
        match &format.value {
            // If the source label is missing, the target keeps its value, so it never stops being computed.
            LabelValue::Rename(from) => {
                if self.made.contains(from) {
                    self.made.insert(label.clone());
                }
            }
            LabelValue::Template(template) => {
                self.made.insert(label.clone());
                if let Some(text) = contained(template) {
                    self.tests.insert(label.clone(), self.in_line(vec![text.to_owned()], false));
                }
            }
        }
    }

    /// Returns the needle for a value that is extracted from the stored line and contains one of
    /// `alternatives`.
    fn written(&self, texts: Vec<String>, ignore_case: bool) -> Option<Needle> {
        if self.spellings.is_empty() {
            return Needle::new(texts, ignore_case);
        }
        // These characters have short escapes such as `\"`, so only the longest run without them is searched
        // for.
        let is_escaped = |c: char| matches!(c, '"' | '\\' | '/' | '\'') || c.is_control();
        let longest = |text: &String| text.split(is_escaped).max_by_key(|run| run.len()).map(str::to_owned);
        let mut any: Vec<String> = texts.iter().map(longest).collect::<Option<_>>()?;
        any.extend(self.spellings.iter().map(|spelling| (*spelling).to_owned()));
        Needle::new(any, ignore_case)
    }

    /// Returns the needles for a current line that contains one of `alternatives`.
    fn in_line(&self, texts: Vec<String>, ignore_case: bool) -> Vec<Needle> {
        match self.line {
            Line::Stored if !self.spellings.contains(&COLOURS[0]) => Needle::new(texts, ignore_case),
            Line::Stored | Line::Unpacked => self.written(texts, ignore_case),
            Line::Formatted => None,
        }
        .into_iter()
        .collect()
    }

    fn line_filter(&self, filter: &LineFilter) -> Vec<Needle> {
        let of_one = |needle: &LineNeedle| match (needle, filter.op) {
            (LineNeedle::Text(text), LineOp::Contains) => self.in_line(vec![text.clone()], false),
            (LineNeedle::Text(text), LineOp::Matches) => {
                let found = required(text);
                let lists = found.lists.into_iter();
                lists.flat_map(|list| self.in_line(list, found.ignore_case)).collect()
            }
            (LineNeedle::Text(text), LineOp::Pattern) => Pattern::filter(text).map_or_else(
                |_| Vec::new(),
                |pattern| {
                    pattern.texts().flat_map(|text| self.in_line(vec![text.to_owned()], false)).collect()
                },
            ),
            _ => Vec::new(),
        };
        any_of(filter.any.iter().map(of_one))
    }

    fn label_filter(&self, filter: &LabelFilter) -> Vec<Needle> {
        match filter {
            LabelFilter::Text(matcher) => self.matcher(matcher),
            LabelFilter::And(left, right) => [self.label_filter(left), self.label_filter(right)].concat(),
            LabelFilter::Or(left, right) => {
                any_of([self.label_filter(left), self.label_filter(right)].into_iter())
            }
            // Numeric filters yield no needle, because the same number can be written in many ways.
            _ => Vec::new(),
        }
    }

    fn matcher(&self, matcher: &Matcher) -> Vec<Needle> {
        let name = matcher.name.as_str();
        if let Some(test) = self.tests.get(name) {
            let is_true = matcher.op == MatchOp::Equal && matcher.value == "true";
            return if is_true { test.clone() } else { Vec::new() };
        }
        if self.is_all_made || self.made.contains(name) || [ERROR, ERROR_DETAILS, LEVEL].contains(&name) {
            return Vec::new();
        }
        match matcher.op {
            MatchOp::Equal => self.written(vec![matcher.value.clone()], false).into_iter().collect(),
            MatchOp::Regex => {
                let found = required(&matcher.value);
                found.lists.into_iter().filter_map(|list| self.written(list, found.ignore_case)).collect()
            }
            MatchOp::NotEqual | MatchOp::NotRegex => Vec::new(),
        }
    }
}

/// Combines the needles of the branches of an `or`, using the most selective needle of each. Returns nothing
/// if any branch has no needle.
fn any_of(mut each: impl ExactSizeIterator<Item = Vec<Needle>>) -> Vec<Needle> {
    if each.len() == 1 {
        return each.next().unwrap_or_default();
    }
    let mut any: Option<Needle> = None;
    for needles in each {
        let Some(best) = needles.into_iter().max_by_key(Needle::shortest) else { return Vec::new() };
        any = match any {
            None => Some(best),
            Some(any) => any.or(best),
        };
        if any.is_none() {
            return Vec::new();
        }
    }
    any.into_iter().collect()
}

/// Returns the literal in a `{{ contains "literal" __line__ }}` template. Grafana uses this template to find
/// the logs of a span.
fn contained(template: &str) -> Option<&str> {
    let action = template.trim().strip_prefix("{{")?.strip_suffix("}}")?.trim();
    let (text, rest) = action.strip_prefix("contains")?.trim_start().strip_prefix('"')?.split_once('"')?;
    (rest.trim() == "__line__" && !text.is_empty() && !text.contains('\\')).then_some(text)
}

#[cfg(test)]
mod tests;
