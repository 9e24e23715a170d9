//! Substring search for a fixed set of needles that is applied to many lines.

use regex_automata::util::prefilter::Prefilter;
use regex_automata::{MatchKind, Span};

/// Finds the leftmost occurrence of any of its needles.
#[derive(Clone, Debug)]
pub(super) struct Finder {
    texts: Vec<String>,
    /// The accelerated searcher. `None` if a needle is empty or there are too many needles for it.
    fast: Option<Prefilter>,
}

impl Finder {
    pub(super) fn new<T: AsRef<str>>(texts: &[T]) -> Self {
        let texts: Vec<String> = texts.iter().map(|text| text.as_ref().to_owned()).collect();
        let whole = !texts.iter().any(String::is_empty);
        let fast = whole.then(|| Prefilter::new(MatchKind::LeftmostFirst, &texts)).flatten();
        Self { texts, fast }
    }

    /// Returns the start and end of the leftmost match at or after the byte offset `from`.
    pub(super) fn find(&self, line: &str, from: usize) -> Option<(usize, usize)> {
        // A match cannot start inside a UTF-8 character.
        let from = (from..=line.len()).find(|at| line.is_char_boundary(*at))?;
        if let Some(fast) = &self.fast {
            let found = fast.find(line.as_bytes(), Span { start: from, end: line.len() })?;
            return Some((found.start, found.end));
        }
        let found =
            self.texts.iter().filter_map(|text| line[from..].find(text.as_str()).map(|at| (at, text.len())));
        found.min().map(|(at, len)| (from + at, from + at + len))
    }

    pub(super) fn is_in(&self, line: &str) -> bool {
        match &self.fast {
            Some(fast) => fast.find(line.as_bytes(), Span { start: 0, end: line.len() }).is_some(),
            None => self.texts.iter().any(|text| line.contains(text.as_str())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_the_texts_is_found() {
        let finder = Finder::new(&["two", "one"]);
        assert_eq!(finder.find("a one, a two", 0), Some((2, 5)));
        assert_eq!(finder.find("a one, a two", 3), Some((9, 12)));
        assert_eq!(finder.find("a one, a two", 10), None);
        assert_eq!(finder.find("a one, a two", 13), None);
        assert!(!finder.is_in("three"));
    }

    #[test]
    fn every_line_has_the_empty_text() {
        let finder = Finder::new(&["x", ""]);
        assert!(finder.is_in(""));
        assert_eq!(finder.find("ab", 1), Some((1, 1)));
    }
}
