//! Pattern expressions such as `<ip> - <_>`, used by the `pattern` parser and the `|>` and `!>` line filters.

use std::ops::Range;

use super::substring_finder::SubstringFinder;

/// One element of a pattern.
#[derive(Clone, Debug)]
enum PatternNode {
    /// Text that must appear in the line.
    Literal(String, SubstringFinder),
    /// A capture and its name, or `None` for `<_>`.
    Capture(Option<String>),
}

/// A parsed pattern. Literals and captures strictly alternate.
#[derive(Clone, Debug)]
pub(super) struct LinePattern {
    nodes: Vec<PatternNode>,
}

impl LinePattern {
    fn new(pattern: &str) -> Result<Self, String> {
        let mut nodes = Vec::new();
        let (mut rest, mut text, mut last_capture) = (pattern, String::new(), "");
        while let Some(c) = rest.chars().next() {
            let Some(name) = leading_capture_name(rest) else {
                text.push(c);
                rest = &rest[c.len_utf8()..];
                continue;
            };
            let capture = &rest[..name.len() + 2];
            if !text.is_empty() {
                nodes.push(PatternNode::Literal(text.clone(), SubstringFinder::new(&[&text])));
                text.clear();
            } else if !last_capture.is_empty() {
                return Err(format!(
                    "found consecutive capture '{last_capture}{capture}': invalid expression"
                ));
            }
            nodes.push(PatternNode::Capture((name != "_").then(|| name.to_owned())));
            last_capture = capture;
            rest = &rest[capture.len()..];
        }
        if !text.is_empty() {
            nodes.push(PatternNode::Literal(text.clone(), SubstringFinder::new(&[&text])));
        }
        Ok(Self { nodes })
    }

    /// Parses the pattern of a `|>` or `!>` line filter.
    pub(super) fn for_filter(pattern: &str) -> Result<Self, String> {
        Self::new(pattern)
    }

    /// Parses the pattern of a `pattern` stage, which requires at least one named capture and no duplicate
    /// names.
    pub(super) fn for_parser(pattern: &str) -> Result<Self, String> {
        let mut parsed = Self::new(pattern)?;

        // The literal after the last named capture ends its value. Later nodes cannot change any label.
        let last_named = parsed.nodes.iter().rposition(|node| matches!(node, PatternNode::Capture(Some(_))));
        let Some(last_named) = last_named else { return Err("at least one capture is required".to_owned()) };
        parsed.nodes.truncate(last_named + 2);

        let mut seen: Vec<&str> = Vec::new();
        for name in parsed.capture_names() {
            if seen.contains(&name) {
                return Err(format!("duplicate capture name ({name}): invalid expression"));
            }
            seen.push(name);
        }
        Ok(parsed)
    }

    pub(super) fn capture_names(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().filter_map(|node| match node {
            PatternNode::Capture(Some(name)) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Iterates over the literals between the captures.
    pub(super) fn literals(&self) -> impl Iterator<Item = &str> {
        self.nodes.iter().filter_map(|node| match node {
            PatternNode::Literal(text, _) => Some(text.as_str()),
            PatternNode::Capture(_) => None,
        })
    }

    /// Returns whether the pattern matches the entire line, with at least one character in each capture.
    pub(super) fn matches(&self, line: &str) -> bool {
        let (mut offset, mut in_capture) = (0, false);
        for (index, node) in self.nodes.iter().enumerate() {
            let PatternNode::Literal(text, finder) = node else {
                in_capture = true;
                continue;
            };
            if !in_capture {
                if !line[offset..].starts_with(text.as_str()) {
                    return false;
                }
                offset += text.len();
            } else if index + 1 == self.nodes.len() {
                return line.len() > offset + text.len() && line.ends_with(text.as_str());
            } else {
                // Taking the first occurrence is safe because it leaves the most input for the remaining
                // nodes.
                let Some((_, end)) = finder.find(line, offset + 1) else { return false };
                offset = end;
            }
            in_capture = false;
        }
        if in_capture { offset < line.len() } else { offset == line.len() }
    }

    /// Calls `visit` with the name and value of each named capture. If the literal after a capture is
    /// missing, that capture takes the rest of the line and matching stops.
    pub(super) fn capture<'l>(&self, line: &'l str, mut visit: impl FnMut(&str, &'l str)) {
        self.capture_with(line, &mut TextSearch, |name, range| visit(name, &line[range]));
    }

    /// Like [`LinePattern::capture`], but finds the literals with `search`, and passes on the range of each value.
    pub(super) fn capture_with(
        &self,
        line: &str,
        search: &mut impl LiteralSearch,
        mut visit: impl FnMut(&str, Range<usize>),
    ) {
        if line.is_empty() {
            return;
        }

        let mut offset = 0;
        let mut open_capture: Option<&Option<String>> = None;

        for node in &self.nodes {
            match (node, open_capture.take()) {
                (PatternNode::Capture(name), _) => open_capture = Some(name),
                (PatternNode::Literal(text, _), None) => {
                    if !search.starts_with(&line[offset..], text) {
                        return;
                    }
                    offset += text.len();
                }
                (PatternNode::Literal(text, finder), Some(name)) => {
                    let start = search.find(line, offset, text, finder);
                    if let Some(name) = name {
                        visit(name, offset..start.unwrap_or(line.len()));
                    }

                    let Some(start) = start else { return };
                    offset = start + text.len();
                }
            }
        }

        if let Some(Some(name)) = open_capture {
            visit(name, offset..line.len());
        }
    }
}

/// Finds the literals of a pattern in a line or in a line template.
pub(super) trait LiteralSearch {
    fn starts_with(&mut self, rest: &str, literal: &str) -> bool;

    /// Returns the first offset of `literal` at or after `from`. `finder` searches for the same literal.
    fn find(&mut self, line: &str, from: usize, literal: &str, finder: &SubstringFinder) -> Option<usize>;
}

struct TextSearch;

impl LiteralSearch for TextSearch {
    fn starts_with(&mut self, rest: &str, literal: &str) -> bool {
        rest.starts_with(literal)
    }

    fn find(&mut self, line: &str, from: usize, _literal: &str, finder: &SubstringFinder) -> Option<usize> {
        finder.find(line, from).map(|(start, _)| start)
    }
}

/// Returns the capture name if `text` starts with `<name>`.
fn leading_capture_name(text: &str) -> Option<&str> {
    let (name, _) = text.strip_prefix('<')?.split_once('>')?;
    let has_valid_start = name.starts_with(|c: char| c == '_' || c.is_ascii_alphabetic());
    (has_valid_start && name.bytes().all(|byte| byte == b'_' || byte.is_ascii_alphanumeric())).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_match(pattern: &str, line: &str, expected: bool) {
        assert_eq!(LinePattern::for_filter(pattern).unwrap().matches(line), expected, "{pattern} {line}");
    }

    #[test]
    fn filter_captures_must_be_nonempty() {
        check_match("<_>error<_>", "ends with error", false);
        check_match("<_> <_> error", "ends with error", true);
        check_match("<_>", "", false);
        check_match("", "", true);
        check_match("", "x", false);
        check_match("a<_>b", "ab", false);
        check_match("a<_>b", "abb", true);
        check_match("a<_>b<_>", "aébc", true);
        check_match("a<_>b<_>", "abbc", true);
        check_match("exact", "exact", true);
        check_match("exact", "exactly", false);
    }

    #[track_caller]
    fn check_captures(pattern: &str, line: &str, expected: &[(&str, &str)]) {
        let mut found = Vec::new();
        LinePattern::for_parser(pattern)
            .unwrap()
            .capture(line, |name, value| found.push((name.to_owned(), value)));
        let found: Vec<_> = found.iter().map(|(name, value)| (name.as_str(), *value)).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn captures_end_at_next_literal() {
        check_captures("<a> <b>", "emoji and flag", &[("a", "emoji"), ("b", "and flag")]);
        check_captures("<a> <b>", " ", &[("a", ""), ("b", "")]);
        check_captures("<a> <b>", "word", &[("a", "word")]);
        check_captures("<a> <b>", "", &[]);
        check_captures("- <a> [", "x - y [", &[]);
        check_captures("<_>=<a>,", "x=y,z", &[("a", "y")]);
    }

    #[test]
    fn rejects_invalid_patterns() {
        for pattern in ["<a><b>", "<a> <a>", "<_> <_>", "no capture", "", "<a", "<1a>", "<a-b>"] {
            assert!(LinePattern::for_parser(pattern).is_err(), "{pattern}");
        }
        assert!(LinePattern::for_filter("<_><_>").is_err());
    }
}
