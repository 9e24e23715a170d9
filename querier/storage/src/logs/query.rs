//! The parameters of a log query, and the visitor that receives its records.

use std::sync::Arc;

use tricord_logql::pipeline::RequiredColumns;
use tricord_logql::pipeline::fields::FieldQuery;
use tricord_model::logs::PATTERN_LABEL;
use tricord_model::{Labels, LogRow, Matcher, Seq, ShardId};

use crate::Error;
use crate::log_block::{FilterProbe, LineFilters};

/// The number of low bits of a record's order that hold its row index. The index of its block follows.
pub(crate) const ROW_BITS: u32 = 16;

/// The bit offset of the shard in a record's order.
pub(crate) const SHARD_SHIFT: u32 = 48;

/// The bit offset of the stream hash in the result of [`order_across_streams`].
const STREAM_SHIFT: u32 = 32;

/// A set of strings, one of which must occur in a record's line, metadata or stream labels. It is used to
/// skip blocks.
#[derive(Clone)]
pub struct RequiredStrings {
    /// The Bloom filter probe for each string.
    pub any_of: Vec<FilterProbe>,
    /// Returns whether a stream's labels contain one of the strings.
    pub is_in_labels: Arc<dyn Fn(&Labels) -> bool + Send + Sync>,
}

/// Returns whether a query selects the stream with these labels.
type StreamFilter = Arc<dyn Fn(&Labels) -> bool + Send + Sync>;

/// Selects log records and specifies which of their parts to read.
#[derive(Clone, Default)]
pub struct LogsQuery {
    /// Stream selectors. A stream is selected if it satisfies all matchers of any selector. An empty list
    /// selects every stream.
    pub matchers: Vec<Vec<Matcher>>,
    /// A condition that a stream must satisfy in addition to `matchers`.
    pub stream_filter: Option<StreamFilter>,
    /// The inclusive start of the time range, in nanoseconds.
    pub start_ns: i64,
    /// The exclusive end of the time range, in nanoseconds.
    pub end_ns: i64,
    /// Conditions that every matching record satisfies. Blocks whose Bloom filter rules out any of them are
    /// skipped.
    pub required_strings: Vec<RequiredStrings>,
    /// The filters that a line must pass.
    pub line_filters: LineFilters,
    /// The parser and the label filters that the scan evaluates on token columns, as far as it can.
    pub fields: Option<Arc<FieldQuery>>,
    /// Whether records with the same metadata in the same minute are interchangeable, so that per-minute
    /// counts can be used. A minute includes its end and excludes its start. If set, the query must not read
    /// lines, and `start_ns` and `end_ns` must each be one nanosecond after the end of a minute.
    pub by_minute: bool,
    /// Whether to scan from oldest to newest.
    pub forward: bool,
    /// The parts of each record that the query uses. Other parts are skipped if that saves work, and are not
    /// passed to the visitor.
    pub reads: RequiredColumns,
}

impl LogsQuery {
    /// Returns whether the query selects a stream whose records are between `min_ns` and `max_ns`.
    pub(crate) fn selects(&self, labels: &Labels, min_ns: i64, max_ns: i64) -> bool {
        let is_match = |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default());
        self.overlaps(min_ns, max_ns)
            && (self.matchers.is_empty()
                || self.matchers.iter().any(|selector| selector.iter().all(is_match)))
            && self.stream_filter.as_ref().is_none_or(|filter| filter(labels))
    }

    /// Returns whether per-minute counts are sufficient for the query.
    pub(crate) fn uses_minute_counts(&self) -> bool {
        self.by_minute && !wants_pattern(&self.reads)
    }

    /// Returns whether the query filters by metadata in a way that Bloom filters cannot serve. The metadata
    /// names in the per-minute counts may then rule out a block.
    pub(crate) fn uses_metadata_names(&self) -> bool {
        self.required_strings.is_empty() && !self.reads.filter_labels.is_empty()
    }

    pub(crate) fn overlaps(&self, min_ns: i64, max_ns: i64) -> bool {
        min_ns < self.end_ns && max_ns >= self.start_ns
    }

    pub(crate) fn covers(&self, min_ns: i64, max_ns: i64) -> bool {
        min_ns >= self.start_ns && max_ns < self.end_ns
    }
}

/// Receives the records of a scan.
///
/// A visitor can reject a record before its line is decoded. It can also accept equivalent records as a
/// [`RecordRun`], which avoids decoding them at all. Records of a stream are equivalent if they have the same
/// run key.
pub trait LogsVisitor {
    /// Returns the inclusive time range in which the visitor still needs records. Data outside it is not
    /// read.
    fn time_range(&mut self) -> (i64, i64) {
        (i64::MIN, i64::MAX)
    }

    /// Indicates that the following records belong to this stream.
    fn start_stream(&mut self, labels: &Labels);

    /// Returns whether records of this stream are interchangeable with records of the previous stream that
    /// have the same metadata. Called only when the scan uses per-minute counts.
    fn is_equivalent_stream(&mut self, _labels: &Labels) -> bool {
        false
    }

    /// Returns whether the visitor needs the next record. Called before any other part of the record is read.
    /// `order` breaks ties between records with the same stream and timestamp: first by shard (see
    /// [`shard_from_order`](super::shard_from_order)), then by arrival.
    fn accepts(&mut self, _time_ns: i64, _order: u64) -> bool {
        true
    }

    /// Returns whether a record passes the visitor's filters on the metadata named in
    /// [`RequiredColumns::filter_labels`]. Not called if that list is empty.
    fn matches_metadata(&mut self, _metadata: &[(&str, &str)]) -> bool {
        true
    }

    /// Returns whether [`LogsVisitor::visit_run`] can accept records. If not, the scan does not compute run
    /// keys.
    fn supports_runs(&self) -> bool {
        false
    }

    /// Offers undecoded records that are equivalent to an earlier record of the current stream, which
    /// [`LogsVisitor::visit_row`] received with the same run key. Returns `true` if the visitor consumed
    /// them, and `false` if it needs the decoded record.
    fn visit_run(&mut self, _run_key: u64, _run: RecordRun) -> bool {
        false
    }

    /// Receives a matching record. Its line is empty if the query does not read lines, or if `info` has its fields.
    ///
    /// # Errors
    /// Any error aborts the scan.
    fn visit_row(&mut self, record: &LogRow<'_>, info: RecordInfo<'_>) -> Result<(), Error>;
}

/// One or more equivalent records with the same timestamp.
#[derive(Clone, Copy, Debug)]
pub struct RecordRun {
    /// The timestamp, in nanoseconds since the Unix epoch.
    pub time_ns: i64,
    /// The number of records.
    pub records: u64,
    /// The total size of the lines in bytes. Valid only if the query requests line lengths.
    pub line_bytes: u64,
    /// The tiebreaker for records with the same stream and timestamp. Valid only for a run of one record.
    pub order: u64,
    /// The value of the unwrapped label.
    pub value: f64,
}

/// Information about a record in addition to its content.
#[derive(Clone, Copy, Debug)]
pub struct RecordInfo<'a> {
    /// The size of the line in bytes. Valid only if the query requests line lengths.
    pub line_bytes: usize,
    /// The tiebreaker that keeps records with the same stream and timestamp in arrival order.
    pub order: u64,
    /// The key that [`LogsVisitor::visit_run`] receives for equivalent records, or `None` if the record has
    /// no key.
    pub run_key: Option<u64>,
    /// Whether equivalent records carry their own value in [`RecordRun::value`].
    pub has_value: bool,
    /// The names and values of the labels that the parser of [`LogsQuery::fields`] extracts, if they replace the line.
    pub fields: Option<&'a [(&'a str, &'a str)]>,
}

/// A record that a WAL entry has added.
#[derive(Clone, Copy, Debug)]
pub struct LogArrival<'a> {
    /// The shard of the entry.
    pub shard: ShardId,
    /// The sequence number of the entry.
    pub seq: Seq,
    /// The labels of the record's stream.
    pub labels: &'a Labels,
    /// The timestamp, in nanoseconds since the Unix epoch.
    pub time_ns: i64,
}

/// The totals of one stream in a time range.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StreamCounts {
    /// The number of records.
    pub records: u64,
    /// The size of the records' lines and metadata, in bytes.
    pub bytes: u64,
}

/// Returns the low 16 bits of the ID of the shard that stores the record with this order.
#[must_use]
pub fn shard_from_order(order: u64) -> u16 {
    (order >> SHARD_SHIFT) as u16
}

/// Extends a record's order to break ties between different streams, regardless of the blocks that store them.
#[must_use]
pub fn order_across_streams(order: u64, stream_hash: u16) -> u64 {
    order.wrapping_add(u64::from(stream_hash) << STREAM_SHIFT)
}

/// Returns whether the query explicitly reads the pattern label.
pub(crate) fn wants_pattern(reads: &RequiredColumns) -> bool {
    reads.metadata.as_ref().is_some_and(|names| names.iter().any(|name| name == PATTERN_LABEL))
}
