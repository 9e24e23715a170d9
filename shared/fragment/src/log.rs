//! Fragments and results for log queries: lines, metric series and streams.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{Labels, Matcher, Seq, ShardId, allocation};

/// A query for log lines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLinesQuery {
    /// The stream selector and pipeline, as LogQL.
    pub query: String,
    /// Start of the time range in nanoseconds, inclusive.
    pub start_ns: i64,
    /// End of the time range in nanoseconds, exclusive.
    pub end_ns: i64,
    /// Maximum number of lines.
    pub limit: u32,
    /// Whether to return the oldest lines first.
    pub forward: bool,
    /// If set, returns only the lines after this cursor in query order, and fills in [`LogLine::ordinal`].
    #[serde(rename = "from")]
    pub cursor: Option<LogCursor>,
    /// If set, returns only the lines that certain WAL entries have added. The query must be forward.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub arrived: Option<Box<ArrivalFilter>>,
}

impl LogLinesQuery {
    /// Returns the maximum number of lines in the result.
    #[must_use]
    pub fn max_lines(&self) -> usize {
        self.arrived.as_ref().map_or(self.limit, |filter| filter.limit) as usize
    }
}

/// Selects log lines by their arrival. The partial is marked as truncated if the WAL no longer has all entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArrivalFilter {
    /// For each shard, the entries after the first position, up to and including the second, which must be committed.
    pub entries: BTreeMap<ShardId, (Seq, Seq)>,
    /// Replaces [`LogLinesQuery::limit`]. Set that to 0, so that a data node that ignores this filter returns no lines.
    pub limit: u32,
}

/// A position between two lines of a query result. It is the same on every replica, whether the lines are in
/// memory or on disk. Cursors sort in the order of a forward query.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogCursor {
    /// Timestamp in nanoseconds.
    pub time_ns: i64,
    /// The stream key, as in [`LogLine::stream`].
    pub stream: u64,
    /// Number of matching lines with this stream and timestamp that arrived before the position.
    #[serde(rename = "before")]
    pub preceding_lines: u64,
}

/// A query for the series of one LogQL range aggregation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSeriesQuery {
    /// The aggregation, as LogQL.
    pub query: String,
    /// First evaluation timestamp, in nanoseconds.
    pub start_ns: i64,
    /// Last evaluation timestamp, in nanoseconds.
    pub end_ns: i64,
    /// Interval between evaluation timestamps, in nanoseconds.
    pub step_ns: i64,
    /// Grouping of the enclosing aggregation, if it can be applied on the data node, as
    /// `(is_without, label_names)`.
    pub groups: Option<(bool, Vec<String>)>,
    /// Whether to group streams by their set of label names, ignoring the values.
    #[serde(rename = "by_names")]
    pub label_names_only: bool,
}

/// The information that a stream lookup returns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StreamDetail {
    /// The line and byte counts of each stream. Returns `LogStreams`.
    #[default]
    Counts,
    /// Line and byte counts, summed by these labels. Returns `LogStreams`.
    Sums(Vec<String>),
    /// Total counts over all streams. Returns `LogTotals`.
    Totals,
    /// The label set of each stream. Returns `Series`.
    Labels,
    /// The streams' label names. Returns `Names`.
    Names,
    /// The values of one label. Returns `Names`.
    Values(String),
}

/// A query for the log streams that have lines in a time range.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LogStreamsQuery {
    /// A stream is selected if it satisfies all matchers of at least one selector. An empty list selects
    /// every stream.
    pub matchers: Vec<Vec<Matcher>>,
    /// Start of the time range in nanoseconds, inclusive.
    pub start_ns: i64,
    /// End of the time range in nanoseconds, exclusive.
    pub end_ns: i64,
    /// The information to return.
    pub detail: StreamDetail,
}

/// The line and byte counts of one stream in a time range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogStreamSummary {
    /// The stream's labels.
    pub labels: Labels,
    /// Number of lines.
    pub lines: u64,
    /// Total size of the lines and their metadata.
    pub bytes: u64,
}

/// The total counts of several streams in a time range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogTotals {
    /// Hashes of the streams' labels, so that a stream that is spread over several shards is counted once.
    pub streams: BTreeSet<u64>,
    /// Number of lines.
    pub lines: u64,
    /// Total size of the lines and their metadata.
    pub bytes: u64,
}

impl LogTotals {
    /// Adds the totals of other shards.
    pub fn add(&mut self, other: &Self) {
        self.streams.extend(&other.streams);
        self.lines += other.lines;
        self.bytes += other.bytes;
    }
}

/// The lines that a query matched, in query order: by timestamp, then stream, then arrival.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogLines {
    /// The distinct label sets, which lines refer to by index.
    pub labels: Vec<LineLabels>,
    /// The lines.
    pub lines: Vec<LogLine>,
}

/// The labels of a log line, split by origin. Each list is sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LineLabels {
    /// Stream labels.
    pub stream: Vec<(String, String)>,
    /// Structured metadata.
    pub metadata: Vec<(String, String)>,
    /// Labels extracted by the pipeline.
    pub parsed: Vec<(String, String)>,
}

impl LineLabels {
    /// Returns the value of a label. Structured metadata takes precedence over stream labels, and both over
    /// parsed labels.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        let mut pairs = self.metadata.iter().chain(&self.stream).chain(&self.parsed);
        pairs.find(|(label, _)| label == name).map(|(_, value)| value.as_str())
    }
}

/// A log line in a query result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogLine {
    /// Timestamp in nanoseconds.
    pub time_ns: i64,
    /// The stream key, which orders lines with equal timestamps: a hash of the stream's labels, with the
    /// shard in the low 16 bits.
    pub stream: u64,
    /// Number of matching lines with the same stream and timestamp that arrived earlier. Always 0 if the
    /// query has no cursor.
    pub ordinal: u64,
    /// Index of the line's labels in [`LogLines::labels`].
    pub labels_index: u32,
    /// The content of the line.
    pub text: String,
}

impl LogStreamSummary {
    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        self.labels.encode(out);
        out.u64(self.lines);
        out.u64(self.bytes);
    }

    pub(crate) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        Ok(Self { labels: Labels::decode(input)?, lines: input.u64()?, bytes: input.u64()? })
    }
}

impl LogLines {
    /// Appends the lines of `other` and adjusts their label indexes.
    pub fn append(&mut self, other: Self) {
        if self.lines.is_empty() {
            *self = other;
            return;
        }
        let label_offset = self.labels.len() as u32;
        self.labels.extend(other.labels);
        self.lines.extend(other.lines.into_iter().map(|mut line| {
            line.labels_index += label_offset;
            line
        }));
    }

    /// Sorts lines from several shards and keeps the first `limit`. The order is by timestamp, then stream
    /// and shard, then arrival, and is reversed unless `forward` is set.
    pub fn sort_and_truncate(&mut self, limit: usize, forward: bool) {
        // A stable sort is fast on presorted runs, and preserves each shard's order of lines with the same
        // stream and timestamp.
        if forward {
            self.lines.sort_by_key(|line| (line.time_ns, line.stream))
        } else {
            self.lines.sort_by_key(|line| std::cmp::Reverse((line.time_ns, line.stream)))
        }

        if self.lines.len() > limit {
            self.lines.truncate(limit);
            self.remove_unused_labels();
        }
    }

    /// Removes the label sets that no line refers to. After a parser, every line may have its own set.
    pub fn remove_unused_labels(&mut self) {
        let mut old_labels = std::mem::take(&mut self.labels);
        let mut new_indexes: Vec<Option<u32>> = vec![None; old_labels.len()];

        for line in &mut self.lines {
            let old_index = line.labels_index as usize;
            let Some(new_index) = new_indexes.get_mut(old_index) else { continue };
            line.labels_index = *new_index.get_or_insert_with(|| {
                self.labels.push(std::mem::take(&mut old_labels[old_index]));
                self.labels.len() as u32 - 1
            });
        }
    }

    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        out.u64(self.labels.len() as u64);
        for set in &self.labels {
            allocation::checkpoint();
            for pairs in [&set.stream, &set.metadata, &set.parsed] {
                out.u64(pairs.len() as u64);
                for (name, value) in pairs {
                    out.str(name);
                    out.str(value);
                }
            }
        }
        out.u64(self.lines.len() as u64);
        let mut previous_ns = 0_i64;
        for line in &self.lines {
            out.i64(line.time_ns.wrapping_sub(previous_ns));
            out.raw(&line.stream.to_le_bytes());
            out.u64(line.ordinal);
            out.u64(u64::from(line.labels_index));
            out.str(&line.text);
            previous_ns = line.time_ns;
        }
    }

    pub(crate) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let mut decoded = Self::default();
        for _ in 0..input.count(3)? {
            allocation::checkpoint();
            let (stream, metadata, parsed) =
                (decode_pairs(input)?, decode_pairs(input)?, decode_pairs(input)?);
            decoded.labels.push(LineLabels { stream, metadata, parsed });
        }
        let mut previous_ns = 0_i64;
        for _ in 0..input.count(12)? {
            let time_ns = previous_ns.wrapping_add(input.i64()?);
            let mut stream = [0; 8];
            stream.copy_from_slice(input.raw(8)?);
            let (ordinal, labels_index) = (input.u64()?, input.u32()?);
            if labels_index as usize >= decoded.labels.len() {
                return Err(CodecError::Invalid("log line refers to an unknown label set"));
            }
            let stream = u64::from_le_bytes(stream);
            decoded.lines.push(LogLine {
                time_ns,
                stream,
                ordinal,
                labels_index,
                text: input.str()?.to_owned(),
            });
            previous_ns = time_ns;
        }
        Ok(decoded)
    }
}

fn decode_pairs(input: &mut Reader<'_>) -> Result<Vec<(String, String)>, CodecError> {
    let count = input.count(2)?;
    (0..count).map(|_| Ok((input.str()?.to_owned(), input.str()?.to_owned()))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_removes_the_labels_of_dropped_lines() {
        let labels =
            |id: &str| LineLabels { parsed: vec![("id".to_owned(), id.to_owned())], ..LineLabels::default() };
        let line = |time_ns, labels_index| LogLine {
            time_ns,
            stream: 0,
            ordinal: 0,
            labels_index,
            text: String::new(),
        };
        let mut merged = LogLines {
            labels: vec![labels("a"), labels("b"), labels("c")],
            lines: vec![line(1, 0), line(2, 2), line(3, 1), line(4, 2)],
        };

        merged.sort_and_truncate(3, false);
        assert_eq!(merged.labels, [labels("c"), labels("b")]);
        assert_eq!(merged.lines, [line(4, 0), line(3, 1), line(2, 0)]);
    }
}
