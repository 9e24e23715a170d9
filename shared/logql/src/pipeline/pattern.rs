//! Pattern expressions such as `<ip> - <_>`, used by the `pattern` parser and the `|>` and `!>` line filters.

use super::find::Finder;

/// One element of a pattern.
#[derive(Clone, Debug)]
enum Part {
    /// Text that must appear in the line.
    Text(String, Finder),
    /// A capture and its name, or `None` for `<_>`.
    Gap(Option<String>),
}

/// A parsed pattern. Literals and captures strictly alternate.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    parts: Vec<Part>,
}

impl Pattern {
    fn new(pattern: &str) -> Result<Self, String> {
        let mut parts = Vec::new();
        let (mut rest, mut text, mut last_gap) = (pattern, String::new(), "");
        while let Some(c) = rest.chars().next() {
            let Some(name) = gap(rest) else {
                text.push(c);
                rest = &rest[c.len_utf8()..];
                continue;
            };
            let whole = &rest[..name.len() + 2];
            if !text.is_empty() {
                parts.push(Part::Text(text.clone(), Finder::new(&[&text])));
                text.clear();
            } else if !last_gap.is_empty() {
                return Err(format!("found consecutive capture '{last_gap}{whole}': invalid expression"));
            }
            parts.push(Part::Gap((name != "_").then(|| name.to_owned())));
            last_gap = whole;
            rest = &rest[whole.len()..];
        }
        if !text.is_empty() {
            parts.push(Part::Text(text.clone(), Finder::new(&[&text])));
        }
        Ok(Self { parts })
    }

    /// Parses the pattern of a `|>` or `!>` line filter.
    pub(super) fn filter(pattern: &str) -> Result<Self, String> {
        Self::new(pattern)
    }

    /// Parses the pattern of a `pattern` stage, which requires at least one named capture and no duplicate
    /// names.
    pub(super) fn parser(pattern: &str) -> Result<Self, String> {
        let read = Self::new(pattern)?;
        let mut seen: Vec<&str> = Vec::new();
        for name in read.names() {
            if seen.contains(&name) {
                return Err(format!("duplicate capture name ({name}): invalid expression"));
            }
            seen.push(name);
        }
        if seen.is_empty() { Err("at least one capture is required".to_owned()) } else { Ok(read) }
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            Part::Gap(Some(name)) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Iterates over the literals between the captures.
    pub(super) fn texts(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            Part::Text(text, _) => Some(text.as_str()),
            Part::Gap(_) => None,
        })
    }

    /// Returns whether the pattern matches the entire line, with at least one character in each capture.
    pub(super) fn covers(&self, line: &str) -> bool {
        let (mut at, mut in_gap) = (0, false);
        for (index, part) in self.parts.iter().enumerate() {
            let Part::Text(text, finder) = part else {
                in_gap = true;
                continue;
            };
            if !in_gap {
                if !line[at..].starts_with(text.as_str()) {
                    return false;
                }
                at += text.len();
            } else if index + 1 == self.parts.len() {
                return line.len() > at + text.len() && line.ends_with(text.as_str());
            } else {
                // Taking the first occurrence is safe because it leaves the most input for the remaining
                // nodes.
                let Some((_, end)) = finder.find(line, at + 1) else { return false };
                at = end;
            }
            in_gap = false;
        }
        if in_gap { at < line.len() } else { at == line.len() }
    }

    /// Calls `visit` with the name and value of each named capture. If the literal after a capture is
    /// missing, that capture takes the rest of the line and matching stops.
    pub(super) fn capture<'l>(&self, line: &'l str, mut each: impl FnMut(&str, &'l str)) {
        if line.is_empty() {
            return;
        }
        let (mut at, mut open): (usize, Option<&Option<String>>) = (0, None);
        for part in &self.parts {
            match (part, open.take()) {
                (Part::Gap(name), _) => open = Some(name),
                (Part::Text(text, _), None) => {
                    if !line[at..].starts_with(text.as_str()) {
                        return;
                    }
                    at += text.len();
                }
                (Part::Text(_, finder), Some(name)) => {
                    let (start, end) = finder.find(line, at).unwrap_or((line.len(), usize::MAX));
                    if let Some(name) = name {
                        each(name, &line[at..start]);
                    }
                    if end == usize::MAX {
                        return;
                    }
                    at = end;
                }
            }
        }
        if let Some(Some(name)) = open {
            each(name, &line[at..]);
        }
    }
}

/// Returns the capture name if `text` starts with `<name>`.
fn gap(text: &str) -> Option<&str> {
    let (name, _) = text.strip_prefix('<')?.split_once('>')?;
    let starts = name.starts_with(|c: char| c == '_' || c.is_ascii_alphabetic());
    (starts && name.bytes().all(|byte| byte == b'_' || byte.is_ascii_alphanumeric())).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn covers(pattern: &str, line: &str, expected: bool) {
        assert_eq!(Pattern::filter(pattern).unwrap().covers(line), expected, "{pattern} {line}");
    }

    #[test]
    fn gaps_are_not_empty() {
        covers("<_>error<_>", "ends with error", false);
        covers("<_> <_> error", "ends with error", true);
        covers("<_>", "", false);
        covers("", "", true);
        covers("", "x", false);
        covers("a<_>b", "ab", false);
        covers("a<_>b", "abb", true);
        covers("a<_>b<_>", "aébc", true);
        covers("a<_>b<_>", "abbc", true);
        covers("exact", "exact", true);
        covers("exact", "exactly", false);
    }

    #[track_caller]
    fn captures(pattern: &str, line: &str, expected: &[(&str, &str)]) {
        let mut found = Vec::new();
        Pattern::parser(pattern).unwrap().capture(line, |name, value| found.push((name.to_owned(), value)));
        let found: Vec<_> = found.iter().map(|(name, value)| (name.as_str(), *value)).collect();
        assert_eq!(found, expected);
    }

    #[test]
    fn captures_end_at_the_next_text() {
        captures("<a> <b>", "emoji and flag", &[("a", "emoji"), ("b", "and flag")]);
        captures("<a> <b>", " ", &[("a", ""), ("b", "")]);
        captures("<a> <b>", "word", &[("a", "word")]);
        captures("<a> <b>", "", &[]);
        captures("- <a> [", "x - y [", &[]);
        captures("<_>=<a>,", "x=y,z", &[("a", "y")]);
    }

    #[test]
    fn what_is_no_pattern() {
        for pattern in ["<a><b>", "<a> <a>", "<_> <_>", "no capture", "", "<a", "<1a>", "<a-b>"] {
            assert!(Pattern::parser(pattern).is_err(), "{pattern}");
        }
        assert!(Pattern::filter("<_><_>").is_err());
    }
}
