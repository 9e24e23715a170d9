//! Clusters log lines into patterns that are valid `|>` filters and match all lines that they count.
//!
//! A line is split into words and separators. Lines can share a pattern if they have the same level,
//! separators and first word; the words that differ become `<_>`. The input is raw lines, or templates from
//! data nodes that already contain `<_>`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

/// The wildcard of a pattern. It matches one or more characters.
const WILDCARD: &str = "<_>";
/// Punctuation that separates words, as whitespace does.
const DELIMITERS: &str = "\"',:;=|()[]{}";
/// Maximum number of words and separators in a pattern. One wildcard replaces the rest of a longer line.
const MAX_TOKENS: usize = 400;
/// Maximum length of the line prefix that a pattern covers, so that the pattern fits in a query.
const MAX_PATTERN_BYTES: usize = 8 << 10;
/// Maximum number of clusters that a line is compared with. Clusters beyond this limit are combined only if
/// their patterns are equal.
const MAX_CANDIDATES: usize = 100;

/// A pattern with its line counts.
#[derive(Debug, PartialEq)]
pub struct LogPattern {
    /// The level of the lines.
    pub level: String,
    /// The pattern, with `<_>` as the wildcard.
    pub text: String,
    /// Pairs of a step's start time, in seconds, and the number of lines in that step.
    pub samples: Vec<(i64, u64)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum TokenKind {
    Separator,
    /// A word that is probably text of the log statement.
    Constant,
    /// A word that is probably an argument: a number, an identifier, a wildcard, or the value in `key=value`.
    Variable,
}

/// A word or a separator.
struct LineToken {
    text: String,
    kind: TokenKind,
}

/// How the lines of a cluster differ in one token, in ascending order of significance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum TokenDifference {
    Equal,
    /// The token is variable in all lines.
    Variable,
    /// The token is constant in at least one line.
    Constant,
}

/// Lines that probably come from one log statement.
struct LineCluster {
    /// The tokens of the first line.
    tokens: Vec<LineToken>,
    /// One entry per token.
    differences: Vec<TokenDifference>,
    /// Line counts by the start of their step, in seconds.
    samples: BTreeMap<i64, u64>,
}

impl LineCluster {
    /// Generalizes the pattern to cover a line with the same separators. Returns false and changes nothing if
    /// the line seems to come from a different log statement: two adjacent constants differ, or at least as
    /// many constants differ as are equal.
    fn try_merge(&mut self, line: &[LineToken]) -> bool {
        let compare = |(cluster_token, line_token): (&LineToken, &LineToken)| match (
            cluster_token.kind,
            line_token.kind,
        ) {
            _ if cluster_token.text == line_token.text => TokenDifference::Equal,
            (TokenKind::Variable, TokenKind::Variable) => TokenDifference::Variable,
            _ => TokenDifference::Constant,
        };
        let line_differences = self.tokens.iter().zip(line).map(compare);
        let merged: Vec<TokenDifference> =
            line_differences.zip(&self.differences).map(|(new, old)| new.max(*old)).collect();

        let mut equal = 0;
        let mut changed = 0;
        let mut follows_change = false;
        for (token, difference) in self.tokens.iter().zip(&merged) {
            match (token.kind, *difference) {
                (TokenKind::Separator, _) => follows_change &= token.text.trim().is_empty(),
                (_, TokenDifference::Constant) if follows_change => return false,
                (_, TokenDifference::Constant) => (changed, follows_change) = (changed + 1, true),
                (TokenKind::Constant, _) => (equal, follows_change) = (equal + 1, false),
                (TokenKind::Variable, _) => follows_change = false,
            }
        }

        if changed < equal {
            self.differences = merged;
        }
        changed < equal
    }

    fn pattern(&self) -> String {
        let mut text = String::new();
        for (token, difference) in self.tokens.iter().zip(&self.differences) {
            text.push_str(if *difference == TokenDifference::Equal { token.text.as_str() } else { WILDCARD });
        }
        escape_captures(&text)
    }
}

/// Collects lines into clusters.
pub(super) struct PatternMiner {
    step_ns: i64,
    /// The clusters, keyed by level and [`cluster_key`].
    clusters: HashMap<(String, String), Vec<LineCluster>>,
}

impl PatternMiner {
    pub(super) fn new(step_ns: i64) -> Self {
        Self { step_ns, clusters: HashMap::new() }
    }

    /// Adds occurrences of one line or template. `samples` contains pairs of a timestamp in nanoseconds and a
    /// line count.
    pub(super) fn add(&mut self, level: &str, line: &str, samples: impl IntoIterator<Item = (i64, u64)>) {
        let tokens = tokenize(line);
        let clusters = self.clusters.entry((level.to_owned(), cluster_key(&tokens))).or_default();
        let matching =
            clusters.iter_mut().take(MAX_CANDIDATES).position(|cluster| cluster.try_merge(&tokens));
        let index = matching.unwrap_or_else(|| {
            let differences = vec![TokenDifference::Equal; tokens.len()];
            clusters.push(LineCluster { tokens, differences, samples: BTreeMap::new() });
            clusters.len() - 1
        });
        for (time_ns, lines) in samples {
            let step = time_ns.div_euclid(self.step_ns) * self.step_ns / 1_000_000_000;
            *clusters[index].samples.entry(step).or_default() += lines;
        }
    }

    /// Returns whether there are enough clusters to build and sort the patterns in the blocking pool.
    pub(super) fn is_heavy(&self) -> bool {
        self.clusters.values().map(Vec::len).sum::<usize>() > 100
    }

    /// Returns up to `limit` patterns, the most frequent first. Skips patterns that count only one line or
    /// consist only of wildcards.
    pub(super) fn into_patterns(self, limit: usize) -> Vec<LogPattern> {
        let mut by_text: BTreeMap<(String, String), BTreeMap<i64, u64>> = BTreeMap::new();
        for ((level, _), clusters) in self.clusters {
            for cluster in clusters {
                let samples = by_text.entry((cluster.pattern(), level.clone())).or_default();
                for (step, lines) in cluster.samples {
                    *samples.entry(step).or_default() += lines;
                }
            }
        }

        let count = |pattern: &LogPattern| pattern.samples.iter().map(|(_, lines)| *lines).sum::<u64>();
        let mut patterns: Vec<LogPattern> = by_text
            .into_iter()
            .map(|((text, level), samples)| LogPattern {
                level,
                text,
                samples: samples.into_iter().collect(),
            })
            .filter(|pattern| {
                count(pattern) > 1 && pattern.text.split_whitespace().any(|word| word != WILDCARD)
            })
            .collect();

        // The sort is stable, so equal counts stay ordered by text and level.
        patterns.sort_by_cached_key(|pattern| Reverse(count(pattern)));
        patterns.truncate(limit);
        patterns
    }
}

/// Splits a line into alternating words and separators.
fn tokenize(line: &str) -> Vec<LineToken> {
    let is_separator = |c: char| c.is_whitespace() || DELIMITERS.contains(c);
    let mut tokens = Vec::new();
    let mut rest = line;
    while !rest.is_empty() {
        let in_separator = rest.starts_with(is_separator);
        let (text, remainder) =
            rest.split_at(rest.find(|c: char| is_separator(c) != in_separator).unwrap_or(rest.len()));
        if tokens.len() == MAX_TOKENS || line.len() - remainder.len() > MAX_PATTERN_BYTES {
            tokens.push(LineToken { text: WILDCARD.to_owned(), kind: TokenKind::Variable });
            break;
        }

        let kind = if in_separator {
            TokenKind::Separator
        } else if has_plain_word(text) && !line[..line.len() - rest.len()].ends_with('=') {
            TokenKind::Constant
        } else {
            TokenKind::Variable
        };
        tokens.push(LineToken { text: text.to_owned(), kind });
        rest = remainder;
    }
    tokens
}

/// Returns whether `text` contains a word of letters without digits, or any non-ASCII character.
fn has_plain_word(text: &str) -> bool {
    let is_plain = |word: &str| {
        word.contains(|c: char| c.is_ascii_alphabetic()) && !word.contains(|c: char| c.is_ascii_digit())
    };
    !text.is_ascii() || text.split(|c: char| !is_name_char(c)).any(is_plain)
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Returns the text that all lines of a cluster share: the separators, and the first token if it is a
/// constant.
fn cluster_key(tokens: &[LineToken]) -> String {
    let mut key = String::new();
    for token in tokens {
        let is_shared =
            token.kind == TokenKind::Separator || (key.is_empty() && token.kind == TokenKind::Constant);
        key.push_str(if is_shared { token.text.as_str() } else { WILDCARD });
    }
    key
}

/// Rewrites the text that a `|>` filter would reject. The syntax has no escapes, so text that would be parsed
/// as a named capture gets a wildcard in place of its closing bracket: `<div>` becomes `<div<_>`. Consecutive
/// wildcards are collapsed into one.
fn escape_captures(text: &str) -> String {
    let is_name =
        |name: &str| name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(is_name_char);
    let mut segments = text.split('<');
    let mut escaped = segments.next().unwrap_or_default().to_owned();
    for segment in segments {
        match segment.split_once('>') {
            Some(("_", rest)) if escaped.ends_with(WILDCARD) => escaped.push_str(rest),
            Some((name, rest)) if name != "_" && is_name(name) => escaped.extend(["<", name, WILDCARD, rest]),
            _ => escaped.extend(["<", segment]),
        }
    }
    escaped
}

#[cfg(test)]
mod tests;
