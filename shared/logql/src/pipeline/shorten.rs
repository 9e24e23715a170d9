//! Line projection: removes the JSON or logfmt fields that a query does not use, so that the parser extracts
//! the same labels from a shorter line.
//!
//! Projection runs once per line template. A template represents all lines that differ only in certain
//! variable words, each replaced by the byte `0x01`. A word is a run of ASCII letters, digits and `_`, or a
//! timestamp or ID that joins such runs with punctuation. Inside quotes, a word therefore cannot change the
//! structure of the line. Outside quotes, a word must be a number in JSON and must not contain a space in
//! logfmt.

use super::amount::{Amount, AmountText};
use super::json::{Fields, Paths, after_space, text, value};
use super::labels::{LineLabels, Sink, Wanted, push_name};
use super::logfmt::{Logfmt, Pairs};
use super::step::Step;

/// Represents a variable word in a line template.
pub(super) const MARK: char = '\u{1}';

/// Removes the fields that a query does not use from line templates.
#[derive(Clone, Debug)]
pub struct Shortener {
    parser: Parser,
    /// The label that is used only for its numeric value, with the parser step and required names that
    /// extract it.
    amount: Option<(Amount, Step, Option<Wanted>)>,
}

#[derive(Clone, Debug)]
pub(super) enum Parser {
    /// Holds the required label names, in the flattened form that the parser produces.
    Json(Wanted),
    JsonPaths(Paths),
    Logfmt(Logfmt, Option<Wanted>),
}

/// A line template reduced to the fields that a query uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Short {
    /// The reduced template, with a `0x01` byte for each remaining word.
    pub text: String,
    /// The index of each remaining word in the original template.
    pub words: Vec<usize>,
    /// Indexes of the words that must consist of digits for the projection to be valid, including removed
    /// words.
    pub digits: Vec<usize>,
    /// Indexes of the words that must not contain a space for the projection to be valid.
    pub solid: Vec<usize>,
    /// The text of the label that is used only for its numeric value, if it was found.
    pub amount: Option<AmountText>,
}

impl Shortener {
    pub(super) fn new(parser: Parser, amount: Option<(Amount, Step, Option<Wanted>)>) -> Self {
        Self { parser, amount }
    }

    /// Returns how the query uses the label that it needs only as a number, if there is such a label.
    #[must_use]
    pub fn amount(&self) -> Option<&Amount> {
        self.amount.as_ref().map(|(amount, ..)| amount)
    }

    /// Projects a line template. Returns `None` if its lines must be parsed in full.
    #[must_use]
    pub fn shorten(&self, line: &str) -> Option<Short> {
        // Build a sample line to parse. A digit is valid wherever a word is.
        let sample = line.replace(MARK, "1");
        let mut short = match &self.parser {
            Parser::Json(wanted) => {
                let leads = |key: &str| {
                    let mut name = String::new();
                    push_name(&mut name, key);
                    let is_in = |wanted: &String| {
                        wanted
                            .strip_prefix(&name)
                            .is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
                    };
                    wanted.names().iter().any(is_in)
                };
                json(line, &sample, leads)
            }
            Parser::JsonPaths(paths) => json(line, &sample, |key| paths.begin_with(key)),
            Parser::Logfmt(logfmt, wanted) => {
                let is_wanted = |key: &str| {
                    let mut name = String::new();
                    push_name(&mut name, key);
                    match wanted {
                        Some(wanted) => wanted.names().contains(&name),
                        None => logfmt.looks_for(key),
                    }
                };
                pairs(line, &sample, is_wanted)
            }
        }?;
        let amount = self.amount.as_ref();
        short.amount =
            amount.and_then(|(amount, parser, wanted)| amount.find(parser, wanted.as_ref(), &short));
        Some(short)
    }
}

/// Builds a `ProjectedLine` from ranges of a template.
struct Parts<'l> {
    line: &'l str,
    short: Short,
}

impl<'l> Parts<'l> {
    fn new(line: &'l str) -> Self {
        let short = Short {
            text: String::new(),
            words: Vec::new(),
            digits: Vec::new(),
            solid: Vec::new(),
            amount: None,
        };
        Self { line, short }
    }

    fn keep(&mut self, from: usize, to: usize) {
        let before = self.line[..from].matches(MARK).count();
        let part = &self.line[from..to];
        self.short.words.extend(before..before + part.matches(MARK).count());
        self.short.text.push_str(part);
    }
}

fn json(line: &str, sample: &str, is_wanted: impl Fn(&str) -> bool) -> Option<Short> {
    // Validate the entire line, because removing a malformed field would hide a parse error.
    let mut labels = LineLabels::default();
    Fields::default().read(sample, &mut Sink::new(&mut labels, None)).ok()?;
    let bytes = sample.as_bytes();
    let (mut parts, mut at) = (Parts::new(line), 1);
    if bytes.first() != Some(&b'{') {
        return None;
    }
    parts.short.text.push('{');
    loop {
        at = after_space(bytes, at);
        let start = at;
        if bytes.get(at) != Some(&b'"') {
            break;
        }
        let (key, is_escaped, end) = text(sample, at + 1).ok()?;
        if is_escaped || line[at..end].contains(MARK) {
            return None;
        }
        at = after_space(bytes, end);
        at = after_space(bytes, at + 1);
        at = value(sample, at).ok()?.1;
        if is_wanted(key) {
            if parts.short.text.len() > 1 {
                parts.short.text.push(',');
            }
            parts.keep(start, at);
        }
        at = after_space(bytes, at);
        if bytes.get(at) != Some(&b',') {
            break;
        }
        at += 1;
    }
    parts.short.text.push('}');
    let is_whole = bytes.get(at) == Some(&b'}') && at + 1 == bytes.len();
    parts.short.digits = outside_of_quotes(line);
    is_whole.then_some(parts.short)
}

/// Returns the indexes of the placeholders that are outside quotes.
fn outside_of_quotes(line: &str) -> Vec<usize> {
    let (mut found, mut number, mut is_quoted, mut bytes) = (Vec::new(), 0, false, line.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' if is_quoted => drop(bytes.next()),
            _ if byte == MARK as u8 => {
                if !is_quoted {
                    found.push(number);
                }
                number += 1;
            }
            _ => {}
        }
    }
    found
}

fn pairs(line: &str, sample: &str, is_wanted: impl Fn(&str) -> bool) -> Option<Short> {
    let (mut parts, mut pairs) = (Parts::new(line), Pairs::new(sample));
    while let Some(pair) = pairs.next() {
        let (key, _) = pair.ok()?;
        let start = key.as_ptr() as usize - sample.as_ptr() as usize;
        if line[start..start + key.len()].contains(MARK) {
            return None;
        }
        if is_wanted(key) {
            if !parts.short.text.is_empty() {
                parts.short.text.push(' ');
            }
            parts.keep(start, pairs.at());
        }
    }
    parts.short.solid = outside_of_quotes(line);
    Some(parts.short)
}

#[cfg(test)]
mod tests {
    use super::super::{Needs, Pipeline};
    use super::*;
    use crate::ast::Expr;

    fn shortener(stages: &str, needs: &[&str]) -> Option<Shortener> {
        let query = format!("count_over_time({{a=\"b\"}} {stages} [1m])");
        let Ok(Expr::Metric(crate::ast::MetricExpr::Range(range))) = crate::parse(&query) else {
            panic!("{query}")
        };
        let needs = Needs::Only(needs.iter().map(|name| (*name).to_owned()).collect());
        Pipeline::of_range(&range, &needs, 0).unwrap().shortener()
    }

    #[track_caller]
    fn check(stages: &str, needs: &[&str], line: &str, expected: Option<&str>) {
        let short = shortener(stages, needs).unwrap().shorten(&line.replace('%', "\u{1}"));
        let text = short.as_ref().map(|short| short.text.replace('\u{1}', "%"));
        assert_eq!(text.as_deref(), expected, "{line}");
        if let Some(short) = short {
            assert_eq!(short.words.len(), short.text.matches(MARK).count());
        }
    }

    #[test]
    fn members_that_nobody_looks_for_are_left_out() {
        let line = r#"{"t":"%","status":%, "req":{"path":"/%","n":[%,"x"]},"msg":"a \"%\" b","user":"%"}"#;
        check("| json", &["status"], line, Some(r#"{"status":%}"#));
        check("| json", &["req_path", "user"], line, Some(r#"{"req":{"path":"/%","n":[%,"x"]},"user":"%"}"#));
        check(
            r#"| json s="status", p="req.path" | p != """#,
            &["s"],
            line,
            Some(r#"{"status":%,"req":{"path":"/%","n":[%,"x"]}}"#),
        );
        check("| json", &["nothing"], line, Some("{}"));
        let short = shortener("| json", &["user"]).unwrap().shorten(&line.replace('%', "\u{1}")).unwrap();
        assert_eq!((&short.words[..], &short.digits[..]), (&[5][..], &[1, 3][..]));
    }

    #[test]
    fn pairs_that_nobody_looks_for_are_left_out() {
        let line = r#"ts=% level=info msg="took % ms" method=% path=/% dur=%.%s"#;
        check("| logfmt", &["method"], line, Some("method=%"));
        check("| logfmt m=\"method\", dur", &["m"], line, Some("method=% dur=%.%s"));
        let short = shortener("| logfmt", &["dur"]).unwrap().shorten(&line.replace('%', "\u{1}")).unwrap();
        assert_eq!((&short.words[..], &short.solid[..]), (&[4, 5][..], &[0, 2, 3, 4, 5][..]));
    }

    #[test]
    fn what_may_be_wrong_is_read_as_a_whole() {
        for line in
            [r#"{"a":1"#, r#"x {"a":1}"#, r#"{"%":1}"#, r#"{"a":1} x"#, r#"{"b":x,"a":1}"#, r#"{"\u0061":1}"#]
        {
            check("| json", &["a"], line, None);
        }
        for line in ["a=1 %=2", "a=1 b=\"x", "a=1=2"] {
            check("| logfmt", &["a"], line, None);
        }
        assert!(shortener("| json | line_format \"{{.a}}\" |= \"x\"", &["a"]).is_none());
        assert!(shortener("| json | logfmt", &["a"]).is_none());
    }
}
