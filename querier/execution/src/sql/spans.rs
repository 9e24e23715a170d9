//! Scans the table `spans`.
//!
//! Storage returns each span once: in a columnar block (`block`), as a decoded record (`records`), or as part
//! of a roll-up count (`counts`). All three give the same column values.

mod block;
mod contexts;
mod counts;
mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use tricord_fragment::FragmentStats;
use tricord_fragment::sql::{ScanColumn, TableColumn, TableScan, ValueTest};
use tricord_model::TraceId;
use tricord_sql::rows::{RowBlock, RowSink, TARGET_BLOCK_ROWS};
use tricord_storage::traces::{BlockPredicate, DistinctSpans, DistinctSpansVisitor, RollupGroup};
use tricord_storage::{self as storage, StoreReader};
use tricord_traceql::spans::SERVICE_NAME;
use tricord_wire::Error;

use super::columns::wanted_range;
use block::BlockRows;
use contexts::ContextTexts;
use counts::RollupRows;
use records::RecordRows;

/// Bloom filters are not probed for longer lists of values, because few blocks would be skipped.
const MAX_PROBED_VALUES: usize = 1024;

/// Pushes the spans that `scan` selects into `sink`.
pub(super) fn scan(
    reader: &StoreReader,
    scan: &TableScan,
    predicate: &BlockPredicate,
    sink: &mut dyn RowSink,
) -> Result<FragmentStats, Error> {
    let mut visitor = SpanScan { scan, sink, context_texts: ContextTexts::default(), spans: 0, error: None };
    let is_sampled_out = reader.has_sampled_spans(visitor.time_range().0)?;
    reader.scan_distinct_spans(predicate, &mut visitor)?;
    match visitor.error {
        Some(error) => Err(error),
        None => Ok(FragmentStats {
            spans: visitor.spans,
            bytes: reader.bytes_read(),
            is_sampled_out,
            ..FragmentStats::default()
        }),
    }
}

/// Converts the conditions of a scan into a predicate that skips blocks.
pub(super) fn block_predicate(scan: &TableScan) -> BlockPredicate {
    let mut predicate = BlockPredicate::default().span_local(true);
    let mut service = None;
    let mut trace_ids: Option<BTreeSet<TraceId>> = None;
    for condition in &scan.conditions {
        let ValueTest::OneOf(values) = &condition.test else { continue };
        let key = match &condition.column {
            ScanColumn::Table(TableColumn::ServiceName) => SERVICE_NAME,
            ScanColumn::Member(TableColumn::Attributes | TableColumn::Resource, key) => key.as_str(),
            ScanColumn::Table(TableColumn::Status) if values.iter().all(|status| status == "error") => {
                predicate = predicate.errors_only(true);
                continue;
            }
            ScanColumn::Table(TableColumn::TraceId) => {
                let ids = values.iter().filter_map(|text| parse_trace_id(text));
                let ids =
                    ids.filter(|id| trace_ids.as_ref().is_none_or(|earlier| earlier.contains(id))).collect();
                trace_ids = Some(ids);
                continue;
            }
            _ => continue,
        };

        // Bloom filters do not contain numbers and booleans, which the text may also match.
        let is_string = |text: &String| text.parse::<f64>().is_err() && text.parse::<bool>().is_err();
        if values.len() <= MAX_PROBED_VALUES && values.iter().all(is_string) {
            predicate = predicate.with_any_value(key, values.iter().map(String::as_str));
        }

        if condition.column == ScanColumn::Table(TableColumn::ServiceName) && values.len() == 1 {
            service = values.first().map(String::as_str);
        }
    }

    predicate
        .with_service(service)
        .with_rollups(counts::required_resolution(scan, service))
        .with_trace_ids(trace_ids)
}

fn parse_trace_id(text: &str) -> Option<TraceId> {
    let mut id = TraceId::default();
    hex::decode_to_slice(text, &mut id.0).ok()?;
    Some(id)
}

/// Passes the batches of a storage scan to a sink.
struct SpanScan<'s> {
    scan: &'s TableScan,
    sink: &'s mut dyn RowSink,
    context_texts: ContextTexts,
    spans: u64,
    /// The sink's error, which ended the scan.
    error: Option<Error>,
}

impl SpanScan<'_> {
    fn push_counts(&mut self, groups: &[&RollupGroup], is_derived: bool) -> ControlFlow<()> {
        self.spans += groups.iter().map(|group| group.cells.len() as u64).sum::<u64>();
        groups
            .chunks(TARGET_BLOCK_ROWS)
            .try_for_each(|groups| self.push(&mut RollupRows { groups, is_derived }))
    }

    fn push(&mut self, rows: &mut dyn RowBlock) -> ControlFlow<()> {
        match self.sink.push(rows) {
            Ok(flow) => flow,
            Err(error) => {
                self.error = Some(error);
                ControlFlow::Break(())
            }
        }
    }
}

impl DistinctSpansVisitor for SpanScan<'_> {
    fn time_range(&self) -> (u64, u64) {
        let (start_ns, end_ns) = wanted_range(self.scan, &*self.sink);
        match u64::try_from(end_ns) {
            Ok(end_ns) => (u64::try_from(start_ns).unwrap_or(0), end_ns),
            Err(_) => (u64::MAX, 0),
        }
    }

    fn prefers_oldest(&self) -> bool {
        self.sink.prefers_oldest()
    }

    fn visit(&mut self, spans: DistinctSpans<'_>) -> Result<ControlFlow<()>, storage::Error> {
        match spans {
            DistinctSpans::Records(spans) => Ok(spans.chunks(TARGET_BLOCK_ROWS).try_for_each(|spans| {
                self.spans += spans.len() as u64;
                self.push(&mut RecordRows(spans))
            })),
            DistinctSpans::Counts(groups) => Ok(self.push_counts(&groups, false)),
            DistinctSpans::DerivedCounts(groups) => Ok(self.push_counts(&groups, true)),
            DistinctSpans::Block(block) => {
                self.spans += block.rows().len() as u64;
                let mut context_texts = std::mem::take(&mut self.context_texts);
                let mut rows = BlockRows::new(block, &mut context_texts);
                let flow = self.push(&mut rows);

                // Storage must see the error, so that it can record which generation is corrupt.
                let result = rows.into_storage_error().map_or(Ok(flow), Err);
                self.context_texts = context_texts;
                result
            }
        }
    }
}
