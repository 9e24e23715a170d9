//! Selects and loads the traces and log lines of a sample.

use std::collections::BTreeSet;

use futures::{StreamExt, TryStreamExt, stream};
use tricord_engine::Error;
use tricord_engine::resources::QueryResources;
use tricord_fragment::log::LogLines;
use tricord_model::TraceId;
use tricord_trace_analysis::analysis::{self, TraceAnalyzer, TraceProfile};

use super::sample::{SampledTrace, TraceSample};
use crate::period::{NANOS_PER_MS, Period};
use crate::resource::{ServiceId, any_of};
use crate::session::CorrelationSession;

/// The limits of one time slice. They bound the cost of a request regardless of the traffic.
const MAX_SLICE_TRACES: u32 = 20;
const MAX_SLICE_SPANS: u32 = 12_000;
const MAX_SLICE_LINES: u32 = 8_000;
/// The number of slices that are loaded concurrently.
const SLICE_CONCURRENCY: usize = 4;
/// The estimated memory that a sample keeps per span, per log line and per distinct event.
const BYTES_PER_SPAN: u64 = 200;
const BYTES_PER_LINE: u64 = 250;
const BYTES_PER_EVENT: u64 = 200;
/// Log lines are queried this long before and after their traces, to allow for clock skew.
const LOG_MARGIN_MS: i64 = 2_000;
/// Log lines are queried at most this long after a slice, even if one of its traces lasts longer.
const MAX_LOG_OVERHANG_MS: i64 = 300_000;

/// Loads a sample of the traces that start in `period` and match a TraceQL query. Each of `slices` contributes its
/// newest traces, which spreads the sample over the period.
pub(super) async fn load_sample(
    session: &CorrelationSession<'_>,
    query: &str,
    service: &ServiceId,
    period: Period,
    slices: Vec<Period>,
) -> Result<TraceSample, Error> {
    let mut sample = TraceSample::new(period);
    let load_slice = async |slice: Period| {
        let mut traces = load_traces(session, query, slice).await?;
        let lines = if traces.is_empty() { None } else { load_lines(session, &mut traces, slice).await? };
        Ok::<_, Error>((slice, traces, lines))
    };
    let loads: Vec<_> = slices.into_iter().map(&load_slice).collect();
    let mut slices = stream::iter(loads).buffered(SLICE_CONCURRENCY);
    while let Some((slice, mut traces, lines)) = slices.try_next().await? {
        let (service, known_events) = (service.clone(), sample.events.len());
        sample = tricord_runtime::blocking_when(true, move || {
            lines.iter().for_each(|(lines, _memory)| sample.attach_lines(lines, &mut traces));
            traces.into_iter().for_each(|trace| sample.add_trace(&service, trace, slice));
            sample
        })
        .await;
        session.reserve((sample.events.len() - known_events) as u64 * BYTES_PER_EVENT)?;
    }
    Ok(sample)
}

/// Loads the newest traces that start in `slice`.
async fn load_traces(
    session: &CorrelationSession<'_>,
    query: &str,
    slice: Period,
) -> Result<Vec<SampledTrace>, Error> {
    let (mut ids, mut span_count) = (Vec::new(), 0);
    for trace in session.search_traces(query, slice, MAX_SLICE_TRACES).await? {
        if trace.spans > MAX_SLICE_SPANS {
            session.warn(format!("traces with more than {MAX_SLICE_SPANS} spans were not analyzed"));
        } else if span_count + trace.spans <= MAX_SLICE_SPANS
            && (slice.start_ns()..slice.end_ns()).contains(&(trace.start_ns as i64))
        {
            span_count += trace.spans;
            ids.push(TraceId(trace.trace_id));
        }
    }
    if ids.is_empty() {
        return Ok(Vec::new());
    }
    session.reserve(u64::from(span_count) * BYTES_PER_SPAN)?;
    let _analyzer_memory = session.reserve_temporarily(u64::from(span_count) * analysis::BYTES_PER_SPAN)?;
    let traces = session.load_traces(ids, |id, records| {
        let profile = TraceProfile::new(&TraceAnalyzer::new(records)?);
        Ok(SampledTrace { id, events: vec![Vec::new(); profile.spans.len()], profile, has_all_lines: false })
    });
    traces.await
}

/// Loads the log lines of `traces`, and marks the traces whose lines are complete. Returns `None` if the query
/// exceeds a limit.
async fn load_lines(
    session: &CorrelationSession<'_>,
    traces: &mut [SampledTrace],
    slice: Period,
) -> Result<Option<(LogLines, QueryResources)>, Error> {
    let profiles = || traces.iter().map(|trace| &trace.profile);
    let start_ms =
        profiles().map(|profile| profile.time_ns.start / NANOS_PER_MS).min().unwrap_or(slice.start_ms);
    let end_ms = profiles().map(|profile| profile.time_ns.end / NANOS_PER_MS).max().unwrap_or(slice.end_ms);
    let end_ms = end_ms.min(slice.end_ms + MAX_LOG_OVERHANG_MS) + LOG_MARGIN_MS;
    let period = Period::new("log range", (start_ms - LOG_MARGIN_MS).max(0), end_ms)?;

    let spans = profiles().flat_map(|profile| &profile.spans);
    let services: BTreeSet<&str> = spans.map(|span| span.resource.service.name.as_str()).collect();
    let services = any_of(services.into_iter().filter(|name| !name.is_empty()));
    let trace_ids = any_of(traces.iter().map(|trace| trace.id.to_string()));
    let query = format!("{{service_name=~{services}}} | trace_id=~{trace_ids}");
    let result = session.query_lines(&query, period, MAX_SLICE_LINES).await;
    let Some((lines, memory)) = session.skip_over_limit("the log lines of some traces", result)? else {
        return Ok(None);
    };
    session.reserve(lines.lines.len() as u64 * BYTES_PER_LINE)?;

    let mut complete_until_ns = period.end_ns();
    if let Some(last) = lines.lines.get(MAX_SLICE_LINES as usize - 1) {
        session.warn(
            "some traces have too many log lines; changes in their lines and child spans were not analyzed"
                .to_owned(),
        );
        complete_until_ns = last.time_ns;
    }
    for trace in traces {
        trace.has_all_lines = !session.is_partial() && trace.profile.time_ns.end < complete_until_ns;
    }
    Ok(Some((lines, memory)))
}
