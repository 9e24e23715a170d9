//! Extracts operations from span messages and from the columns of blocks.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_model::{SpanRecord, protobuf};

use super::Operation;
use super::index::StartSeconds;
use crate::Error;
use crate::columns::metadata::DictionaryColumn;
use crate::traces::block::{SpanBlock, SpanRows, column};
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
    block: &mut SpanBlock<'_>,
    (start_ns, end_ns): (u64, u64),
    visit: OperationVisitor<'_>,
) -> Result<(), Error> {
    let names = block.column(column::NAME)?.unwrap_or_default();
    let kinds = block.column(column::KIND)?.unwrap_or_default();
    let verbatim_rows = block.verbatim_rows()?;

    // The groups stay in row order, so that the same blocks always produce the same index.
    let mut groups: Vec<(Operation<&str>, StartSeconds)> = Vec::new();
    let mut group_indexes: HashMap<_, usize, RandomState> = HashMap::default();
    for (row, header) in block.headers().iter().enumerate() {
        if !(start_ns..=end_ns).contains(&header.start_ns) {
            continue;
        }

        let service = &*block.contexts()[header.context as usize].service;
        let starts = StartSeconds::from_start(header.start_ns);
        if verbatim_rows.binary_search(&row).is_ok() {
            visit(parse_operation(service, block.remainder(row)?), starts);
            continue;
        }

        let name_code = names.codes.get(row).copied().unwrap_or(0);
        let kind_code = kinds.codes.get(row).copied().unwrap_or(0);
        let index = *group_indexes.entry((header.context, name_code, kind_code)).or_insert_with(|| {
            let kind = known_kind(column_value(&kinds, kind_code).parse().unwrap_or(0));
            groups.push((Operation { service, name: column_value(&names, name_code), kind }, starts));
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
        if row.is_verbatim() {
            visit(parse_operation(service, rows.remainder(row)), starts);
            continue;
        }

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

fn column_value(column: &DictionaryColumn, code: u32) -> &str {
    code.checked_sub(1).map_or("", |index| &column.values[index as usize])
}
