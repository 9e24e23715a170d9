//! The `logfmt` parser, which extracts labels from `key=value` pairs.

use super::json::{text, unescape};
use super::labels::{LineLabels, Sink, push_name};
use crate::ast::Extraction;
use crate::parser::path;

/// The `logfmt` stage. Reuses its buffers across lines.
#[derive(Clone, Debug, Default)]
pub(super) struct Logfmt {
    strict: bool,
    keep_empty: bool,
    fields: Vec<Field>,
    /// For each of `fields`, whether it was found in the current line, and its value.
    values: Vec<(bool, String)>,
    name: String,
    unescaped: String,
}

/// A label to extract and the key that supplies its value.
#[derive(Clone, Debug)]
struct Field {
    label: String,
    key: String,
}

/// A key and its value, or the byte offset and message of a syntax error.
pub(super) type Pair<'l> = Result<(&'l str, Text<'l>), (usize, &'static str)>;

/// A value as it appears in the line, and whether it contains escape sequences.
#[derive(Clone, Copy, Debug)]
pub(super) struct Text<'l>(&'l str, bool);

/// Iterator over the pairs of a logfmt line.
pub(super) struct Pairs<'l> {
    line: &'l str,
    at: usize,
}

impl<'l> Pairs<'l> {
    pub(super) fn new(line: &'l str) -> Self {
        Self { line, at: 0 }
    }

    /// Returns the byte offset of the end of the most recently read pair.
    pub(super) fn at(&self) -> usize {
        self.at
    }

    /// Reads the value that follows a `=`.
    fn value(&mut self) -> Result<Text<'l>, (usize, &'static str)> {
        let (line, start) = (self.line, self.at);
        if line.as_bytes().get(start) == Some(&b'"') {
            let found = text(line, start + 1);
            let (raw, escaped, end) = found.map_err(|_| (line.len(), "unterminated quoted value"))?;
            self.at = end;
            return Ok(Text(raw, escaped));
        }
        let rest = &line.as_bytes()[start..];
        let end =
            start + rest.iter().position(|byte| matches!(byte, 0..=b' ' | b'=' | b'"')).unwrap_or(rest.len());
        self.at = end;
        match line.as_bytes().get(end) {
            Some(b'=') => Err((end, "unexpected '='")),
            Some(b'"') => Err((end, "unexpected '\"'")),
            _ => Ok(Text(&line[start..end], false)),
        }
    }
}

impl<'l> Iterator for Pairs<'l> {
    type Item = Pair<'l>;

    fn next(&mut self) -> Option<Pair<'l>> {
        let bytes = self.line.as_bytes();
        let start = self.at + bytes.get(self.at..)?.iter().position(|byte| *byte > b' ')?;
        let rest = &bytes[start..];
        let end =
            start + rest.iter().position(|byte| matches!(byte, 0..=b' ' | b'=' | b'"')).unwrap_or(rest.len());
        self.at = end;
        let key = &self.line[start..end];
        Some(match bytes.get(end) {
            Some(b'=') if key.is_empty() => Err((end, "unexpected '='")),
            Some(b'"') => Err((end, "unexpected '\"'")),
            Some(b'=') => {
                self.at += 1;
                self.value().map(|value| (key, value))
            }
            _ => Ok((key, Text("", false))),
        })
    }
}

impl Logfmt {
    pub(super) fn new(strict: bool, keep_empty: bool, fields: &[Extraction]) -> Result<Self, String> {
        let field = |one: &Extraction| Ok(Field { label: one.label.clone(), key: path::logfmt(&one.path)? });
        let fields = fields.iter().map(field).collect::<Result<Vec<_>, String>>()?;
        let values = vec![(false, String::new()); fields.len()];
        Ok(Self { strict, keep_empty, fields, values, ..Self::default() })
    }

    /// Returns whether the stage extracts only explicitly listed fields.
    pub(super) fn has_fields(&self) -> bool {
        !self.fields.is_empty()
    }

    /// Returns whether `key` matches the key or label name of a listed field.
    pub(super) fn looks_for(&self, key: &str) -> bool {
        self.fields.iter().any(|field| field.key == key || field.label == key)
    }

    /// Calls `visit` for each pair until it returns false. Malformed input is an error in strict mode;
    /// otherwise it is skipped up to the next whitespace.
    fn pairs<'l>(
        &self,
        line: &'l str,
        mut each: impl FnMut(&'l str, Text<'l>) -> bool,
    ) -> Result<(), String> {
        let mut pairs = Pairs::new(line);
        while let Some(pair) = pairs.next() {
            match pair {
                Ok((key, value)) => {
                    if !each(key, value) {
                        return Ok(());
                    }
                }
                Err((at, why)) if self.strict => {
                    return Err(format!("logfmt syntax error at pos {} : {why}", at + 1));
                }
                Err((at, _)) => {
                    let rest = &line.as_bytes()[at..];
                    pairs.at = at + rest.iter().position(|byte| *byte <= b' ').unwrap_or(rest.len());
                }
            }
        }
        Ok(())
    }

    /// Extracts all pairs as labels. For duplicate keys, the first value wins.
    pub(super) fn read(&mut self, line: &str, sink: &mut Sink<'_>) -> Result<(), String> {
        let (mut name, mut unescaped) = (std::mem::take(&mut self.name), std::mem::take(&mut self.unescaped));
        let result = self.pairs(line, |key, Text(raw, escaped)| {
            if raw.is_empty() && !self.keep_empty {
                return true;
            }
            name.clear();
            push_name(&mut name, key);
            if sink.wants(&name) {
                sink.put(&name, plain(raw, escaped, &mut unescaped));
            }
            !sink.is_full()
        });
        (self.name, self.unescaped) = (name, unescaped);
        result
    }

    /// Extracts the listed fields, matching either their key or their label name. For duplicate keys, the
    /// last value wins.
    pub(super) fn read_fields(&mut self, line: &str, labels: &mut LineLabels) -> Result<(), String> {
        let (mut values, mut unescaped) =
            (std::mem::take(&mut self.values), std::mem::take(&mut self.unescaped));
        values.iter_mut().for_each(|(found, _)| *found = false);
        let result = self.pairs(line, |key, Text(raw, escaped)| {
            for (field, (found, value)) in self.fields.iter().zip(&mut values) {
                // Exception: if the name conflicts with a stream or metadata label, the first value wins.
                let is_done = *found && labels.is_taken(&field.label);
                if !is_done && (field.key == key || field.label == key) {
                    *found = true;
                    value.clear();
                    value.push_str(plain(raw, escaped, &mut unescaped));
                }
            }
            true
        });
        for (field, (found, value)) in self.fields.iter().zip(&values) {
            if *found {
                labels.parsed(&field.label, value);
            } else {
                labels.missing(&field.label);
            }
        }
        (self.values, self.unescaped) = (values, unescaped);
        result
    }
}

/// Returns the unescaped value, or an empty string if it has an invalid escape sequence.
fn plain<'a>(raw: &'a str, escaped: bool, buffer: &'a mut String) -> &'a str {
    if !escaped {
        return raw;
    }
    buffer.clear();
    if !unescape(raw, buffer) {
        buffer.clear();
    }
    buffer
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(line: &str, strict: bool, keep_empty: bool, fields: &[(&str, &str)]) -> String {
        let field =
            |(label, path): &(&str, &str)| Extraction { label: (*label).into(), path: (*path).into() };
        let fields: Vec<_> = fields.iter().map(field).collect();
        let mut logfmt = Logfmt::new(strict, keep_empty, &fields).unwrap();
        let mut labels = LineLabels::default();
        labels.begin(&[]);
        let result = if logfmt.has_fields() {
            logfmt.read_fields(line, &mut labels)
        } else {
            logfmt.read(line, &mut Sink::new(&mut labels, None))
        };
        let mut found: Vec<_> = labels.iter().map(|(name, value, _)| format!("{name}={value}")).collect();
        found.extend(result.err().map(|error| format!("! {error}")));
        found.join("|")
    }

    #[test]
    fn pairs_of_all_kinds() {
        let line = "a=1 b=\"two \\\"w\\\"\\n\" a=2 c= d e=\"\"\tü.f='x";
        assert_eq!(read(line, false, false, &[]), "__f='x|a=1|b=two \"w\"\n");
        assert_eq!(read(line, false, true, &[]), "__f='x|a=1|b=two \"w\"\n|c=|d=|e=");
    }

    #[test]
    fn what_is_malformed_is_left_out_or_an_error() {
        let cases = [
            ("=1 b=2", "b=2", "! logfmt syntax error at pos 1 : unexpected '='"),
            ("a=\"x b=2", "", "! logfmt syntax error at pos 9 : unterminated quoted value"),
            ("a=1,b=2 c=3", "c=3", "! logfmt syntax error at pos 6 : unexpected '='"),
            ("a=1 \"q k\"=2", "a=1", "a=1|! logfmt syntax error at pos 5 : unexpected '\"'"),
            ("a={\"j\":1} b=2", "b=2", "! logfmt syntax error at pos 4 : unexpected '\"'"),
        ];
        for (line, lenient, strict) in cases {
            assert_eq!(read(line, false, false, &[]), lenient);
            assert_eq!(read(line, true, false, &[]), strict);
        }
    }

    #[test]
    fn named_fields_take_the_last_pair_and_may_be_empty() {
        assert_eq!(read("a=1 a=2 b=3 x=4", false, false, &[("x", "a"), ("y", "no")]), "x=4|y=");
        assert_eq!(read("a=1 a=2", false, false, &[("x", "a")]), "x=2");
        assert_eq!(read("http.status=500", false, false, &[("x", "\"http.status\"")]), "x=500");
        assert!(Logfmt::new(false, false, &[Extraction { label: "x".into(), path: "a.b".into() }]).is_err());
    }

    proptest::proptest! {
        #[test]
        fn any_text_may_come(line in r#"[a=" \\é]{0,30}"#) {
            read(&line, false, true, &[]);
            read(&line, true, false, &[("a", "a")]);
        }
    }
}
