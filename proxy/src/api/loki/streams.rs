//! Groups log lines into the streams of a Loki response.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tricord_fragment::log::{LineLabels, LogLines};

/// Lines that have the same labels in the response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ResponseStream {
    /// The labels, sorted by name.
    pub(super) labels: Vec<(String, String)>,
    /// The lines, in the order of the query.
    pub(super) lines: Vec<StreamLine>,
}

/// A line of a [`ResponseStream`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StreamLine {
    /// The timestamp.
    pub(super) time_ns: i64,
    /// The log line.
    pub(super) text: String,
    /// The line's structured metadata and parsed labels, if they are reported separately from the stream
    /// labels.
    pub(super) line_labels: Option<Arc<LineLabels>>,
}

/// Groups lines into streams, sorted by labels. With `categorize`, groups by the stream labels and keeps the
/// other labels with each line. Otherwise, groups by all labels.
#[must_use]
pub(super) fn group_by_stream(lines: LogLines, categorize: bool) -> Vec<ResponseStream> {
    let mut stream_indexes: HashMap<Vec<(String, String)>, usize> = HashMap::new();
    let mut streams: Vec<ResponseStream> = Vec::new();
    // For each label set in `lines`: the index of its response stream and its per-line labels, computed on
    // first use.
    let mut resolved_label_sets: Vec<Option<(usize, Option<Arc<LineLabels>>)>> =
        vec![None; lines.labels.len()];
    let mut labels: Vec<LineLabels> = lines.labels;
    for line in lines.lines {
        let labels_index = line.labels_index as usize;
        let Some(set) = resolved_label_sets.get_mut(labels_index) else { continue };
        let (stream, line_labels) = set.get_or_insert_with(|| {
            let mut set = std::mem::take(&mut labels[labels_index]);
            let (key, line_labels) = if categorize {
                (std::mem::take(&mut set.stream), Some(Arc::new(set)))
            } else {
                (merged_labels(set), None)
            };
            let stream_index = *stream_indexes.entry(key).or_insert_with_key(|key| {
                streams.push(ResponseStream { labels: key.clone(), lines: vec![] });
                streams.len() - 1
            });
            (stream_index, line_labels)
        });
        streams[*stream].lines.push(StreamLine {
            time_ns: line.time_ns,
            text: line.text,
            line_labels: line_labels.clone(),
        });
    }
    streams.sort_by(|a, b| a.labels.cmp(&b.labels));
    streams
}

/// Returns all labels of a line. Parsed labels override structured metadata, which overrides stream labels.
fn merged_labels(set: LineLabels) -> Vec<(String, String)> {
    let all = set.stream.into_iter().chain(set.metadata).chain(set.parsed);
    all.collect::<BTreeMap<_, _>>().into_iter().collect()
}

#[cfg(test)]
mod tests {
    use tricord_fragment::log::LogLine;

    use super::*;

    fn labels(stream: &[(&str, &str)], metadata: &[(&str, &str)], parsed: &[(&str, &str)]) -> LineLabels {
        let to_owned =
            |pairs: &[(&str, &str)]| pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        LineLabels { stream: to_owned(stream), metadata: to_owned(metadata), parsed: to_owned(parsed) }
    }

    fn line(time_ns: i64, stream: u64, labels: u32, text: &str) -> LogLine {
        LogLine { time_ns, stream, ordinal: 0, labels_index: labels, text: text.to_owned() }
    }

    #[test]
    fn groups_by_all_labels_or_only_stream_labels() {
        let result = LogLines {
            labels: vec![
                labels(&[("app", "x")], &[("level", "info")], &[]),
                labels(&[("app", "x")], &[], &[("level", "info")]),
                labels(&[("app", "x")], &[("level", "warn")], &[("code", "5")]),
            ],
            lines: vec![line(1, 1, 2, "a"), line(2, 1, 0, "b"), line(3, 1, 1, "c")],
        };
        let merged = group_by_stream(result.clone(), false);
        let sizes: Vec<_> = merged.iter().map(|stream| (stream.labels.len(), stream.lines.len())).collect();
        assert_eq!(
            sizes,
            [(3, 1), (2, 2)],
            "equal label sets form one stream, whether the labels are metadata or parsed"
        );
        assert!(merged.iter().flat_map(|stream| &stream.lines).all(|line| line.line_labels.is_none()));
        let categorized = group_by_stream(result, true);
        assert_eq!((categorized.len(), categorized[0].labels.len(), categorized[0].lines.len()), (1, 1, 3));
        let line_labels = categorized[0].lines[0].line_labels.as_deref().unwrap();
        assert_eq!((line_labels.metadata[0].1.as_str(), line_labels.parsed[0].0.as_str()), ("warn", "code"));
    }
}
