//! In-memory logs, and a simplified implementation of the log fragments that data nodes run.

use std::collections::{BTreeMap, BTreeSet};

use tricord_fragment::log::{
    LineLabels, LogLine, LogLines, LogLinesQuery, LogPlace, LogSeriesQuery, LogStreamSummary,
    LogStreamsQuery, LogTotals, StreamDetail,
};
use tricord_fragment::{Fragment, FragmentBody, Partial, PartialBody};
use tricord_logql::ast::{Expr, Grouping, MetricExpr};
use tricord_logql::metric::{Folder, Part};
use tricord_logql::parse_checked;
use tricord_logql::pipeline::{Category, Needs, Pipeline, Record};
use tricord_model::{Labels, Matcher};
use tricord_series::StepGrid;
use tricord_wire::proto::datanode as pb;
use tricord_wire::{Error as WireError, ErrorKind};

/// A stream's labels, and its lines in arrival order.
#[derive(Clone)]
pub(in crate::tests) struct Stream {
    pub(in crate::tests) labels: Labels,
    pub(in crate::tests) lines: Vec<Line>,
}

#[derive(Clone)]
pub(in crate::tests) struct Line {
    pub(in crate::tests) time_ns: i64,
    pub(in crate::tests) text: String,
    pub(in crate::tests) metadata: Vec<(String, String)>,
}

/// Log streams, and the number of shards over which they are distributed.
#[derive(Clone, Default)]
pub(in crate::tests) struct Logs {
    pub(in crate::tests) streams: Vec<Stream>,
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

impl Logs {
    /// Runs a log fragment. Returns `None` for any other kind of fragment.
    pub(in crate::tests) fn run(
        &self,
        request: &pb::ExecuteRequest,
        fragment: &Fragment,
    ) -> Option<Result<Partial, WireError>> {
        let shards: Vec<u32> = request.shards.iter().map(|shard| shard.shard).collect();
        let streams = || {
            let is_here =
                |stream: &&Stream| shards.contains(&((hash(&stream.labels) % u64::from(self.shards)) as u32));
            self.streams.iter().filter(is_here)
        };
        let now_ns = fragment.now_ms * 1_000_000;
        let body = match &fragment.body {
            FragmentBody::LogLines(query) => lines(streams(), query, now_ns).map(PartialBody::LogLines),
            FragmentBody::LogSeries(query) => series(streams(), query, now_ns).map(PartialBody::LogSeries),
            FragmentBody::LogStreams(query) => Ok(told(summaries(streams(), query), &query.detail)),
            _ => return None,
        };
        Some(body.map(Partial::of))
    }
}

fn lines<'a>(
    streams: impl Iterator<Item = &'a Stream>,
    query: &LogLinesQuery,
    now_ns: i64,
) -> Result<LogLines, WireError> {
    let Ok(Expr::Log(log)) = parse_checked(&query.query) else { return Err(invalid("no lines")) };
    let mut pipeline = Pipeline::new(&log, None, &Needs::All, now_ns).map_err(invalid)?;
    let (mut found, mut sets) = (LogLines::default(), BTreeMap::new());
    for stream in streams.filter(|stream| matches(&stream.labels, &log.matchers)) {
        pipeline.set_stream(&stream.labels);
        for line in stream.lines.iter().filter(|line| (query.start_ns..query.end_ns).contains(&line.time_ns))
        {
            let metadata: Vec<(&str, &str)> =
                line.metadata.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
            let record = Record { time_ns: line.time_ns, line: &line.text, metadata: &metadata };
            let Some(output) = pipeline.run(&record) else { continue };
            let mut set = LineLabels::default();
            for (name, value, category) in output.labels.iter() {
                let of = match category {
                    Category::Stream => &mut set.stream,
                    Category::Metadata => &mut set.metadata,
                    Category::Parsed => &mut set.parsed,
                };
                of.push((name.to_owned(), value.to_owned()));
            }
            let next = sets.len() as u32;
            let labels = *sets.entry(set).or_insert(next);
            let text = output.line.to_owned();
            let stream = hash(&stream.labels);
            found.lines.push(LogLine { time_ns: line.time_ns, stream, nth: 0, labels, text });
        }
    }
    found.labels = vec![LineLabels::default(); sets.len()];
    sets.into_iter().for_each(|(set, at)| found.labels[at as usize] = set);
    found.lines.sort_by_key(|line| (line.time_ns, line.stream));
    if let Some(LogPlace { time_ns, stream, before }) = query.from {
        let moments = found.lines.chunk_by_mut(|a, b| (a.time_ns, a.stream) == (b.time_ns, b.stream));
        moments.for_each(|moment| moment.iter_mut().zip(0..).for_each(|(line, nth)| line.nth = nth));
        let is_behind = |line: &LogLine| (line.time_ns, line.stream, line.nth) >= (time_ns, stream, before);
        found.lines.retain(|line| is_behind(line) == query.forward);
    }
    if !query.forward {
        found.lines.reverse();
    }
    found.lines.truncate(query.limit as usize);
    Ok(found)
}

fn series<'a>(
    streams: impl Iterator<Item = &'a Stream>,
    query: &LogSeriesQuery,
    now_ns: i64,
) -> Result<tricord_logql::metric::Folded, WireError> {
    let Ok(Expr::Metric(MetricExpr::Range(range))) = parse_checked(&query.query) else {
        return Err(invalid("no series"));
    };
    let groups = query.groups.clone().map(|(without, labels)| Grouping { without, labels });
    let part = Part { range, groups, by_names: query.by_names };
    let steps = StepGrid::from_range(query.start_ns, query.end_ns, query.step_ns);
    let mut folder = Folder::new(&part, steps);
    let mut pipeline = Pipeline::of_range(&part.range, &folder.needs(), now_ns).map_err(invalid)?;
    let (after, until) = folder.times();
    for stream in streams.filter(|stream| matches(&stream.labels, &part.range.log.matchers)) {
        pipeline.set_stream(&stream.labels);
        for (order, line) in stream.lines.iter().enumerate() {
            if line.time_ns <= after || line.time_ns > until {
                continue;
            }
            let metadata: Vec<(&str, &str)> =
                line.metadata.iter().map(|(n, v)| (n.as_str(), v.as_str())).collect();
            let record = Record { time_ns: line.time_ns, line: &line.text, metadata: &metadata };
            let Some(output) = pipeline.run(&record) else { continue };
            let (labels, bytes) = (output.labels, output.line.len());
            folder.push(labels, line.time_ns, order as u64, bytes, output.value).map_err(invalid)?;
        }
    }
    Ok(folder.finish())
}

/// Reduces stream summaries to the requested level of detail.
fn told(streams: Vec<LogStreamSummary>, detail: &StreamDetail) -> PartialBody {
    let texts = |texts: BTreeSet<&str>| PartialBody::Names(texts.into_iter().map(str::to_owned).collect());
    match detail {
        StreamDetail::Counts => PartialBody::LogStreams(streams),
        StreamDetail::Sums(names) => {
            let kept = |mut stream: LogStreamSummary| {
                let pairs = stream.labels.iter().filter(|(name, _)| names.iter().any(|one| one == name));
                stream.labels = Labels::from_pairs(pairs);
                stream
            };
            PartialBody::LogStreams(streams.into_iter().map(kept).collect())
        }
        StreamDetail::Totals => PartialBody::LogTotals(LogTotals {
            streams: streams.iter().map(|stream| stream.labels.fingerprint() as u64).collect(),
            lines: streams.iter().map(|stream| stream.entries).sum(),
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

fn summaries<'a>(
    streams: impl Iterator<Item = &'a Stream>,
    query: &LogStreamsQuery,
) -> Vec<LogStreamSummary> {
    let any = |stream: &&Stream| {
        query.matchers.is_empty() || query.matchers.iter().any(|set| matches(&stream.labels, set))
    };
    let summary = |stream: &Stream| {
        let within =
            stream.lines.iter().filter(|line| (query.start_ns..query.end_ns).contains(&line.time_ns));
        let metadata =
            |line: &Line| line.metadata.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>();
        let sizes: Vec<u64> = within.map(|line| (line.text.len() + metadata(line)) as u64).collect();
        let labels = stream.labels.clone();
        LogStreamSummary { labels, entries: sizes.len() as u64, bytes: sizes.iter().sum() }
    };
    let mut found: Vec<_> = streams.filter(any).map(summary).filter(|stream| stream.entries > 0).collect();
    found.sort_by(|a, b| a.labels.cmp(&b.labels));
    found
}
