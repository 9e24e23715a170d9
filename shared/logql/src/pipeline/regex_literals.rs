//! Extracts the literals that every match of a regular expression must contain.

/// The literals required by a regular expression. Every match contains at least one literal from each list,
/// in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RegexLiterals {
    pub(super) lists: Vec<Vec<String>>,
    /// Whether the literals must be compared case-insensitively.
    pub(super) ignore_case: bool,
}

/// Maximum group nesting depth. More deeply nested expressions yield no literals.
const MAX_GROUP_DEPTH: usize = 20;
/// Maximum number of literals in one list. A longer list is discarded.
const MAX_ALTERNATIVES: usize = 32;

/// Extracts the required literals from a valid regular expression. Unsupported syntax yields no literals.
pub(super) fn extract_literals(pattern: &str) -> RegexLiterals {
    let mut extractor = LiteralExtractor { rest: pattern, depth: 0, ignore_case: false };
    let lists = extractor.parse_alternation().filter(|_| extractor.rest.is_empty()).unwrap_or_default();
    RegexLiterals { lists, ignore_case: extractor.ignore_case }
}

/// Returns the list whose shortest literal is longest.
fn most_selective(lists: Vec<Vec<String>>) -> Option<Vec<String>> {
    lists.into_iter().max_by_key(|list| list.iter().map(String::len).min())
}

struct LiteralExtractor<'p> {
    rest: &'p str,
    depth: usize,
    ignore_case: bool,
}

/// Lists of required literals, or `None` if the expression uses unsupported syntax.
type LiteralLists = Option<Vec<Vec<String>>>;

/// One element of a regular expression, without its repetition operator.
enum RegexItem {
    /// Literal characters.
    Literal(String),
    /// The literal lists that a group requires.
    Group(Vec<Vec<String>>),
    /// An element that requires no literal, such as a character class or an anchor.
    Other,
}

impl LiteralExtractor<'_> {
    /// Parses alternatives up to the end of the current group.
    fn parse_alternation(&mut self) -> LiteralLists {
        let mut lists = self.parse_sequence()?;
        if !self.rest.starts_with('|') {
            return Some(lists);
        }
        let mut any = most_selective(lists);
        while let Some(rest) = self.rest.strip_prefix('|') {
            self.rest = rest;
            let other = most_selective(self.parse_sequence()?);
            any = any.zip(other).map(|(mut any, other)| {
                any.extend(other);
                any
            });
        }
        lists = any.filter(|any| any.len() <= MAX_ALTERNATIVES).into_iter().collect();
        Some(lists)
    }

    fn parse_sequence(&mut self) -> LiteralLists {
        let mut lists = Vec::new();
        let mut text = String::new();
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            let item = self.parse_item()?;
            let repetition = self.parse_repetition();
            let is_optional = repetition == Some(true);
            match item {
                RegexItem::Literal(literal) => {
                    text.push_str(&literal);
                    if is_optional {
                        text.pop();
                    }
                    if repetition.is_none() {
                        continue;
                    }
                }
                RegexItem::Group(inner) if !is_optional => lists.extend(inner),
                RegexItem::Group(_) | RegexItem::Other => {}
            }
            if !text.is_empty() {
                lists.push(vec![std::mem::take(&mut text)]);
            }
        }
        if !text.is_empty() {
            lists.push(vec![text]);
        }
        Some(lists)
    }

    /// Consumes a repetition operator, if there is one, and returns whether it may allow zero occurrences.
    fn parse_repetition(&mut self) -> Option<bool> {
        let (is_optional, rest) = match self.rest.chars().next()? {
            '*' | '?' => (true, &self.rest[1..]),
            '+' => (false, &self.rest[1..]),
            '{' => (true, skip_counted_repetition(self.rest)?),
            _ => return None,
        };
        self.rest = rest.strip_prefix('?').unwrap_or(rest);
        Some(is_optional)
    }

    fn parse_item(&mut self) -> Option<RegexItem> {
        let c = self.rest.chars().next()?;
        let input = self.rest;
        self.rest = &input[c.len_utf8()..];
        match c {
            '.' | '^' | '$' => Some(RegexItem::Other),
            '(' => self.parse_group(),
            '[' => {
                self.rest = skip_character_class(self.rest)?;
                Some(RegexItem::Other)
            }
            '\\' => self.parse_escape(),
            _ => Some(RegexItem::Literal(c.to_string())),
        }
    }

    fn parse_group(&mut self) -> Option<RegexItem> {
        if let Some(inner) = self.rest.strip_prefix('?') {
            let end = inner.find(['>', ':', ')'])?;
            let is_name = inner.starts_with(['P', '<']);
            self.ignore_case |= !is_name && inner[..end].contains('i');
            let is_flags_only = inner[end..].starts_with(')');
            self.rest = &inner[end + 1..];
            if is_flags_only {
                // A repetition operator after `(?flags)` would apply to the preceding item, which is not
                // supported.
                return (!self.rest.starts_with(['*', '+', '?', '{'])).then_some(RegexItem::Other);
            }
        }
        self.depth += 1;
        if self.depth > MAX_GROUP_DEPTH {
            return None;
        }
        let lists = self.parse_alternation()?;
        self.depth -= 1;
        self.rest = self.rest.strip_prefix(')')?;
        Some(RegexItem::Group(lists))
    }

    /// Parses the escape sequence after a backslash.
    fn parse_escape(&mut self) -> Option<RegexItem> {
        let c = self.rest.chars().next()?;
        let after = &self.rest[c.len_utf8()..];
        let (item, rest) = match c {
            'Q' => {
                let (text, after) = after.split_once("\\E").unwrap_or((after, ""));
                // After an empty `\Q\E`, a repetition operator would apply to the preceding item, which is
                // not supported.
                (if text.is_empty() { return None } else { RegexItem::Literal(text.to_owned()) }, after)
            }
            'd' | 'D' | 'w' | 'W' | 's' | 'S' | 'b' | 'B' | 'A' | 'z' => (RegexItem::Other, after),
            'p' | 'P' | 'x' if after.starts_with('{') => (RegexItem::Other, after.split_once('}')?.1),
            'p' | 'P' => (RegexItem::Other, after.get(after.chars().next()?.len_utf8()..)?),
            'x' => (RegexItem::Other, after.get(2..)?),
            '0'..='7' => {
                let digits = self.rest.bytes().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
                (RegexItem::Other, &self.rest[digits..])
            }
            'a' | 'f' | 't' | 'n' | 'r' | 'v' => (RegexItem::Other, after),
            _ if c.is_ascii_punctuation() => (RegexItem::Literal(c.to_string()), after),
            _ => return None,
        };
        self.rest = rest;
        Some(item)
    }
}

/// Returns the input after `{2}`, `{2,}` or `{2,3}`, or `None` if the brace is a literal.
fn skip_counted_repetition(text: &str) -> Option<&str> {
    let (counts, after) = text.strip_prefix('{')?.split_once('}')?;
    let is_count = counts.starts_with(|c: char| c.is_ascii_digit());
    (is_count && counts.bytes().all(|byte| byte == b',' || byte.is_ascii_digit())).then_some(after)
}

/// Returns the input after a character class. `text` starts after the opening bracket.
fn skip_character_class(text: &str) -> Option<&str> {
    let mut rest = text.strip_prefix('^').unwrap_or(text);
    // A leading `]` is a member of the class.
    rest = rest.strip_prefix(']').unwrap_or(rest);
    loop {
        let c = rest.chars().next()?;
        rest = &rest[c.len_utf8()..];
        match c {
            ']' => return Some(rest),
            '\\' => rest = &rest[rest.chars().next()?.len_utf8()..],
            '[' if rest.starts_with(':') => {
                if let Some((_, after)) = rest[1..].split_once(":]") {
                    rest = after;
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(pattern: &str, expected: &str) {
        assert!(super::super::regex::compile_filter(pattern).is_ok());
        let literals = extract_literals(pattern);
        let lists: Vec<_> = literals.lists.iter().map(|list| list.join("|")).collect();
        assert_eq!(format!("{}{}", lists.join(" "), if literals.ignore_case { " i" } else { "" }), expected);
    }

    #[test]
    fn extracts_required_literals() {
        check("error", "error");
        check("^error.*time out$", "error time out");
        check("Köln|Graz", "Köln|Graz");
        check("(?i)(error|emoji)", "error|emoji i");
        check("a(b|)c", "a c");
        check("colou?r", "colo r");
        check("abc+d", "abc d");
        check("ab*c{2}d", "a d");
        check("x{y", "x{y");
        check(r"a\.b\d+[]x]c\x41d\101e\x{42}f\pLg", "a.b c d e f g");
        check(r"\Qa.b*\E*c", "a.b c");
        check("(?P<n>one)(?:two)?three", "one three");
        check(".*|x", "");
        check("[[:alpha:]]+z[^]a]", "z");
    }

    proptest::proptest! {
        #[test]
        fn every_match_contains_the_literals(pattern in r"([ab.|()*+?\[\]]|\(\?i\)|\\d|\{2\}|c|\\Q|\\E){0,9}", text in "[abcAB(.]{0,8}") {
            if let Ok(regex) = super::super::regex::compile_filter(&pattern) {
                let literals = extract_literals(&pattern);
                let fold = |text: &str| if literals.ignore_case { text.to_lowercase() } else { text.to_owned() };
                let contains_any = |list: &Vec<String>| list.iter().any(|literal| fold(&text).contains(&fold(literal)));
                proptest::prop_assert!(!regex.is_match(text.as_str()) || literals.lists.iter().all(contains_any));
            }
        }
    }
}
