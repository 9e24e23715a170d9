//! Resolves a starting point to a time, and to the labels or the span that identify its resource.

use std::cmp::Reverse;

use tricord_api::types::correlate::Relation;
use tricord_engine::Error;
use tricord_engine::catalog::{
    CatalogEntry, ResourceIdentity, add_label_aliases, find_resources, resolve_labels,
};
use tricord_model::agent_ids::NATIVE_TRACE_ID_ATTRIBUTE;
use tricord_model::{Labels, Signal, SpanRecord, TraceId, protobuf};

use super::example::{Example, flatten_labels, is_failed};
use super::id_search::IdSearch;
use super::neighbor::{Neighbor, run_all};
use super::scope::EnvironmentScope;
use super::trace_reference::find_trace_reference;
use super::{CorrelateRequest, StartingPoint, TraceReference};
use crate::log_fields::{LogFields, to_field_name};
use crate::period::{NANOS_PER_MS, Period};
use crate::resource::resource_labels;
use crate::session::CorrelationSession;
use crate::trace_completion::find_trace_by_request_id;

/// A trace's neighbors cover at most this long before and after its focus span.
const MAX_TRACE_REACH_MS: i64 = 3_600_000;
/// The protobuf field number in an OTLP span.
const SPAN_ATTRIBUTES: u32 = 9;
/// The log fields that hold the `X-Request-ID` header, which DeepFlow's captures have too.
const REQUEST_ID_FIELDS: [&str; 7] =
    ["x_request_id", "X_Request_ID", "http_x_request_id", "request_id", "requestId", "requestID", "req_id"];

/// A stored trace. Its *focus span* determines the resource and the time of the starting point.
pub(super) struct TraceOverview {
    pub(super) neighbor: Neighbor,
    focus_id: [u8; 8],
    focus_ms: i64,
    focus_resource: Labels,
    /// Whether the focus span is the one that the starting point names.
    has_named_span: bool,
    native_id: Option<String>,
}

/// The focus span of a stored trace.
#[derive(Clone, Copy)]
pub(super) struct FocusSpan {
    pub(super) trace_id: TraceId,
    pub(super) span_id: [u8; 8],
    /// The period of the trace.
    pub(super) period: Period,
}

pub(super) struct ResolvedStart {
    pub(super) period: Period,
    window_ms: i64,
    labels: Labels,
    trace_id: Option<TraceId>,
    native_id: Option<String>,
    /// `None` if the trace is not stored.
    pub(super) trace: Option<TraceOverview>,
    pub(super) id: Option<IdSearch>,
}

/// The facts that a starting point, or the first record with its ID, provides.
#[derive(Default)]
struct StartRecord {
    time_ms: Option<i64>,
    labels: Labels,
    reference: Option<TraceReference>,
    request_id: String,
}

impl StartRecord {
    fn from_log_fields(time_ms: Option<i64>, labels: Labels, fields: &LogFields, line: &str) -> Self {
        let request_id = fields.first(&REQUEST_ID_FIELDS).to_owned();
        Self { time_ms, labels, reference: find_trace_reference(fields, line), request_id }
    }

    /// Finds the trace through captures if the record has only a request ID. Searches `window_ms` around the
    /// record's time, or else in `default_period`.
    async fn follow_request_id(
        mut self,
        session: &CorrelationSession<'_>,
        window_ms: i64,
        default_period: Period,
    ) -> Result<Self, Error> {
        if self.reference.is_none() {
            let period = match self.time_ms {
                Some(time_ms) => whole_seconds(time_ms - window_ms, time_ms + window_ms)?,
                None => default_period,
            };
            let trace_id = Box::pin(find_trace_by_request_id(session, &self.request_id, period)).await?;
            self.reference =
                trace_id.map(|trace_id| TraceReference { trace_id, span_id: None, native_id: None });
        }
        Ok(self)
    }
}

impl ResolvedStart {
    /// Returns the search for the log lines of the trace.
    pub(super) fn trace_search(&self) -> Option<IdSearch> {
        let period = self.trace.as_ref().and_then(|trace| {
            let Period { start_ms, end_ms } = trace.neighbor.related.period;
            whole_seconds(start_ms - self.window_ms, end_ms + self.window_ms).ok()
        });
        Some(IdSearch::from_trace_id(
            self.trace_id?,
            self.native_id.as_deref(),
            period.unwrap_or(self.period),
        ))
    }

    /// Returns the focus span, if the trace is stored.
    pub(super) fn focus_span(&self) -> Option<FocusSpan> {
        let trace = self.trace.as_ref()?;
        Some(FocusSpan {
            trace_id: self.trace_id?,
            span_id: trace.focus_id,
            period: trace.neighbor.related.period,
        })
    }

    /// Returns a period that includes the periods of all neighbors.
    pub(super) fn catalog_period(&self) -> Period {
        let trace_search = self.trace_search();
        trace_search.iter().chain(&self.id).fold(self.period, |all, search| Period {
            start_ms: all.start_ms.min(search.period.start_ms),
            end_ms: all.end_ms.max(search.period.end_ms),
        })
    }

    /// Returns the sorted resources of the starting point. A named span is more specific than labels.
    pub(super) fn find_resources(&self, entries: &[CatalogEntry]) -> Vec<ResourceIdentity> {
        let mut resources =
            if self.labels.is_empty() { Vec::new() } else { find_resources(entries, &self.labels) };
        if let Some(trace) = &self.trace
            && (trace.has_named_span || resources.is_empty())
        {
            let labels = &trace.focus_resource;
            let entry =
                entries.iter().find(|entry| entry.signal == Signal::Traces && entry.labels == *labels);
            return vec![
                entry.map_or_else(|| resolve_labels(Signal::Traces, labels), |entry| entry.resource.clone()),
            ];
        }
        resources.sort();
        resources.dedup();
        resources
    }
}

/// Returns the smallest period of whole seconds that includes a range. Roll-ups and Tempo's API need whole seconds.
fn whole_seconds(start_ms: i64, end_ms: i64) -> Result<Period, Error> {
    Ok(Period::new("window", start_ms.max(0) / 1_000 * 1_000, (end_ms + 999) / 1_000 * 1_000)?)
}

pub(super) async fn resolve(
    session: &CorrelationSession<'_>,
    request: &CorrelateRequest,
) -> Result<ResolvedStart, Error> {
    let (default_ms, window_ms) = (request.time_ms.unwrap_or(request.now_ms), request.window_ms);
    // Rejects a time that would overflow.
    Period::new("time", default_ms, default_ms.saturating_add(1))?;
    let search_period = whole_seconds(default_ms - request.lookback_ms, default_ms + window_ms)?;
    let mut id = None;
    let mut record = match &request.start {
        StartingPoint::Labels { labels, line } => {
            let fields = LogFields::new(labels.iter(), line);
            let record =
                StartRecord::from_log_fields(request.time_ms, add_label_aliases(labels), &fields, line);
            record.follow_request_id(session, window_ms, search_period).await?
        }
        StartingPoint::Trace(reference) => {
            StartRecord { reference: Some(reference.clone()), ..StartRecord::default() }
        }
        StartingPoint::Id { name, value } => {
            let search = id.insert(IdSearch::from_field(name, value, search_period)?);
            let mut record = find_id(session, search, &request.environment).await?.unwrap_or_default();
            if REQUEST_ID_FIELDS.iter().any(|field| field.eq_ignore_ascii_case(&to_field_name(name))) {
                record.request_id.clone_from(value);
            }
            let record = record.follow_request_id(session, window_ms, search_period).await?;
            let is_found = record.time_ms.is_some() || record.reference.is_some();
            is_found.then_some(record).ok_or_else(|| {
                Error::NotFound(format!(
                    "no span or log record has {name}={value}; set time or a longer lookback"
                ))
            })?
        }
    };

    let reference = record.reference.take();
    let mut trace = None;
    if let Some(reference) = reference.clone() {
        let (trace_id, max_examples) = (reference.trace_id, request.max_examples);
        let summarize = move |spans: &[SpanRecord]| summarize_trace(spans, &reference, max_examples);
        trace = match session.inspect_trace(trace_id, summarize).await {
            // The labels still identify the resource.
            Err(Error::Unavailable(reason)) if !record.labels.is_empty() => {
                session.warn(reason);
                None
            }
            result => result?,
        };
    }
    if let StartingPoint::Trace(TraceReference { trace_id, span_id, ref native_id }) = request.start {
        if trace.is_none() {
            // The logs of a trace remain if sampling drops its spans.
            let mut search = IdSearch::from_trace_id(trace_id, native_id.as_deref(), search_period);
            record = find_id(session, &mut search, &request.environment).await?.ok_or_else(|| {
                Error::NotFound(format!("trace {trace_id} not found in spans or log records"))
            })?;
        } else if let Some(span_id) = span_id
            && trace.as_ref().is_some_and(|trace| !trace.has_named_span)
        {
            return Err(Error::NotFound(format!("trace {trace_id} has no span {}", hex::encode(span_id))));
        }
    }

    let time_ms = record.time_ms.or(trace.as_ref().map(|trace| trace.focus_ms)).unwrap_or(default_ms);
    let period = whole_seconds(time_ms - window_ms, time_ms + window_ms)?;
    let trace_id = reference.as_ref().map(|reference| reference.trace_id);
    let native_id = trace.as_ref().and_then(|trace| trace.native_id.clone()).or_else(|| reference?.native_id);
    Ok(ResolvedStart { period, window_ms, labels: record.labels, trace_id, native_id, trace, id })
}

/// Returns the newest span with an ID, or else the first log record. Leaves only the span condition that matched
/// in `search`.
async fn find_id(
    session: &CorrelationSession<'_>,
    search: &mut IdSearch,
    environment: &str,
) -> Result<Option<StartRecord>, Error> {
    let period = search.period;
    // An empty catalog restricts nothing.
    let entries = if environment.is_empty() { Vec::new() } else { session.list_resources(period).await? };
    let scope = EnvironmentScope::new(&entries, environment.to_owned());
    for condition in std::mem::take(&mut search.span_conditions) {
        let query = format!("{{ {} }}", scope.restrict_spans(&condition));
        let traces = session.search_traces(&query, period, 1).await?;
        if let Some(trace) = traces.first() {
            let span_id = trace.sets.first().and_then(|set| set.spans.first()).map(|span| span.span_id);
            let reference =
                Some(TraceReference { trace_id: TraceId(trace.trace_id), span_id, native_id: None });
            search.span_conditions = vec![condition];
            return Ok(Some(StartRecord { reference, ..StartRecord::default() }));
        }
    }
    let mut searches = Vec::new();
    for selector in scope.log_selectors() {
        for filter in &search.log_filters {
            searches.push(find_first_line(session, format!("{selector} {filter}"), period));
        }
    }
    let records = run_all(searches).await?;
    Ok(records.into_iter().flatten().min_by_key(|record| record.time_ms))
}

async fn find_first_line(
    session: &CorrelationSession<'_>,
    query: String,
    period: Period,
) -> Result<Option<StartRecord>, Error> {
    let (found, _memory) = session.query_lines(&query, period, 1).await?;
    Ok(found.lines.first().and_then(|line| {
        let labels = flatten_labels(found.labels.get(line.labels_index as usize)?);
        let fields = LogFields::new(labels.iter(), &line.text);
        Some(StartRecord::from_log_fields(Some(line.time_ns / NANOS_PER_MS), labels, &fields, &line.text))
    }))
}

/// Summarizes spans that are sorted by start time. The focus span is the named span, or else the failed span
/// that ended first, or else the first span.
fn summarize_trace(
    spans: &[SpanRecord],
    reference: &TraceReference,
    max_examples: usize,
) -> Option<TraceOverview> {
    let named = spans.iter().find(|span| Some(span.span_id) == reference.span_id);
    let failed = spans.iter().filter(|span| is_failed(span));
    let first_failed = failed.min_by_key(|span| (span.end_ns, Reverse(span.start_ns), span.span_id));
    let focus = named.or(first_failed).or(spans.iter().min_by_key(|span| (span.start_ns, span.span_id)))?;
    let focus_ms = focus.start_ms();

    let start_ms = spans.first()?.start_ms().max(focus_ms - MAX_TRACE_REACH_MS);
    let last_ms = spans.iter().map(|span| (span.end_ns.max(span.start_ns) / 1_000_000) as i64).max()?;
    // TraceQL metric queries exclude the start of their range.
    let period = whole_seconds(start_ms - 1, last_ms.min(focus_ms + MAX_TRACE_REACH_MS) + 1).ok()?;
    let range_ns = period.start_ns().unsigned_abs() + 1..=period.end_ns().unsigned_abs();

    let trace_id = reference.trace_id.to_string();
    let query = format!("{{ trace:id = \"{trace_id}\" }}");
    let mut neighbor = Neighbor::new(Relation::Trace, &trace_id, Signal::Traces, query, period);
    let mut ranked = Vec::new();
    for (index, span) in spans.iter().enumerate().filter(|(_, span)| range_ns.contains(&span.start_ns)) {
        let is_error = is_failed(span);
        neighbor.add_count(1, is_error);
        // Failures in the order in which they happened, then the longest spans.
        let rank = if is_error { span.end_ns } else { u64::MAX - span.end_ns.saturating_sub(span.start_ns) };
        ranked.push((!is_error, rank, span.span_id, index));
    }
    ranked.sort_unstable();
    neighbor.examples =
        ranked.into_iter().take(max_examples).map(|(.., index)| Example::from_span(&spans[index])).collect();
    Some(TraceOverview {
        neighbor,
        focus_id: focus.span_id,
        focus_ms,
        focus_resource: resource_labels(focus),
        has_named_span: named.is_some(),
        native_id: spans.iter().find_map(read_native_id),
    })
}

fn read_native_id(span: &SpanRecord) -> Option<String> {
    TraceReference::parse(&protobuf::attribute_text(&span.span, SPAN_ATTRIBUTES, NATIVE_TRACE_ID_ATTRIBUTE)?)?
        .native_id
}
