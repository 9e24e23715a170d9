//! Renders query results in Loki's JSON formats.

use std::io::Write as _;

use axum::http::HeaderMap;
use tricord_fragment::log::{LineLabels, LogLines};
use tricord_logql::metric::{MetricSeries, MetricValue};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_series::StepGrid;

use super::cursor::{format_cursor, line_position};
use super::streams::{ResponseStream, StreamLine};
use crate::render::{write_pairs, write_point, write_string};
use crate::response_body::{BodyWriter, array_writer, bytes_writer, chain, nested_array_writer};

/// Request header with comma-separated flags that select the response format.
const ENCODING_FLAGS_HEADER: &str = "x-loki-response-encoding-flags";
/// Flag that groups a line's labels by origin. Clients that do not set it cannot parse that format.
const CATEGORIZE_LABELS_FLAG: &str = "categorize-labels";

/// The response format flags of a request.
pub(super) struct EncodingFlags {
    flags: Vec<String>,
}

impl EncodingFlags {
    pub(super) fn from_headers(headers: &HeaderMap) -> Self {
        let flags =
            headers.get(ENCODING_FLAGS_HEADER).and_then(|flags| flags.to_str().ok()).unwrap_or_default();
        let flags = flags.split(',').map(str::trim).filter(|flag| !flag.is_empty());
        Self { flags: flags.map(str::to_owned).collect() }
    }

    /// Returns whether per-line labels are reported with each line instead of among the stream labels.
    pub(super) fn should_categorize(&self) -> bool {
        self.flags.iter().any(|flag| flag == CATEGORIZE_LABELS_FLAG)
    }

    /// Returns the flags as the client sent them, to be echoed in the response.
    pub(super) fn flags(&self) -> &[String] {
        &self.flags
    }
}

/// Renders the `data` object of a query response.
fn result_object(result_type: &str, encoding: Option<&EncodingFlags>, result: BodyWriter) -> BodyWriter {
    let mut head = format!("{{\"resultType\":\"{result_type}\",").into_bytes();
    // The flags must precede the result, because Grafana parses the response as a stream.
    write_flags(&mut head, encoding);
    head.extend_from_slice(b"\"result\":");
    chain(bytes_writer(head), chain(result, bytes_writer(b",\"stats\":{}}".to_vec())))
}

fn write_flags(out: &mut Vec<u8>, encoding: Option<&EncodingFlags>) {
    let flags = encoding.map(EncodingFlags::flags).unwrap_or_default();
    for (index, flag) in flags.iter().enumerate() {
        out.extend_from_slice(if index == 0 { b"\"encodingFlags\":[" } else { b"," });
        write_string(out, flag);
    }
    if !flags.is_empty() {
        out.extend_from_slice(b"],");
    }
}

/// Renders the result of a log query.
pub(super) fn streams_result(streams: Vec<ResponseStream>, encoding: &EncodingFlags) -> BodyWriter {
    result_object("streams", Some(encoding), stream_list(streams))
}

/// Renders a live tail message with new lines.
pub(super) fn tail_message(streams: Vec<ResponseStream>, encoding: &EncodingFlags) -> BodyWriter {
    let mut head = b"{".to_vec();
    write_flags(&mut head, Some(encoding));
    head.extend_from_slice(b"\"streams\":");
    chain(bytes_writer(head), chain(stream_list(streams), bytes_writer(b"}".to_vec())))
}

fn stream_list(streams: Vec<ResponseStream>) -> BodyWriter {
    let stream = |stream: ResponseStream| {
        let mut head = b"{\"stream\":".to_vec();
        write_labels(&mut head, &stream.labels);
        head.extend_from_slice(b",\"values\":");
        let lines = array_writer(stream.lines, |out, line| write_line(out, &line));
        chain(bytes_writer(head), chain(lines, bytes_writer(b"}".to_vec())))
    };
    nested_array_writer(streams.into_iter().map(stream).collect())
}

/// Writes `["<ns>","line"]`. If labels are categorized, the line's metadata and parsed labels follow as a
/// third element.
fn write_line(out: &mut Vec<u8>, line: &StreamLine) {
    let _ = write!(out, "[\"{}\",", line.time_ns);
    write_string(out, &line.text);
    if let Some(line_labels) = &line.line_labels {
        out.push(b',');
        write_line_labels(out, line_labels);
    }
    out.push(b']');
}

fn write_line_labels(out: &mut Vec<u8>, line_labels: &LineLabels) {
    out.push(b'{');
    let mut is_first = true;
    for (name, labels) in [("structuredMetadata", &line_labels.metadata), ("parsed", &line_labels.parsed)] {
        if !labels.is_empty() {
            let _ = write!(out, "{}\"{name}\":", if is_first { "" } else { "," });
            write_labels(out, labels);
            is_first = false;
        }
    }
    out.push(b'}');
}

fn write_labels(out: &mut Vec<u8>, labels: &[(String, String)]) {
    write_pairs(out, labels.iter().map(|(name, value)| (name.as_str(), value.as_str())));
}

/// Formats a timestamp as RFC 3339 with nine decimal places, so that timestamps can be compared as text.
pub(super) fn format_timestamp(time_ns: i64) -> String {
    format!("{:.9}", jiff::Timestamp::from_nanosecond(time_ns.into()).unwrap_or_default())
}

/// Renders lines as newline-delimited JSON, for the export API and for live tail over HTTP.
pub(super) fn export_lines(lines: LogLines) -> Vec<u8> {
    let write_set = |set: &LineLabels| {
        let mut text = b"\"labels\":".to_vec();
        write_labels(&mut text, &set.stream);
        for (name, labels) in [("metadata", &set.metadata), ("parsed", &set.parsed)] {
            if !labels.is_empty() {
                let _ = write!(text, ",\"{name}\":");
                write_labels(&mut text, labels);
            }
        }
        text
    };
    let sets: Vec<Vec<u8>> = lines.labels.iter().map(write_set).collect();
    let mut out = Vec::new();
    for line in &lines.lines {
        let _ = write!(out, "{{\"timestamp\":\"{}\",", format_timestamp(line.time_ns));
        out.extend_from_slice(sets.get(line.labels_index as usize).map_or(&b"\"labels\":{}"[..], |set| set));
        out.extend_from_slice(b",\"line\":");
        write_string(&mut out, &line.text);
        let _ = writeln!(out, ",\"cursor\":\"{}\"}}", format_cursor(line_position(line)));
    }
    out
}

/// Renders the result of an instant query.
pub(super) fn instant_result(value: MetricValue, time_ns: i64) -> BodyWriter {
    match value {
        MetricValue::Scalar(number) => {
            let mut text = Vec::new();
            write_value(&mut text, (time_ns, number));
            result_object("scalar", None, bytes_writer(text))
        }
        MetricValue::Series(mut series) => {
            series.retain(|series| !series.points.is_empty());
            let write = |out: &mut Vec<u8>, series: MetricSeries| {
                out.extend_from_slice(b"{\"metric\":");
                write_labels(out, &series.labels);
                out.extend_from_slice(b",\"value\":");
                series.points.into_iter().take(1).for_each(|point| write_value(out, point));
                out.push(b'}');
            };
            result_object("vector", None, array_writer(series, write))
        }
    }
}

/// Renders the result of a range query. A scalar becomes a series without labels.
pub(super) fn range_result(value: MetricValue, steps: StepGrid) -> BodyWriter {
    let mut series = match value {
        MetricValue::Series(series) => series,
        MetricValue::Scalar(number) => {
            vec![MetricSeries {
                labels: vec![],
                points: steps.times().map(|time_ns| (time_ns, number)).collect(),
            }]
        }
    };
    series.retain(|series| !series.points.is_empty());
    let render_series = |series: MetricSeries| {
        let mut head = b"{\"metric\":".to_vec();
        write_labels(&mut head, &series.labels);
        head.extend_from_slice(b",\"values\":");
        chain(
            bytes_writer(head),
            chain(array_writer(series.points, write_value), bytes_writer(b"}".to_vec())),
        )
    };
    result_object("matrix", None, nested_array_writer(series.into_iter().map(render_series).collect()))
}

/// `[seconds,"value"]`
fn write_value(out: &mut Vec<u8>, (time_ns, value): (i64, f64)) {
    write_point(out, time_ns.div_euclid(NANOS_PER_MS), value);
}
