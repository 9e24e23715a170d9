//! A query's selection of in-memory spans.
//!
//! Decoded spans take several times the memory of their rows, and a search selects the spans of all shards
//! before it reads any. A snapshot therefore shares the rows with their tables, and the query decodes one
//! snapshot at a time, without holding the shard lock.

use std::collections::BTreeSet;

use tricord_model::{SpanRecord, TraceId};

use super::super::flush::sort_head_spans;
use super::{HeadSpan, TenantSpans};

/// Selected spans of one tenant, shard and window. Later writes and flushes do not affect it.
#[derive(Default)]
pub(in crate::traces) struct HeadSnapshot {
    selections: Vec<TableSelection>,
}

/// The selected spans of one memtable.
struct TableSelection {
    /// A copy of the table that has only its rows and dictionaries.
    table: TenantSpans,
    /// The trace ID and row index of each span, sorted by trace ID. Never empty.
    spans: Vec<(TraceId, u32)>,
}

impl HeadSnapshot {
    /// Adds the spans of `table` whose trace ID and start time `is_selected` accepts. If `trace_ids` is set,
    /// considers only those traces.
    pub(in crate::traces) fn add(
        &mut self,
        table: &TenantSpans,
        trace_ids: Option<&BTreeSet<TraceId>>,
        is_selected: impl Fn(&TraceId, u64) -> bool,
    ) {
        let ids: Vec<TraceId> = match trace_ids {
            Some(ids) => ids.iter().copied().collect(),
            None => table.sorted_trace_ids(),
        };

        let mut spans: Vec<(TraceId, u32)> = Vec::new();
        for id in ids {
            let Some(entries) = table.traces.get(&id) else { continue };
            for entry in entries.as_slice() {
                if is_selected(&id, table.rows.get(entry.row).start_ns) {
                    spans.push((id, entry.row));
                }
            }
        }

        if !spans.is_empty() {
            let table = TenantSpans {
                rows: table.rows.clone(),
                names: table.names.clone(),
                contexts: table.contexts.clone(),
                ..TenantSpans::default()
            };
            self.selections.push(TableSelection { table, spans });
        }
    }

    pub(in crate::traces) fn is_empty(&self) -> bool {
        self.selections.is_empty()
    }

    pub(in crate::traces) fn contains_trace(&self, id: &TraceId) -> bool {
        self.selections
            .iter()
            .any(|selection| selection.spans.binary_search_by(|span| span.0.cmp(id)).is_ok())
    }

    /// Iterates over the trace IDs. A trace occurs once for each memtable that has it.
    pub(in crate::traces) fn trace_ids(&self) -> impl Iterator<Item = TraceId> {
        let traces = self.selections.iter().flat_map(|selection| selection.spans.chunk_by(|a, b| a.0 == b.0));
        traces.map(|trace| trace[0].0)
    }

    /// Decodes the spans, sorted by trace ID, start time and span ID, and without exact duplicates.
    pub(in crate::traces) fn decode(&self) -> Vec<SpanRecord> {
        let mut selected: Vec<HeadSpan<'_>> = Vec::new();
        for TableSelection { table, spans } in &self.selections {
            selected.extend(spans.iter().map(|(id, row)| HeadSpan::new(table, *id, table.rows.get(*row))));
        }
        sort_head_spans(&mut selected);
        HeadSpan::decode_all(&selected)
    }
}
