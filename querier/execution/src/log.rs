//! Evaluates log fragments: line queries, metric queries and stream lists.

mod arrivals;
mod lines;
mod series;
mod tagged_reader;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_fragment::log::{
    LogCursor, LogLinesQuery, LogSeriesQuery, LogStreamSummary, LogStreamsQuery, LogTotals, StreamDetail,
};
use tricord_fragment::{Fragment, FragmentStats, Partial, PartialBody};
use tricord_logql::ast::{Expr, Grouping, LogExpr, MetricExpr};
use tricord_logql::metric::{PushedAggregation, RangeAggregator};
use tricord_logql::parse_checked;
use tricord_logql::pipeline::fields::FieldQuery;
use tricord_logql::pipeline::{self, Pipeline, RequiredLabels, TextUsage};
use tricord_model::Labels;
use tricord_model::logs::{DETECTED_LEVEL, PATTERN_LABEL};
use tricord_model::time_units::NANOS_PER_MS;
use tricord_series::StepGrid;
use tricord_storage::StoreReader;
use tricord_storage::log_block::{FilterProbe, LineFilters, MINUTE_NS};
use tricord_storage::logs::{LogsQuery, RequiredStrings, StreamCounts};
use tricord_wire::ErrorKind;

use super::limit::LimitCutoff;
use super::{Error, invalid};
use arrivals::ArrivalScan;
use lines::LineCollector;
use series::SeriesAggregator;
pub(super) use tagged_reader::TaggedReader;

/// A compiled log query, which all batches of a fragment share.
pub(crate) struct PreparedLines {
    pipeline: Pipeline,
    scan: LogsQuery,
}

impl PreparedLines {
    pub(super) fn new(fragment: &Fragment, query: &LogLinesQuery) -> Result<Self, Error> {
        let Expr::Log(log) = parse_query(&query.query)? else {
            return Err(invalid("expected a log query, got a metric query"));
        };

        let pipeline = Pipeline::new(&log, None, &RequiredLabels::All, now_ns(fragment));
        let mut pipeline = pipeline.map_err(|error| invalid(error.0))?;

        let LogLinesQuery { start_ns, end_ns, forward, .. } = *query;
        let scan = match query.arrived {
            Some(_) => LogsQuery {
                matchers: vec![log.matchers],
                reads: pipeline.required_columns(),
                ..LogsQuery::default()
            },
            None => build_scan(&log, &mut pipeline),
        };
        Ok(Self { pipeline, scan: LogsQuery { start_ns, end_ns, forward, ..scan } })
    }
}

/// Returns the first `limit` lines of a log query, in query direction.
pub(super) fn evaluate_lines(
    reader: TaggedReader<'_>,
    fragment: &Fragment,
    query: &LogLinesQuery,
    prepared: &PreparedLines,
    cutoff: &LimitCutoff,
) -> Result<Partial, Error> {
    let mut scan = prepared.scan.clone();
    if let Some(filter) = query.arrived.as_deref() {
        let mut arrivals = ArrivalScan::new(reader, scan, filter);
        let result = arrivals.collect_lines(
            &mut prepared.pipeline.clone(),
            query.cursor,
            fragment.limits.max_bytes,
        )?;
        let partial = build_partial(reader.store, arrivals.lines_read, PartialBody::LogLines(result));
        return Ok(Partial { truncated: !arrivals.is_complete, ..partial });
    }

    let cutoff_ns = cutoff.time_ns(query.forward);
    let mut collector =
        LineCollector::new(prepared.pipeline.clone(), query, fragment.limits.max_bytes, cutoff_ns);

    if let Some(LogCursor { time_ns, stream, preceding_lines }) = query.cursor {
        let cursor_range = (time_ns.max(query.start_ns), time_ns.saturating_add(1).min(query.end_ns));
        if preceding_lines > 0 {
            // Only arrival order determines which lines with the cursor's timestamp and stream precede the
            // cursor, so read those lines in a separate forward scan.
            let mut cursor_scan =
                LogsQuery { start_ns: cursor_range.0, end_ns: cursor_range.1, forward: true, ..scan.clone() };
            let is_cursor_stream =
                move |labels: &Labels| lines::stream_hash(labels) == stream & lines::STREAM_HASH_MASK;
            cursor_scan
                .required_strings
                .push(RequiredStrings { any_of: vec![], is_in_labels: Arc::new(is_cursor_stream) });
            collector.set_scanning_cursor_group(true);
            reader.scan_logs(&cursor_scan, &mut collector)?;
            collector.set_scanning_cursor_group(false);
        }

        if query.forward { scan.start_ns = cursor_range.0 } else { scan.end_ns = cursor_range.1 }
    }

    reader.scan_logs(&scan, &mut collector)?;
    let (result, lines_read) = collector.finish();
    Ok(build_partial(reader.store, lines_read, PartialBody::LogLines(result)))
}

/// A compiled range aggregation, which all batches of a fragment share.
pub(crate) struct PreparedSeries {
    aggregation: PushedAggregation,
    steps: StepGrid,
    pipeline: Pipeline,
    scan: LogsQuery,
}

impl PreparedSeries {
    pub(super) fn new(fragment: &Fragment, query: &LogSeriesQuery) -> Result<Self, Error> {
        let Expr::Metric(MetricExpr::Range(range)) = parse_query(&query.query)? else {
            return Err(invalid("expected a range aggregation in a log series fragment"));
        };

        let groups = query.groups.clone().map(|(without, labels)| Grouping { without, labels });
        let aggregation =
            PushedAggregation { range, outer_grouping: groups, label_names_only: query.label_names_only };
        let steps = StepGrid::from_range(query.start_ns, query.end_ns, query.step_ns);
        let accumulator = RangeAggregator::new(&aggregation, steps);
        let (after_ns, until_ns) = accumulator.time_range();

        let pipeline = Pipeline::for_range_aggregation(
            &aggregation.range,
            &accumulator.required_labels(),
            now_ns(fragment),
        );
        let mut pipeline = pipeline.map_err(|error| invalid(error.0))?;
        let mut scan = build_scan(&aggregation.range.log, &mut pipeline);

        let only_counts_lines =
            scan.line_filters.is_empty() && scan.reads.text == TextUsage::Unused && !pipeline.has_unwrap();
        scan.by_minute = only_counts_lines && accumulator.is_aligned_to(MINUTE_NS);
        scan.forward = true;
        scan.start_ns = after_ns.saturating_add(1);
        scan.end_ns = until_ns.saturating_add(1);
        Ok(Self { aggregation, steps, pipeline, scan })
    }
}

/// Returns the aggregation states of a LogQL range aggregation.
pub(super) fn evaluate_series(
    reader: TaggedReader<'_>,
    fragment: &Fragment,
    prepared: &PreparedSeries,
) -> Result<Partial, Error> {
    let PreparedSeries { aggregation, steps, pipeline, scan } = prepared;
    let accumulator = RangeAggregator::new(aggregation, *steps);

    // Without pipeline stages, the stream labels determine the series of a line.
    let series_key_labels = match accumulator.required_labels() {
        RequiredLabels::Only(names)
            if aggregation.range.log.stages.is_empty() && !aggregation.label_names_only =>
        {
            Some(names)
        }
        _ => None,
    };

    let mut aggregator =
        SeriesAggregator::new(pipeline.clone(), accumulator, fragment.limits.max_bytes, series_key_labels);
    let scan_result = reader.scan_logs(scan, &mut aggregator).map_err(Error::from);
    let (partial_series, lines_read) = aggregator.finish(scan_result)?;
    Ok(build_partial(reader.store, lines_read, PartialBody::LogSeries(partial_series)))
}

/// Returns the matching streams that have lines in the time range, at the requested level of detail.
pub(super) fn evaluate_streams(
    reader: TaggedReader<'_>,
    fragment: &Fragment,
    query: &LogStreamsQuery,
) -> Result<Partial, Error> {
    let LogStreamsQuery { matchers, start_ns, end_ns, detail } = query.clone();
    let query = LogsQuery { matchers, start_ns, end_ns, ..LogsQuery::default() };
    let max_series = fragment.limits.max_series;

    let body = match detail {
        StreamDetail::Counts => stream_summaries(reader.log_streams(&query)?, max_series)?,
        StreamDetail::Sums(names) => {
            let mut sums: BTreeMap<Labels, StreamCounts> = BTreeMap::new();
            for (labels, StreamCounts { records, bytes }) in reader.log_streams(&query)? {
                let group_labels = names.iter().filter_map(|name| Some((name.as_str(), labels.get(name)?)));
                let sum = sums.entry(Labels::from_pairs(group_labels)).or_default();
                sum.records += records;
                sum.bytes += bytes;
            }
            stream_summaries(sums, max_series)?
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
            let label_sets = reader.log_labels(&query)?;
            check_count(label_sets.len(), "streams", max_series)?;
            PartialBody::Series(label_sets)
        }
        StreamDetail::Names => {
            let label_sets = reader.log_labels(&query)?;
            sorted_distinct(
                label_sets.iter().flat_map(|labels| labels.iter().map(|(name, _)| name)),
                "names",
                max_series,
            )?
        }
        StreamDetail::Values(name) => {
            let label_sets = reader.log_labels(&query)?;
            sorted_distinct(label_sets.iter().filter_map(|labels| labels.get(&name)), "values", max_series)?
        }
    };

    Ok(build_partial(reader.store, 0, body))
}

fn stream_summaries(streams: BTreeMap<Labels, StreamCounts>, max_series: u64) -> Result<PartialBody, Error> {
    check_count(streams.len(), "streams", max_series)?;
    let summary =
        |(labels, StreamCounts { records, bytes })| LogStreamSummary { labels, lines: records, bytes };
    Ok(PartialBody::LogStreams(streams.into_iter().map(summary).collect()))
}

/// Returns the distinct strings in sorted order. `noun` names them in the error if there are too many.
fn sorted_distinct<'a>(
    strings: impl Iterator<Item = &'a str>,
    noun: &str,
    max_series: u64,
) -> Result<PartialBody, Error> {
    let distinct: BTreeSet<&str> = strings.collect();
    check_count(distinct.len(), noun, max_series)?;
    Ok(PartialBody::Names(distinct.into_iter().map(str::to_owned).collect()))
}

fn check_count(count: usize, noun: &str, max_series: u64) -> Result<(), Error> {
    if count as u64 <= max_series {
        return Ok(());
    }
    let message = format!(
        "more than {max_series} {noun} match on one data node; narrow the selector or raise the proxy's \
         max_series"
    );
    Err(Error::new(ErrorKind::Limit, message))
}

/// Parses a query that the proxy has already validated.
fn parse_query(query: &str) -> Result<Expr, Error> {
    parse_checked(query).map_err(|error| invalid(error.0))
}

/// Returns the query's evaluation time.
fn now_ns(fragment: &Fragment) -> i64 {
    fragment.now_ms.saturating_mul(NANOS_PER_MS)
}

fn build_partial(reader: &StoreReader, lines_read: u64, body: PartialBody) -> Partial {
    let (skipped_lines, skipped_bytes) = reader.skipped();
    let bytes = reader.bytes_read();
    let stats =
        FragmentStats { lines: lines_read, skipped_lines, skipped_bytes, bytes, ..FragmentStats::default() };
    Partial { stats, ..Partial::new(body) }
}

/// Builds the storage query for the lines that may match `log`. Leading line filters are moved out of
/// `pipeline` and pushed down to storage.
fn build_scan(log: &LogExpr, pipeline: &mut Pipeline) -> LogsQuery {
    let needles = pipeline::needles(log).into_iter().filter_map(|needle| {
        let probes: Vec<_> =
            needle.any.iter().map(|text| FilterProbe::new(text, needle.ignore_case)).collect();
        // Block filters cannot rule out a block for a very short search string.
        let is_selective = !probes.iter().any(FilterProbe::matches_every_filter);
        is_selective.then(|| RequiredStrings {
            any_of: probes,
            is_in_labels: Arc::new(move |labels| needle.is_in_labels(labels)),
        })
    });
    let mut required_strings: Vec<RequiredStrings> = needles.collect();

    let fields = pipeline.take_field_query();
    required_strings.extend(fields.iter().flat_map(required_whole_values));

    LogsQuery {
        matchers: vec![log.matchers.clone()],
        required_strings,
        line_filters: LineFilters::new(pipeline.take_line_filters()),
        fields: fields.map(Arc::new),
        reads: pipeline.required_columns(),
        ..LogsQuery::default()
    }
}

/// Returns the probes for the short values that the filters of a parser require.
fn required_whole_values(fields: &FieldQuery) -> impl Iterator<Item = RequiredStrings> {
    let stored_labels =
        fields.required_values().filter(|(name, _)| ![PATTERN_LABEL, DETECTED_LEVEL].contains(name));

    stored_labels.filter_map(|(name, value)| {
        let probe = FilterProbe::for_whole_value(value, fields.format()?)?;
        let name = name.to_owned();
        let value = value.to_owned();
        let is_in_labels = move |labels: &Labels| labels.get(&name) == Some(value.as_str());

        Some(RequiredStrings { any_of: vec![probe], is_in_labels: Arc::new(is_in_labels) })
    })
}
