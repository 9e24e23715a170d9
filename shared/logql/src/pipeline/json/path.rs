//! The `json` parser stage with explicit paths, as in `json city="user.address.city", first="items[0]"`.

use smallvec::SmallVec;

use super::super::labels::LineLabels;
use super::{Value, after_block, after_space, text, value};
use crate::ast::Extraction;
use crate::parser::path::{self, PathStep};

/// A label and the JSON path of its value.
#[derive(Clone, Debug)]
struct Field {
    label: String,
    path: Vec<PathStep>,
}

/// Extracts the requested paths from each line. It reuses its buffers between lines.
#[derive(Clone, Debug)]
pub(in crate::pipeline) struct Paths {
    fields: Vec<Field>,
    /// For each field, whether it was found in the current line.
    found: Vec<bool>,
    text: String,
}

/// Indexes into `JsonPathParser::fields`.
type Chosen = SmallVec<[usize; 8]>;

/// The reason why scanning stopped.
enum Stop {
    /// All fields were found, the input ended, or the line is malformed outside the requested values.
    Done,
    /// A requested value is malformed.
    Broken(&'static str),
}

impl Paths {
    pub(in crate::pipeline) fn new(extractions: &[Extraction]) -> Result<Self, String> {
        let field = |one: &Extraction| Ok(Field { label: one.label.clone(), path: path::json(&one.path)? });
        let fields = extractions.iter().map(field).collect::<Result<Vec<_>, String>>()?;
        Ok(Self { found: vec![false; fields.len()], fields, text: String::new() })
    }

    /// Returns whether any requested path starts with `key`.
    pub(in crate::pipeline) fn begin_with(&self, key: &str) -> bool {
        self.fields.iter().any(|field| matches!(field.path.first(), Some(PathStep::Key(name)) if name == key))
    }

    /// Sets a label for every requested path, with an empty value if the path is missing. If the line is not
    /// JSON at all, fails with an empty message and sets no labels.
    pub(in crate::pipeline) fn read(
        &mut self,
        line: &str,
        labels: &mut LineLabels,
    ) -> Result<(), &'static str> {
        match line.as_bytes().first() {
            None => return Ok(()),
            Some(b'{' | b'[' | b'"') => {}
            Some(_) => return Err(""),
        }
        self.found.fill(false);
        let all: Chosen = (0..self.fields.len()).collect();
        let result = match self.documents(line, &all, labels) {
            Stop::Done => Ok(()),
            Stop::Broken(error) => Err(error),
        };
        for (field, found) in self.fields.iter().zip(&self.found) {
            if !found {
                labels.missing(&field.label);
            }
        }
        result
    }

    /// Scans concatenated JSON documents, because fields after the end of the first document must also be
    /// found.
    fn documents(&mut self, line: &str, all: &[usize], labels: &mut LineLabels) -> Stop {
        let mut at = 0;
        while let Some(byte) = line.as_bytes().get(at) {
            let next = match byte {
                b'{' => self.object(line, at + 1, all, 0, labels),
                b'[' => self.array(line, at + 1, all, 0, labels),
                b'"' => text(line, at + 1).map(|(_, _, end)| end).map_err(|_| Stop::Done),
                _ => Ok(at + 1),
            };
            match next {
                Ok(next) => at = next,
                Err(stop) => return stop,
            }
        }
        Stop::Done
    }

    /// Scans an object from just after its opening brace, and returns the offset after its closing brace.
    /// `fields` are the fields whose first `depth` path steps lead to this object. Malformed input between
    /// the members is skipped.
    fn object(
        &mut self,
        line: &str,
        mut at: usize,
        fields: &[usize],
        depth: usize,
        labels: &mut LineLabels,
    ) -> Result<usize, Stop> {
        let bytes = line.as_bytes();
        loop {
            match bytes.get(at) {
                None => return Err(Stop::Done),
                Some(b'}') => return Ok(at + 1),
                Some(b'{' | b'[') => at = after_block(line, at).ok_or(Stop::Done)?,
                Some(b'"') => {
                    let (raw, escaped, end) = text(line, at + 1).map_err(|_| Stop::Done)?;
                    let colon = after_space(bytes, end);
                    if bytes.get(colon) != Some(&b':') {
                        at = end;
                        continue;
                    }
                    let key = Value::Text(raw, escaped).text(&mut self.text);
                    let paths = &self.fields;
                    let is_here = |field: &&usize| matches!(&paths[**field].path[depth], PathStep::Key(name) if name == key);
                    let here: Chosen = fields.iter().filter(is_here).copied().collect();
                    at = self.enter(line, after_space(bytes, colon + 1), &here, depth + 1, labels)?;
                }
                Some(_) => at += 1,
            }
        }
    }

    /// Like [`Self::scan_object`], but for an array.
    fn array(
        &mut self,
        line: &str,
        mut at: usize,
        fields: &[usize],
        depth: usize,
        labels: &mut LineLabels,
    ) -> Result<usize, Stop> {
        let bytes = line.as_bytes();
        let mut index = 0;
        loop {
            at = after_space(bytes, at);
            match bytes.get(at) {
                None => return Err(Stop::Done),
                Some(b']') => return Ok(at + 1),
                Some(b',') => {
                    at += 1;
                    index += 1;
                }
                Some(_) => {
                    let is_here = |field: &&usize| self.fields[**field].path[depth] == PathStep::Index(index);
                    let here: Chosen = fields.iter().filter(is_here).copied().collect();
                    let end = self.enter(line, at, &here, depth + 1, labels)?;
                    // Always advance, so that an invalid token is skipped.
                    at = end.max(at + 1);
                }
            }
        }
    }

    /// Sets the labels of the fields whose path ends at this value, and descends into the value for the other
    /// fields. Returns the offset after the value.
    fn enter(
        &mut self,
        line: &str,
        at: usize,
        fields: &[usize],
        depth: usize,
        labels: &mut LineLabels,
    ) -> Result<usize, Stop> {
        let is_end = |field: &&usize| self.fields[**field].path.len() == depth;
        let ends: Chosen =
            fields.iter().filter(is_end).filter(|field| !self.found[**field]).copied().collect();
        if !ends.is_empty() {
            let (found, _) = value(line, at).map_err(Stop::Broken)?;
            let text = found.text(&mut self.text);
            for field in ends {
                self.found[field] = true;
                labels.parsed(&self.fields[field].label, text);
            }
            if self.found.iter().all(|found| *found) {
                return Err(Stop::Done);
            }
        }
        let is_deeper = |field: &&usize| self.fields[**field].path.len() > depth;
        let deeper: Chosen = fields.iter().filter(is_deeper).copied().collect();
        match line.as_bytes().get(at) {
            Some(b'{') if !deeper.is_empty() => self.object(line, at + 1, &deeper, depth, labels),
            Some(b'[') if !deeper.is_empty() => self.array(line, at + 1, &deeper, depth, labels),
            Some(b'"' | b'{' | b'[') => value(line, at).map(|(_, end)| end).map_err(|_| Stop::Done),
            _ => {
                let rest = &line.as_bytes()[at.min(line.len())..];
                let ends = |byte: &u8| matches!(byte, b',' | b'}' | b']' | b'"');
                Ok(at + rest.iter().position(ends).unwrap_or(rest.len()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(paths: &[&str], line: &str) -> String {
        let extraction =
            |(at, path): (usize, &&str)| Extraction { label: format!("l{at}"), path: (*path).to_owned() };
        let extractions: Vec<_> = paths.iter().enumerate().map(extraction).collect();
        let mut labels = LineLabels::default();
        labels.begin(&[]);
        let result = Paths::new(&extractions).unwrap().read(line, &mut labels);
        let mut found: Vec<_> = labels.iter().map(|(_, value, _)| value.to_owned()).collect();
        found.extend(result.err().map(|error| format!("! {error}")));
        found.join("|")
    }

    #[test]
    fn paths_lead_into_objects_and_arrays() {
        let line = r#"{"a":{"b":[1,{"c d":"x\ty"}],"e":null},"f":[[1,2],[3]],"g":-0.50}"#;
        assert_eq!(
            read(&["a.b[1][\"c d\"]", "f", "f[1][0]", "g", "a.e", "a.x"], line),
            "x\ty|[[1,2],[3]]|3|-0.50||"
        );
        assert_eq!(read(&["[1].a"], r#"[{"a":1},{"a":2}]"#), "2");
        assert_eq!(read(&["a"], r#"{"a":{"x":1},"a":2}"#), r#"{"x":1}"#);
    }

    #[test]
    fn what_is_malformed_elsewhere_does_no_harm() {
        assert_eq!(read(&["a", "b"], r#"{"a":1 "b":2}"#), "1|2");
        assert_eq!(read(&["a", "b"], r#"{"a":1}{"b":2}"#), "1|2");
        assert_eq!(read(&["b"], r#"{"a":NaN,"b":2"#), "2");
        assert_eq!(read(&["a"], r#"{"a":NaN}"#), "|! Unknown value type");
        assert_eq!(read(&["a"], r#"{'a':1}"#), "");
        assert_eq!(read(&["a[0]", "b"], r#"{"a":["#), "|");
        assert_eq!(read(&["a"], "42"), "! ");
        assert_eq!(read(&["a"], ""), "");
    }

    proptest::proptest! {
        #[test]
        fn any_text_may_come(line in r#"[{}\[\]":,a1\\ \-é]{0,40}"#) {
            read(&["a", "a.a", "a[1]", "a[0].a"], &line);
        }
    }
}
