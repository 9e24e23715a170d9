//! Spans whose messages are split into column values. Sealing, merging, flushes and compaction all collect their
//! input in this form, so a message is parsed only once.

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::Arc;

use foldhash::HashMap;
use tricord_model::{SlowPath, SpanRecord, SpanView, TraceId, span_weight};

use super::super::rollup::{RollupBuilder, RollupFields};
use super::super::spans::{SPAN_OVERHEAD_BYTES, compare_spans};
use super::message::{self, ColumnName, DecomposedSpan, HEADER_BYTES, PAIR_OVERHEAD_BYTES, column};
use super::write::BlockRows;
use super::{BoundaryFlags, SpanBlock, SpanContext, SpanHeader};
use crate::Error;
use crate::event_columns::metadata::ColumnValue;

/// The OTLP status code for errors.
const STATUS_CODE_ERROR: u64 = 2;
/// Preallocation estimates. Most spans need less.
const TYPICAL_VALUES_PER_SPAN: usize = 16;
const TYPICAL_TEXT_BYTES_PER_SPAN: usize = 128;

/// A list of decomposed spans.
#[derive(Default)]
pub(crate) struct SpanRows {
    pub(super) rows: Vec<SpanRow>,
    pub(super) contexts: Vec<Arc<SpanContext>>,
    /// The index of each context, by its address.
    context_indexes: HashMap<usize, u32>,
    names: NameInterner,
    values: Vec<ColumnValue>,
    text: String,
    remainders: Vec<u8>,
}

/// One span of [`SpanRows`]. The ranges refer to the list's buffers.
#[derive(Clone)]
pub(crate) struct SpanRow {
    pub(crate) trace_id: TraceId,
    pub(crate) header: SpanHeader,
    values: Range<usize>,
    /// The fields that are not in columns, or the entire message if it is stored verbatim.
    remainder: Range<usize>,
    /// The approximate uncompressed size.
    pub(super) bytes: usize,
}

impl SpanRow {
    pub(super) fn sort_key(&self) -> (u128, u64, [u8; 8]) {
        (u128::from_be_bytes(self.trace_id.0), self.header.start_ns, self.header.id)
    }

    fn is_verbatim(&self) -> bool {
        self.values.is_empty() && !self.remainder.is_empty()
    }

    fn is_root(&self) -> bool {
        self.header.parent.is_none_or(|parent| parent == [0; 8])
    }
}

impl SpanRows {
    /// Creates a list with space for a number of typical spans.
    pub(crate) fn with_capacity(spans: usize) -> Self {
        Self {
            rows: Vec::with_capacity(spans),
            values: Vec::with_capacity(spans * TYPICAL_VALUES_PER_SPAN),
            text: String::with_capacity(spans * TYPICAL_TEXT_BYTES_PER_SPAN),
            ..Self::default()
        }
    }

    /// Adds spans that have the same context.
    pub(crate) fn add_messages<'a>(
        &mut self,
        context: &Arc<SpanContext>,
        spans: impl Iterator<Item = SpanView<'a>>,
    ) {
        let context = self.context_index(context);
        let mut parts = DecomposedSpan::default();

        for span in spans {
            self.add_message(context, &span, &mut parts);
        }
    }

    fn add_message<'a>(&mut self, context: u32, span: &SpanView<'a>, parts: &mut DecomposedSpan<'a>) {
        let remainder = match parts.load(span, &mut self.text) {
            Ok(()) => parts.remainder.as_slice(),
            Err(_) => {
                SlowPath::VerbatimSpan.count();
                span.span
            }
        };

        let first_value = self.values.len();
        for (name, range) in &parts.pairs {
            let name = self.names.intern(*name);
            self.values.push(ColumnValue { name, len: range.len() as u32, start: range.start });
        }

        let SpanView { span_id: id, start_ns, end_ns, .. } = *span;
        let header = SpanHeader { id, parent: parts.parent, start_ns, end_ns, context };
        self.finish_row(span.trace_id, header, first_value..self.values.len(), remainder);
    }

    /// Adds decoded spans.
    pub(crate) fn add_records(&mut self, spans: &[SpanRecord]) -> Result<(), Error> {
        for span in spans {
            let SpanRecord { trace_id, span_id, start_ns, end_ns, .. } = *span;
            let view = SpanView { resource_index: 0, trace_id, span_id, start_ns, end_ns, span: &span.span };
            self.add_messages(&SpanContext::from_record(span)?, std::iter::once(view));
        }
        Ok(())
    }

    /// Adds the selected rows of a block, without their sampling weights.
    pub(crate) fn add_block(&mut self, block: SpanBlock<'_>) -> Result<(), Error> {
        if block.directory.may_have_verbatim_rows {
            return self.add_records(&block.into_spans()?);
        }

        let contexts: Vec<u32> = block.contexts().iter().map(|context| self.context_index(context)).collect();
        let names = block.directory.layout.names().iter().map(|name| self.names.find_or_add(name));
        let names = Vec::from_iter(names);

        let mut first_value = self.values.len();
        let row_ends = block.append_values(&names, &mut self.values, &mut self.text)?;
        let rows = block.rows();
        let headers = block.headers(rows);

        for trace in block.traces(rows) {
            for index in trace.indexes {
                let header =
                    SpanHeader { context: contexts[headers[index].context as usize], ..headers[index] };
                self.finish_row(
                    trace.id,
                    header,
                    first_value..row_ends[index],
                    block.remainder(rows[index])?,
                );
                first_value = row_ends[index];
            }
        }
        Ok(())
    }

    fn context_index(&mut self, context: &Arc<SpanContext>) -> u32 {
        *self.context_indexes.entry(Arc::as_ptr(context).addr()).or_insert_with(|| {
            self.contexts.push(Arc::clone(context));
            self.contexts.len() as u32 - 1
        })
    }

    /// Adds the row that has a range of the values.
    fn finish_row(&mut self, trace_id: TraceId, header: SpanHeader, values: Range<usize>, remainder: &[u8]) {
        let value_bytes = self.values[values.clone()]
            .iter()
            .map(|value| self.name(value).len() + value.len as usize + PAIR_OVERHEAD_BYTES);
        let bytes = SPAN_OVERHEAD_BYTES + HEADER_BYTES + value_bytes.sum::<usize>() + remainder.len();

        let remainder_start = self.remainders.len();
        self.remainders.extend_from_slice(remainder);
        let remainder = remainder_start..self.remainders.len();
        self.rows.push(SpanRow { trace_id, header, values, remainder, bytes });
    }

    pub(crate) fn rows(&self) -> &[SpanRow] {
        &self.rows
    }

    /// Returns the approximate uncompressed size of the spans.
    pub(crate) fn bytes(&self) -> usize {
        self.rows.iter().map(|row| row.bytes).sum()
    }

    /// Iterates over the runs of rows that belong to one trace.
    pub(crate) fn traces(&self) -> impl Iterator<Item = &[SpanRow]> {
        self.rows.chunk_by(|a, b| a.trace_id == b.trace_id)
    }

    pub(super) fn column_names(&self) -> &[String] {
        &self.names.names
    }

    /// Iterates over a row's values, each with an index into [`SpanRows::column_names`].
    pub(super) fn values(&self, row: &SpanRow) -> impl ExactSizeIterator<Item = (u32, &str)> {
        self.values[row.values.clone()].iter().map(|value| (value.name, self.text(value)))
    }

    fn name(&self, value: &ColumnValue) -> &str {
        &self.names.names[value.name as usize]
    }

    fn text(&self, value: &ColumnValue) -> &str {
        self.text.get(value.start..value.start + value.len as usize).unwrap_or_default()
    }

    pub(super) fn remainder(&self, row: &SpanRow) -> &[u8] {
        &self.remainders[row.remainder.clone()]
    }

    pub(crate) fn context(&self, row: &SpanRow) -> &SpanContext {
        &self.contexts[row.header.context as usize]
    }

    /// Returns the complete span of a row.
    pub(crate) fn record(&self, row: &SpanRow) -> SpanRecord {
        let pairs: Vec<_> = self.values[row.values.clone()]
            .iter()
            .map(|value| (self.name(value), self.text(value)))
            .collect();
        let message = message::encode(row.trace_id, &row.header, &pairs, self.remainder(row));
        self.context(row).record(row.trace_id, &row.header, message)
    }

    /// Returns the name, kind, status and weight of a row.
    pub(crate) fn fields(&self, row: &SpanRow) -> RollupFields<'_> {
        if row.is_verbatim() {
            return RollupFields::parse(self.remainder(row), &row.trace_id);
        }

        let mut fields = RollupFields { name: "", kind: 0, status: 0, is_root: row.is_root(), weight: 1 };

        // At most three fields precede the attributes, and only the flags follow the status. The names of fields
        // have one letter.
        let (leading, rest) = self.values[row.values.clone()].split_at(row.values.len().min(3));
        let candidates = leading.iter().chain(rest.iter().rev().take(2));
        for value in candidates.filter(|value| self.name(value).len() == 1) {
            let text = self.text(value);
            match self.name(value) {
                column::NAME => fields.name = text,
                column::KIND => fields.kind = text.parse().unwrap_or(0),
                column::CODE => fields.status = text.parse().unwrap_or(0),
                column::STATE => fields.weight = span_weight(&row.trace_id, text),
                _ => {}
            }
        }
        fields
    }

    /// Returns whether a row has error status.
    pub(crate) fn is_error(&self, row: &SpanRow) -> bool {
        // Only the flags follow the status.
        let mut last_values = self.values[row.values.clone()].iter().rev().take(2);
        match last_values.find(|value| self.name(value) == column::CODE) {
            Some(code) => self.text(code).parse() == Ok(STATUS_CODE_ERROR),
            None => row.is_verbatim() && self.fields(row).status == STATUS_CODE_ERROR,
        }
    }

    /// Counts a row in a roll-up.
    pub(crate) fn count(&self, row: &SpanRow, rollup: &mut RollupBuilder) {
        rollup.count(&self.context(row).service, &self.fields(row), row.header.start_ns, row.header.end_ns);
    }

    /// Removes the rows that `keep` rejects.
    pub(crate) fn retain(&mut self, mut keep: impl FnMut(&Self, &SpanRow) -> bool) {
        let mut rows = std::mem::take(&mut self.rows);
        rows.retain(|row| keep(self, row));
        self.rows = rows;
    }

    /// Sorts the rows by trace ID, start time and span ID, and removes exact duplicates.
    pub(crate) fn sort_and_deduplicate(&mut self) {
        let mut rows = std::mem::take(&mut self.rows);
        rows.sort_by_cached_key(SpanRow::sort_key);

        for ties in rows.chunk_by_mut(|a, b| a.sort_key() == b.sort_key()) {
            ties.sort_by(|a, b| compare_spans(&self.record(a), &self.record(b)));
        }
        rows.dedup_by(|a, b| a.sort_key() == b.sort_key() && self.record(a) == self.record(b));
        self.rows = rows;
    }

    /// Divides sorted rows into blocks of about `target_bytes`.
    ///
    /// Traces are ordered by the service and name of their root span, so the traces that pass through the same
    /// services share few blocks. Among those, the newest come first.
    ///
    /// If the rows are a part of one trace, `outer` tells whether other parts precede or follow them.
    pub(crate) fn blocks(&self, target_bytes: usize, outer: BoundaryFlags) -> Vec<BlockRows<'_>> {
        let mut traces: Vec<&[SpanRow]> = self.traces().collect();
        traces.sort_by_cached_key(|trace| {
            let root = trace.iter().find(|row| row.is_root()).unwrap_or(&trace[0]);
            (&*self.context(root).service, self.fields(root).name, Reverse(root.header.start_ns))
        });

        let new_block = |continues_previous| {
            let boundary = BoundaryFlags { continues_previous, ..outer };
            BlockRows { source: self, traces: Vec::new(), boundary }
        };
        let mut blocks = Vec::new();
        let mut block = new_block(outer.continues_previous);
        let mut bytes = 0;

        for mut rest in traces {
            while !rest.is_empty() {
                // A block ends at a trace boundary, unless a large trace makes it twice the target size.
                let last = rest.iter().position(|row| {
                    bytes += row.bytes;
                    bytes >= 2 * target_bytes
                });
                block.traces.extend(rest.split_off(..last.map_or(rest.len(), |last| last + 1)));

                if bytes >= target_bytes {
                    block.boundary.continues_in_next |= !rest.is_empty();
                    blocks.push(std::mem::replace(&mut block, new_block(!rest.is_empty())));
                    bytes = 0;
                }
            }
        }

        blocks.extend((bytes > 0).then_some(block));
        blocks
    }
}

/// Assigns IDs to column names.
#[derive(Default)]
struct NameInterner {
    names: Vec<String>,
    ids: HashMap<String, u32>,
    /// For each name, the name that last followed it. Spans mostly repeat the same order, so this avoids a
    /// hash lookup.
    successors: Vec<u32>,
    last: usize,
    buffer: String,
}

impl NameInterner {
    fn intern(&mut self, (letter, key): ColumnName<'_>) -> u32 {
        let mut id = self.successors.get(self.last).copied().unwrap_or(0);
        let is_predicted = self.names.get(id as usize).map(String::as_bytes).is_some_and(|name| {
            name.len() == key.len() + 1
                && name[0] == letter
                && (key.is_empty() || name[1..] == *key.as_bytes())
        });

        if !is_predicted {
            let mut name = std::mem::take(&mut self.buffer);
            name.clear();
            name.push(char::from(letter));
            name.push_str(key);

            id = self.find_or_add(&name);
            self.successors[self.last] = id;
            self.buffer = name;
        }

        self.last = id as usize;
        id
    }

    fn find_or_add(&mut self, name: &str) -> u32 {
        if let Some(id) = self.ids.get(name) {
            return *id;
        }

        let id = self.names.len() as u32;
        self.ids.insert(name.to_owned(), id);
        self.names.push(name.to_owned());
        self.successors.push(0);
        id
    }
}
