//! Counts related spans and fetches examples: failed spans first, then slow spans.

use std::cmp::Reverse;

use futures::future::try_join;
use tricord_model::{Signal, SpanRecord, TraceId};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::catalog::format_span_condition;
use tricord_proxy_engine::traceql::SERVICE_NAME;
use tricord_traceql::metric::TimeSeries;
use tricord_traceql::value::{Status, Value};

use super::example::Example;
use super::groups::{GroupSelection, ResourceGroup, select_groups};
use super::id_search::IdSearch;
use super::neighbor::{Neighbor, NeighborSearch, run_all};
use crate::period::Period;
use crate::session::CorrelationSession;

/// The duration threshold admits this many spans per slow example, because a slow trace has several slow spans.
const SLOW_SPANS_PER_EXAMPLE: u64 = 4;
/// Larger traces are not loaded for an example.
const MAX_EXAMPLE_TRACE_SPANS: u32 = 10_000;

pub(super) async fn find_group_spans(
    search: NeighborSearch<'_>,
    groups: &[ResourceGroup],
    period: Period,
) -> Result<Vec<Neighbor>, Error> {
    // One query counts all selections by service name from the roll-ups. The others need a scan each, which is
    // faster than one grouped scan because it can skip blocks.
    let (by_name, scanned): (Vec<_>, Vec<_>) = select_groups(search.scope, groups, Signal::Traces)
        .into_iter()
        .partition(|selection| selection.alternatives.iter().flatten().all(|one| one.name == SERVICE_NAME));
    let batches = scanned.into_iter().map(|selection| vec![selection]).chain([by_name]);
    let mut queries = Vec::new();
    for batch in batches.filter(|batch| !batch.is_empty()) {
        queries.push(count_batch(search, batch, period));
    }
    let neighbors = run_all(queries).await?;
    Ok(neighbors.into_iter().flatten().collect())
}

/// Counts one selection, or several that refer only to the service name.
async fn count_batch(
    search: NeighborSearch<'_>,
    selections: Vec<GroupSelection<'_>>,
    period: Period,
) -> Result<Vec<Neighbor>, Error> {
    let is_shared = selections.len() > 1;
    let union: Vec<_> = selections.iter().flat_map(|selection| selection.alternatives.clone()).collect();
    let rows = count_spans(search.session, &format_span_condition(&union), is_shared, period).await?;

    let mut neighbors = Vec::new();
    for GroupSelection { group, alternatives } in selections {
        let condition = format_span_condition(&alternatives);
        let query = format!("{{ {condition} }}");
        let mut neighbor = Neighbor::new(group.relation, &group.target, Signal::Traces, query, period);
        let is_selected =
            |name: &str| alternatives.iter().any(|matchers| matchers.iter().all(|one| one.matches(name)));
        for row in rows.iter().filter(|row| !is_shared || is_selected(service_name(row))) {
            add_count(&mut neighbor, row);
        }
        if group.has_examples {
            add_examples(search, &mut neighbor, &condition).await?;
        }
        neighbors.push(neighbor);
    }
    Ok(neighbors)
}

/// Returns the spans of the environment that have an ID.
pub(super) async fn find_id_spans(search: NeighborSearch<'_>, id: &IdSearch) -> Result<Vec<Neighbor>, Error> {
    let Some(condition) = id.span_conditions.first() else { return Ok(Vec::new()) };
    let condition = search.scope.restrict_spans(condition);
    let query = format!("{{ {condition} }}");
    let mut neighbor = Neighbor::new(id.relation, &id.target, Signal::Traces, query, id.period);
    let rows = count_spans(search.session, &condition, false, id.period).await?;
    for row in &rows {
        add_count(&mut neighbor, row);
    }
    add_examples(search, &mut neighbor, &condition).await?;
    Ok(vec![neighbor])
}

/// Counts spans by status, and first by service name if `by_service` is set.
async fn count_spans(
    session: &CorrelationSession<'_>,
    condition: &str,
    by_service: bool,
    period: Period,
) -> Result<Vec<TimeSeries>, Error> {
    let grouping = if by_service { "resource.service.name, " } else { "" };
    let query = format!("{{ {condition} }} | count_over_time() by ({grouping}status)");
    let result = session.evaluate_traceql(&query, period).await;
    Ok(session.skip_over_limit("some related spans", result)?.unwrap_or_default())
}

/// Returns the service name of a row that is grouped by it, or an empty string.
fn service_name(row: &TimeSeries) -> &str {
    match row.labels.first() {
        Some((_, Value::Text(text))) if text != "nil" => text,
        _ => "",
    }
}

fn span_count(row: &TimeSeries) -> u64 {
    row.points.iter().sum::<f64>() as u64
}

fn add_count(neighbor: &mut Neighbor, row: &TimeSeries) {
    let is_error =
        row.labels.last().is_some_and(|(_, status)| status.to_unquoted_string() == Status::Error.name());
    neighbor.add_count(span_count(row), is_error);
}

/// Adds failed spans from the newest traces of a counted neighbor, and then slow spans. The limits follow from
/// the counts, because a search reads older data until it reaches its limit.
async fn add_examples(
    search: NeighborSearch<'_>,
    neighbor: &mut Neighbor,
    condition: &str,
) -> Result<(), Error> {
    let (session, period) = (search.session, neighbor.related.period);
    let successes = neighbor.related.count - neighbor.related.errors;
    let failed_limit = neighbor.related.errors.min(search.max_examples as u64);
    let slow_limit = successes.min(search.max_examples as u64 - failed_limit);
    let (failed, slow) = try_join(
        search_examples(session, format!("({condition}) && status = error"), period, failed_limit),
        search_slow_examples(
            session,
            format!("({condition}) && status != error"),
            period,
            slow_limit,
            successes,
        ),
    )
    .await?;
    neighbor.examples = failed.into_iter().chain(slow).collect();
    Ok(())
}

/// Returns examples from the longest duration buckets of the `total` spans that satisfy `condition`.
async fn search_slow_examples(
    session: &CorrelationSession<'_>,
    mut condition: String,
    period: Period,
    limit: u64,
    total: u64,
) -> Result<Vec<Example>, Error> {
    let wanted = limit * SLOW_SPANS_PER_EXAMPLE;
    if limit > 0 && total > wanted {
        let query = format!("{{ {condition} }} | histogram_over_time(duration)");
        let result = session.evaluate_traceql(&query, period).await;
        let buckets = session.skip_over_limit("span durations", result)?.unwrap_or_default();
        if let Some(threshold_ns) = find_threshold_ns(&buckets, wanted) {
            condition = format!("{condition} && duration > {threshold_ns}ns");
        }
    }
    search_examples(session, condition, period, limit).await
}

/// Returns the highest bucket boundary that at least `wanted` spans exceed. The buckets are in ascending order,
/// and their labels are upper bounds in seconds.
fn find_threshold_ns(buckets: &[TimeSeries], wanted: u64) -> Option<u64> {
    let mut count = 0;
    for bucket in buckets.iter().rev() {
        count += span_count(bucket);
        if count >= wanted {
            return Some((bucket.labels.last()?.1.number()? * 1e9 / 2.0).round() as u64);
        }
    }
    None
}

/// Returns one span from each of the newest `limit` traces that satisfy `condition`, longest first.
async fn search_examples(
    session: &CorrelationSession<'_>,
    condition: String,
    period: Period,
    limit: u64,
) -> Result<Vec<Example>, Error> {
    if limit == 0 {
        return Ok(Vec::new());
    }
    let result = session.search_traces(&format!("{{ {condition} }}"), period, limit as u32).await;
    let range_ns = period.start_ns().unsigned_abs() + 1..=period.end_ns().unsigned_abs();
    let mut matches = Vec::new();
    for trace in session.skip_over_limit("some example spans", result)?.unwrap_or_default() {
        if let Some(span) = trace.sets.first().and_then(|set| set.spans.first())
            && range_ns.contains(&span.start_ns)
            && trace.spans <= MAX_EXAMPLE_TRACE_SPANS
        {
            matches.push((Reverse(span.duration_ns), trace.trace_id, span.span_id, span.start_ns));
        }
    }
    matches.sort_unstable();
    let mut loads = Vec::new();
    for (_, trace_id, span_id, start_ns) in matches {
        loads.push(session.inspect_trace(TraceId(trace_id), move |spans: &[SpanRecord]| {
            spans
                .iter()
                .find(|span| span.span_id == span_id && span.start_ns == start_ns)
                .map(Example::from_span)
        }));
    }
    let examples = run_all(loads).await?;
    Ok(examples.into_iter().flatten().collect())
}
