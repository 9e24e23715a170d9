//! Counts related spans and fetches examples: failed spans first, then slow spans.

use std::cmp::Reverse;

use futures::future::try_join;
use tricord_engine::Error;
use tricord_engine::catalog::format_span_condition;
use tricord_model::{Signal, SpanRecord, TraceId};
use tricord_traceql::spans::SERVICE_NAME;
use tricord_traceql::value::Value;

use super::example::Example;
use super::groups::{GroupSelection, ResourceGroup, batch_equal_selections, select_groups};
use super::id_search::IdSearch;
use super::neighbor::{Neighbor, NeighborSearch, run_all};
use crate::period::Period;
use crate::session::{CorrelationSession, SpanGroup};

/// The duration threshold admits this many spans per slow example, because a slow trace has several slow spans.
const SLOW_SPANS_PER_EXAMPLE: u64 = 4;
/// Larger traces are not loaded for an example.
const MAX_EXAMPLE_TRACE_SPANS: u32 = 10_000;
/// Up to this many services are counted with one query each, which reads only that service's spans. For more
/// services, one query over all spans is faster.
const MAX_SEPARATE_SERVICES: usize = 6;

pub(super) async fn find_group_spans(
    search: NeighborSearch<'_>,
    groups: &[ResourceGroup],
    period: Period,
) -> Result<Vec<Neighbor>, Error> {
    let (by_name, others): (Vec<_>, Vec<_>) = select_groups(search.scope, groups, Signal::Traces)
        .into_iter()
        .partition(|selection| selection.alternatives.iter().flatten().all(|one| one.name == SERVICE_NAME));

    let mut batches = batch_equal_selections(by_name);
    if batches.len() > MAX_SEPARATE_SERVICES {
        batches = vec![batches.into_iter().flatten().collect()];
    }
    batches.extend(batch_equal_selections(others));

    let mut queries = Vec::new();
    for batch in batches {
        queries.push(count_batch(search, batch, period));
    }
    let neighbors = run_all(queries).await?;
    Ok(neighbors.into_iter().flatten().collect())
}

/// Counts selections that are equal, or that all refer only to the service name.
async fn count_batch(
    search: NeighborSearch<'_>,
    selections: Vec<GroupSelection<'_>>,
    period: Period,
) -> Result<Vec<Neighbor>, Error> {
    let first = &selections[0].alternatives;
    let is_shared = selections.iter().any(|selection| selection.alternatives != *first);
    let union: Vec<_> = if is_shared {
        selections.iter().flat_map(|selection| selection.alternatives.clone()).collect()
    } else {
        first.clone()
    };
    let rows = count_spans(search.session, &format_span_condition(&union), is_shared, period).await?;

    let mut neighbors = Vec::new();
    for GroupSelection { group, alternatives } in selections {
        let condition = format_span_condition(&alternatives);
        let query = format!("{{ {condition} }}");
        let mut neighbor = Neighbor::new(group.relation, &group.target, Signal::Traces, query, period);
        let is_selected =
            |name: &str| alternatives.iter().any(|matchers| matchers.iter().all(|one| one.matches(name)));
        let own_rows: Vec<&SpanGroup> =
            rows.iter().filter(|row| !is_shared || is_selected(service_name(row))).collect();

        add_counts(&mut neighbor, &own_rows);
        if group.has_examples {
            add_examples(search, &mut neighbor, &condition, &own_rows).await?;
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
    let rows: Vec<&SpanGroup> = rows.iter().collect();

    add_counts(&mut neighbor, &rows);
    add_examples(search, &mut neighbor, &condition, &rows).await?;
    Ok(vec![neighbor])
}

/// Counts spans by status, and first by service name if `by_service` is set.
async fn count_spans(
    session: &CorrelationSession<'_>,
    condition: &str,
    by_service: bool,
    period: Period,
) -> Result<Vec<SpanGroup>, Error> {
    let attributes = if by_service { "resource.service.name, status" } else { "status" };
    let result = session.count_spans(condition, attributes, period).await;
    Ok(session.skip_over_limit("some related spans", result)?.unwrap_or_default())
}

/// Returns the service name of a row that is grouped by it, or an empty string.
fn service_name(row: &SpanGroup) -> &str {
    match row.key.first() {
        Some(Value::Text(text)) if text != "nil" => text,
        _ => "",
    }
}

fn add_counts(neighbor: &mut Neighbor, rows: &[&SpanGroup]) {
    for row in rows {
        neighbor.add_count(row.spans, row.is_error());
    }
}

/// Adds failed spans from the newest traces of a counted neighbor, and then slow spans. The limits follow from
/// the counts, because a search reads older data until it reaches its limit.
async fn add_examples(
    search: NeighborSearch<'_>,
    neighbor: &mut Neighbor,
    condition: &str,
    rows: &[&SpanGroup],
) -> Result<(), Error> {
    let (session, period) = (search.session, neighbor.related.period);
    let successes = neighbor.related.count - neighbor.related.errors;
    let failed_limit = neighbor.related.errors.min(search.max_examples as u64);
    let slow_limit = successes.min(search.max_examples as u64 - failed_limit);

    let wanted = slow_limit * SLOW_SPANS_PER_EXAMPLE;
    let mut slow_condition = format!("({condition}) && status != error");
    if successes > wanted
        && let Some(threshold_ns) = find_threshold_ns(rows, wanted)
    {
        slow_condition = format!("{slow_condition} && duration > {threshold_ns}ns");
    }

    let (failed, slow) = try_join(
        search_examples(session, format!("({condition}) && status = error"), period, failed_limit),
        search_examples(session, slow_condition, period, slow_limit),
    )
    .await?;
    neighbor.examples = failed.into_iter().chain(slow).collect();
    Ok(())
}

/// Returns the highest bucket boundary that at least `wanted` successful spans exceed.
fn find_threshold_ns(rows: &[&SpanGroup], wanted: u64) -> Option<u64> {
    let successful = rows.iter().filter(|row| !row.is_error());
    let mut buckets: Vec<(u64, u64)> = successful
        .flat_map(|row| &row.buckets)
        .map(|(bucket, spans)| (bucket.upper_bound() as u64, *spans))
        .collect();
    buckets.sort_unstable();

    let mut count = 0;
    for (bound_ns, spans) in buckets.into_iter().rev() {
        count += spans;
        if count >= wanted {
            return Some(bound_ns / 2);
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
