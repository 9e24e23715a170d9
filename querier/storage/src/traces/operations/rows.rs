//! Extracts operations from span messages and from the columns of blocks.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_model::{SpanRecord, protobuf};

use super::Operation;
use super::index::StartSeconds;
use crate::Error;
use crate::traces::block::{ColumnId, SpanBlock, SpanRows};
use crate::traces::rollup::{RollupFields, service_name};

/// Field numbers of `opentelemetry.proto.trace.v1.Span`.
const NAME_FIELD: u32 = 5;
const KIND_FIELD: u32 = 6;
/// The highest span kind that OTLP defines.
const MAX_KIND: u64 = 5;

/// Receives an operation with the start times of some of its spans. An operation may be visited repeatedly.
type OperationVisitor<'v> = &'v mut dyn FnMut(Operation<&str>, StartSeconds);

/// Visits the operations of the spans that start in an inclusive range.
pub(crate) fn visit_records(
    spans: &[SpanRecord],
    (start_ns, end_ns): (u64, u64),
    visit: OperationVisitor<'_>,
) {
    for span in spans.iter().filter(|span| (start_ns..=end_ns).contains(&span.start_ns)) {
        let operation = parse_operation(service_name(&span.resource), &span.span);
        visit(operation, StartSeconds::from_start(span.start_ns));
    }
}

/// Like [`visit_records`], for the rows of a block.
pub(crate) fn visit_block(
    block: &SpanBlock<'_>,
    range: (u64, u64),
    visit: OperationVisitor<'_>,
) -> Result<(), Error> {
    let rows = block.rows_in_range(range)?;
    let names = block.column(ColumnId::Name)?;
    let kinds = block.column(ColumnId::Kind)?.map_rows(&rows, |kind| known_kind(kind.number()));
    let keys = block.context_indexes(&rows).into_iter().zip(names.codes(&rows)).zip(kinds);

    // The groups stay in row order, so that the same blocks always produce the same index.
    let mut groups: Vec<(Operation<&str>, StartSeconds)> = Vec::new();
    let mut group_indexes: HashMap<_, usize, RandomState> = HashMap::default();
    for (key @ ((context, name), kind), start_ns) in keys.zip(block.start_times(&rows)?) {
        let starts = StartSeconds::from_start(start_ns);
        let index = *group_indexes.entry(key).or_insert_with(|| {
            let service = &*block.contexts()[context as usize].service;
            groups.push((Operation { service, name: names.value(name).text(), kind }, starts));
            groups.len() - 1
        });
        groups[index].1.extend(starts);
    }

    groups.into_iter().for_each(|(operation, starts)| visit(operation, starts));
    Ok(())
}

/// Visits the operations of decomposed spans.
pub(super) fn visit_rows(rows: &SpanRows, visit: OperationVisitor<'_>) {
    let mut groups: Vec<(Operation<&str>, StartSeconds)> = Vec::new();
    let mut group_indexes: HashMap<_, usize, RandomState> = HashMap::default();
    for row in rows.rows() {
        let service = &*rows.context(row).service;
        let starts = StartSeconds::from_start(row.header.start_ns);
        let RollupFields { name, kind, .. } = rows.fields(row);
        let index = *group_indexes.entry((row.header.context, name, kind)).or_insert_with(|| {
            groups.push((Operation { service, name, kind: known_kind(kind) }, starts));
            groups.len() - 1
        });
        groups[index].1.extend(starts);
    }

    groups.into_iter().for_each(|(operation, starts)| visit(operation, starts));
}

/// Returns the operation of an encoded span.
pub(crate) fn parse_operation<'a>(service: &'a str, span: &'a [u8]) -> Operation<&'a str> {
    let kind = known_kind(protobuf::number(span, KIND_FIELD));
    Operation { service, name: protobuf::text(span, NAME_FIELD), kind }
}

fn known_kind(number: u64) -> u8 {
    if number <= MAX_KIND { number as u8 } else { 0 }
}
