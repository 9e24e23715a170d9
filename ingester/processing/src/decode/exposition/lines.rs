//! Scans the Prometheus text format and OpenMetrics. Unlike Prometheus, it accepts the CRLF line ends of scripts on Windows.

use memchr::{memchr, memchr_iter, memchr2, memrchr};
use tricord_model::{MetricMetadata, SampleValue};

use super::{ExposedSample, ExpositionVisitor};
use crate::decode::labels::truncate_for_message;
use crate::decode::text::cursor::parse_value;
use crate::decode::text::line::{MetadataComment, family_name, parse_exemplar, parse_timestamp};

/// Any number with at most this many digits fits into an `i64`.
const MAX_INTEGER_DIGITS: usize = 18;

pub(super) fn scan(
    body: &[u8],
    openmetrics: bool,
    now_ms: i64,
    visitor: &mut impl ExpositionVisitor,
) -> Result<(), String> {
    let body = if openmetrics { strip_eof(body)? } else { body };
    let wants_metadata = visitor.wants_metadata();
    let mut family = PendingFamily { current: None, openmetrics };

    let mut start = 0;
    for (index, end) in memchr_iter(b'\n', body).chain([body.len()]).enumerate() {
        if end < start {
            // This line was part of a label value.
            continue;
        }

        let line = body[start..end].trim_ascii_start();
        start = end + 1;
        let result = match line {
            [] => Ok(()),
            // Exporters in C may send the terminator of their string. Prometheus stops reading there.
            [0, ..] if !openmetrics => break,
            b"# EOF" | b"# EOF\r" if openmetrics => Err("unexpected data after # EOF".to_owned()),
            [b'#', comment @ ..] => {
                if wants_metadata {
                    family.add_comment(comment.strip_suffix(b"\r").unwrap_or(comment), visitor);
                }
                Ok(())
            }
            _ => scan_sample(line, openmetrics, now_ms, visitor).or_else(|reason| {
                if openmetrics || !line.contains(&b'"') {
                    return Err(reason);
                }
                let line_start = end - line.len();
                let (joined, length) = join_lines(&body[line_start..]).ok_or(reason)?;
                start = line_start + length + 1;
                scan_sample(&joined, false, now_ms, visitor)
            }),
        };
        result.map_err(|reason| format!("line {}: {reason}", index + 1))?;
    }

    family.flush(visitor);
    Ok(())
}

/// Escapes the line breaks in the label values of the sample that starts `text`, which Prometheus accepts in
/// the text format. Returns the sample as one line and its length in `text`, or `None` if it has no line break.
#[cold]
fn join_lines(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let series_end = find_series_end(text)?;
    let length = memchr(b'\n', &text[series_end..]).map_or(text.len(), |offset| series_end + offset);

    let mut joined = Vec::new();
    for byte in &text[..length] {
        match byte {
            b'\n' => joined.extend_from_slice(b"\\n"),
            _ => joined.push(*byte),
        }
    }
    (joined.len() > length).then_some((joined, length))
}

/// Removes the last line, which shows that an OpenMetrics response is complete.
fn strip_eof(body: &[u8]) -> Result<&[u8], String> {
    let without_line_end = body.strip_suffix(b"\r\n").or_else(|| body.strip_suffix(b"\n"));
    match without_line_end.unwrap_or(body).strip_suffix(b"# EOF") {
        Some(rest) if rest.is_empty() || rest.ends_with(b"\n") => Ok(rest),
        _ => Err("OpenMetrics response does not end with # EOF".to_owned()),
    }
}

/// Collects the comments of a metric family until the next family starts.
struct PendingFamily {
    current: Option<(String, MetricMetadata)>,
    openmetrics: bool,
}

impl PendingFamily {
    fn add_comment(&mut self, comment: &[u8], visitor: &mut impl ExpositionVisitor) {
        // Most scrapes skip comments, so an invalid comment must not fail the others.
        let Some(comment) = std::str::from_utf8(comment).ok().and_then(MetadataComment::parse) else {
            return;
        };
        let family: &str = &comment.family;
        if self.current.as_ref().is_some_and(|(name, _)| name != family) {
            self.flush(visitor);
        }
        let (_, metadata) =
            self.current.get_or_insert_with(|| (family.to_owned(), MetricMetadata::default()));
        comment.apply_to(metadata);
    }

    fn flush(&mut self, visitor: &mut impl ExpositionVisitor) {
        if let Some((name, metadata)) = self.current.take() {
            let name = family_name(name, &metadata, self.openmetrics);
            visitor.metadata(&name, metadata);
        }
    }
}

#[inline]
fn scan_sample(
    line: &[u8],
    openmetrics: bool,
    now_ms: i64,
    visitor: &mut impl ExpositionVisitor,
) -> Result<(), String> {
    let may_have_exemplar = openmetrics && memchr(b'#', line).is_some();
    let end = if may_have_exemplar {
        find_series_end(line)
    } else {
        // Values and timestamps contain no braces, so the labels do not have to be read.
        memrchr(b'}', line).map(|brace| brace + 1).or_else(|| memchr2(b' ', b'\t', line))
    };
    let (series, rest) = line.split_at(end.unwrap_or(line.len()));

    if let Some(value) = rest.strip_prefix(b" ").and_then(parse_integer) {
        let value = SampleValue::Float(value);
        return visitor.sample(ExposedSample { series, value, timestamp_ms: None, exemplars: &[] });
    }

    let rest = rest.strip_suffix(b"\r").unwrap_or(rest);
    let rest = std::str::from_utf8(rest).map_err(|_| "value is not valid UTF-8".to_owned())?;
    let (rest, exemplar) = match may_have_exemplar.then(|| rest.split_once('#')).flatten() {
        Some((rest, text)) => {
            let exemplar = parse_exemplar(text.trim_start(), now_ms);
            (rest, Some(exemplar.map_err(|reason| format!("exemplar: {reason}"))?))
        }
        None => (rest, None),
    };

    let mut words = rest.split_ascii_whitespace();
    let value = SampleValue::Float(parse_value(words.next().ok_or("a value is missing")?)?);
    let timestamp_ms = words.next().map(|word| parse_timestamp(word, openmetrics)).transpose()?;
    if let Some(word) = words.next() {
        return Err(format!("unexpected {:?} after the sample", truncate_for_message(word)));
    }

    visitor.sample(ExposedSample { series, value, timestamp_ms, exemplars: exemplar.as_slice() })
}

/// Returns the length of the series at the start of a line, skipping over quoted strings.
fn find_series_end(line: &[u8]) -> Option<usize> {
    let name_end = memchr2(b'{', b' ', line)?;
    if !line[name_end..].trim_ascii_start().starts_with(b"{") {
        return Some(name_end);
    }
    let mut offset = name_end;
    let mut is_quoted = false;
    loop {
        match *line.get(offset)? {
            b'\\' if is_quoted => offset += 1,
            b'"' => is_quoted = !is_quoted,
            b'}' if !is_quoted => return Some(offset + 1),
            _ => {}
        }
        offset += 1;
    }
}

/// Parses a value that consists only of digits, as most values do.
#[inline]
fn parse_integer(digits: &[u8]) -> Option<f64> {
    if digits.is_empty() || digits.len() > MAX_INTEGER_DIGITS {
        return None;
    }
    let append =
        |value: i64, digit: &u8| digit.is_ascii_digit().then(|| value * 10 + i64::from(*digit - b'0'));
    digits.iter().try_fold(0, append).map(|value| value as f64)
}
