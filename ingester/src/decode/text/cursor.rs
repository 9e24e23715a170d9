//! Tokenizes a line of the text format into names, labels, quoted strings and numbers.

use tricord_model::METRIC_NAME;

use super::super::labels::short;
use super::saved::is_curled;

/// The kind of an unquoted name, which determines the characters that it may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Name {
    Metric,
    Label,
}

impl Name {
    /// Rejects a name that is valid only in quotes, because a query would parse it as something else.
    pub(super) fn check(self, name: &str) -> Result<&str, String> {
        let is_letter = |c: char| c.is_ascii_alphabetic() || c == '_' || c == ':' && self == Self::Metric;
        if name.starts_with(is_letter) && name.chars().all(|c| is_letter(c) || c.is_ascii_digit()) {
            return Ok(name);
        }
        let given = short(name);
        if given.contains(is_curled) {
            return Err(format!("{given:?} has a quote that an editor has curled: write \""));
        }
        Err(match self {
            Self::Metric => format!(
                "{given:?} is no metric name: one with more than letters, digits, _ and :, or with a digit first, is \
                 written in quotes and braces, as {{{given:?}}}"
            ),
            Self::Label if name.is_empty() => "a label's name is missing".to_owned(),
            Self::Label => format!(
                "{given:?} is no label name: one with more than letters, digits and _, or with a digit first, is \
                 written in quotes"
            ),
        })
    }
}

/// The unparsed remainder of a line.
pub(super) struct Cursor<'a> {
    rest: &'a str,
}

impl<'a> Cursor<'a> {
    pub(super) fn new(line: &'a str) -> Self {
        Self { rest: line }
    }

    pub(super) fn rest(&self) -> &'a str {
        self.rest
    }

    /// Reads up to the next whitespace or `{`. `description` names the token in the error message.
    pub(super) fn word(&mut self, what: &str) -> Result<&'a str, String> {
        let end = self.rest.find(|c: char| c.is_whitespace() || c == '{').unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest.trim_start();
        if word.is_empty() { Err(format!("{what} is missing")) } else { Ok(word) }
    }

    /// Reads the quoted or unquoted metric family name in a comment.
    pub(super) fn family(&mut self) -> Result<String, String> {
        if self.rest.starts_with('"') { self.quoted() } else { self.word("a family").map(str::to_owned) }
    }

    /// Reads `{name="value", …}`. A quoted string without a value is the metric name.
    pub(super) fn labels(&mut self, out: &mut Vec<(String, String)>) -> Result<(), String> {
        self.expect('{')?;
        loop {
            if self.accept('}') {
                return Ok(());
            }
            let quoted = self.rest.starts_with('"');
            let name = if quoted {
                self.quoted()?
            } else {
                let end = self.rest.find(|c: char| c == '=' || c == '}' || c == ',' || c.is_whitespace());
                let (name, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
                self.rest = rest.trim_start();
                Name::Label.check(name)?.to_owned()
            };
            if quoted && (self.rest.starts_with(',') || self.rest.starts_with('}')) {
                out.push((METRIC_NAME.to_owned(), name));
            } else {
                self.expect('=')?;
                out.push((name, self.quoted()?));
            }
            if !self.accept(',') && !self.rest.starts_with('}') {
                return Err("labels end without a closing brace".to_owned());
            }
        }
    }

    fn quoted(&mut self) -> Result<String, String> {
        let Some(inside) = self.rest.strip_prefix('"') else {
            return Err(match self.rest.chars().next().filter(|c| is_curled(*c)) {
                Some(curled) => format!("{curled} is a quote that an editor has curled: write \""),
                None => "a label's value is not in double quotes".to_owned(),
            });
        };
        let mut escaped = false;
        for (at, c) in inside.char_indices() {
            match c {
                '"' if !escaped => {
                    self.rest = inside[at + 1..].trim_start();
                    return Ok(unescape(&inside[..at]));
                }
                '\\' => escaped = !escaped,
                _ => escaped = false,
            }
        }
        Err(match inside.chars().find(|c| is_curled(*c)) {
            Some(curled) => format!("a quote is not closed: has an editor curled it into {curled}?"),
            None => "a quote is not closed".to_owned(),
        })
    }

    fn accept(&mut self, wanted: char) -> bool {
        match self.rest.strip_prefix(wanted) {
            Some(rest) => {
                self.rest = rest.trim_start();
                true
            }
            None => false,
        }
    }

    fn expect(&mut self, wanted: char) -> Result<(), String> {
        if self.accept(wanted) {
            Ok(())
        } else {
            Err(format!("expected {wanted:?} before {:?}", short(self.rest)))
        }
    }
}

pub(super) fn unescape(text: &str) -> String {
    if !text.contains('\\') {
        return text.to_owned();
    }
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => match chars.next() {
                Some('n') => out.push('\n'),
                Some(c @ ('"' | '\\')) => out.push(c),
                // An unknown escape sequence is kept unchanged.
                Some(c) => out.extend(['\\', c]),
                None => out.push('\\'),
            },
            c => out.push(c),
        }
    }
    out
}

pub(super) fn number(text: &str) -> Result<f64, String> {
    // A number that overflows parses as infinity. Accept infinity only if it is spelled out.
    let is_meant = |value: &f64| value.is_finite() || !text.contains(|c: char| c.is_ascii_digit());
    let value = text.parse().ok().filter(is_meant);
    value.ok_or_else(|| format!("value {:?} is not a number that can be stored", short(text)))
}

pub(super) fn seconds(text: &str) -> Result<i64, String> {
    let seconds: f64 =
        text.parse().map_err(|_| format!("time {:?} is not a number of seconds", short(text)))?;
    let ms = (seconds * 1000.0).round();
    if ms.abs() < 9e15 { Ok(ms as i64) } else { Err(format!("time {:?} is out of range", short(text))) }
}
