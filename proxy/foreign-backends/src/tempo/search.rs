//! Searches for traces.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use tricord_fragment::trace::{Dialect, MatchedSpan, SearchQuery, SpanSet, TraceSummary, TraceqlSearch};
use tricord_fragment::{Partial, PartialBody};
use tricord_traceql::ast::Expr;
use tricord_traceql::value::Value;

use super::json::{JobMetrics, JsonAttribute, mark_partial, parse_id, parse_number};
use super::{EndCutoff, SearchRequests, to_end_ns};
use crate::error::Error;
use crate::request::ApiRequest;
use crate::session::BackendSession;

/// The root service that Tempo reports for a trace without a root span.
const MISSING_ROOT_SERVICE: &str = "<root span not yet received>";

#[derive(Deserialize)]
struct SearchResponse {
    traces: Option<Vec<JsonTrace>>,
    metrics: Option<JobMetrics>,
    status: Option<String>,
    message: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct JsonTrace {
    #[serde(rename = "traceID")]
    trace_id: String,
    root_service_name: String,
    root_trace_name: String,
    #[serde(deserialize_with = "parse_number")]
    start_time_unix_nano: u64,
    duration_ms: u32,
    /// Older versions report only this set.
    span_set: Option<JsonSpanSet>,
    span_sets: Vec<JsonSpanSet>,
    service_stats: BTreeMap<String, ServiceStats>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ServiceStats {
    span_count: u32,
    error_count: u32,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct JsonSpanSet {
    spans: Vec<JsonSpan>,
    matched: u32,
    attributes: Vec<JsonAttribute>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct JsonSpan {
    #[serde(rename = "spanID")]
    span_id: String,
    name: String,
    #[serde(deserialize_with = "parse_number")]
    start_time_unix_nano: u64,
    #[serde(deserialize_with = "parse_number")]
    duration_nanos: u64,
    attributes: Vec<JsonAttribute>,
}

pub(super) async fn search_traceql(
    session: &mut BackendSession<'_>,
    query: &TraceqlSearch,
    cutoff: EndCutoff,
) -> Result<Partial, Error> {
    Ok(Partial::new(PartialBody::Traces(fetch_traces(session, query, cutoff).await?)))
}

pub(super) async fn search_conditions(
    session: &mut BackendSession<'_>,
    query: &SearchQuery,
    cutoff: EndCutoff,
) -> Result<Partial, Error> {
    let conditions = query.to_traceql(Dialect::Tempo).map_err(Error::invalid_fragment)?;
    let search = TraceqlSearch {
        // Tempo returns the names of spans only if the query refers to them.
        query: format!("{{ {} }} | select(name)", Expr::all(conditions)),
        start_ns: query.start_ns,
        end_ns: query.end_ns,
        limit: query.limit,
        spans_per_set: query.spans_per_trace,
    };
    let mut traces = fetch_traces(session, &search, cutoff).await?;
    for trace in &mut traces {
        // A single span filter yields one span set.
        let set = std::mem::take(&mut trace.sets).into_iter().next().unwrap_or_default();
        (trace.matched, trace.matched_total) = (set.spans, set.total);
    }
    Ok(Partial::new(PartialBody::Traces(traces)))
}

async fn fetch_traces(
    session: &mut BackendSession<'_>,
    query: &TraceqlSearch,
    cutoff: EndCutoff,
) -> Result<Vec<TraceSummary>, Error> {
    let (limit, span_limit, end_ns) = (query.limit as usize, query.spans_per_set as usize, query.end_ns);
    let readable_end_ns = cutoff.clamp_end_ns(session, to_end_ns(end_ns));
    // Tempo would replace a range that starts after the cutoff with an earlier one.
    if readable_end_ns < i64::try_from(query.start_ns).unwrap_or(i64::MAX) {
        return Ok(Vec::new());
    }

    let mut parsed = tricord_traceql::parse(&query.query).map_err(Error::invalid_fragment)?;
    // Without the hint, Tempo returns the first traces that it finds.
    parsed.hints.push(("most_recent".to_owned(), Value::Bool(true)));
    // A limit of 0 would select Tempo's default.
    let request = ApiRequest::get("/api/search")
        .param("q", parsed)
        .param("limit", limit.max(1))
        .param("spss", span_limit.max(1));
    let mut requests = SearchRequests::new(request, (query.start_ns, end_ns), session.now_ms);

    let mut summaries: Vec<TraceSummary> = Vec::new();
    while let Some((slice_start_ns, response)) = requests.fetch_next::<SearchResponse>(session).await? {
        let traces = accept_traces(session, response, limit)?;
        let merge = move || -> Result<Vec<TraceSummary>, Error> {
            for trace in traces {
                summaries.push(to_summary(trace, span_limit)?);
            }
            // The end of the request was rounded up to a whole second.
            summaries.retain(|trace| end_ns == 0 || trace.start_ns <= end_ns);
            summaries.sort_by_key(|trace| (std::cmp::Reverse(trace.start_ns), trace.trace_id));
            // A trace is in every slice that it overlaps.
            let mut ids = BTreeSet::new();
            summaries.retain(|trace| ids.insert(trace.trace_id));
            summaries.truncate(limit);
            Ok(summaries)
        };
        summaries = session.compute(merge).await?;

        // Earlier slices have only older traces.
        if summaries.len() == limit && summaries.iter().all(|trace| trace.start_ns >= slice_start_ns) {
            break;
        }
    }
    Ok(summaries)
}

/// Returns the traces of a response, and records whether it is incomplete.
fn accept_traces(
    session: &mut BackendSession<'_>,
    response: SearchResponse,
    limit: usize,
) -> Result<Vec<JsonTrace>, Error> {
    if response.traces.is_none() && response.metrics.is_none() {
        return Err(Error::malformed("expected a search result"));
    }
    let traces = response.traces.unwrap_or_default();
    if response.status.as_deref() == Some("PARTIAL") {
        mark_partial(session, &response.message.unwrap_or_default());
    } else if traces.len() < limit && response.metrics.unwrap_or_default().has_unfinished_jobs() {
        session.mark_incomplete("the search ended before all blocks were read");
    }
    Ok(traces)
}

fn to_summary(trace: JsonTrace, span_limit: usize) -> Result<TraceSummary, Error> {
    let sets: Vec<JsonSpanSet> =
        if trace.span_sets.is_empty() { trace.span_set.into_iter().collect() } else { trace.span_sets };
    let sets = sets.into_iter().map(|set| to_span_set(set, span_limit)).collect::<Result<Vec<_>, Error>>()?;
    let services: Vec<(String, u32, u32)> = trace
        .service_stats
        .into_iter()
        .map(|(name, stats)| (name, stats.span_count, stats.error_count))
        .collect();
    let has_root = trace.root_service_name != MISSING_ROOT_SERVICE;
    Ok(TraceSummary {
        trace_id: parse_id(&trace.trace_id)?,
        root_service: if has_root { trace.root_service_name } else { String::new() },
        root_name: trace.root_trace_name,
        start_ns: trace.start_time_unix_nano,
        duration_ns: u64::from(trace.duration_ms) * 1_000_000,
        spans: services.iter().map(|(_, spans, _)| *spans).fold(0, u32::saturating_add),
        errors: services.iter().map(|(.., errors)| *errors).fold(0, u32::saturating_add),
        matched_total: sets.iter().map(|set| set.total).fold(0, u32::saturating_add),
        services,
        sets,
        ..TraceSummary::default()
    })
}

fn to_span_set(set: JsonSpanSet, span_limit: usize) -> Result<SpanSet, Error> {
    let mut spans = Vec::new();
    for span in set.spans.into_iter().take(span_limit) {
        spans.push(MatchedSpan {
            span_id: parse_id(&span.span_id)?,
            name: span.name,
            start_ns: span.start_time_unix_nano,
            duration_ns: span.duration_nanos,
            attributes: span.attributes.iter().map(JsonAttribute::encode).collect(),
        });
    }
    let attributes = set.attributes.iter().map(JsonAttribute::encode).collect();
    Ok(SpanSet { spans, total: set.matched, attributes })
}
