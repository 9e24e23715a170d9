//! Tokenizes a line of the text format into names, labels, quoted strings and numbers.

use std::borrow::Cow;

use tricord_model::METRIC_NAME;

use super::super::labels::truncate_for_message;
use super::file_encoding::is_curly_quote;

/// A label name and value. They borrow from the line unless they contain escape sequences.
pub(crate) type LabelPair<'a> = (Cow<'a, str>, Cow<'a, str>);

/// The kind of an unquoted name, which determines the characters that it may contain.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameKind {
    Metric,
    Label,
}

impl NameKind {
    /// Returns whether a name is valid without quotes.
    pub(crate) fn is_valid(self, name: &[u8]) -> bool {
        let is_letter = |c: &u8| c.is_ascii_alphabetic() || *c == b'_' || *c == b':' && self == Self::Metric;
        name.first().is_some_and(is_letter) && name.iter().all(|c| is_letter(c) || c.is_ascii_digit())
    }

    /// Rejects a name that is valid only in quotes, because a query would parse it as something else.
    pub(crate) fn validate(self, name: &str) -> Result<&str, String> {
        if self.is_valid(name.as_bytes()) {
            return Ok(name);
        }

        let truncated = truncate_for_message(name);
        if truncated.contains(is_curly_quote) {
            return Err(format!("{truncated:?} contains a curly quote; use a straight quote (\")"));
        }

        Err(match self {
            Self::Metric => format!(
                "invalid metric name {truncated:?}; if a name starts with a digit or has characters \
                 other than letters, digits, _ and :, write it in quotes and braces, as \
                 {{{truncated:?}}}"
            ),
            Self::Label if name.is_empty() => "a label name is missing".to_owned(),
            Self::Label => format!(
                "invalid label name {truncated:?}; if a name starts with a digit or has characters \
                 other than letters, digits and _, write it in quotes"
            ),
        })
    }
}

/// The unparsed remainder of a line.
pub(crate) struct LineCursor<'a> {
    rest: &'a str,
}

impl<'a> LineCursor<'a> {
    pub(crate) fn new(line: &'a str) -> Self {
        Self { rest: line }
    }

    pub(crate) fn rest(&self) -> &'a str {
        self.rest
    }

    /// Reads up to the next whitespace or `{`. `description` names the token in the error message.
    pub(crate) fn read_word(&mut self, description: &str) -> Result<&'a str, String> {
        let end = self.rest.find(|c: char| c.is_whitespace() || c == '{').unwrap_or(self.rest.len());
        let (word, rest) = self.rest.split_at(end);
        self.rest = rest.trim_start();
        if word.is_empty() { Err(format!("{description} is missing")) } else { Ok(word) }
    }

    /// Reads the quoted or unquoted metric family name in a comment.
    pub(crate) fn read_family_name(&mut self) -> Result<Cow<'a, str>, String> {
        if self.rest.starts_with('"') {
            self.read_quoted()
        } else {
            self.read_word("a family").map(Cow::Borrowed)
        }
    }

    /// Reads a metric name, a label list or both, and returns the labels in input order.
    pub(crate) fn read_series(&mut self) -> Result<Vec<LabelPair<'a>>, String> {
        let mut labels = Vec::new();
        if !self.rest.starts_with('{') {
            let name = NameKind::Metric.validate(self.read_word("a metric name")?)?;
            labels.push((Cow::Borrowed(METRIC_NAME), Cow::Borrowed(name)));
        }
        if self.rest.starts_with('{') {
            self.read_labels(&mut labels)?;
        }
        Ok(labels)
    }

    /// Reads `{name="value", …}`. A quoted string without a value is the metric name.
    pub(crate) fn read_labels(&mut self, out: &mut Vec<LabelPair<'a>>) -> Result<(), String> {
        self.expect('{')?;
        loop {
            if self.accept('}') {
                return Ok(());
            }

            let is_quoted = self.rest.starts_with('"');
            let name = if is_quoted {
                self.read_quoted()?
            } else {
                let end = self.rest.find(|c: char| c == '=' || c == '}' || c == ',' || c.is_whitespace());
                let (name, rest) = self.rest.split_at(end.unwrap_or(self.rest.len()));
                self.rest = rest.trim_start();
                Cow::Borrowed(NameKind::Label.validate(name)?)
            };

            if is_quoted && (self.rest.starts_with(',') || self.rest.starts_with('}')) {
                out.push((Cow::Borrowed(METRIC_NAME), name));
            } else {
                self.expect('=')?;
                out.push((name, self.read_quoted()?));
            }

            // Prometheus does not require the comma between two labels.
            let is_label_or_end = |c: char| c.is_ascii_alphabetic() || matches!(c, '_' | '"' | '}');
            if !self.accept(',') && !self.rest.starts_with(is_label_or_end) {
                return Err("expected a comma or closing brace after a label".to_owned());
            }
        }
    }

    fn read_quoted(&mut self) -> Result<Cow<'a, str>, String> {
        let Some(inside) = self.rest.strip_prefix('"') else {
            return Err(match self.rest.chars().next().filter(|c| is_curly_quote(*c)) {
                Some(curly) => format!("{curly} is a curly quote; use a straight quote (\")"),
                None => "label value must be in double quotes".to_owned(),
            });
        };

        let mut escaped = false;
        for (offset, c) in inside.char_indices() {
            match c {
                '"' if !escaped => {
                    self.rest = inside[offset + 1..].trim_start();
                    return Ok(unescape(&inside[..offset]));
                }
                '\\' => escaped = !escaped,
                _ => escaped = false,
            }
        }

        Err(match inside.chars().find(|c| is_curly_quote(*c)) {
            Some(curly) => {
                format!("unterminated string; replace the curly quote {curly} with a straight quote (\")")
            }
            None => "unterminated string".to_owned(),
        })
    }

    fn accept(&mut self, expected: char) -> bool {
        match self.rest.strip_prefix(expected) {
            Some(rest) => {
                self.rest = rest.trim_start();
                true
            }
            None => false,
        }
    }

    fn expect(&mut self, expected: char) -> Result<(), String> {
        if self.accept(expected) {
            Ok(())
        } else {
            Err(format!("expected {expected:?} before {:?}", truncate_for_message(self.rest)))
        }
    }
}

pub(crate) fn unescape(text: &str) -> Cow<'_, str> {
    if !text.contains('\\') {
        return Cow::Borrowed(text);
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
    Cow::Owned(out)
}

pub(crate) fn parse_value(text: &str) -> Result<f64, String> {
    // A number that overflows parses as infinity. Accept infinity only if it is spelled out.
    let is_in_range = |value: &f64| value.is_finite() || !text.contains(|c: char| c.is_ascii_digit());
    let value = text.parse().ok().filter(is_in_range);
    value.ok_or_else(|| format!("value {:?} is not a valid 64-bit float", truncate_for_message(text)))
}

pub(crate) fn parse_seconds_as_ms(text: &str) -> Result<i64, String> {
    let seconds: f64 = text
        .parse()
        .map_err(|_| format!("timestamp {:?} is not a number of seconds", truncate_for_message(text)))?;
    let ms = (seconds * 1000.0).round();
    if ms.abs() < 9e15 {
        Ok(ms as i64)
    } else {
        Err(format!("timestamp {:?} is out of range", truncate_for_message(text)))
    }
}
