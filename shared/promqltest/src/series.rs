//! Parses the series notation: labels, followed by a sequence of floats and native histograms.

use std::sync::Arc;

use tricord_model::{
    BucketSpan, CounterResetHint, FloatHistogram, Labels, LabelsBuilder, METRIC_NAME, STALE_NAN, SampleValue,
};

use tricord_series::histogram;

/// One element of a value sequence.
#[derive(Clone, Debug, PartialEq)]
pub struct SequenceValue {
    /// `None` for `_`.
    pub value: Option<SampleValue>,
    /// Whether the histogram literal sets `counter_reset_hint`. The hint is only compared if it does.
    pub hint_is_set: bool,
}

/// Limit on a repeat count, and on the length of an expanded sequence.
const MAX_REPEAT: usize = 1_000_000;

/// A cursor over the unparsed remainder of a line.
pub(super) struct TextCursor<'a> {
    rest: &'a str,
}

impl<'a> TextCursor<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        Self { rest: text }
    }

    pub(super) fn skip_space(&mut self) {
        self.rest = self.rest.trim_start();
    }

    pub(super) fn is_done(&self) -> bool {
        self.rest.is_empty()
    }

    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn eat(&mut self, prefix: &str) -> bool {
        match self.rest.strip_prefix(prefix) {
            Some(rest) => {
                self.rest = rest;
                true
            }
            None => false,
        }
    }

    fn take_while(&mut self, predicate: impl Fn(char) -> bool) -> &'a str {
        let end = self.rest.find(|c| !predicate(c)).unwrap_or(self.rest.len());
        let (taken, rest) = self.rest.split_at(end);
        self.rest = rest;
        taken
    }

    fn parse_quoted(&mut self) -> Result<String, String> {
        let Some(quote @ ('"' | '\'' | '`')) = self.peek() else {
            return Err(format!("expected a quoted string at {:?}", self.rest));
        };
        let mut escaped = false;
        let end = self.rest.char_indices().skip(1).find(|(_, c)| {
            let found = *c == quote && !escaped;
            escaped = *c == '\\' && !escaped && quote != '`';
            found
        });
        let Some((end, _)) = end else { return Err("unterminated quoted string".to_owned()) };
        let (text, rest) = self.rest.split_at(end + 1);
        self.rest = rest;
        unquote(text)
    }
}

/// Removes the quotes from a string literal and resolves its escapes.
pub(super) fn unquote(literal: &str) -> Result<String, String> {
    let quote = literal.chars().next().ok_or("empty literal")?;
    let inner = literal[1..].strip_suffix(quote).ok_or_else(|| format!("unterminated literal {literal}"))?;
    if quote == '`' {
        return Ok(inner.to_owned());
    }
    let invalid = || format!("invalid escape in {literal}");
    let mut bytes = Vec::with_capacity(inner.len());
    let mut rest = inner;
    while let Some(offset) = rest.find('\\') {
        bytes.extend_from_slice(&rest.as_bytes()[..offset]);
        let kind = rest[offset + 1..].chars().next().ok_or_else(invalid)?;
        let digits = match kind {
            'x' => 2,
            'u' => 4,
            'U' => 8,
            _ => 0,
        };
        let from = offset + 1 + kind.len_utf8();
        let code = rest.get(from..from + digits).ok_or_else(invalid)?;
        rest = &rest[from + digits..];
        let code = if digits > 0 { u32::from_str_radix(code, 16).map_err(|_| invalid())? } else { 0 };
        let c = match kind {
            'x' => {
                bytes.push(code as u8);
                continue;
            }
            'u' | 'U' => char::from_u32(code).ok_or_else(invalid)?,
            'n' => '\n',
            't' => '\t',
            'r' => '\r',
            'a' => '\u{7}',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'v' => '\u{b}',
            other => other,
        };
        bytes.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    }
    bytes.extend_from_slice(rest.as_bytes());
    String::from_utf8(bytes).map_err(|_| "string is not valid UTF-8".to_owned())
}

/// Parses a line such as `name{label="value"} 1 2+3x4 _ stale {{count:1}}`.
pub(super) fn parse_series_line(line: &str) -> Result<(Labels, Vec<SequenceValue>), String> {
    let mut cursor = TextCursor::new(line);
    let labels = parse_labels(&mut cursor)?;
    Ok((labels, parse_sequence(&mut cursor)?))
}

pub(super) fn parse_labels(cursor: &mut TextCursor<'_>) -> Result<Labels, String> {
    cursor.skip_space();
    let mut builder = LabelsBuilder::new();
    let name = cursor.take_while(|c| !c.is_whitespace() && c != '{' && c != '@');
    builder.set(METRIC_NAME, name);
    if !cursor.eat("{") {
        return if name.is_empty() { Err("expected a metric".to_owned()) } else { Ok(builder.finish()) };
    }
    loop {
        cursor.skip_space();
        if cursor.eat("}") {
            return Ok(builder.finish());
        }
        let is_quoted = matches!(cursor.peek(), Some('"' | '\'' | '`'));
        let name = if is_quoted {
            cursor.parse_quoted()?
        } else {
            cursor.take_while(|c| c.is_alphanumeric() || c == '_' || c == ':').to_owned()
        };
        cursor.skip_space();
        if cursor.eat("=") {
            cursor.skip_space();
            builder.set(&name, &cursor.parse_quoted()?);
        } else if is_quoted {
            builder.set(METRIC_NAME, &name);
        } else {
            return Err(format!("expected a label at {:?}", cursor.rest));
        }
        cursor.skip_space();
        if !cursor.eat(",") && cursor.peek() != Some('}') {
            return Err(format!("expected a comma or a brace at {:?}", cursor.rest));
        }
    }
}

fn parse_sequence(cursor: &mut TextCursor<'_>) -> Result<Vec<SequenceValue>, String> {
    let mut out = Vec::new();
    loop {
        cursor.skip_space();
        if cursor.is_done() {
            return Ok(out);
        }
        parse_item(cursor, &mut out)?;
        if out.len() > MAX_REPEAT {
            return Err("too many values".to_owned());
        }
    }
}

/// Parses an optional `xN` suffix and returns `N`.
fn parse_repeat_count(cursor: &mut TextCursor<'_>) -> Result<Option<usize>, String> {
    if !cursor.eat("x") {
        return Ok(None);
    }
    let count =
        cursor.take_while(|c| c.is_ascii_digit()).parse().map_err(|_| "invalid repetition".to_owned())?;
    if count > MAX_REPEAT { Err("too many repetitions".to_owned()) } else { Ok(Some(count)) }
}

fn parse_item(cursor: &mut TextCursor<'_>, out: &mut Vec<SequenceValue>) -> Result<(), String> {
    let absent = SequenceValue { value: None, hint_is_set: false };
    if cursor.eat("_") {
        let count = parse_repeat_count(cursor)?.unwrap_or(1);
        out.extend(std::iter::repeat_n(absent, count));
        return Ok(());
    }
    if cursor.rest.starts_with("{{") {
        return parse_histogram_item(cursor, out);
    }
    let float = |value: f64| SequenceValue { value: Some(SampleValue::Float(value)), hint_is_set: false };
    let mut value = if cursor.eat("stale") { STALE_NAN } else { parse_number(cursor)? };
    if matches!(cursor.peek(), Some('+' | '-')) {
        let step = parse_number(cursor)?;
        let count = parse_repeat_count(cursor)?.ok_or("expected a repetition")?;
        for _ in 0..=count {
            out.push(float(value));
            value += step;
        }
        return Ok(());
    }
    match parse_repeat_count(cursor)? {
        Some(count) => out.extend(std::iter::repeat_n(float(value), count + 1)),
        None => out.push(float(value)),
    }
    Ok(())
}

/// Parses a signed number. Hexadecimal is not supported, because `x` introduces a repeat count.
fn parse_number(cursor: &mut TextCursor<'_>) -> Result<f64, String> {
    let sign = if cursor.eat("-") { -1.0 } else { 1.0 };
    if sign > 0.0 {
        cursor.eat("+");
    }
    for (word, value) in
        [("Inf", f64::INFINITY), ("inf", f64::INFINITY), ("NaN", f64::NAN), ("nan", f64::NAN)]
    {
        if cursor.eat(word) {
            return Ok(sign * value);
        }
    }
    let rest = cursor.rest;
    let mut length = rest.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(rest.len());
    if rest[length..].starts_with(['e', 'E']) {
        let sign = usize::from(rest[length + 1..].starts_with(['+', '-']));
        let from = length + 1 + sign;
        length = rest[from..].find(|c: char| !c.is_ascii_digit()).map_or(rest.len(), |end| from + end);
    }
    let (text, tail) = rest.split_at(length);
    let value: f64 = text.parse().map_err(|_| format!("expected a number at {rest:?}"))?;
    cursor.rest = tail;
    Ok(sign * value)
}

fn parse_histogram_item(cursor: &mut TextCursor<'_>, out: &mut Vec<SequenceValue>) -> Result<(), String> {
    let (mut value, mut hint_is_set) = parse_histogram_literal(cursor)?;
    let sign = match cursor.peek() {
        Some('+') => 1.0,
        Some('-') => -1.0,
        _ => {
            let item = SequenceValue { value: Some(SampleValue::Histogram(Arc::new(value))), hint_is_set };
            let count = parse_repeat_count(cursor)?.map_or(1, |count| count + 1);
            out.extend(std::iter::repeat_n(item, count));
            return Ok(());
        }
    };
    cursor.eat(if sign > 0.0 { "+" } else { "-" });
    let (step, step_hint_is_set) = parse_histogram_literal(cursor)?;
    hint_is_set = step_hint_is_set;
    let count = parse_repeat_count(cursor)?.ok_or("expected a repetition")?;
    for _ in 0..=count {
        out.push(SequenceValue { value: Some(SampleValue::Histogram(Arc::new(value.clone()))), hint_is_set });
        let combined = if sign > 0.0 {
            histogram::add(&mut value, &step)
        } else {
            histogram::subtract(&mut value, &step)
        };
        combined.map_err(|_| "cannot combine histograms with exponential and custom buckets".to_owned())?;
    }
    Ok(())
}

fn parse_histogram_literal(cursor: &mut TextCursor<'_>) -> Result<(FloatHistogram, bool), String> {
    let mut h = FloatHistogram::default();
    let (mut hint_is_set, mut offset, mut negative_offset) = (false, 0, 0);
    if !cursor.eat("{{") {
        return Err(format!("expected a histogram at {:?}", cursor.rest));
    }
    loop {
        cursor.skip_space();
        if cursor.eat("}}") {
            break;
        }
        let key = cursor.take_while(|c| c.is_ascii_lowercase() || c == '_');
        if !cursor.eat(":") {
            return Err(format!("expected a histogram field at {:?}", cursor.rest));
        }
        match key {
            "schema" => h.schema = parse_number(cursor)? as i32,
            "sum" => h.sum = parse_number(cursor)?,
            "count" => h.count = parse_number(cursor)?,
            "z_bucket" => h.zero_count = parse_number(cursor)?,
            "z_bucket_w" => h.zero_threshold = parse_number(cursor)?,
            "custom_values" => h.custom_values = parse_number_list(cursor)?,
            "buckets" => h.positive_buckets = parse_number_list(cursor)?,
            "n_buckets" => h.negative_buckets = parse_number_list(cursor)?,
            "offset" => offset = parse_number(cursor)? as i32,
            "n_offset" => negative_offset = parse_number(cursor)? as i32,
            "counter_reset_hint" => {
                hint_is_set = true;
                h.counter_reset_hint = match cursor.take_while(|c| c.is_ascii_lowercase() || c == '_') {
                    "unknown" => CounterResetHint::Unknown,
                    "reset" => CounterResetHint::Reset,
                    "not_reset" => CounterResetHint::NotReset,
                    "gauge" => CounterResetHint::Gauge,
                    other => return Err(format!("unknown counter reset hint {other:?}")),
                };
            }
            other => return Err(format!("unknown histogram field {other:?}")),
        }
    }
    let spans = |offset: i32, buckets: &[f64]| match buckets.len() {
        0 => vec![],
        length => vec![BucketSpan { offset, length: length as u32 }],
    };
    h.positive_spans = spans(offset, &h.positive_buckets);
    h.negative_spans = spans(negative_offset, &h.negative_buckets);
    Ok((h, hint_is_set))
}

fn parse_number_list(cursor: &mut TextCursor<'_>) -> Result<Vec<f64>, String> {
    if !cursor.eat("[") {
        return Err(format!("expected a list at {:?}", cursor.rest));
    }
    let mut out = Vec::new();
    loop {
        cursor.skip_space();
        if cursor.eat("]") {
            return Ok(out);
        }
        out.push(parse_number(cursor)?);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expand(text: &str) -> Vec<String> {
        let (_, values) = parse_series_line(&format!("m {text}")).unwrap();
        let format_value = |value: &SequenceValue| match &value.value {
            None => "_".to_owned(),
            Some(SampleValue::Float(value)) => value.to_string(),
            Some(SampleValue::Histogram(histogram)) => {
                tricord_series::histogram::format_test_expression(histogram)
            }
        };
        values.iter().map(format_value).collect()
    }

    #[test]
    fn expands_value_sequences() {
        assert_eq!(expand("1 -2+1x2 0x1 _x2 1e3"), ["1", "-2", "-1", "0", "0", "0", "_", "_", "1000"]);
        assert_eq!(expand("-Inf NaN 0.5-0.25x1"), ["-inf", "NaN", "0.5", "0.25"]);
        assert_eq!(
            expand("{{count:1 buckets:[1] offset:2}}+{{count:2 buckets:[2] offset:2}}x1"),
            ["{{count:1 offset:2 buckets:[1]}}", "{{count:3 offset:2 buckets:[3]}}"]
        );
    }

    #[test]
    fn parses_quoted_and_escaped_labels() {
        let (labels, _) = parse_series_line(r#"{"a.b", "l b"="x\"y", c='\x41' } 1"#).unwrap();
        assert_eq!(labels, Labels::from_pairs([("__name__", "a.b"), ("l b", "x\"y"), ("c", "A")]));
        assert_eq!(parse_series_line("{} 3").unwrap().0, Labels::empty());
        assert!(parse_series_line("m{a=} 1").is_err());
    }
}
