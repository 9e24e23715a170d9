//! Derives needles from a query: substrings that every matching line must contain. Storage uses them to skip
//! blocks.

use std::collections::{HashMap, HashSet};

use tricord_model::{Labels, MatchOp, Matcher};

use super::labels::{ERROR_DETAILS_LABEL, ERROR_LABEL};
use super::pattern::LinePattern;
use super::plan::hoist_line_filters;
use super::regex_literals::extract_literals;
use crate::ast::{
    LabelFilter, LabelFormat, LabelValue, LineFilter, LineNeedle, LineOp, LogExpr, Parser, Stage,
};

/// Prefix of a `\u` escape, which can encode any character in JSON and in quoted logfmt values. Needles for
/// parsed values include it as an alternative. For a block that contains no such escape, only the other
/// alternatives matter.
const UNICODE_ESCAPE: &str = "\\u";

/// Characters that start an ANSI escape sequence, which can split a substring until `decolorize` removes it.
const ANSI_ESCAPES: [&str; 2] = ["\u{1b}", "\u{9b}"];

/// This label is derived at ingestion and may not be stored as a string, so it yields no needle.
const LEVEL_LABEL: &str = tricord_model::logs::DETECTED_LEVEL;

/// A set of alternative substrings. A line can pass the pipeline only if its text or one of its metadata
/// values contains one of them (or a stream label does, see `may_be_label`).
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct SearchNeedle {
    /// The alternatives. They are never empty strings.
    pub any: Vec<String>,
    /// Whether matching is case-insensitive. If so, the alternatives are lowercase ASCII; `ſ` matches `s`,
    /// and the Kelvin sign matches `k`.
    pub ignore_case: bool,
    /// Whether a stream label value can also satisfy the needle. True for needles derived from label filters.
    #[serde(skip)]
    pub may_be_label: bool,
}

impl SearchNeedle {
    /// Returns whether `text` contains one of the alternatives.
    #[must_use]
    pub fn is_in(&self, text: &str) -> bool {
        if !self.ignore_case {
            return self.any.iter().any(|alternative| text.contains(alternative.as_str()));
        }
        let fold = |c: char| match c {
            'ſ' => 's',
            '\u{212a}' => 'k',
            _ => c.to_ascii_lowercase(),
        };
        let text: String = text.chars().map(fold).collect();
        self.any.iter().any(|alternative| text.contains(alternative.as_str()))
    }

    /// Returns whether a stream label satisfies the needle, in which case the stream's lines need not contain
    /// it.
    #[must_use]
    pub fn is_in_labels(&self, labels: &Labels) -> bool {
        self.may_be_label && labels.iter().any(|(_, value)| self.is_in(value))
    }

    fn new(any: Vec<String>, ignore_case: bool) -> Option<Self> {
        let needle = Self { any, ignore_case: false, may_be_label: false };
        let needle = if ignore_case { needle.to_case_insensitive()? } else { needle };
        (!needle.any.is_empty() && !needle.any.iter().any(String::is_empty)).then_some(needle)
    }

    /// Reduces each alternative to its longest ASCII run in lowercase, because case folding is only
    /// consistent for ASCII.
    fn to_case_insensitive(&self) -> Option<Self> {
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
            let other = other.to_case_insensitive()?;
            return self.to_case_insensitive()?.or(other);
        }
        self.any.extend(other.any);
        Some(self)
    }

    fn min_len(&self) -> usize {
        self.any.iter().map(String::len).min().unwrap_or_default()
    }
}

/// Returns the needles of a query, possibly none. A matching line satisfies all of them.
#[must_use]
pub fn needles(log: &LogExpr) -> Vec<SearchNeedle> {
    let (line_needles, label_needles) = collect_needles(log);
    line_needles.into_iter().chain(label_needles).collect()
}

/// Returns only the needles derived from label filters.
pub(super) fn label_filter_needles(log: &LogExpr) -> Vec<SearchNeedle> {
    collect_needles(log).1
}

/// Returns the needles from line filters and the needles from label filters.
fn collect_needles(log: &LogExpr) -> (Vec<SearchNeedle>, Vec<SearchNeedle>) {
    let (mut line_needles, mut label_needles) = (Vec::new(), Vec::new());
    let mut collector = NeedleCollector::default();
    for stage in hoist_line_filters(&log.stages) {
        match stage {
            Stage::Line(filter) => line_needles.extend(collector.needles_for_line_filter(filter)),
            Stage::Label(filter) => label_needles.extend(collector.needles_for_label_filter(filter)),
            Stage::Parser(parser) => collector.visit_parser(parser),
            Stage::LineFormat(_) => collector.line = LineOrigin::Formatted,
            Stage::LabelFormat(formats) => {
                formats.iter().for_each(|format| collector.visit_label_format(format))
            }
            Stage::Decolorize => collector.add_escapes(&ANSI_ESCAPES),
            Stage::Drop(_) | Stage::Keep(_) => {}
        }
    }
    label_needles.iter_mut().for_each(|needle| needle.may_be_label = true);
    (line_needles, label_needles)
}

/// How the current line relates to the stored line.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum LineOrigin {
    #[default]
    Stored,
    /// Extracted by `unpack`: a substring of the stored line, except for escape sequences.
    Unpacked,
    /// Rewritten by `line_format`, so unrelated to the stored line.
    Formatted,
}

/// Tracks how the preceding stages have changed the line and its labels.
#[derive(Debug, Default)]
struct NeedleCollector {
    line: LineOrigin,
    /// Prefixes of the escape sequences that the preceding stages decode or remove. If the stored line
    /// contains one, a later stage may see a literal that the stored line does not contain.
    escapes: Vec<&'static str>,
    /// Labels set by a template. Their values need not appear in the stored line.
    computed_labels: HashSet<String>,
    /// Whether a parser ran on a formatted line, so that any label may be computed.
    are_all_labels_computed: bool,
    /// Labels set by `{{ contains "..." __line__ }}`, with the needles that a line must satisfy for the label
    /// to be `true`.
    contains_labels: HashMap<String, Vec<SearchNeedle>>,
}

impl NeedleCollector {
    fn add_escapes(&mut self, escapes: &[&'static str]) {
        for escape in escapes {
            if !self.escapes.contains(escape) {
                self.escapes.push(escape);
            }
        }
    }

    fn visit_parser(&mut self, parser: &Parser) {
        self.are_all_labels_computed |= self.line == LineOrigin::Formatted;
        match parser {
            Parser::Json(_) | Parser::Logfmt { .. } => self.add_escapes(&[UNICODE_ESCAPE]),
            Parser::Unpack => {
                self.add_escapes(&[UNICODE_ESCAPE]);
                if self.line == LineOrigin::Stored {
                    self.line = LineOrigin::Unpacked;
                }
            }
            Parser::Regexp(_) | Parser::Pattern(_) => {}
        }
    }

    fn visit_label_format(&mut self, format: &LabelFormat) {
        let label = &format.label;
        self.contains_labels.remove(label);
        match &format.value {
            // If the target label is already in `computed_labels`, it stays there, because a rename leaves
            // the target unchanged when the source label is missing.
            LabelValue::Rename(from) => {
                if self.computed_labels.contains(from) {
                    self.computed_labels.insert(label.clone());
                }
            }
            LabelValue::Template(template) => {
                self.computed_labels.insert(label.clone());
                if let Some(text) = contains_template_literal(template) {
                    self.contains_labels
                        .insert(label.clone(), self.needles_for_line(vec![text.to_owned()], false));
                }
            }
        }
    }

    /// Returns the needle for a value that is extracted from the stored line and contains one of
    /// `alternatives`.
    fn needle_for_value(&self, alternatives: Vec<String>, ignore_case: bool) -> Option<SearchNeedle> {
        if self.escapes.is_empty() {
            return SearchNeedle::new(alternatives, ignore_case);
        }
        // The stored line may have these characters in escaped form, such as `\"`, so search only for the
        // longest run without them.
        let is_escaped = |c: char| matches!(c, '"' | '\\' | '/' | '\'') || c.is_control();
        let longest = |text: &String| text.split(is_escaped).max_by_key(|run| run.len()).map(str::to_owned);
        let mut any: Vec<String> = alternatives.iter().map(longest).collect::<Option<_>>()?;
        any.extend(self.escapes.iter().map(|escape| (*escape).to_owned()));
        SearchNeedle::new(any, ignore_case)
    }

    /// Returns the needles that the stored line must satisfy if the line, as the preceding stages have
    /// rewritten it, contains one of `alternatives`.
    fn needles_for_line(&self, alternatives: Vec<String>, ignore_case: bool) -> Vec<SearchNeedle> {
        match self.line {
            LineOrigin::Stored if !self.escapes.contains(&ANSI_ESCAPES[0]) => {
                SearchNeedle::new(alternatives, ignore_case)
            }
            LineOrigin::Stored | LineOrigin::Unpacked => self.needle_for_value(alternatives, ignore_case),
            LineOrigin::Formatted => None,
        }
        .into_iter()
        .collect()
    }

    fn needles_for_line_filter(&self, filter: &LineFilter) -> Vec<SearchNeedle> {
        let needles_for_alternative = |needle: &LineNeedle| match (needle, filter.op) {
            (LineNeedle::Text(text), LineOp::Contains) => self.needles_for_line(vec![text.clone()], false),
            (LineNeedle::Text(text), LineOp::Matches) => {
                let literals = extract_literals(text);
                let lists = literals.lists.into_iter();
                lists.flat_map(|list| self.needles_for_line(list, literals.ignore_case)).collect()
            }
            (LineNeedle::Text(text), LineOp::Pattern) => LinePattern::for_filter(text).map_or_else(
                |_| Vec::new(),
                |pattern| {
                    pattern
                        .literals()
                        .flat_map(|text| self.needles_for_line(vec![text.to_owned()], false))
                        .collect()
                },
            ),
            _ => Vec::new(),
        };
        any_of(filter.any.iter().map(needles_for_alternative))
    }

    fn needles_for_label_filter(&self, filter: &LabelFilter) -> Vec<SearchNeedle> {
        match filter {
            LabelFilter::Text(matcher) => self.needles_for_matcher(matcher),
            LabelFilter::And(left, right) => {
                [self.needles_for_label_filter(left), self.needles_for_label_filter(right)].concat()
            }
            LabelFilter::Or(left, right) => any_of(
                [self.needles_for_label_filter(left), self.needles_for_label_filter(right)].into_iter(),
            ),
            // Numeric filters yield no needle, because the same number can be written in many ways.
            _ => Vec::new(),
        }
    }

    fn needles_for_matcher(&self, matcher: &Matcher) -> Vec<SearchNeedle> {
        let name = matcher.name.as_str();
        if let Some(needles) = self.contains_labels.get(name) {
            let is_true = matcher.op == MatchOp::Equal && matcher.value == "true";
            return if is_true { needles.clone() } else { Vec::new() };
        }
        if self.are_all_labels_computed
            || self.computed_labels.contains(name)
            || [ERROR_LABEL, ERROR_DETAILS_LABEL, LEVEL_LABEL].contains(&name)
        {
            return Vec::new();
        }
        match matcher.op {
            MatchOp::Equal => self.needle_for_value(vec![matcher.value.clone()], false).into_iter().collect(),
            MatchOp::Regex => {
                let literals = extract_literals(&matcher.value);
                literals
                    .lists
                    .into_iter()
                    .filter_map(|list| self.needle_for_value(list, literals.ignore_case))
                    .collect()
            }
            MatchOp::NotEqual | MatchOp::NotRegex => Vec::new(),
        }
    }
}

/// Combines the needles of the branches of an `or`, using the most selective needle of each. Returns nothing
/// if any branch has no needle.
fn any_of(mut branches: impl ExactSizeIterator<Item = Vec<SearchNeedle>>) -> Vec<SearchNeedle> {
    if branches.len() == 1 {
        return branches.next().unwrap_or_default();
    }
    let mut any: Option<SearchNeedle> = None;
    for needles in branches {
        let Some(best) = needles.into_iter().max_by_key(SearchNeedle::min_len) else { return Vec::new() };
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
fn contains_template_literal(template: &str) -> Option<&str> {
    let action = template.trim().strip_prefix("{{")?.strip_suffix("}}")?.trim();
    let (text, rest) = action.strip_prefix("contains")?.trim_start().strip_prefix('"')?.split_once('"')?;
    (rest.trim() == "__line__" && !text.is_empty() && !text.contains('\\')).then_some(text)
}

#[cfg(test)]
mod tests;
