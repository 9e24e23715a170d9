//! Evaluates log fragments: line queries, metric queries and stream lists.

mod lines;
mod series;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_fragment::log::{
    LogLinesQuery, LogPlace, LogSeriesQuery, LogStreamSummary, LogStreamsQuery, LogTotals, StreamDetail,
};
use tricord_fragment::{Fragment, FragmentStats, Partial, PartialBody};
use tricord_logql::ast::{Expr, Grouping, LogExpr, MetricExpr};
use tricord_logql::metric::{Folder, Part};
use tricord_logql::parse_checked;
use tricord_logql::pipeline::{self, Needs, Pipeline, Text};
use tricord_model::Labels;
use tricord_series::StepGrid;
use tricord_storage::Reader;
use tricord_storage::events::{MINUTE_NS, Needle, Search};
use tricord_storage::logs::{LogsNeedle, LogsQuery, StreamCounts};
use tricord_wire::ErrorKind;

use super::limit::LimitCutoff;
use super::{Error, invalid};
use lines::Lines;
use series::Series;

const NS_PER_MS: i64 = 1_000_000;

/// Returns the first `limit` lines of a log query, in query direction.
pub(super) fn lines(
    reader: &Reader,
    fragment: &Fragment,
    query: &LogLinesQuery,
    cutoff: &LimitCutoff,
) -> Result<Partial, Error> {
    let Expr::Log(log) = read(&query.query)? else { return Err(invalid("a query for lines has none")) };
    let needs = Needs::All;
    let pipeline = Pipeline::new(&log, None, &needs, now_ns(fragment));
    let mut pipeline = pipeline.map_err(|error| invalid(error.0))?;
    let mut selected = selection(&log, &mut pipeline);
    let mut lines = Lines::new(pipeline, query, (fragment.limits.max_bytes, cutoff.time_ns(query.forward)));
    (selected.start_ns, selected.end_ns) = (query.start_ns, query.end_ns);
    selected.forward = query.forward;
    if let Some(LogPlace { time_ns, stream, before }) = query.from {
        let moment = (time_ns.max(query.start_ns), time_ns.saturating_add(1).min(query.end_ns));
        if before > 0 {
            // Only arrival order determines which lines with the cursor's timestamp and stream precede the
            // cursor, so read those lines in a separate forward scan.
            let mut of_moment =
                LogsQuery { start_ns: moment.0, end_ns: moment.1, forward: true, ..selected.clone() };
            let is_of = move |labels: &Labels| lines::hash(labels) == stream & lines::HASH;
            of_moment.needles.push(LogsNeedle { any: vec![], is_in_labels: Arc::new(is_of) });
            lines.visits_moment(true);
            reader.scan_logs(&of_moment, &mut lines)?;
            lines.visits_moment(false);
        }
        match query.forward {
            true => selected.start_ns = moment.0,
            false => selected.end_ns = moment.1,
        }
    }
    reader.scan_logs(&selected, &mut lines)?;
    let (found, read) = lines.finish();
    Ok(partial(reader, read, PartialBody::LogLines(found)))
}

/// Returns the aggregation states of a LogQL range aggregation.
pub(super) fn series(reader: &Reader, fragment: &Fragment, query: &LogSeriesQuery) -> Result<Partial, Error> {
    let Expr::Metric(MetricExpr::Range(range)) = read(&query.query)? else {
        return Err(invalid("a query for series has no range"));
    };
    let groups = query.groups.clone().map(|(without, labels)| Grouping { without, labels });
    let part = Part { range, groups, by_names: query.by_names };
    let steps = StepGrid::from_range(query.start_ns, query.end_ns, query.step_ns);
    let folder = Folder::new(&part, steps);
    let (after_ns, until_ns) = folder.times();
    let pipeline = Pipeline::of_range(&part.range, &folder.needs(), now_ns(fragment));
    let mut pipeline = pipeline.map_err(|error| invalid(error.0))?;
    let mut selected = selection(&part.range.log, &mut pipeline);
    let is_counted = selected.lines.is_empty() && selected.reads.text == Text::Nothing && !pipeline.unwraps();
    selected.by_minute = is_counted && folder.is_by(MINUTE_NS);
    selected.forward = true;
    (selected.start_ns, selected.end_ns) = (after_ns.saturating_add(1), until_ns.saturating_add(1));
    // Without pipeline stages, the stream labels determine the series of a line.
    let told_by = match folder.needs() {
        Needs::Only(names) if part.range.log.stages.is_empty() && !part.by_names => Some(names),
        _ => None,
    };
    let mut series = Series::new(pipeline, folder, (fragment.limits.max_bytes, told_by));
    let scanned = reader.scan_logs(&selected, &mut series).map_err(Error::from);
    let (folded, lines) = series.finish(scanned)?;
    Ok(partial(reader, lines, PartialBody::LogSeries(folded)))
}

/// Returns the matching streams that have lines in the time range, at the requested level of detail.
pub(super) fn streams(
    reader: &Reader,
    fragment: &Fragment,
    query: &LogStreamsQuery,
) -> Result<Partial, Error> {
    let LogStreamsQuery { matchers, start_ns, end_ns, detail } = query.clone();
    let query = LogsQuery { matchers, start_ns, end_ns, ..LogsQuery::default() };
    let max = fragment.limits.max_series;
    let body = match detail {
        StreamDetail::Counts => summaries(reader.log_streams(&query)?, max)?,
        StreamDetail::Sums(names) => {
            let mut sums: BTreeMap<Labels, StreamCounts> = BTreeMap::new();
            for (labels, StreamCounts { records, bytes }) in reader.log_streams(&query)? {
                let kept = names.iter().filter_map(|name| Some((name.as_str(), labels.get(name)?)));
                let sum = sums.entry(Labels::from_pairs(kept)).or_default();
                sum.records += records;
                sum.bytes += bytes;
            }
            summaries(sums, max)?
        }
        StreamDetail::Totals => {
            let mut totals = LogTotals::default();
            for (labels, StreamCounts { records, bytes }) in reader.log_streams(&query)? {
                totals.streams.insert(labels.fingerprint() as u64);
                totals.lines += records;
                totals.bytes += bytes;
            }
            PartialBody::LogTotals(totals)
        }
        StreamDetail::Labels => {
            let found = reader.log_labels(&query)?;
            check_count(found.len(), "streams", max)?;
            PartialBody::Series(found)
        }
        StreamDetail::Names => {
            let found = reader.log_labels(&query)?;
            texts(found.iter().flat_map(|labels| labels.iter().map(|(name, _)| name)), "names", max)?
        }
        StreamDetail::Values(name) => {
            let found = reader.log_labels(&query)?;
            texts(found.iter().filter_map(|labels| labels.get(&name)), "values", max)?
        }
    };
    Ok(partial(reader, 0, body))
}

fn summaries(streams: BTreeMap<Labels, StreamCounts>, max: u64) -> Result<PartialBody, Error> {
    check_count(streams.len(), "streams", max)?;
    let summary =
        |(labels, StreamCounts { records, bytes })| LogStreamSummary { labels, entries: records, bytes };
    Ok(PartialBody::LogStreams(streams.into_iter().map(summary).collect()))
}

/// Returns the distinct strings in sorted order. `noun` names them in the error if there are too many.
fn texts<'a>(all: impl Iterator<Item = &'a str>, what: &str, max: u64) -> Result<PartialBody, Error> {
    let texts: BTreeSet<&str> = all.collect();
    check_count(texts.len(), what, max)?;
    Ok(PartialBody::Names(texts.into_iter().map(str::to_owned).collect()))
}

fn check_count(count: usize, what: &str, max: u64) -> Result<(), Error> {
    if count as u64 <= max {
        return Ok(());
    }
    let text = format!(
        "more than {max} {what} match on one data node: narrow the selector, or raise the proxy's max_series"
    );
    Err(Error::new(ErrorKind::Limit, text))
}

/// Parses a query that the proxy has already validated.
fn read(query: &str) -> Result<Expr, Error> {
    parse_checked(query).map_err(|error| invalid(error.0))
}

/// Returns the query's evaluation time.
fn now_ns(fragment: &Fragment) -> i64 {
    fragment.now_ms.saturating_mul(NS_PER_MS)
}

fn partial(reader: &Reader, lines: u64, body: PartialBody) -> Partial {
    let (skipped_lines, skipped_bytes) = reader.skipped();
    let bytes = reader.bytes_read();
    let stats = FragmentStats { lines, skipped_lines, skipped_bytes, bytes, ..FragmentStats::default() };
    Partial { stats, ..Partial::of(body) }
}

/// Builds the storage query for the lines that may match `log`. Leading line filters are moved out of
/// `pipeline` and pushed down to storage.
fn selection(log: &LogExpr, pipeline: &mut Pipeline) -> LogsQuery {
    let needles = pipeline::needles(log).into_iter().filter_map(|needle| {
        let any: Vec<_> = needle.any.iter().map(|text| Needle::new(text, needle.ignore_case)).collect();
        // Block filters cannot rule out a block for a very short search string.
        let is_known = !any.iter().any(Needle::is_everywhere);
        is_known
            .then(|| LogsNeedle { any, is_in_labels: Arc::new(move |labels| needle.is_in_labels(labels)) })
    });
    let needles = needles.collect();
    LogsQuery {
        matchers: vec![log.matchers.clone()],
        needles,
        lines: Search::new(pipeline.take_line_tests()),
        shortener: pipeline.shortener(),
        reads: pipeline.reads(),
        ..LogsQuery::default()
    }
}
