//! Renders samples in the Prometheus text format, as Prometheus' `/federate` does.

use std::borrow::Cow;

use tricord_model::text::{is_plain_label, is_plain_metric};
use tricord_model::{Labels, METRIC_NAME, Sample, SampleValue};

use super::number::write_float;

/// One line of the output.
struct ExposedSample {
    labels: Labels,
    t_ms: i64,
    value: f64,
}

/// Writes float samples with their timestamps, grouped by metric name.
pub(crate) struct ExpositionWriter {
    samples: std::vec::IntoIter<ExposedSample>,
    /// Whether names with other characters than the legacy ones are quoted. Otherwise those become underscores.
    allows_utf8: bool,
    /// The formatted metric name of the previous line.
    current_name: String,
}

impl ExpositionWriter {
    /// Omits native histograms and series without a metric name, which the format cannot represent.
    pub(crate) fn new(series: impl IntoIterator<Item = (Labels, Sample)>, allows_utf8: bool) -> Self {
        let mut samples = Vec::new();
        for (labels, sample) in series {
            if let SampleValue::Float(value) = sample.value
                && !labels.name().is_empty()
            {
                samples.push(ExposedSample { labels, t_ms: sample.t_ms, value });
            }
        }

        samples.sort_by_cached_key(|sample| {
            format_name(sample.labels.name(), is_plain_metric, allows_utf8).into_owned()
        });
        Self { samples: samples.into_iter(), allows_utf8, current_name: String::new() }
    }

    /// Appends the next sample. Returns `false` if none is left.
    pub(crate) fn write_part(&mut self, out: &mut Vec<u8>) -> bool {
        let Some(ExposedSample { labels, t_ms, value }) = self.samples.next() else { return false };

        let name = format_name(labels.name(), is_plain_metric, self.allows_utf8);
        if self.current_name != *name {
            out.extend_from_slice(format!("# TYPE {name} untyped\n").as_bytes());
            self.current_name = name.to_string();
        }

        // An empty `instance` keeps a scraper with `honor_labels` from adding the address of this server.
        let empty_instance = labels.get("instance").is_none().then_some(("instance", ""));
        let pairs = labels.iter().filter(|(label, _)| *label != METRIC_NAME).chain(empty_instance);
        let pairs: Vec<String> = pairs
            .map(|(label, text)| {
                format!("{}={}", format_name(label, is_plain_label, self.allows_utf8), quote(text))
            })
            .collect();
        let pairs = pairs.join(",");

        let is_quoted = name.starts_with('"');
        let series = if is_quoted { format!("{{{name},{pairs}}} ") } else { format!("{name}{{{pairs}}} ") };
        out.extend_from_slice(series.as_bytes());
        write_float(out, value);
        out.extend_from_slice(format!(" {t_ms}\n").as_bytes());
        true
    }
}

/// Formats a metric or label name. `is_plain` returns whether a name needs no quotes.
fn format_name(name: &str, is_plain: fn(&str) -> bool, allows_utf8: bool) -> Cow<'_, str> {
    if is_plain(name) {
        return Cow::Borrowed(name);
    }
    if allows_utf8 {
        return Cow::Owned(quote(name));
    }

    let escape = |(offset, character): (usize, char)| {
        let is_valid =
            is_plain(character.encode_utf8(&mut [0; 4])) || (offset > 0 && character.is_ascii_digit());
        if is_valid { character } else { '_' }
    };
    Cow::Owned(name.char_indices().map(escape).collect())
}

/// Quotes a string. Unlike PromQL, the text format has only these three escape sequences.
fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(allows_utf8: bool, expected: &[&str]) {
        let series = [
            (Labels::from_pairs([(METRIC_NAME, "a_b"), ("instance", "x\"\\\n\t")]), f64::INFINITY),
            (Labels::from_pairs([(METRIC_NAME, "a:c")]), f64::NAN),
            (Labels::from_pairs([(METRIC_NAME, "a.b"), ("1k8s:pod", "p")]), 0.5),
            (Labels::from_pairs([("job", "nameless")]), 1.0),
        ];
        let samples = series.map(|(labels, value)| (labels, Sample::float(7, value)));

        let mut writer = ExpositionWriter::new(samples, allows_utf8);
        let mut out = Vec::new();
        while writer.write_part(&mut out) {}
        assert_eq!(String::from_utf8(out).unwrap(), expected.join("\n") + "\n");
    }

    #[test]
    fn groups_by_the_escaped_name() {
        let expected = [
            "# TYPE a:c untyped",
            r#"a:c{instance=""} NaN 7"#,
            "# TYPE a_b untyped",
            "a_b{instance=\"x\\\"\\\\\\n\t\"} +Inf 7",
            r#"a_b{_k8s_pod="p",instance=""} 0.5 7"#,
        ];
        check(false, &expected);
    }

    #[test]
    fn quotes_names_if_the_client_accepts_utf8() {
        let expected = [
            r#"# TYPE "a.b" untyped"#,
            r#"{"a.b","1k8s:pod"="p",instance=""} 0.5 7"#,
            "# TYPE a:c untyped",
            r#"a:c{instance=""} NaN 7"#,
            "# TYPE a_b untyped",
            "a_b{instance=\"x\\\"\\\\\\n\t\"} +Inf 7",
        ];
        check(true, &expected);
    }
}
