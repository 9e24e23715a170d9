//! Reads logs as if the tags of a query were stream labels.
//!
//! A line has the tags that are valid at its timestamp. The time range is split wherever a tag changes, so
//! that each stream has constant tags during one scan.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_fragment::changes::ShardPositions;
use tricord_model::{Labels, LogRow, Matcher, TagMapping};
use tricord_storage::logs::{LogArrival, LogsQuery, LogsVisitor, RecordInfo, RecordRun, StreamCounts};
use tricord_storage::{Error, StoreReader};

use super::NANOS_PER_MS;

/// The log methods of a [`StoreReader`], with the tags of the query if it has any.
#[derive(Clone, Copy)]
pub(crate) struct TaggedReader<'a> {
    pub(crate) store: &'a StoreReader,
    pub(crate) tags: Option<&'a Arc<TagMapping>>,
}

impl TaggedReader<'_> {
    /// See [`StoreReader::scan_logs`].
    pub(super) fn scan_logs(self, query: &LogsQuery, visitor: &mut dyn LogsVisitor) -> Result<(), Error> {
        let Some(tags) = self.tags else { return self.store.scan_logs(query, visitor) };
        for (segment, time_ms) in split_query(query, tags) {
            self.store.scan_logs(&segment, &mut TaggingVisitor { inner: &mut *visitor, tags, time_ms })?;
        }
        Ok(())
    }

    /// See [`StoreReader::scan_log_arrivals`]. The matchers on tags are not evaluated.
    pub(super) fn scan_log_arrivals(
        self,
        query: &LogsQuery,
        positions: &mut ShardPositions,
        visit: &mut dyn FnMut(LogArrival<'_>) -> Result<(), Error>,
    ) -> Result<bool, Error> {
        let Some(tags) = self.tags else { return self.store.scan_log_arrivals(query, positions, visit) };
        let matchers = query.matchers.iter().map(|selector| tags.without_tags(selector)).collect();
        let query = LogsQuery { matchers, ..query.clone() };

        self.store.scan_log_arrivals(&query, positions, &mut |arrival: LogArrival<'_>| {
            let LogArrival { shard, seq, labels, time_ns } = arrival;
            let labels = tags.labels_at(labels, time_ns.div_euclid(NANOS_PER_MS));
            visit(LogArrival { shard, seq, labels: &labels, time_ns })
        })
    }

    /// See [`StoreReader::log_streams`].
    pub(super) fn log_streams(self, query: &LogsQuery) -> Result<BTreeMap<Labels, StreamCounts>, Error> {
        let Some(tags) = self.tags else { return self.store.log_streams(query) };
        let mut streams: BTreeMap<Labels, StreamCounts> = BTreeMap::new();
        for (segment, time_ms) in split_query(query, tags) {
            for (labels, counts) in self.store.log_streams(&segment)? {
                let sum = streams.entry(tags.labels_at(&labels, time_ms)).or_default();
                sum.records += counts.records;
                sum.bytes += counts.bytes;
            }
        }
        Ok(streams)
    }

    /// See [`StoreReader::log_labels`].
    pub(super) fn log_labels(self, query: &LogsQuery) -> Result<Vec<Labels>, Error> {
        let Some(tags) = self.tags else { return self.store.log_labels(query) };
        let mut streams = BTreeSet::new();
        for (segment, time_ms) in split_query(query, tags) {
            let stored = self.store.log_labels(&segment)?;
            streams.extend(stored.iter().map(|labels| tags.labels_at(labels, time_ms)));
        }
        Ok(streams.into_iter().collect())
    }
}

/// Returns one query on stored labels for each segment of the time range in which no tag changes, in scan
/// order. Each comes with its start time in milliseconds.
fn split_query(query: &LogsQuery, tags: &Arc<TagMapping>) -> Vec<(LogsQuery, i64)> {
    let changes = tags.change_times().into_iter().map(|time_ms| time_ms.saturating_mul(NANOS_PER_MS));
    let mut bounds = vec![query.start_ns];
    bounds.extend(changes.filter(|time_ns| query.start_ns < *time_ns && *time_ns < query.end_ns));
    bounds.push(query.end_ns);
    // Per-minute counts include the end of their minute, whereas a segment excludes its end.
    let by_minute = query.by_minute && bounds.len() == 2;
    let build_segment = |bounds: &[i64]| {
        let start_ns = bounds[0];
        let end_ns = bounds[1];
        let time_ms = start_ns.div_euclid(NANOS_PER_MS);
        (LogsQuery { start_ns, end_ns, by_minute, ..rewrite_query(query, tags, time_ms) }, time_ms)
    };
    let mut segments: Vec<_> = bounds.windows(2).map(build_segment).collect();
    if !query.forward {
        segments.reverse();
    }
    segments
}

/// Returns a copy of `query` whose conditions on streams see the tags at `time_ms`.
fn rewrite_query(query: &LogsQuery, tags: &Arc<TagMapping>, time_ms: i64) -> LogsQuery {
    let mut rewritten = query.clone();
    // A tag takes precedence over the field with its name, and storage does not see tags.
    rewritten.fields.take_if(|fields| fields.names().iter().any(|name| tags.is_tag(name)));

    for required in &mut rewritten.required_strings {
        let is_in_labels = required.is_in_labels.clone();
        let tags = tags.clone();
        required.is_in_labels =
            Arc::new(move |labels: &Labels| is_in_labels(&tags.labels_at(labels, time_ms)));
    }

    if query.matchers.iter().flatten().any(|matcher| tags.is_tag(&matcher.name)) {
        rewritten.matchers = query.matchers.iter().map(|selector| tags.without_tags(selector)).collect();
        let selectors = query.matchers.clone();
        let tags = tags.clone();
        rewritten.stream_filter = Some(Arc::new(move |labels: &Labels| {
            let tagged = tags.labels_at(labels, time_ms);
            let is_match = |matcher: &Matcher| matcher.matches(tagged.get(&matcher.name).unwrap_or_default());
            selectors.iter().any(|selector| selector.iter().all(is_match))
        }));
    }

    rewritten
}

/// Adds the tags at `time_ms` to the streams that another visitor receives.
struct TaggingVisitor<'a> {
    inner: &'a mut dyn LogsVisitor,
    tags: &'a TagMapping,
    time_ms: i64,
}

impl LogsVisitor for TaggingVisitor<'_> {
    fn time_range(&mut self) -> (i64, i64) {
        self.inner.time_range()
    }

    fn start_stream(&mut self, labels: &Labels) {
        self.inner.start_stream(&self.tags.labels_at(labels, self.time_ms));
    }

    fn is_equivalent_stream(&mut self, labels: &Labels) -> bool {
        self.inner.is_equivalent_stream(&self.tags.labels_at(labels, self.time_ms))
    }

    fn accepts(&mut self, time_ns: i64, order: u64) -> bool {
        self.inner.accepts(time_ns, order)
    }

    fn matches_metadata(&mut self, metadata: &[(&str, &str)]) -> bool {
        self.inner.matches_metadata(metadata)
    }

    fn supports_runs(&self) -> bool {
        self.inner.supports_runs()
    }

    fn visit_run(&mut self, run_key: u64, run: RecordRun) -> bool {
        self.inner.visit_run(run_key, run)
    }

    fn visit_row(&mut self, record: &LogRow<'_>, info: RecordInfo) -> Result<(), Error> {
        self.inner.visit_row(record, info)
    }
}
