//! Copies whole traces, including their spans from other services.
//!
//! Trace IDs come from a metrics query that groups by trace ID. Unlike a search, it reads only its own time
//! slice, fails instead of truncating its result, and reports whether the traces have been sampled.

use std::collections::HashMap;

use futures::{StreamExt, stream};
use tricord_engine::Error;
use tricord_engine::delete::delete_unchecked;
use tricord_engine::traceql::TraceQueryExecutor;
use tricord_engine::write::write_spans;
use tricord_fragment::trace::TraceqlSearch;
use tricord_model::{DeletionSpec, SpanRecord, TraceId};
use tricord_series::StepGrid;
use tricord_traceql::ast::{Body, Series};

use super::time_slices::TimeSlices;
use super::{CopyJob, TARGET_WRITE_BYTES};
use crate::period::NANOS_PER_MS;
use crate::snapshots::SnapshotSize;
use crate::snapshots::selection::DataSelection;

const TARGET_SLICE_TRACES: i64 = 5_000;
/// The data nodes' limit on the results of a search.
const MAX_SEARCH_TRACES: u32 = 10_000;
/// The number of traces that are loaded under one permit and timeout.
const TRACES_PER_QUERY: usize = 1_000;
const LOAD_CONCURRENCY: usize = 8;

/// The start time of the last span of each copied trace that a later slice may list again.
type CopiedTraces = HashMap<TraceId, i64>;

/// Protects the traces from sampling while they are copied.
pub(super) async fn pin(job: &CopyJob<'_>, selection: &DataSelection) -> Result<(), Error> {
    let Some(query) = &selection.trace_query else { return Ok(()) };
    let pin = DeletionSpec {
        start_ms: selection.start_ms,
        end_ms: selection.end_ms,
        pin_query: Some(query.clone()),
        ..DeletionSpec::default()
    };
    match delete_unchecked(job.engine, job.source, &pin).await {
        // The limit on pins does not prevent the copy.
        Err(Error::Execution(reason)) => {
            job.warn(format!(
                "cannot pin the traces, so sampling may have dropped some during the copy: {reason}"
            ));
            Ok(())
        }
        result => result,
    }
}

pub(super) async fn copy(job: &CopyJob<'_>, selection: &DataSelection) -> Result<(), Error> {
    let Some(query) = &selection.trace_query else { return Ok(()) };
    let parsed = tricord_traceql::parse(&format!("{query} | count_over_time() by (trace:id)"))
        .map_err(|error| Error::Internal(format!("invalid generated query {query}: {error}")))?;
    let Body::Series(series) = parsed.body else {
        return Err(Error::Internal("expected a TraceQL metric query".to_owned()));
    };
    let mut copied = CopiedTraces::new();
    copy_traces(job, list_running_traces(job, query, selection.start_ms).await?, &mut copied).await?;
    let mut slices = TimeSlices::new(selection.start_ms, selection.end_ms, TARGET_SLICE_TRACES);
    while let Some((start_ms, end_ms)) = slices.current() {
        let ids = match list_traces(job, &series, start_ms, end_ms).await {
            Err(Error::Execution(_)) if slices.shrink() => continue,
            ids => ids?,
        };
        slices.advance(ids.len());
        copy_traces(job, ids, &mut copied).await?;
        copied.retain(|_, last_start_ms| *last_start_ms > end_ms);
    }
    Ok(())
}

/// Returns the traces that reached the services before `time_ms` and had not ended by then.
async fn list_running_traces(job: &CopyJob<'_>, query: &str, time_ms: i64) -> Result<Vec<TraceId>, Error> {
    // An end time of 0 would mean unlimited.
    let time_ns = (time_ms * NANOS_PER_MS).unsigned_abs().max(1);
    let search = TraceqlSearch {
        query: query.to_owned(),
        start_ns: time_ns,
        end_ns: time_ns,
        limit: MAX_SEARCH_TRACES,
        spans_per_set: 1,
    };
    let executor = TraceQueryExecutor::start(job.engine, job.next_context()?).await?;
    let traces = executor.search_traceql(search).await?.items;
    if traces.len() >= MAX_SEARCH_TRACES as usize {
        job.warn(format!(
            "only the newest {MAX_SEARCH_TRACES} traces that began before the time range were copied"
        ));
    }
    Ok(traces.iter().map(|trace| TraceId(trace.trace_id)).collect())
}

/// Returns the traces with a matching span that starts in the inclusive range.
async fn list_traces(
    job: &CopyJob<'_>,
    series: &Series,
    start_ms: i64,
    end_ms: i64,
) -> Result<Vec<TraceId>, Error> {
    let last_ns = (end_ms + 1).saturating_mul(NANOS_PER_MS) - 1;
    let grid = StepGrid::with_points(last_ns, (end_ms + 1 - start_ms) * NANOS_PER_MS, 1);
    let executor = TraceQueryExecutor::start(job.engine, job.next_context()?).await?;
    let counts = executor.evaluate_metrics(series, grid, Some(0), true).await?.items;
    if executor.extrapolation_notice().is_some() {
        job.warn(
            "sampling may already have dropped traces in the time range; TraceQL metrics of the snapshot count only \
             the remaining traces"
                .to_owned(),
        );
    }
    let values =
        counts.into_iter().flat_map(|series| series.labels).map(|(_, value)| value.to_unquoted_string());
    let parse = |hex: String| match u128::from_str_radix(&hex, 16) {
        Ok(id) => Ok(TraceId(id.to_be_bytes())),
        Err(_) => Err(Error::Internal(format!("invalid trace ID {hex:?} in a query result"))),
    };
    values.map(parse).collect()
}

async fn copy_traces(
    job: &CopyJob<'_>,
    mut ids: Vec<TraceId>,
    copied: &mut CopiedTraces,
) -> Result<(), Error> {
    ids.retain(|id| !copied.contains_key(id));
    for chunk in ids.chunks(TRACES_PER_QUERY) {
        let executor = TraceQueryExecutor::start(job.engine, job.next_context()?).await?;
        let loads: Vec<_> = chunk.iter().map(|id| executor.load_trace_with_memory(*id)).collect();
        let mut traces = stream::iter(loads).buffered(LOAD_CONCURRENCY);
        let (mut spans, mut bytes, mut memory) = (Vec::new(), 0, Vec::new());
        while let Some(loaded) = traces.next().await {
            let (trace, reservation) = loaded?;
            copied.extend(trace.spans.last().map(|span| (span.trace_id, span.start_ms())));
            bytes += trace.spans.iter().map(span_size).sum::<u64>();
            spans.extend(trace.spans);
            memory.push(reservation);
            if bytes >= TARGET_WRITE_BYTES {
                write_batch(job, std::mem::take(&mut spans), std::mem::take(&mut bytes)).await?;
                memory.clear();
            }
        }
        if !spans.is_empty() {
            write_batch(job, spans, bytes).await?;
        }
    }
    Ok(())
}

async fn write_batch(job: &CopyJob<'_>, spans: Vec<SpanRecord>, bytes: u64) -> Result<(), Error> {
    job.charge(SnapshotSize { spans: spans.len() as u64, bytes, ..SnapshotSize::default() })?;
    write_spans(job.engine, &job.archive, &spans).await
}

fn span_size(span: &SpanRecord) -> u64 {
    (span.span.len() + span.resource.len() + span.scope.len()) as u64
}
