//! Converts between spans and the rows of a span table.
//!
//! The body of a row starts with six varints: the context ID, the name ID, the duration, and the kind, status
//! code and weight that roll-ups use. A byte with flags and the OTLP message follow.
//!
//! If the message has the usual field order, its IDs, name and times are cut out, because the table has them
//! elsewhere. Three segments remain: the one between the span ID and the name and the one between the name
//! and the times, both length-prefixed, and the one after the times. Any other message is stored verbatim.

use std::ops::Range;

use bytes::Bytes;
use tricord_model::codec::{Reader, Writer};
use tricord_model::{SpanRecord, SpanView, TraceId};

use super::super::long_spans::LongSpan;
use super::super::rollup::{RollupBuilder, RollupFields};
use super::super::sizes::subslice_range;
use super::super::spans::SPAN_OVERHEAD_BYTES;
use super::TenantSpans;
use super::rows::Row;
use super::shared_contexts::SharedContext;

const FLAG_ROOT: u8 = 1;
/// Set if the row has the three segments instead of the entire message.
const FLAG_SEGMENTED: u8 = 2;

/// The length of the trace ID and span ID fields, with their tags.
const ID_FIELDS_BYTES: usize = 28;
/// The length of the start time and end time fields, with their tags.
const TIME_FIELDS_BYTES: usize = 18;
/// The tag of the `kind` field, which is between the name and the times.
const KIND_TAG: u8 = 6 << 3;

/// Decoded messages share buffers. A record that outlives the others keeps only this many messages alive.
const MESSAGES_PER_BUFFER: usize = 64;

fn id_fields(trace_id: &TraceId, span_id: &[u8; 8]) -> [u8; ID_FIELDS_BYTES] {
    let mut fields = [0; ID_FIELDS_BYTES];
    fields[..2].copy_from_slice(&[1 << 3 | 2, 16]);
    fields[2..18].copy_from_slice(&trace_id.0);
    fields[18..20].copy_from_slice(&[2 << 3 | 2, 8]);
    fields[20..].copy_from_slice(span_id);
    fields
}

fn time_fields(start_ns: u64, end_ns: u64) -> [u8; TIME_FIELDS_BYTES] {
    let mut fields = [0; TIME_FIELDS_BYTES];
    fields[0] = 7 << 3 | 1;
    fields[1..9].copy_from_slice(&start_ns.to_le_bytes());
    fields[9] = 8 << 3 | 1;
    fields[10..].copy_from_slice(&end_ns.to_le_bytes());
    fields
}

/// Returns the three segments of a span's message, or `None` if it must be stored verbatim. `name` must be
/// empty or a subslice of the message.
fn split_message<'a>(span: &SpanView<'a>, name: &str) -> Option<[&'a [u8]; 3]> {
    if name.is_empty() {
        return None;
    }
    let message = span.span;
    let name_range = subslice_range(span.span, name.as_bytes());
    let ids = id_fields(&span.trace_id, &span.span_id);
    let before_name = message.get(..name_range.start)?.strip_prefix(&ids[..])?;
    let after_name = message.get(name_range.end..)?;
    let (kind, rest) =
        after_name.split_at_checked(if after_name.first() == Some(&KIND_TAG) { 2 } else { 0 })?;
    let after_times = rest.strip_prefix(&time_fields(span.start_ns, span.end_ns)[..])?;
    Some([before_name, kind, after_times])
}

/// Appends the body of a span's row. `fields` must have been parsed from the span's message.
pub(super) fn write_row_body(
    span: &SpanView<'_>,
    fields: &RollupFields<'_>,
    context_id: u32,
    name_id: u32,
    out: &mut Vec<u8>,
) {
    let out = &mut Writer::new(out);
    out.u64(u64::from(context_id));
    out.u64(u64::from(name_id));
    out.u64(span.end_ns.wrapping_sub(span.start_ns));
    out.u64(fields.kind);
    out.u64(fields.status);
    out.u64(fields.weight);

    let flags = if fields.is_root { FLAG_ROOT } else { 0 };
    match split_message(span, fields.name) {
        Some([before_name, before_times, after_times]) => {
            out.u8(flags | FLAG_SEGMENTED);
            out.bytes(before_name);
            out.bytes(before_times);
            out.raw(after_times);
        }
        None => {
            out.u8(flags);
            out.raw(span.span);
        }
    }
}

/// A row with all fields decoded except for its message.
pub(in crate::traces) struct DecodedRow<'a> {
    span_id: [u8; 8],
    start_ns: u64,
    end_ns: u64,
    context: &'a SharedContext,
    pub(in crate::traces) fields: RollupFields<'a>,
    is_segmented: bool,
    /// The message or its segments.
    message: &'a [u8],
}

impl<'a> DecodedRow<'a> {
    /// Decodes a row of `table`. Rows never leave memory, so reading cannot fail.
    pub(super) fn new(table: &'a TenantSpans, row: Row<'a>) -> Self {
        let mut input = Reader::new(row.body);
        let mut number = || input.u64().unwrap_or_default();
        let context_id = number();
        let name_id = number();
        let duration_ns = number();
        let kind = number();
        let status = number();
        let weight = number();
        let flags = input.u8().unwrap_or_default();

        let name = table.names.get(name_id as u32);
        Self {
            span_id: row.span_id,
            start_ns: row.start_ns,
            end_ns: row.start_ns.wrapping_add(duration_ns),
            context: table.contexts.get(context_id as u32),
            fields: RollupFields { name, kind, status, is_root: flags & FLAG_ROOT != 0, weight },
            is_segmented: flags & FLAG_SEGMENTED != 0,
            message: input.rest(),
        }
    }

    /// Returns the `service.name` resource attribute, or an empty string if it is missing.
    pub(in crate::traces) fn service(&self) -> &'a str {
        &self.context.service
    }

    /// Counts the span in a roll-up.
    pub(in crate::traces) fn add_to(&self, builder: &mut RollupBuilder) {
        builder.count(self.service(), &self.fields, self.start_ns, self.end_ns);
    }

    /// Returns an upper bound for the length of the message. It is usually exact.
    fn max_message_len(&self) -> usize {
        match self.is_segmented {
            // Two length prefixes of at least one byte each are not part of the message.
            true => self.message.len() - 2 + ID_FIELDS_BYTES + self.fields.name.len() + TIME_FIELDS_BYTES,
            false => self.message.len(),
        }
    }

    fn write_message(&self, trace_id: &TraceId, out: &mut Vec<u8>) {
        let mut input = Reader::new(self.message);
        if self.is_segmented {
            out.extend_from_slice(&id_fields(trace_id, &self.span_id));
            out.extend_from_slice(input.bytes().unwrap_or_default());
            out.extend_from_slice(self.fields.name.as_bytes());
            out.extend_from_slice(input.bytes().unwrap_or_default());
            out.extend_from_slice(&time_fields(self.start_ns, self.end_ns));
        }
        out.extend_from_slice(input.rest());
    }

    fn to_record(&self, trace_id: TraceId, message: Bytes) -> SpanRecord {
        SpanRecord {
            trace_id,
            span_id: self.span_id,
            start_ns: self.start_ns,
            end_ns: self.end_ns,
            resource: self.context.resource.clone(),
            resource_schema_url: self.context.resource_schema_url.clone(),
            scope: self.context.scope.clone(),
            scope_schema_url: self.context.scope_schema_url.clone(),
            span: message,
        }
    }
}

/// A reference to a span in a memtable.
#[derive(Clone, Copy)]
pub(in crate::traces) struct HeadSpan<'a> {
    table: &'a TenantSpans,
    pub(in crate::traces) trace_id: TraceId,
    row: Row<'a>,
}

impl<'a> HeadSpan<'a> {
    pub(super) fn new(table: &'a TenantSpans, trace_id: TraceId, row: Row<'a>) -> Self {
        Self { table, trace_id, row }
    }

    pub(in crate::traces) fn span_id(&self) -> [u8; 8] {
        self.row.span_id
    }

    pub(in crate::traces) fn start_ns(&self) -> u64 {
        self.row.start_ns
    }

    /// Decodes all fields except for the message.
    pub(in crate::traces) fn decode_row(&self) -> DecodedRow<'a> {
        DecodedRow::new(self.table, self.row)
    }

    /// Like [`estimated_size`](super::super::spans::estimated_size) for the decoded span.
    pub(in crate::traces) fn estimated_size(&self) -> usize {
        self.decode_row().max_message_len() + SPAN_OVERHEAD_BYTES
    }

    /// Returns the entry for the index of long spans, or `None` if the span is not long.
    pub(in crate::traces) fn long_span(&self) -> Option<LongSpan> {
        LongSpan::new(self.trace_id, self.row.start_ns, self.decode_row().end_ns)
    }

    /// Decodes the span. For several spans, [`HeadSpan::decode_all`] is faster.
    pub(in crate::traces) fn decode(&self) -> SpanRecord {
        let row = self.decode_row();
        let mut message = Vec::with_capacity(row.max_message_len());
        row.write_message(&self.trace_id, &mut message);
        row.to_record(self.trace_id, message.into())
    }

    /// Decodes spans, keeping their order.
    pub(in crate::traces) fn decode_all(spans: &[Self]) -> Vec<SpanRecord> {
        let mut records = Vec::with_capacity(spans.len());
        let mut rows: Vec<DecodedRow<'a>> = Vec::new();
        let mut ranges: Vec<Range<usize>> = Vec::new();
        for chunk in spans.chunks(MESSAGES_PER_BUFFER) {
            rows.clear();
            rows.extend(chunk.iter().map(Self::decode_row));

            let mut buffer = Vec::with_capacity(rows.iter().map(DecodedRow::max_message_len).sum());
            for (span, row) in chunk.iter().zip(&rows) {
                let start = buffer.len();
                row.write_message(&span.trace_id, &mut buffer);
                ranges.push(start..buffer.len());
            }

            let buffer = Bytes::from(buffer);
            for ((span, row), range) in chunk.iter().zip(&rows).zip(ranges.drain(..)) {
                records.push(row.to_record(span.trace_id, buffer.slice(range)));
            }
        }
        records
    }
}
