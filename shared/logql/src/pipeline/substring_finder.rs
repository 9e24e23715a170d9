//! Substring search for a fixed set of needles that is applied to many lines.

use regex_automata::util::prefilter::Prefilter;
use regex_automata::{MatchKind, Span};

/// Finds the leftmost occurrence of any of its needles.
#[derive(Clone, Debug)]
pub(super) struct SubstringFinder {
    needles: Vec<String>,
    /// The accelerated searcher. `None` if a needle is empty or there are too many needles for it.
    prefilter: Option<Prefilter>,
}

impl SubstringFinder {
    pub(super) fn new<T: AsRef<str>>(needles: &[T]) -> Self {
        let needles: Vec<String> = needles.iter().map(|needle| needle.as_ref().to_owned()).collect();
        let all_nonempty = !needles.iter().any(String::is_empty);
        let prefilter = all_nonempty.then(|| Prefilter::new(MatchKind::LeftmostFirst, &needles)).flatten();
        Self { needles, prefilter }
    }

    /// Returns the start and end of the leftmost match at or after the byte offset `from`.
    pub(super) fn find(&self, line: &str, from: usize) -> Option<(usize, usize)> {
        // A match cannot start inside a UTF-8 character.
        let from = (from..=line.len()).find(|offset| line.is_char_boundary(*offset))?;
        if let Some(prefilter) = &self.prefilter {
            let found = prefilter.find(line.as_bytes(), Span { start: from, end: line.len() })?;
            return Some((found.start, found.end));
        }
        let found = self
            .needles
            .iter()
            .filter_map(|needle| line[from..].find(needle.as_str()).map(|offset| (offset, needle.len())));
        found.min().map(|(offset, len)| (from + offset, from + offset + len))
    }

    pub(super) fn occurs_in(&self, line: &str) -> bool {
        match &self.prefilter {
            Some(prefilter) => prefilter.find(line.as_bytes(), Span { start: 0, end: line.len() }).is_some(),
            None => self.needles.iter().any(|needle| line.contains(needle.as_str())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_leftmost_needle() {
        let finder = SubstringFinder::new(&["two", "one"]);
        assert_eq!(finder.find("a one, a two", 0), Some((2, 5)));
        assert_eq!(finder.find("a one, a two", 3), Some((9, 12)));
        assert_eq!(finder.find("a one, a two", 10), None);
        assert_eq!(finder.find("a one, a two", 13), None);
        assert!(!finder.occurs_in("three"));
    }

    #[test]
    fn empty_needle_matches_every_line() {
        let finder = SubstringFinder::new(&["x", ""]);
        assert!(finder.occurs_in(""));
        assert_eq!(finder.find("ab", 1), Some((1, 1)));
    }
}
