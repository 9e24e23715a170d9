//! Passes the matching rows of a batch to an aggregator, as columns if possible.

use std::cell::Cell;
use std::collections::BTreeSet;

use tricord_storage as storage;
use tricord_storage::traces::{SpanBlock, column};
use tricord_traceql::ast::{Attribute, Scope};
use tricord_traceql::metric::{SpanAggregator, span_labels, trace_hash};
use tricord_traceql::rows::RowSet;
use tricord_traceql::spans::TraceTree;
use tricord_traceql::value::Value;

use super::super::projected_columns::ProjectedColumns;
use super::super::records::RecordSpans;
use super::super::span_reader::{BlockColumns, ScanBatch};
use super::super::view;
use super::MetricQuery;

/// Aggregates rows for a query in which spans match independently of their trace.
pub(super) fn add_spans(
    aggregator: &mut SpanAggregator,
    batch: &mut ScanBatch<'_>,
    mut rows: RowSet,
) -> Result<(), storage::Error> {
    if let ScanBatch::Block(block) = batch {
        let verbatim_rows: Vec<usize> =
            block.verbatim_rows()?.into_iter().filter(|row| rows.contains(*row)).collect();
        verbatim_rows.iter().for_each(|row| rows.set(*row, false));

        // Caches the current trace's end row and hash. Rows are visited in ascending order, so each trace is
        // hashed once.
        let current_trace = Cell::new((0, 0));
        let trace_hash_at = |columns: &BlockColumns<'_, '_>, row: usize| {
            let (end, hash) = current_trace.get();
            if row < end {
                return hash;
            }

            let traces = columns.0.traces();
            let index = traces.partition_point(|(_, trace_rows)| trace_rows.end <= row);
            let (id, end) = traces
                .get(index)
                .map(|(id, trace_rows)| (id.to_string(), trace_rows.end))
                .unwrap_or_default();
            let hash = trace_hash(&Value::text(id.trim_start_matches('0')).into());
            current_trace.set((end, hash));
            hash
        };

        let span_labels_at = |columns: &mut BlockColumns<'_, '_>, row: usize| {
            let mut span = Vec::new();
            columns.0.decode_partial_spans(row..row + 1, &|name| name == column::NAME, &mut span)?;
            Ok(span_labels(&RecordSpans(&span), 0))
        };

        if aggregator.add_rows(&mut BlockColumns(block), &rows, &trace_hash_at, &span_labels_at)? {
            rows = RowSet::none(rows.row_count());
        }
        verbatim_rows.into_iter().for_each(|row| rows.set(row, true));
    }

    for row in rows.iter() {
        aggregator.add_span(&RecordSpans(&batch.spans(row..row + 1)?), 0);
    }
    Ok(())
}

/// Aggregates the traces that have any of `rows`. These traces must be complete in the batch.
pub(super) fn add_traces(
    aggregator: &mut SpanAggregator,
    query: &MetricQuery,
    batch: &mut ScanBatch<'_>,
    mut rows: RowSet,
) -> Result<(), storage::Error> {
    if let ScanBatch::Block(block) = batch
        && aggregator.is_local_comparison()
    {
        compare_columns(aggregator, block, &mut rows)?;
    }

    let (start_ns, end_ns) = query.range();
    let mut projection = ProjectedColumns::new(query.attributes.as_ref());
    for (id, trace_rows) in batch.traces_with_rows(&rows) {
        if trace_rows.clone().any(|row| (start_ns..=end_ns).contains(&batch.start_ns(row))) {
            projection.with_trace(batch, id, trace_rows, |spans| {
                aggregator.add_trace(spans, &TraceTree::new(spans))
            })?;
        }
    }
    Ok(())
}

/// Counts attribute values for `compare()` from columns, and removes the counted rows from `rows`.
fn compare_columns(
    aggregator: &mut SpanAggregator,
    block: &mut SpanBlock<'_>,
    rows: &mut RowSet,
) -> Result<(), storage::Error> {
    // A span that is stored verbatim has no column values, and it may be the root of its trace.
    let verbatim_rows = block.verbatim_rows()?;
    let mut column_rows = rows.clone();
    for (_, trace_rows) in block.traces() {
        if trace_rows.clone().any(|row| verbatim_rows.binary_search(&row).is_ok()) {
            trace_rows.clone().for_each(|row| column_rows.set(row, false));
        }
    }

    let attributes = named_attributes(block, &column_rows);
    if aggregator.add_comparison_rows(&mut BlockColumns(block), &column_rows, attributes)? {
        column_rows.iter().for_each(|row| rows.set(row, false));
    }
    Ok(())
}

/// Returns the span, resource and scope attributes that any of `rows` has.
fn named_attributes(block: &SpanBlock<'_>, rows: &RowSet) -> Vec<Attribute> {
    let names = block.column_names(rows.iter()).into_iter();
    let span_keys = names.filter_map(|name| name.strip_prefix(|letter: char| letter.is_ascii_lowercase()));
    let mut keys: BTreeSet<(Scope, &str)> = span_keys.map(|key| (Scope::Span, key)).collect();

    let contexts: BTreeSet<u32> = rows.iter().map(|row| block.headers()[row].context).collect();
    for context in contexts.into_iter().map(|index| &block.contexts()[index as usize]) {
        let resource = view::attributes(&context.resource, view::RESOURCE_ATTRIBUTES);
        keys.extend(resource.map(|attribute| (Scope::Resource, attribute.key)));

        let scope = view::attributes(&context.scope, view::SCOPE_ATTRIBUTES);
        keys.extend(scope.map(|attribute| (Scope::Instrumentation, attribute.key)));
    }

    keys.into_iter().map(|(scope, key)| Attribute::Named(scope, key.to_owned())).collect()
}
