//! Groups log lines into the streams of a Loki response.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use tricord_fragment::log::{LineLabels, LogLines};

/// Lines that have the same labels in the response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Stream {
    /// The labels, sorted by name.
    pub(super) labels: Vec<(String, String)>,
    /// The lines, in the order of the query.
    pub(super) lines: Vec<StreamLine>,
}

/// A line of a [`Stream`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StreamLine {
    /// The timestamp.
    pub(super) time_ns: i64,
    /// The log line.
    pub(super) text: String,
    /// The line's structured metadata and parsed labels, if they are reported separately from the stream
    /// labels.
    pub(super) own: Option<Arc<LineLabels>>,
}

/// Groups lines into streams, sorted by labels. With `categorize`, groups by the stream labels and keeps the
/// other labels with each line. Otherwise, groups by all labels.
#[must_use]
pub(super) fn by_stream(lines: LogLines, categorize: bool) -> Vec<Stream> {
    let mut places: HashMap<Vec<(String, String)>, usize> = HashMap::new();
    let mut streams: Vec<Stream> = Vec::new();
    let mut sets: Vec<Option<(usize, Option<Arc<LineLabels>>)>> = vec![None; lines.labels.len()];
    let mut labels: Vec<LineLabels> = lines.labels;
    for line in lines.lines {
        let at = line.labels as usize;
        let Some(set) = sets.get_mut(at) else { continue };
        let (stream, own) = set.get_or_insert_with(|| {
            let mut set = std::mem::take(&mut labels[at]);
            let (key, own) = match categorize {
                true => (std::mem::take(&mut set.stream), Some(Arc::new(set))),
                false => (merged_labels(set), None),
            };
            let place = *places.entry(key).or_insert_with_key(|key| {
                streams.push(Stream { labels: key.clone(), lines: vec![] });
                streams.len() - 1
            });
            (place, own)
        });
        streams[*stream].lines.push(StreamLine { time_ns: line.time_ns, text: line.text, own: own.clone() });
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
        let own =
            |pairs: &[(&str, &str)]| pairs.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        LineLabels { stream: own(stream), metadata: own(metadata), parsed: own(parsed) }
    }

    fn line(time_ns: i64, stream: u64, labels: u32, text: &str) -> LogLine {
        LogLine { time_ns, stream, nth: 0, labels, text: text.to_owned() }
    }

    #[test]
    fn lines_are_grouped_by_all_labels_or_by_those_of_the_stream() {
        let found = LogLines {
            labels: vec![
                labels(&[("app", "x")], &[("level", "info")], &[]),
                labels(&[("app", "x")], &[], &[("level", "info")]),
                labels(&[("app", "x")], &[("level", "warn")], &[("code", "5")]),
            ],
            lines: vec![line(1, 1, 2, "a"), line(2, 1, 0, "b"), line(3, 1, 1, "c")],
        };
        let merged = by_stream(found.clone(), false);
        let shown: Vec<_> = merged.iter().map(|stream| (stream.labels.len(), stream.lines.len())).collect();
        assert_eq!(shown, [(3, 1), (2, 2)], "equal labels are one stream wherever they come from");
        assert!(merged.iter().flat_map(|stream| &stream.lines).all(|line| line.own.is_none()));
        let apart = by_stream(found, true);
        assert_eq!((apart.len(), apart[0].labels.len(), apart[0].lines.len()), (1, 1, 3));
        let own = apart[0].lines[0].own.as_deref().unwrap();
        assert_eq!((own.metadata[0].1.as_str(), own.parsed[0].0.as_str()), ("warn", "code"));
    }
}
