//! Decodes the Prometheus text format 0.0.4 and OpenMetrics 1.0. Invalid lines are counted as rejected; the
//! others are kept.

mod cursor;
mod saved;

use cursor::{Cursor, Name, number, seconds, unescape};
use tricord_model::{Exemplar, METRIC_NAME, MetricKind, MetricMetadata, Sample, SeriesBatch};

use super::labels::{plain_labels, series_labels, short};
use super::{Allowance, Decoded};
use crate::error::Error;

/// Options for decoding a text exposition.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// Timestamp for samples that have none, in milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// Whether the input is OpenMetrics, whose timestamps are in seconds. Input that ends in `# EOF` is
    /// always treated as OpenMetrics.
    pub openmetrics: bool,
    /// Labels to set on every series. They override labels of the same name.
    pub extra: Vec<(String, String)>,
}

/// Rejection reason for input whose newlines appear to have been stripped.
const ONE_LINE: &str = "the text is a single line: were its line ends lost? curl -d takes them out, --data-binary \
                        keeps them";

/// Decodes a text exposition. Invalid lines are counted in `rejected`.
///
/// # Errors
/// [`Error::Invalid`] if the character encoding is unsupported, [`Error::TooLarge`] if the budget is
/// exhausted.
pub fn decode(bytes: &[u8], options: &Options, allowance: &mut Allowance) -> Result<Decoded, Error> {
    let text = saved::as_utf8(bytes, allowance)?;
    let bytes = text.as_ref();
    let openmetrics = options.openmetrics || bytes.trim_ascii_end().ends_with(b"# EOF");
    let mut reader = Reader { options, openmetrics, families: Vec::new(), decoded: Decoded::default() };
    // Some editors end lines with only a carriage return.
    let end = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    for (at, line) in bytes.split(|byte| *byte == end).enumerate() {
        tricord_runtime::fair_scheduler::maybe_yield();
        allowance.charge(line.len())?;
        let read = match std::str::from_utf8(line) {
            Ok(text) => reader.line(saved::trim(text), allowance)?,
            Err(_) => Err("it is not valid UTF-8".to_owned()),
        };
        let rejected = &mut reader.decoded.rejected;
        match read {
            Ok(None) => {}
            // The sample is kept without its exemplar.
            Ok(Some(reason)) => {
                rejected.exemplars += 1;
                rejected.reason(format!("line {}: exemplar: {reason}", at + 1));
            }
            Err(reason) => {
                rejected.samples += 1;
                rejected.reason(format!("line {}: {reason}", at + 1));
            }
        }
    }
    let Reader { mut families, mut decoded, .. } = reader;
    if !bytes.contains(&end) && is_many_lines(bytes, &decoded) {
        // Discard the metadata, because a comment would include the text of the following lines.
        families.clear();
        decoded.rejected.samples = decoded.rejected.samples.max(1);
        decoded.rejected.reason(ONE_LINE);
    }
    decoded.batch.metadata =
        families.into_iter().map(|(name, data)| (family_name(name, &data, openmetrics), data)).collect();
    Ok(decoded)
}

/// Returns whether input without newlines was probably several lines: it is only a comment, or an invalid
/// sample with too many words.
fn is_many_lines(bytes: &[u8], decoded: &Decoded) -> bool {
    let line = bytes.trim_ascii();
    let is_comment = line.starts_with(b"#") && !line.starts_with(b"# EOF");
    let words = line.split(u8::is_ascii_whitespace).count();
    is_comment || decoded.rejected.samples > 0 && words > 3
}

/// Adds `_total` to the name of an OpenMetrics counter family. OpenMetrics omits the suffix, but users look
/// up metadata by series name.
fn family_name(mut family: String, metadata: &MetricMetadata, openmetrics: bool) -> String {
    if openmetrics && metadata.kind == MetricKind::Counter && !family.ends_with("_total") {
        family.push_str("_total");
    }
    family
}

struct Reader<'a> {
    options: &'a Options,
    openmetrics: bool,
    /// Metadata in input order. The lines of a metric family are expected to be adjacent.
    families: Vec<(String, MetricMetadata)>,
    decoded: Decoded,
}

impl Reader<'_> {
    /// Parses a line. Returns `Ok(Err(reason))` if the line is rejected, and `Ok(Ok(Some(reason)))` if only
    /// its exemplar is.
    fn line(
        &mut self,
        line: &str,
        allowance: &mut Allowance,
    ) -> Result<Result<Option<String>, String>, Error> {
        if let Some(comment) = line.strip_prefix('#') {
            self.comment(comment.trim_start(), allowance)?;
            return Ok(Ok(None));
        }
        if line.is_empty() {
            return Ok(Ok(None));
        }
        allowance.charge(size_of::<SeriesBatch>() + size_of::<Sample>() + 64)?;
        // Every series gets its own copy of the extra labels.
        allowance.charge(self.options.extra.iter().map(|(name, value)| name.len() + value.len()).sum())?;
        allowance.charge_items(line.len(), || line.matches('=').count())?;
        Ok(self.sample(line).map(|(series, broken_exemplar)| {
            self.decoded.batch.series.push(series);
            broken_exemplar
        }))
    }

    fn comment(&mut self, comment: &str, allowance: &mut Allowance) -> Result<(), Error> {
        let Some((word, rest)) = comment.split_once(char::is_whitespace) else { return Ok(()) };
        if !matches!(word, "HELP" | "TYPE" | "UNIT") {
            return Ok(());
        }
        let mut cursor = Cursor::new(rest.trim_start());
        let Ok(family) = cursor.family() else { return Ok(()) };
        let text = cursor.rest().trim();
        if self.families.last().is_none_or(|(last, _)| *last != family) {
            allowance.charge(size_of::<(String, MetricMetadata)>() + family.len())?;
            self.families.push((family, MetricMetadata::default()));
        }
        let Some((_, metadata)) = self.families.last_mut() else { return Ok(()) };
        match word {
            "HELP" => metadata.help = unescape(text),
            "UNIT" => metadata.unit = text.to_owned(),
            _ => metadata.kind = kind(text),
        }
        Ok(())
    }

    /// Parses a sample line. If the exemplar is invalid, returns the sample without it, together with the
    /// reason.
    fn sample(&self, line: &str) -> Result<(SeriesBatch, Option<String>), String> {
        let mut cursor = Cursor::new(line);
        let mut owned: Vec<(String, String)> = Vec::new();
        if !cursor.rest().starts_with('{') {
            let name = Name::Metric.check(cursor.word("a metric name")?)?;
            owned.push((METRIC_NAME.to_owned(), name.to_owned()));
        }
        if cursor.rest().starts_with('{') {
            cursor.labels(&mut owned)?;
        }
        let value = number(cursor.word("a value")?)?;
        let mut t_ms = self.options.now_ms;
        if !cursor.rest().is_empty() && !cursor.rest().starts_with('#') {
            t_ms = self.time(cursor.word("a timestamp")?)?;
        }
        let behind = cursor.rest();
        let exemplar = behind.strip_prefix('#').map(str::trim_start).filter(|text| text.starts_with('{'));
        if exemplar.is_none() && !behind.is_empty() {
            return Err(format!("{:?} stands behind the sample", short(behind)));
        }
        let (exemplar, broken) = match exemplar.map(|text| exemplar_of(text, t_ms)) {
            Some(Ok(exemplar)) => (Some(exemplar), None),
            Some(Err(reason)) => (None, Some(reason)),
            None => (None, None),
        };
        for (name, value) in &self.options.extra {
            owned.retain(|(n, _)| n != name);
            owned.push((name.clone(), value.clone()));
        }
        let mut pairs: Vec<_> = owned.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        let labels = series_labels(&mut pairs)?;
        let samples = vec![Sample::float(t_ms, value)];
        Ok((SeriesBatch { labels, samples, exemplars: exemplar.into_iter().collect(), delta: false }, broken))
    }

    fn time(&self, text: &str) -> Result<i64, String> {
        if self.openmetrics {
            return seconds(text);
        }
        text.parse().map_err(|_| format!("timestamp {:?} is not a whole number of milliseconds", short(text)))
    }
}

fn exemplar_of(text: &str, t_ms: i64) -> Result<Exemplar, String> {
    let mut cursor = Cursor::new(text);
    let mut owned = Vec::new();
    cursor.labels(&mut owned)?;
    let value = number(cursor.word("its value")?)?;
    // Exemplar timestamps are always in seconds, even outside OpenMetrics.
    let t_ms = if cursor.rest().is_empty() { t_ms } else { seconds(cursor.word("its time")?)? };
    let mut pairs: Vec<_> = owned.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    Ok(Exemplar { labels: plain_labels(&mut pairs)?, t_ms, value })
}

fn kind(word: &str) -> MetricKind {
    match word {
        "counter" => MetricKind::Counter,
        "gauge" => MetricKind::Gauge,
        "histogram" => MetricKind::Histogram,
        "gaugehistogram" => MetricKind::GaugeHistogram,
        "summary" => MetricKind::Summary,
        "info" => MetricKind::Info,
        "stateset" => MetricKind::StateSet,
        _ => MetricKind::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::{Labels, Value};

    use super::*;

    fn read(text: &str) -> Decoded {
        let options = Options { now_ms: 7, ..Options::default() };
        decode(text.as_bytes(), &options, &mut Allowance::new(1 << 20)).unwrap()
    }

    #[track_caller]
    fn check(line: &str, pairs: &[(&str, &str)], t_ms: i64, value: f64) {
        let decoded = read(line);
        assert_eq!(decoded.rejected, super::super::Rejected::default());
        let series = &decoded.batch.series[0];
        assert_eq!(series.labels, Labels::from_pairs(pairs.iter().copied()));
        let Value::Float(read) = series.samples[0].value else { panic!("a float was expected") };
        assert_eq!((series.samples[0].t_ms, read.to_bits()), (t_ms, value.to_bits()));
    }

    #[test]
    fn samples_in_all_their_forms() {
        check("up 1", &[("__name__", "up")], 7, 1.0);
        check("up{} 1 1700000000000", &[("__name__", "up")], 1_700_000_000_000, 1.0);
        check("up { a = \"b\" , } -0 -5\r\n", &[("__name__", "up"), ("a", "b")], -5, -0.0);
        check(
            r#"up{a="x\\y\"z\n{}, \d"} +Inf"#,
            &[("__name__", "up"), ("a", "x\\y\"z\n{}, \\d")],
            7,
            f64::INFINITY,
        );
        check(r#"{"my.metric", "a.b"="c"} 1e3"#, &[("__name__", "my.metric"), ("a.b", "c")], 7, 1000.0);
        check("up 1 1.5\n# EOF\n", &[("__name__", "up")], 1500, 1.0);
        check("  spaced\t2\t3 ", &[("__name__", "spaced")], 3, 2.0);
    }

    #[test]
    fn broken_lines_are_named_and_the_rest_is_kept() {
        let decoded = read(
            "good 1\nup\nup{a=\"b} 1\nup{a=b} 1\nup x\nup 1 2 3\nup{a=\"1\",a=\"2\"} 1\nup 1e400\ngood 2",
        );
        assert_eq!((decoded.batch.series.len(), decoded.rejected.samples), (2, 7));
        assert!(
            decoded.rejected.reasons[0].starts_with("line 2: a value is missing"),
            "{:?}",
            decoded.rejected.reasons
        );
    }

    #[test]
    fn comments_become_metadata_and_exemplars_stay() {
        let text = "# HELP a counts \\\\ things\n# TYPE a counter\n# UNIT a seconds\n# just words\n\
                    a_total{x=\"y\"} 3 # {trace_id=\"ab\"} 0.5 12.5\n# TYPE b histogram\n# EOF";
        let decoded = read(text);
        let expected = MetricMetadata {
            kind: MetricKind::Counter,
            unit: "seconds".into(),
            help: "counts \\ things".into(),
        };
        assert_eq!(decoded.batch.metadata[0], ("a_total".to_owned(), expected));
        assert_eq!(decoded.batch.metadata[1].1.kind, MetricKind::Histogram);
        let exemplar =
            Exemplar { labels: Labels::from_pairs([("trace_id", "ab")]), t_ms: 12_500, value: 0.5 };
        assert_eq!(decoded.batch.series[0].exemplars, [exemplar]);
    }

    #[test]
    fn names_that_need_quotes_are_refused_without() {
        for line in [
            "room-temperature 21",
            "2xx 5",
            "<html> 3",
            "größe 1",
            "up{a-b=\"c\"} 1",
            "up{a:b=\"c\"} 1",
            "up{=\"c\"} 1",
        ] {
            let decoded = read(line);
            assert_eq!((decoded.batch.series.len(), decoded.rejected.samples), (0, 1), "{line}");
        }
        let reason = &read("room-temperature 21").rejected.reasons[0];
        assert!(reason.contains(r#"as {"room-temperature"}"#), "{reason}");
        check("job:up:sum 1", &[("__name__", "job:up:sum")], 7, 1.0);
        check(
            r#"{"room-temperature", "a-b"="c"} 21"#,
            &[("__name__", "room-temperature"), ("a-b", "c")],
            7,
            21.0,
        );
    }

    #[test]
    fn lost_line_ends_are_noticed() {
        let lines =
            ["# HELP oven_celsius How hot it is.", "# TYPE oven_celsius gauge", "oven_celsius 210", "pans 5"];
        for kept in [&lines[..], &lines[2..], &lines[..1], &lines[1..3]] {
            let decoded = read(&kept.concat());
            assert!(decoded.batch.series.is_empty() && decoded.batch.metadata.is_empty(), "{decoded:?}");
            assert!(decoded.rejected.samples > 0, "{kept:?}");
        }
        assert!(read(&lines.concat()).rejected.reasons[0].contains("--data-binary"));
        // A carriage return separates lines if there is no newline, and is whitespace otherwise.
        for end in ["\r", "\r\n", "\n"] {
            let decoded = read(&lines.join(end));
            assert_eq!((decoded.batch.series.len(), decoded.rejected.samples), (2, 0), "{end:?}");
            assert_eq!(decoded.batch.metadata[0].1.help, "How hot it is.");
        }
        assert_eq!(read("# EOF").rejected, super::super::Rejected::default());
    }

    #[test]
    fn texts_are_read_as_editors_save_them() {
        let text = "\u{feff}oven{room=\"küche\"}\u{a0}210\r\n\u{feff}pans 5\u{202f}\r\n";
        let little: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let read = |bytes: &[u8]| decode(bytes, &Options::default(), &mut Allowance::new(1 << 20));
        for bytes in [text.as_bytes(), &little, &big] {
            let decoded = read(bytes).unwrap();
            assert_eq!((decoded.batch.series.len(), decoded.rejected.samples), (2, 0), "{decoded:?}");
            assert_eq!(decoded.batch.series[0].labels.get("room"), Some("küche"));
        }
        // UTF-16 without a byte order mark, truncated UTF-16 and UTF-32 are rejected.
        let four: Vec<u8> = text.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect();
        for bytes in [&little[2..], &big[2..], &little[..9], &four] {
            assert!(read(bytes).is_err_and(|error| error.to_string().contains("UTF-8")));
        }
    }

    #[test]
    fn a_lone_surrogate_in_utf16_is_replaced() {
        let units = "\u{feff}up{note=\"".encode_utf16().chain([0xd83d]).chain("\"} 1\n".encode_utf16());
        let bytes: Vec<u8> = units.flat_map(u16::to_le_bytes).collect();
        let decoded = decode(&bytes, &Options::default(), &mut Allowance::new(1 << 20)).unwrap();
        assert_eq!(decoded.batch.series[0].labels.get("note"), Some("\u{fffd}"));
    }

    #[test]
    fn extra_labels_and_long_label_lists_are_charged() {
        let is_too_large = |text: String, options: &Options| {
            matches!(decode(text.as_bytes(), options, &mut Allowance::new(1 << 20)), Err(Error::TooLarge(_)))
        };
        let extra = vec![("a".to_owned(), "x".repeat(10_000))];
        assert!(is_too_large("up 1\n".repeat(200), &Options { extra, ..Options::default() }));
        assert!(is_too_large(format!("up{{{}}} 1\n", "a=\"\",".repeat(20_000)), &Options::default()));
    }

    #[test]
    fn curled_quotes_are_named() {
        for line in ["up{a=“b”} 1", "up{a=\"b”} 1", "up{“a”=\"b\"} 1", "up{a=„b“} 1"] {
            let reason = &read(line).rejected.reasons[0];
            assert!(reason.contains("curled"), "{line}: {reason}");
        }
        check("up{a=\"“b”\"} 1", &[("__name__", "up"), ("a", "“b”")], 7, 1.0);
    }

    #[test]
    fn a_broken_exemplar_does_not_take_its_sample_along() {
        let decoded =
            read("a_total 3 # {trace_id=\"ab\" 0.5\na_total{x=\"y\"} 4 # {trace_id=\"ab\"} much\n# EOF\n");
        assert_eq!(
            (decoded.batch.series.len(), decoded.rejected.samples, decoded.rejected.exemplars),
            (2, 0, 2)
        );
        assert!(decoded.rejected.reasons[0].starts_with("line 1: exemplar: "), "{:?}", decoded.rejected);
    }

    #[test]
    fn extra_labels_win() {
        let options = Options { extra: vec![("job".into(), "mine".into())], ..Options::default() };
        let decoded = decode(b"up{job=\"theirs\"} 1", &options, &mut Allowance::new(1000)).unwrap();
        assert_eq!(decoded.batch.series[0].labels.get("job"), Some("mine"));
    }
}
