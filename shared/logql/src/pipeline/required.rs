//! Extracts the literals that every match of a regular expression must contain.

/// The literals required by a regular expression. Every match contains at least one literal from each list,
/// in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Required {
    pub(super) lists: Vec<Vec<String>>,
    /// Whether the literals must be compared case-insensitively.
    pub(super) ignore_case: bool,
}

/// Maximum group nesting depth. More deeply nested expressions yield no literals.
const MAX_DEPTH: usize = 20;
/// Maximum number of literals in one list. A longer list is discarded.
const MAX_TEXTS: usize = 32;

/// Extracts the required literals from a valid regular expression. Unsupported syntax yields no literals.
pub(super) fn required(pattern: &str) -> Required {
    let mut reader = Reader { rest: pattern, depth: 0, ignore_case: false };
    let lists = reader.alternatives().filter(|_| reader.rest.is_empty()).unwrap_or_default();
    Required { lists, ignore_case: reader.ignore_case }
}

/// Returns the list whose shortest literal is longest.
fn best(lists: Vec<Vec<String>>) -> Option<Vec<String>> {
    lists.into_iter().max_by_key(|list| list.iter().map(String::len).min())
}

struct Reader<'p> {
    rest: &'p str,
    depth: usize,
    ignore_case: bool,
}

/// Lists of required literals, or `None` if the expression uses unsupported syntax.
type Lists = Option<Vec<Vec<String>>>;

/// One element of a regular expression, without its repetition operator.
enum Item {
    /// Literal characters.
    Text(String),
    /// The literal lists that a group requires.
    Group(Vec<Vec<String>>),
    /// An element that requires no literal, such as a character class or an anchor.
    Other,
}

impl Reader<'_> {
    /// Parses alternatives up to the end of the current group.
    fn alternatives(&mut self) -> Lists {
        let mut lists = self.sequence()?;
        if !self.rest.starts_with('|') {
            return Some(lists);
        }
        let mut any = best(lists);
        while let Some(rest) = self.rest.strip_prefix('|') {
            self.rest = rest;
            let other = best(self.sequence()?);
            any = any.zip(other).map(|(mut any, other)| {
                any.extend(other);
                any
            });
        }
        lists = any.filter(|any| any.len() <= MAX_TEXTS).into_iter().collect();
        Some(lists)
    }

    fn sequence(&mut self) -> Lists {
        let mut lists = Vec::new();
        let mut text = String::new();
        while !self.rest.is_empty() && !self.rest.starts_with(['|', ')']) {
            let item = self.item()?;
            let repetition = self.repetition();
            let is_optional = repetition == Some(true);
            match item {
                Item::Text(new) => {
                    text.push_str(&new);
                    if is_optional {
                        text.pop();
                    }
                    if repetition.is_none() {
                        continue;
                    }
                }
                Item::Group(inner) if !is_optional => lists.extend(inner),
                Item::Group(_) | Item::Other => {}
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
    fn repetition(&mut self) -> Option<bool> {
        let (is_optional, rest) = match self.rest.chars().next()? {
            '*' | '?' => (true, &self.rest[1..]),
            '+' => (false, &self.rest[1..]),
            '{' => (true, after_counts(self.rest)?),
            _ => return None,
        };
        self.rest = rest.strip_prefix('?').unwrap_or(rest);
        Some(is_optional)
    }

    fn item(&mut self) -> Option<Item> {
        let c = self.rest.chars().next()?;
        let here = self.rest;
        self.rest = &here[c.len_utf8()..];
        match c {
            '.' | '^' | '$' => Some(Item::Other),
            '(' => self.group(),
            '[' => {
                self.rest = after_class(self.rest)?;
                Some(Item::Other)
            }
            '\\' => self.escape(),
            _ => Some(Item::Text(c.to_string())),
        }
    }

    fn group(&mut self) -> Option<Item> {
        if let Some(inner) = self.rest.strip_prefix('?') {
            let end = inner.find(['>', ':', ')'])?;
            let is_name = inner.starts_with(['P', '<']);
            self.ignore_case |= !is_name && inner[..end].contains('i');
            let ends = inner[end..].starts_with(')');
            self.rest = &inner[end + 1..];
            if ends {
                // A repetition operator after `(?flags)` would apply to the preceding item, which is not
                // supported.
                return (!self.rest.starts_with(['*', '+', '?', '{'])).then_some(Item::Other);
            }
        }
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return None;
        }
        let lists = self.alternatives()?;
        self.depth -= 1;
        self.rest = self.rest.strip_prefix(')')?;
        Some(Item::Group(lists))
    }

    /// Parses the escape sequence after a backslash.
    fn escape(&mut self) -> Option<Item> {
        let c = self.rest.chars().next()?;
        let after = &self.rest[c.len_utf8()..];
        let (item, rest) = match c {
            'Q' => {
                let (text, after) = after.split_once("\\E").unwrap_or((after, ""));
                // After an empty `\Q\E`, a repetition operator would apply to the preceding item, which is
                // not supported.
                (if text.is_empty() { return None } else { Item::Text(text.to_owned()) }, after)
            }
            'd' | 'D' | 'w' | 'W' | 's' | 'S' | 'b' | 'B' | 'A' | 'z' => (Item::Other, after),
            'p' | 'P' | 'x' if after.starts_with('{') => (Item::Other, after.split_once('}')?.1),
            'p' | 'P' => (Item::Other, after.get(after.chars().next()?.len_utf8()..)?),
            'x' => (Item::Other, after.get(2..)?),
            '0'..='7' => {
                let digits = self.rest.bytes().take(3).take_while(|byte| matches!(byte, b'0'..=b'7')).count();
                (Item::Other, &self.rest[digits..])
            }
            'a' | 'f' | 't' | 'n' | 'r' | 'v' => (Item::Other, after),
            _ if c.is_ascii_punctuation() => (Item::Text(c.to_string()), after),
            _ => return None,
        };
        self.rest = rest;
        Some(item)
    }
}

/// Returns the input after `{2}`, `{2,}` or `{2,3}`, or `None` if the brace is a literal.
fn after_counts(text: &str) -> Option<&str> {
    let (counts, after) = text.strip_prefix('{')?.split_once('}')?;
    let is_count = counts.starts_with(|c: char| c.is_ascii_digit());
    (is_count && counts.bytes().all(|byte| byte == b',' || byte.is_ascii_digit())).then_some(after)
}

/// Returns the input after a character class. `text` starts after the opening bracket.
fn after_class(text: &str) -> Option<&str> {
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
        assert!(super::super::regex::compile_test(pattern).is_ok());
        let required = required(pattern);
        let lists: Vec<_> = required.lists.iter().map(|list| list.join("|")).collect();
        assert_eq!(format!("{}{}", lists.join(" "), if required.ignore_case { " i" } else { "" }), expected);
    }

    #[test]
    fn texts_of_matches() {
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
        fn a_match_has_them(pattern in r"([ab.|()*+?\[\]]|\(\?i\)|\\d|\{2\}|c|\\Q|\\E){0,9}", text in "[abcAB(.]{0,8}") {
            if let Ok(regex) = super::super::regex::compile_test(&pattern) {
                let required = required(&pattern);
                let fold = |text: &str| if required.ignore_case { text.to_lowercase() } else { text.to_owned() };
                let has = |list: &Vec<String>| list.iter().any(|one| fold(&text).contains(&fold(one)));
                proptest::prop_assert!(!regex.is_match(text.as_str()) || required.lists.iter().all(has));
            }
        }
    }
}
