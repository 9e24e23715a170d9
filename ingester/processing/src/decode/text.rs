//! Decodes the Prometheus text format 0.0.4 and OpenMetrics 1.0. Invalid lines are counted as rejected; the
//! others are kept.

pub(super) mod cursor;
pub(super) mod file_encoding;
pub(super) mod line;

use cursor::{LineCursor, parse_value};
use foldhash::HashMap;
use line::{MetadataComment, family_name, parse_exemplar, parse_timestamp};
use tricord_model::{MetricMetadata, Sample, SeriesBatch};

use super::labels::{build_series_labels, override_labels, truncate_for_message};
use super::{DecodeBudget, DecodedRequest};
use crate::error::Error;

/// Options for decoding a text exposition.
#[derive(Debug, Clone, Default)]
pub struct TextOptions {
    /// Timestamp for samples that have none, in milliseconds since the Unix epoch.
    pub now_ms: i64,
    /// Whether the input is OpenMetrics, whose timestamps are in seconds. Input that ends in `# EOF` is
    /// always treated as OpenMetrics.
    pub openmetrics: bool,
    /// Labels to set on every series. They override labels of the same name.
    pub extra_labels: Vec<(String, String)>,
}

/// Rejection reason for input whose newlines appear to have been stripped.
const SINGLE_LINE_HINT: &str = "body is a single line, so its newlines may have been stripped; with curl, use --data-binary \
     instead of -d";

/// Decodes a text exposition. Invalid lines are counted in `rejected`.
///
/// # Errors
/// [`Error::Invalid`] if the character encoding is unsupported, [`Error::TooLarge`] if the budget is
/// exhausted.
pub fn decode(
    bytes: &[u8],
    options: &TextOptions,
    budget: &mut DecodeBudget,
) -> Result<DecodedRequest, Error> {
    let text = file_encoding::to_utf8(bytes, budget)?;
    let bytes = text.as_ref();
    let openmetrics = options.openmetrics || bytes.trim_ascii_end().ends_with(b"# EOF");
    let mut parser = TextParser {
        options,
        openmetrics,
        families: Vec::new(),
        series_by_text: HashMap::default(),
        decoded: DecodedRequest::default(),
    };

    // Some editors end lines with only a carriage return.
    let separator = if bytes.contains(&b'\n') { b'\n' } else { b'\r' };
    for (index, line) in bytes.split(|byte| *byte == separator).enumerate() {
        tricord_runtime::fair_scheduler::maybe_yield();
        budget.charge(line.len())?;
        let parsed = match std::str::from_utf8(line) {
            Ok(text) => parser.parse_line(file_encoding::trim_line(text), budget)?,
            Err(_) => Err("not valid UTF-8".to_owned()),
        };

        let rejected = &mut parser.decoded.rejected;
        match parsed {
            Ok(None) => {}
            // The sample is kept without its exemplar.
            Ok(Some(reason)) => {
                rejected.exemplars += 1;
                rejected.add_reason(format!("line {}: exemplar: {reason}", index + 1));
            }
            Err(reason) => {
                rejected.samples += 1;
                rejected.add_reason(format!("line {}: {reason}", index + 1));
            }
        }
    }

    let TextParser { mut families, mut decoded, .. } = parser;
    if !bytes.contains(&separator) && looks_like_joined_lines(bytes, &decoded) {
        // Discard the metadata, because a `# HELP` comment would include the text of all the lines that were
        // joined to it.
        families.clear();
        decoded.rejected.samples = decoded.rejected.samples.max(1);
        decoded.rejected.add_reason(SINGLE_LINE_HINT);
    }

    decoded.batch.metadata =
        families.into_iter().map(|(name, data)| (family_name(name, &data, openmetrics), data)).collect();
    Ok(decoded)
}

/// Returns whether input without newlines is probably several lines joined together. That is assumed if the
/// input is a single comment, or an invalid sample with more than three words.
fn looks_like_joined_lines(bytes: &[u8], decoded: &DecodedRequest) -> bool {
    let line = bytes.trim_ascii();
    let is_comment = line.starts_with(b"#") && !line.starts_with(b"# EOF");
    let words = line.split(u8::is_ascii_whitespace).count();
    is_comment || decoded.rejected.samples > 0 && words > 3
}

struct TextParser<'a> {
    options: &'a TextOptions,
    openmetrics: bool,
    /// Metadata in input order. The lines of a metric family are expected to be adjacent.
    families: Vec<(String, MetricMetadata)>,
    /// The index in `decoded` of each series, by the text of its name and labels. An import of history repeats
    /// a series on many lines, and its labels are parsed, routed and written only once.
    series_by_text: HashMap<&'a str, usize>,
    decoded: DecodedRequest,
}

impl<'a> TextParser<'a> {
    /// Parses a line. Returns `Ok(Err(reason))` if the line is rejected, and `Ok(Ok(Some(reason)))` if only
    /// its exemplar is.
    fn parse_line(
        &mut self,
        line: &'a str,
        budget: &mut DecodeBudget,
    ) -> Result<Result<Option<String>, String>, Error> {
        if let Some(comment) = line.strip_prefix('#') {
            self.parse_comment(comment, budget)?;
            return Ok(Ok(None));
        }
        if line.is_empty() {
            return Ok(Ok(None));
        }

        budget.charge(size_of::<SeriesBatch>() + size_of::<Sample>() + 64)?;
        // Every series gets its own copy of the extra labels.
        budget
            .charge(self.options.extra_labels.iter().map(|(name, value)| name.len() + value.len()).sum())?;
        budget.charge_items(line.len(), || line.matches('=').count())?;

        Ok(self.parse_sample(line))
    }

    fn parse_comment(&mut self, comment: &str, budget: &mut DecodeBudget) -> Result<(), Error> {
        let Some(comment) = MetadataComment::parse(comment) else { return Ok(()) };
        let family: &str = &comment.family;
        if self.families.last().is_none_or(|(last, _)| last != family) {
            budget.charge(size_of::<(String, MetricMetadata)>() + family.len())?;
            self.families.push((family.to_owned(), MetricMetadata::default()));
        }
        if let Some((_, metadata)) = self.families.last_mut() {
            comment.apply_to(metadata);
        }
        Ok(())
    }

    /// Adds the sample of a line. If the exemplar is invalid, adds the sample without it and returns the reason.
    fn parse_sample(&mut self, line: &'a str) -> Result<Option<String>, String> {
        let (series_text, rest) = split_after_labels(line);
        let known_index = self.series_by_text.get(series_text).copied();
        let mut cursor = LineCursor::new(if known_index.is_some() { rest } else { line });
        let labels = if known_index.is_some() { Vec::new() } else { cursor.read_series()? };
        let is_split_correct = cursor.rest().len() == rest.len();

        let value = parse_value(cursor.read_word("a value")?)?;
        let mut t_ms = self.options.now_ms;
        if !cursor.rest().is_empty() && !cursor.rest().starts_with('#') {
            t_ms = parse_timestamp(cursor.read_word("a timestamp")?, self.openmetrics)?;
        }

        let trailing = cursor.rest();
        let exemplar = trailing.strip_prefix('#').map(str::trim_start).filter(|text| text.starts_with('{'));
        if exemplar.is_none() && !trailing.is_empty() {
            return Err(format!("unexpected {:?} after the sample", truncate_for_message(trailing)));
        }
        let (exemplar, exemplar_error) = match exemplar.map(|text| parse_exemplar(text, t_ms)) {
            Some(Ok(exemplar)) => (Some(exemplar), None),
            Some(Err(reason)) => (None, Some(reason)),
            None => (None, None),
        };

        let sample = Sample::float(t_ms, value);
        let all_series = &mut self.decoded.batch.series;
        let labels = match known_index.and_then(|index| all_series.get_mut(index)) {
            Some(series) if series.samples.last().is_some_and(|last| last.t_ms < t_ms) => {
                series.samples.push(sample);
                series.exemplars.extend(exemplar);
                return Ok(exemplar_error);
            }
            Some(series) => series.labels.clone(),
            None => {
                let mut pairs: Vec<(&str, &str)> =
                    labels.iter().map(|(name, value)| (&**name, &**value)).collect();
                override_labels(&mut pairs, &self.options.extra_labels);
                build_series_labels(&mut pairs)?
            }
        };

        if is_split_correct {
            self.series_by_text.insert(series_text, all_series.len());
        }
        let exemplars = exemplar.into_iter().collect();
        all_series.push(SeriesBatch { labels, samples: vec![sample], exemplars, delta: false });
        Ok(exemplar_error)
    }
}

/// Splits a line after the first closing brace that precedes a space, which usually ends the labels. Without
/// such a brace, the first half is empty.
fn split_after_labels(line: &str) -> (&str, &str) {
    let mut ends = line.match_indices('}').map(|(index, _)| index + 1);
    let end = ends.find(|end| line[*end..].starts_with(' ')).unwrap_or(0);
    (&line[..end], line[end..].trim_start())
}

#[cfg(test)]
mod tests {
    use tricord_model::{Exemplar, Labels, MetricKind, SampleValue};

    use super::*;

    fn decode_text(text: &str) -> DecodedRequest {
        let options = TextOptions { now_ms: 7, ..TextOptions::default() };
        decode(text.as_bytes(), &options, &mut DecodeBudget::new(1 << 20)).unwrap()
    }

    #[track_caller]
    fn check(line: &str, pairs: &[(&str, &str)], t_ms: i64, value: f64) {
        let decoded = decode_text(line);
        assert_eq!(decoded.rejected, super::super::Rejections::default());
        let series = &decoded.batch.series[0];
        assert_eq!(series.labels, Labels::from_pairs(pairs.iter().copied()));
        let SampleValue::Float(actual) = series.samples[0].value else { panic!("expected a float") };
        assert_eq!((series.samples[0].t_ms, actual.to_bits()), (t_ms, value.to_bits()));
    }

    #[test]
    fn parses_all_sample_forms() {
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
    fn groups_the_ascending_samples_of_a_series() {
        let text = r#"a{x="1"} 0 1
            a{x="} 2"} 0 2
            a{x="1"} 0 3
            a{x="} 4"} 0 4
            a{x="1"} 0 3
            a{x="1"} invalid
            a{x="1"} 0 5"#;
        let decoded = decode_text(text);

        let times = |series: &SeriesBatch| series.samples.iter().map(|sample| sample.t_ms).collect();
        let series: Vec<(&str, Vec<i64>)> = decoded
            .batch
            .series
            .iter()
            .map(|series| (series.labels.get("x").unwrap(), times(series)))
            .collect();
        assert_eq!(series, [("1", vec![1, 3]), ("} 2", vec![2]), ("} 4", vec![4]), ("1", vec![3, 5])]);
        assert_eq!(decoded.rejected.samples, 1);
    }

    #[test]
    fn reports_invalid_lines_and_keeps_valid_ones() {
        let decoded = decode_text(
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
    fn parses_metadata_and_exemplars() {
        let text = "# HELP a counts \\\\ things\n# TYPE a counter\n# UNIT a seconds\n# just words\n\
                    a_total{x=\"y\"} 3 # {trace_id=\"ab\"} 0.5 12.5\n# TYPE b histogram\n# EOF";
        let decoded = decode_text(text);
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
    fn rejects_unquoted_names_that_need_quotes() {
        for line in [
            "room-temperature 21",
            "2xx 5",
            "<html> 3",
            "größe 1",
            "up{a-b=\"c\"} 1",
            "up{a:b=\"c\"} 1",
            "up{=\"c\"} 1",
        ] {
            let decoded = decode_text(line);
            assert_eq!((decoded.batch.series.len(), decoded.rejected.samples), (0, 1), "{line}");
        }
        let reason = &decode_text("room-temperature 21").rejected.reasons[0];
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
    fn detects_stripped_newlines() {
        let lines =
            ["# HELP oven_celsius How hot it is.", "# TYPE oven_celsius gauge", "oven_celsius 210", "pans 5"];
        for subset in [&lines[..], &lines[2..], &lines[..1], &lines[1..3]] {
            let decoded = decode_text(&subset.concat());
            assert!(decoded.batch.series.is_empty() && decoded.batch.metadata.is_empty(), "{decoded:?}");
            assert!(decoded.rejected.samples > 0, "{subset:?}");
        }
        assert!(decode_text(&lines.concat()).rejected.reasons[0].contains("--data-binary"));
        // A carriage return separates lines if there is no newline, and is whitespace otherwise.
        for separator in ["\r", "\r\n", "\n"] {
            let decoded = decode_text(&lines.join(separator));
            assert_eq!((decoded.batch.series.len(), decoded.rejected.samples), (2, 0), "{separator:?}");
            assert_eq!(decoded.batch.metadata[0].1.help, "How hot it is.");
        }
        assert_eq!(decode_text("# EOF").rejected, super::super::Rejections::default());
    }

    #[test]
    fn accepts_byte_order_marks_and_utf16() {
        let text = "\u{feff}oven{room=\"küche\"}\u{a0}210\r\n\u{feff}pans 5\u{202f}\r\n";
        let utf16_le: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let utf16_be: Vec<u8> = text.encode_utf16().flat_map(u16::to_be_bytes).collect();
        let decode_bytes =
            |bytes: &[u8]| decode(bytes, &TextOptions::default(), &mut DecodeBudget::new(1 << 20));
        for bytes in [text.as_bytes(), &utf16_le, &utf16_be] {
            let decoded = decode_bytes(bytes).unwrap();
            assert_eq!((decoded.batch.series.len(), decoded.rejected.samples), (2, 0), "{decoded:?}");
            assert_eq!(decoded.batch.series[0].labels.get("room"), Some("küche"));
        }
        // UTF-16 without a byte order mark and UTF-32 are rejected.
        let utf32_le: Vec<u8> = text.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect();
        for bytes in [&utf16_le[2..], &utf16_be[2..], &utf32_le] {
            assert!(decode_bytes(bytes).is_err_and(|error| error.to_string().contains("UTF-8")));
        }
        // A value that ends in half a character is not stored as 21.
        let truncated: Vec<u8> =
            "\u{feff}pans 5\noven 210".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let decoded = decode_bytes(&truncated[..truncated.len() - 1]).unwrap();
        assert_eq!((decoded.batch.series.len(), decoded.rejected.samples), (1, 1));
    }

    #[test]
    fn replaces_lone_utf16_surrogate() {
        let units = "\u{feff}up{note=\"".encode_utf16().chain([0xd83d]).chain("\"} 1\n".encode_utf16());
        let bytes: Vec<u8> = units.flat_map(u16::to_le_bytes).collect();
        let decoded = decode(&bytes, &TextOptions::default(), &mut DecodeBudget::new(1 << 20)).unwrap();
        assert_eq!(decoded.batch.series[0].labels.get("note"), Some("\u{fffd}"));
    }

    #[test]
    fn extra_labels_and_long_label_lists_are_charged() {
        let is_too_large = |text: String, options: &TextOptions| {
            matches!(
                decode(text.as_bytes(), options, &mut DecodeBudget::new(1 << 20)),
                Err(Error::TooLarge(_))
            )
        };
        let extra_labels = vec![("a".to_owned(), "x".repeat(10_000))];
        assert!(is_too_large("up 1\n".repeat(200), &TextOptions { extra_labels, ..TextOptions::default() }));
        assert!(is_too_large(format!("up{{{}}} 1\n", "a=\"\",".repeat(20_000)), &TextOptions::default()));
    }

    #[test]
    fn reports_curly_quotes() {
        for line in ["up{a=“b”} 1", "up{a=\"b”} 1", "up{“a”=\"b\"} 1", "up{a=„b“} 1"] {
            let reason = &decode_text(line).rejected.reasons[0];
            assert!(reason.contains("curly"), "{line}: {reason}");
        }
        check("up{a=\"“b”\"} 1", &[("__name__", "up"), ("a", "“b”")], 7, 1.0);
    }

    #[test]
    fn invalid_exemplar_keeps_its_sample() {
        let decoded = decode_text(
            "a_total 3 # {trace_id=\"ab\" 0.5\na_total{x=\"y\"} 4 # {trace_id=\"ab\"} much\n# EOF\n",
        );
        assert_eq!(
            (decoded.batch.series.len(), decoded.rejected.samples, decoded.rejected.exemplars),
            (2, 0, 2)
        );
        assert!(decoded.rejected.reasons[0].starts_with("line 1: exemplar: "), "{:?}", decoded.rejected);
    }

    #[test]
    fn extra_labels_override_parsed_labels() {
        let options =
            TextOptions { extra_labels: vec![("job".into(), "mine".into())], ..TextOptions::default() };
        let decoded = decode(b"up{job=\"theirs\"} 1", &options, &mut DecodeBudget::new(1000)).unwrap();
        assert_eq!(decoded.batch.series[0].labels.get("job"), Some("mine"));
    }
}
