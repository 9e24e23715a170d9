//! Decodes the JSON line format of VictoriaMetrics, which has the samples of one series on each line:
//! `{"metric":{"__name__":"up"},"values":[1,0],"timestamps":[1000,2000]}`.
//!
//! The format is not strict JSON, because `vmctl` writes `NaN` and `+Inf` without quotes.

use tricord_model::{STALE_NAN, Sample, SeriesBatch};

use super::json::{JsonError, JsonReader, JsonToken};
use super::labels::{build_series_labels, override_labels};
use super::text::cursor::{LabelPair, parse_value};
use super::text::line::parse_timestamp;
use super::{DecodeBudget, DecodedRequest};
use crate::error::Error;

/// Parses one line. The samples keep their order, and `null` is a staleness marker, as in VictoriaMetrics.
///
/// # Errors
/// A human-readable reason if the line is invalid or has no samples.
pub fn parse_line(line: &[u8]) -> Result<SeriesBatch, Error> {
    parse_with_labels(line, &[]).map_err(Error::Invalid)
}

/// Decodes complete lines, of which the first has the number `first_line`. An invalid line counts as one
/// rejected sample. `extra_labels` override labels of the same name.
///
/// Samples are sorted by time and series by their first sample, so that shards append to their windows in
/// order.
///
/// # Errors
/// [`Error::TooLarge`] if the budget is exhausted.
pub fn decode(
    lines: &[u8],
    first_line: usize,
    extra_labels: &[(String, String)],
    budget: &mut DecodeBudget,
) -> Result<DecodedRequest, Error> {
    let extra_bytes: usize = extra_labels.iter().map(|(name, value)| name.len() + value.len()).sum();
    let mut decoded = DecodedRequest::default();
    let mut start = 0;
    for (index, end) in memchr::memchr_iter(b'\n', lines).chain([lines.len()]).enumerate() {
        tricord_runtime::fair_scheduler::maybe_yield();
        let line = lines[start..end].trim_ascii();
        start = end + 1;
        if line.is_empty() {
            continue;
        }

        match parse_with_labels(line, extra_labels) {
            Ok(mut series) => {
                budget.charge(
                    size_of::<SeriesBatch>() + extra_bytes + size_of_val(series.samples.as_slice()),
                )?;
                series.samples.sort_by_key(|sample| sample.t_ms);
                decoded.batch.series.push(series);
            }
            Err(reason) => {
                decoded.rejected.samples += 1;
                decoded.rejected.add_reason(format!("line {}: {reason}", first_line + index));
            }
        }
    }

    decoded.batch.series.sort_by_key(|series| series.samples.first().map(|sample| sample.t_ms));
    Ok(decoded)
}

fn parse_with_labels(line: &[u8], extra_labels: &[(String, String)]) -> Result<SeriesBatch, String> {
    let mut reader = JsonReader::new(std::str::from_utf8(line).map_err(|_| "not valid UTF-8".to_owned())?);
    if reader.next_token() != Ok(JsonToken::Object) {
        return Err("expected a JSON object with metric, values and timestamps".to_owned());
    }

    let mut labels = Vec::new();
    let mut values = "";
    let mut timestamps = "";
    let mut is_first = true;
    while let Some(key) = reader.next_member(&mut is_first).map_err(describe)? {
        match &*key.unescape() {
            "metric" => labels = read_labels(&mut reader)?,
            "values" => values = reader.read_flat_array().map_err(describe)?,
            "timestamps" => timestamps = reader.read_flat_array().map_err(describe)?,
            _ => {
                reader.skip_value().map_err(describe)?;
            }
        }
    }
    reader.expect_end().map_err(describe)?;

    let mut pairs: Vec<(&str, &str)> = labels.iter().map(|(name, value)| (&**name, &**value)).collect();
    override_labels(&mut pairs, extra_labels);
    let labels = build_series_labels(&mut pairs)?;
    Ok(SeriesBatch {
        labels,
        samples: parse_samples(timestamps, values)?,
        exemplars: Vec::new(),
        delta: false,
    })
}

fn describe(error: JsonError) -> String {
    format!("invalid JSON: {error}")
}

fn read_labels<'a>(reader: &mut JsonReader<'a>) -> Result<Vec<LabelPair<'a>>, String> {
    if reader.next_token().map_err(describe)? != JsonToken::Object {
        return Err("metric must be an object".to_owned());
    }
    let mut labels = Vec::new();
    let mut is_first = true;
    while let Some(name) = reader.next_member(&mut is_first).map_err(describe)? {
        let JsonToken::String(value) = reader.next_token().map_err(describe)? else {
            return Err("label values must be strings".to_owned());
        };
        labels.push((name.unescape(), value.unescape()));
    }
    Ok(labels)
}

/// Parses the comma-separated contents of both arrays.
fn parse_samples(timestamps: &str, values: &str) -> Result<Vec<Sample>, String> {
    let count = |list: &str| match list.trim_ascii() {
        "" => 0,
        list => memchr::memchr_iter(b',', list.as_bytes()).count() + 1,
    };
    let timestamp_count = count(timestamps);
    let value_count = count(values);
    if timestamp_count != value_count || value_count == 0 {
        return Err(format!(
            "found {value_count} values and {timestamp_count} timestamps; expected the same number, and at \
             least one"
        ));
    }

    // A valid element and its comma take at least two bytes.
    let mut samples = Vec::with_capacity(value_count.min(values.len() / 2 + 1));
    for (timestamp, value) in timestamps.split(',').zip(values.split(',')) {
        let value = value.trim_ascii();
        let value = match value.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or(value) {
            "null" => STALE_NAN,
            text => parse_value(text)?,
        };
        samples.push(Sample::float(parse_timestamp(timestamp.trim_ascii(), false)?, value));
    }
    Ok(samples)
}

#[cfg(test)]
mod tests {
    use tricord_model::{Labels, SampleValue, is_stale};

    use super::*;

    #[test]
    fn parses_special_values_and_escaped_labels() {
        let line = br#"{"timestamps":[7, 6,5,4,3,2,-1], "other":[{}], "metric":{"b":"\"]\u00e9","__name__":"up","c":""},
            "values":[1.5e+06, null,NaN,+Inf,-Inf,"Infinity","-Infinity"]}"#;
        let series = parse_line(line).unwrap();
        assert_eq!(series.labels, Labels::from_pairs([("__name__", "up"), ("b", "\"]é")]));
        let format = |sample: &Sample| match sample.value {
            SampleValue::Float(value) if is_stale(value) => format!("{}=stale", sample.t_ms),
            SampleValue::Float(value) => format!("{}={value}", sample.t_ms),
            SampleValue::Histogram(_) => panic!("expected a float"),
        };
        let samples: Vec<String> = series.samples.iter().map(format).collect();
        assert_eq!(samples.join(" "), "7=1500000 6=stale 5=NaN 4=inf 3=-inf 2=inf -1=-inf");
    }

    #[test]
    fn rejects_invalid_lines() {
        for (line, expected) in [
            ("up 1", "expected a JSON object"),
            (r#"{"metric":{"a":"b"},"values":[1],"timestamps":[1]}"#, "no metric name"),
            (r#"{"metric":{"__name__":1}}"#, "must be strings"),
            (r#"{"metric":{"__name__":"a"}}"#, "0 values and 0 timestamps"),
            (r#"{"metric":{"__name__":"a"},"values":[1,2],"timestamps":[1]}"#, "2 values and 1 timestamps"),
            (r#"{"metric":{"__name__":"a"},"values":[true],"timestamps":[1]}"#, "not a valid 64-bit float"),
            (r#"{"metric":{"__name__":"a"},"values":[1],"timestamps":[1.5]}"#, "not an integer"),
            (r#"{"metric":{"__name__":"a"},"values":[1],"timestamps":[1"#, "unterminated array"),
            (r#"{"metric":{"__name__":"a"},"values":[1],"timestamps":[1]}{}"#, "trailing characters"),
        ] {
            let reason = parse_line(line.as_bytes()).unwrap_err().to_string();
            assert!(reason.contains(expected), "{line}: {reason}");
        }
    }
}
