//! In-memory logs, and a simplified implementation of the log fragments that data nodes run.

use std::collections::{BTreeMap, BTreeSet};

use tricord_fragment::log::{
    LineLabels, LogCursor, LogLine, LogLines, LogLinesQuery, LogSeriesQuery, LogStreamSummary,
    LogStreamsQuery, LogTotals, StreamDetail,
};
use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody};
use tricord_logql::ast::{Expr, Grouping, MetricExpr};
use tricord_logql::metric::{PushedAggregation, RangeAggregator};
use tricord_logql::parse_checked;
use tricord_logql::pipeline::{LabelCategory, Pipeline, PipelineInput, RequiredLabels};
use tricord_model::{Labels, Matcher};
use tricord_series::StepGrid;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error as WireError, ErrorKind};

/// A stream's labels, and its lines in arrival order.
#[derive(Clone)]
pub(in crate::tests) struct TestStream {
    pub(in crate::tests) labels: Labels,
    pub(in crate::tests) lines: Vec<TestLine>,
}

#[derive(Clone)]
pub(in crate::tests) struct TestLine {
    pub(in crate::tests) time_ns: i64,
    pub(in crate::tests) text: String,
    pub(in crate::tests) metadata: Vec<(String, String)>,
}

/// Log streams, and the number of shards over which they are distributed.
#[derive(Clone, Default)]
pub(in crate::tests) struct MemoryLogs {
    pub(in crate::tests) streams: Vec<TestStream>,
    pub(in crate::tests) shards: u32,
}

fn hash(labels: &Labels) -> u64 {
    labels.fingerprint() as u64
}

fn matches(labels: &Labels, matchers: &[Matcher]) -> bool {
    matchers.iter().all(|matcher| matcher.matches(labels.get(&matcher.name).unwrap_or("")))
}

fn invalid(error: impl std::fmt::Display) -> WireError {
    WireError::new(ErrorKind::Invalid, error.to_string())
}

impl MemoryLogs {
    /// Runs a log fragment. Returns `None` for any other kind of fragment.
    pub(in crate::tests) fn run(
        &self,
        request: &pb::ExecuteRequest,
        fragment: &Fragment,
    ) -> Option<Result<Partial, WireError>> {
        let shards: Vec<u32> = request.shards.iter().map(|shard| shard.shard).collect();
        let streams = || {
            let is_on_requested_shard = |stream: &&TestStream| {
                shards.contains(&((hash(&stream.labels) % u64::from(self.shards)) as u32))
            };
            self.streams.iter().filter(is_on_requested_shard)
        };
        let now_ns = fragment.now_ms * 1_000_000;
        let body = match &fragment.body {
            FragmentBody::LogLines(query) => query_lines(streams(), query, now_ns).map(PartialBody::LogLines),
            FragmentBody::LogSeries(query) => {
                query_series(streams(), query, now_ns).map(PartialBody::LogSeries)
            }
            FragmentBody::LogStreams(query) => {
                Ok(project_streams(summarize_streams(streams(), query), &query.detail))
            }
            _ => return None,
        };
        Some(body.map(Partial::new))
    }
}

fn query_lines<'a>(
    streams: impl Iterator<Item = &'a TestStream>,
    query: &LogLinesQuery,
    now_ns: i64,
) -> Result<LogLines, WireError> {
    let Ok(Expr::Log(log)) = parse_checked(&query.query) else { return Err(invalid("not a log query")) };
    let mut pipeline = Pipeline::new(&log, None, &RequiredLabels::All, now_ns).map_err(invalid)?;
    let (mut found, mut sets) = (LogLines::default(), BTreeMap::new());
    for stream in streams.filter(|stream| matches(&stream.labels, &log.matchers)) {
        pipeline.set_stream(&stream.labels);
        for line in stream.lines.iter().filter(|line| (query.start_ns..query.end_ns).contains(&line.time_ns))
        {
            let metadata: Vec<(&str, &str)> =
                line.metadata.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
            let record = PipelineInput { time_ns: line.time_ns, line: &line.text, metadata: &metadata };
            let Some(output) = pipeline.run(&record) else { continue };
            let mut set = LineLabels::default();
            for (name, value, category) in output.labels.iter() {
                let pairs = match category {
                    LabelCategory::Stream => &mut set.stream,
                    LabelCategory::Metadata => &mut set.metadata,
                    LabelCategory::Parsed => &mut set.parsed,
                };
                pairs.push((name.to_owned(), value.to_owned()));
            }
            let next = sets.len() as u32;
            let labels = *sets.entry(set).or_insert(next);
            let text = output.line.to_owned();
            let stream = hash(&stream.labels);
            found.lines.push(LogLine {
                time_ns: line.time_ns,
                stream,
                ordinal: 0,
                labels_index: labels,
                text,
            });
        }
    }
    found.labels = vec![LineLabels::default(); sets.len()];
    sets.into_iter().for_each(|(set, index)| found.labels[index as usize] = set);
    found.lines.sort_by_key(|line| (line.time_ns, line.stream));
    if let Some(LogCursor { time_ns, stream, preceding_lines }) = query.cursor {
        let tie_groups = found.lines.chunk_by_mut(|a, b| (a.time_ns, a.stream) == (b.time_ns, b.stream));
        tie_groups.for_each(|group| group.iter_mut().zip(0..).for_each(|(line, nth)| line.ordinal = nth));
        let is_at_or_after_cursor =
            |line: &LogLine| (line.time_ns, line.stream, line.ordinal) >= (time_ns, stream, preceding_lines);
        found.lines.retain(|line| is_at_or_after_cursor(line) == query.forward);
    }
    if !query.forward {
        found.lines.reverse();
    }
    found.lines.truncate(query.limit as usize);
    Ok(found)
}

fn query_series<'a>(
    streams: impl Iterator<Item = &'a TestStream>,
    query: &LogSeriesQuery,
    now_ns: i64,
) -> Result<tricord_logql::metric::PartialSeries, WireError> {
    let Ok(Expr::Metric(MetricExpr::Range(range))) = parse_checked(&query.query) else {
        return Err(invalid("not a range aggregation"));
    };
    let groups = query.groups.clone().map(|(without, labels)| Grouping { without, labels });
    let aggregation =
        PushedAggregation { range, outer_grouping: groups, label_names_only: query.label_names_only };
    let steps = StepGrid::from_range(query.start_ns, query.end_ns, query.step_ns);
    let mut aggregator = RangeAggregator::new(&aggregation, steps);
    let mut pipeline =
        Pipeline::for_range_aggregation(&aggregation.range, &aggregator.required_labels(), now_ns)
            .map_err(invalid)?;
    let (after_ns, until_ns) = aggregator.time_range();
    for stream in streams.filter(|stream| matches(&stream.labels, &aggregation.range.log.matchers)) {
        pipeline.set_stream(&stream.labels);
        for (order, line) in stream.lines.iter().enumerate() {
            if line.time_ns <= after_ns || line.time_ns > until_ns {
                continue;
            }
            let metadata: Vec<(&str, &str)> =
                line.metadata.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
            let record = PipelineInput { time_ns: line.time_ns, line: &line.text, metadata: &metadata };
            let Some(output) = pipeline.run(&record) else { continue };
            let (labels, bytes) = (output.labels, output.line.len());
            aggregator.push(labels, line.time_ns, order as u64, bytes, output.value).map_err(invalid)?;
        }
    }
    Ok(aggregator.finish())
}

/// Reduces stream summaries to the requested level of detail.
fn project_streams(streams: Vec<LogStreamSummary>, detail: &StreamDetail) -> PartialBody {
    let texts = |texts: BTreeSet<&str>| PartialBody::Names(texts.into_iter().map(str::to_owned).collect());
    match detail {
        StreamDetail::Counts => PartialBody::LogStreams(streams),
        StreamDetail::Sums(names) => {
            let keep_grouping_labels = |mut stream: LogStreamSummary| {
                let pairs = stream
                    .labels
                    .iter()
                    .filter(|(name, _)| names.iter().any(|grouping_name| grouping_name == name));
                stream.labels = Labels::from_pairs(pairs);
                stream
            };
            PartialBody::LogStreams(streams.into_iter().map(keep_grouping_labels).collect())
        }
        StreamDetail::Totals => PartialBody::LogTotals(LogTotals {
            streams: streams.iter().map(|stream| stream.labels.fingerprint() as u64).collect(),
            lines: streams.iter().map(|stream| stream.lines).sum(),
            bytes: streams.iter().map(|stream| stream.bytes).sum(),
        }),
        StreamDetail::Labels => {
            PartialBody::Series(streams.into_iter().map(|stream| stream.labels).collect())
        }
        StreamDetail::Names => {
            texts(streams.iter().flat_map(|stream| stream.labels.iter().map(|(name, _)| name)).collect())
        }
        StreamDetail::Values(name) => {
            texts(streams.iter().filter_map(|stream| stream.labels.get(name)).collect())
        }
    }
}

fn summarize_streams<'a>(
    streams: impl Iterator<Item = &'a TestStream>,
    query: &LogStreamsQuery,
) -> Vec<LogStreamSummary> {
    let matches_any = |stream: &&TestStream| {
        query.matchers.is_empty() || query.matchers.iter().any(|set| matches(&stream.labels, set))
    };
    let summary = |stream: &TestStream| {
        let in_range =
            stream.lines.iter().filter(|line| (query.start_ns..query.end_ns).contains(&line.time_ns));
        let metadata = |line: &TestLine| {
            line.metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
        };
        let sizes: Vec<u64> = in_range.map(|line| (line.text.len() + metadata(line)) as u64).collect();
        let labels = stream.labels.clone();
        LogStreamSummary { labels, lines: sizes.len() as u64, bytes: sizes.iter().sum() }
    };
    let mut found: Vec<_> =
        streams.filter(matches_any).map(summary).filter(|stream| stream.lines > 0).collect();
    found.sort_by(|a, b| a.labels.cmp(&b.labels));
    found
}
