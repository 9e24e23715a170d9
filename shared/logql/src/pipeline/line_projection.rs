//! Line projection: removes the JSON or logfmt fields that a query does not use, so that the parser extracts
//! the same labels from a shorter line.
//!
//! Projection runs once per line template. A template represents all lines that differ only in certain
//! variable words, each replaced by the byte `0x01`. A word is a run of ASCII letters, digits and `_`, or a
//! timestamp or ID that joins such runs with punctuation. Inside quotes, a word therefore cannot change the
//! structure of the line. Outside quotes, a word must be a number in JSON and must not contain a space in
//! logfmt.

use super::json::{JsonParser, JsonPathParser, scan_string, scan_value, skip_whitespace};
use super::labels::{LabelSink, LineLabels, RequiredNames, push_sanitized_name};
use super::logfmt::{LogfmtPairs, LogfmtParser};
use super::numeric_label::{NumericLabel, NumericLabelTemplate};
use super::step::PipelineStep;

/// Represents a variable word in a line template.
pub(super) const PLACEHOLDER: char = '\u{1}';

/// Removes the fields that a query does not use from line templates.
#[derive(Clone, Debug)]
pub struct LineProjector {
    parser: ProjectionParser,
    /// The label that is used only for its numeric value, with the parser step and required names that
    /// extract it.
    numeric_label: Option<(NumericLabel, PipelineStep, Option<RequiredNames>)>,
}

#[derive(Clone, Debug)]
pub(super) enum ProjectionParser {
    /// Holds the required label names, in the flattened form that the parser produces.
    Json(RequiredNames),
    JsonPaths(JsonPathParser),
    Logfmt(LogfmtParser, Option<RequiredNames>),
}

/// A line template reduced to the fields that a query uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProjectedLine {
    /// The reduced template, with a `0x01` byte for each remaining word.
    pub text: String,
    /// The index of each remaining word in the original template.
    pub word_indexes: Vec<usize>,
    /// Indexes of the words that must consist of digits for the projection to be valid, including removed
    /// words.
    pub numeric_words: Vec<usize>,
    /// Indexes of the words that must not contain a space for the projection to be valid.
    pub unspaced_words: Vec<usize>,
    /// The value template of the query's [`NumericLabel`], if the query has one and its template could be
    /// determined.
    pub numeric_label_template: Option<NumericLabelTemplate>,
}

impl LineProjector {
    pub(super) fn new(
        parser: ProjectionParser,
        numeric_label: Option<(NumericLabel, PipelineStep, Option<RequiredNames>)>,
    ) -> Self {
        Self { parser, numeric_label }
    }

    /// Returns the label that the query uses only as a number, if there is one.
    #[must_use]
    pub fn numeric_label(&self) -> Option<&NumericLabel> {
        self.numeric_label.as_ref().map(|(numeric_label, ..)| numeric_label)
    }

    /// Projects a line template. Returns `None` if its lines must be parsed in full.
    #[must_use]
    pub fn project(&self, line: &str) -> Option<ProjectedLine> {
        // Substitute `1` for every placeholder to get a line that can be parsed. A digit is valid wherever a
        // word is.
        let sample_line = line.replace(PLACEHOLDER, "1");
        let mut projected = match &self.parser {
            ProjectionParser::Json(required) => {
                let is_required_key = |key: &str| {
                    let mut name = String::new();
                    push_sanitized_name(&mut name, key);
                    let starts_with_key = |required: &String| {
                        required
                            .strip_prefix(&name)
                            .is_some_and(|rest| rest.is_empty() || rest.starts_with('_'))
                    };
                    required.names().iter().any(starts_with_key)
                };
                project_json(line, &sample_line, is_required_key)
            }
            ProjectionParser::JsonPaths(paths) => {
                project_json(line, &sample_line, |key| paths.has_top_level_key(key))
            }
            ProjectionParser::Logfmt(logfmt, required) => {
                let is_required = |key: &str| {
                    let mut name = String::new();
                    push_sanitized_name(&mut name, key);
                    match required {
                        Some(required) => required.names().contains(&name),
                        None => logfmt.extracts_key(key),
                    }
                };
                project_logfmt(line, &sample_line, is_required)
            }
        }?;
        let numeric_label = self.numeric_label.as_ref();
        projected.numeric_label_template = numeric_label.and_then(|(numeric_label, parser, required)| {
            numeric_label.find_template(parser, required.as_ref(), &projected)
        });
        Some(projected)
    }
}

/// Builds a `ProjectedLine` from ranges of a template.
struct ProjectionBuilder<'l> {
    line: &'l str,
    projected: ProjectedLine,
}

impl<'l> ProjectionBuilder<'l> {
    fn new(line: &'l str) -> Self {
        let projected = ProjectedLine {
            text: String::new(),
            word_indexes: Vec::new(),
            numeric_words: Vec::new(),
            unspaced_words: Vec::new(),
            numeric_label_template: None,
        };
        Self { line, projected }
    }

    fn append_range(&mut self, start: usize, end: usize) {
        let first_word = self.line[..start].matches(PLACEHOLDER).count();
        let part = &self.line[start..end];
        self.projected.word_indexes.extend(first_word..first_word + part.matches(PLACEHOLDER).count());
        self.projected.text.push_str(part);
    }
}

fn project_json(line: &str, sample_line: &str, is_required: impl Fn(&str) -> bool) -> Option<ProjectedLine> {
    // Validate the entire line, because removing a malformed field would hide a parse error.
    let mut labels = LineLabels::default();
    JsonParser::default().parse(sample_line, &mut LabelSink::new(&mut labels, None)).ok()?;
    let bytes = sample_line.as_bytes();
    let (mut builder, mut offset) = (ProjectionBuilder::new(line), 1);
    if bytes.first() != Some(&b'{') {
        return None;
    }
    builder.projected.text.push('{');
    loop {
        offset = skip_whitespace(bytes, offset);
        let start = offset;
        if bytes.get(offset) != Some(&b'"') {
            break;
        }
        let (key, is_escaped, end) = scan_string(sample_line, offset + 1).ok()?;
        if is_escaped || line[offset..end].contains(PLACEHOLDER) {
            return None;
        }
        offset = skip_whitespace(bytes, end);
        offset = skip_whitespace(bytes, offset + 1);
        offset = scan_value(sample_line, offset).ok()?.1;
        if is_required(key) {
            if builder.projected.text.len() > 1 {
                builder.projected.text.push(',');
            }
            builder.append_range(start, offset);
        }
        offset = skip_whitespace(bytes, offset);
        if bytes.get(offset) != Some(&b',') {
            break;
        }
        offset += 1;
    }
    builder.projected.text.push('}');
    let is_complete = bytes.get(offset) == Some(&b'}') && offset + 1 == bytes.len();
    builder.projected.numeric_words = unquoted_placeholders(line);
    is_complete.then_some(builder.projected)
}

/// Returns the indexes of the placeholders that are outside quotes.
fn unquoted_placeholders(line: &str) -> Vec<usize> {
    let (mut indexes, mut index, mut is_quoted, mut bytes) = (Vec::new(), 0, false, line.bytes());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_quoted = !is_quoted,
            b'\\' if is_quoted => drop(bytes.next()),
            _ if byte == PLACEHOLDER as u8 => {
                if !is_quoted {
                    indexes.push(index);
                }
                index += 1;
            }
            _ => {}
        }
    }
    indexes
}

fn project_logfmt(
    line: &str,
    sample_line: &str,
    is_required: impl Fn(&str) -> bool,
) -> Option<ProjectedLine> {
    let (mut builder, mut pairs) = (ProjectionBuilder::new(line), LogfmtPairs::new(sample_line));
    while let Some(pair) = pairs.next() {
        let (key, _) = pair.ok()?;
        let start = key.as_ptr() as usize - sample_line.as_ptr() as usize;
        if line[start..start + key.len()].contains(PLACEHOLDER) {
            return None;
        }
        if is_required(key) {
            if !builder.projected.text.is_empty() {
                builder.projected.text.push(' ');
            }
            builder.append_range(start, pairs.offset());
        }
    }
    builder.projected.unspaced_words = unquoted_placeholders(line);
    Some(builder.projected)
}

#[cfg(test)]
mod tests {
    use super::super::{Pipeline, RequiredLabels};
    use super::*;
    use crate::ast::Expr;

    fn projector(stages: &str, required_labels: &[&str]) -> Option<LineProjector> {
        let query = format!("count_over_time({{a=\"b\"}} {stages} [1m])");
        let Ok(Expr::Metric(crate::ast::MetricExpr::Range(range))) = crate::parse(&query) else {
            panic!("{query}")
        };
        let required_labels =
            RequiredLabels::Only(required_labels.iter().map(|name| (*name).to_owned()).collect());
        Pipeline::for_range_aggregation(&range, &required_labels, 0).unwrap().line_projector()
    }

    #[track_caller]
    fn check(stages: &str, required_labels: &[&str], line: &str, expected: Option<&str>) {
        let projected = projector(stages, required_labels).unwrap().project(&line.replace('%', "\u{1}"));
        let text = projected.as_ref().map(|projected| projected.text.replace('\u{1}', "%"));
        assert_eq!(text.as_deref(), expected, "{line}");
        if let Some(projected) = projected {
            assert_eq!(projected.word_indexes.len(), projected.text.matches(PLACEHOLDER).count());
        }
    }

    #[test]
    fn drops_unused_json_fields() {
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
        let projected = projector("| json", &["user"]).unwrap().project(&line.replace('%', "\u{1}")).unwrap();
        assert_eq!((&projected.word_indexes[..], &projected.numeric_words[..]), (&[5][..], &[1, 3][..]));
    }

    #[test]
    fn drops_unused_logfmt_pairs() {
        let line = r#"ts=% level=info msg="took % ms" method=% path=/% dur=%.%s"#;
        check("| logfmt", &["method"], line, Some("method=%"));
        check("| logfmt m=\"method\", dur", &["m"], line, Some("method=% dur=%.%s"));
        let projected =
            projector("| logfmt", &["dur"]).unwrap().project(&line.replace('%', "\u{1}")).unwrap();
        assert_eq!(
            (&projected.word_indexes[..], &projected.unspaced_words[..]),
            (&[4, 5][..], &[0, 2, 3, 4, 5][..])
        );
    }

    #[test]
    fn does_not_project_malformed_lines_or_unsupported_pipelines() {
        for line in
            [r#"{"a":1"#, r#"x {"a":1}"#, r#"{"%":1}"#, r#"{"a":1} x"#, r#"{"b":x,"a":1}"#, r#"{"\u0061":1}"#]
        {
            check("| json", &["a"], line, None);
        }
        for line in ["a=1 %=2", "a=1 b=\"x", "a=1=2"] {
            check("| logfmt", &["a"], line, None);
        }
        assert!(projector("| json | line_format \"{{.a}}\" |= \"x\"", &["a"]).is_none());
        assert!(projector("| json | logfmt", &["a"]).is_none());
    }
}
