//! Splits the span messages of a block into one column per field or attribute.

use std::collections::HashMap;
use std::ops::Range;

use foldhash::fast::RandomState;
use tricord_model::SpanRecord;
use tricord_model::codec::{Writer, non_dangling};
use tricord_model::protobuf::ProtoFields;

use super::filter::BloomFilterBuilder;
use super::message::{self, ColumnName, DecomposedSpan, FieldText, column};
use crate::columns::frame_builder::FrameBuilder;
use crate::columns::metadata;

/// The OTLP status code for errors.
const STATUS_CODE_ERROR: u64 = 2;
/// Preallocation estimate. Most spans have fewer column values.
const TYPICAL_VALUES_PER_SPAN: usize = 16;

/// The decomposed spans of a block, in input order.
#[derive(Default)]
pub(super) struct SpanColumns<'a> {
    rows: Vec<SpanRow<'a>>,
    names: NameInterner<'a>,
    /// The column values of all rows, each with the ID of its column name.
    values: Vec<(u32, FieldText<'a>)>,
    scratch: String,
}

struct SpanRow<'a> {
    values: Range<usize>,
    parent: &'a [u8],
    /// The fields that are not in columns, or the entire message if it is stored verbatim.
    remainder: &'a [u8],
    is_verbatim: bool,
    is_error: bool,
}

impl<'a> SpanColumns<'a> {
    pub(super) fn from_spans(spans: &[&'a SpanRecord]) -> Self {
        let mut columns = Self {
            rows: Vec::with_capacity(spans.len()),
            values: Vec::with_capacity(spans.len() * TYPICAL_VALUES_PER_SPAN),
            ..Self::default()
        };
        let mut parts = DecomposedSpan::default();
        spans.iter().for_each(|span| columns.push(span, &mut parts));
        columns
    }

    fn push(&mut self, span: &'a SpanRecord, parts: &mut DecomposedSpan<'a>) {
        message::decompose(span, parts, &mut self.scratch);
        let has_valid_parent = parts.parent.is_empty() || parts.parent.len() == 8;
        // Readers treat a row with a remainder but no column values as verbatim, so it must be stored that
        // way.
        let is_verbatim = !parts.round_trips
            || !has_valid_parent
            || (parts.pairs.is_empty() && !parts.remainder.is_empty());

        let start = self.values.len();
        let mut is_error = false;
        if is_verbatim {
            let has_error_code = |status| {
                ProtoFields(status).any(|(field, code)| field == 3 && code.number() == STATUS_CODE_ERROR)
            };
            is_error =
                ProtoFields(&span.span).any(|(field, status)| field == 15 && has_error_code(status.bytes()));
        } else {
            for (name, text) in parts.pairs.drain(..) {
                is_error |= name.0 == column::CODE.as_bytes()[0] && text.as_str(&self.scratch) == "2";
                self.values.push((self.names.intern(name), text));
            }
        }

        self.rows.push(SpanRow {
            values: start..self.values.len(),
            parent: parts.parent,
            remainder: if is_verbatim { &span.span } else { parts.remainder },
            is_verbatim,
            is_error,
        });
    }

    /// Returns a span's parent ID, which is empty for a root span.
    pub(super) fn parent(&self, index: u32) -> &'a [u8] {
        self.rows[index as usize].parent
    }

    /// Returns the indexes of the spans with error status.
    pub(super) fn error_indexes(&self) -> Vec<u32> {
        (0..).zip(&self.rows).filter(|(_, row)| row.is_error).map(|(index, _)| index).collect()
    }

    /// Appends the remainders and columns to `out` in the given row order, and adds the attributes to
    /// `filter`.
    pub(super) fn write(&self, order: &[u32], filter: &mut BloomFilterBuilder, out: &mut Vec<u8>) {
        let rows = || order.iter().map(|index| &self.rows[*index as usize]);
        if rows().any(|row| row.is_verbatim) {
            filter.disable();
        }

        let mut content = FrameBuilder::default();
        let mut lens = Vec::with_capacity(order.len());
        rows().for_each(|row| Writer::new(&mut lens).u64(row.remainder.len() as u64));
        content.writer().bytes(&lens);
        rows().for_each(|row| content.bytes.extend_from_slice(row.remainder));
        content.write(out);

        let values: Vec<(u32, &str)> =
            self.values.iter().map(|(name, text)| (*name, text.as_str(&self.scratch))).collect();
        let rows: Vec<&[(u32, &str)]> = rows().map(|row| &values[row.values.clone()]).collect();
        let names: Vec<String> =
            self.names.names.iter().map(|(kind, key)| format!("{}{key}", char::from(*kind))).collect();
        metadata::write(&names, &rows, out, &mut |name, column_values| match self.names.names[name] {
            (column::TEXT, key) => filter.add_strings(key, column_values),
            (column::OTHER, key) => filter.add(key, None),
            _ => {}
        });
    }
}

/// Assigns IDs to column names.
#[derive(Default)]
struct NameInterner<'a> {
    names: Vec<ColumnName<'a>>,
    ids: HashMap<ColumnName<'a>, u32, RandomState>,
    /// For each name, the name that last followed it. Spans mostly repeat the same order, so this avoids a
    /// hash lookup.
    successors: Vec<u32>,
    last: usize,
}

impl<'a> NameInterner<'a> {
    fn intern(&mut self, (letter, key): ColumnName<'a>) -> u32 {
        let name = (letter, non_dangling(key));
        let predicted = self.successors.get(self.last).copied().unwrap_or(0);
        let id = if self.names.get(predicted as usize) == Some(&name) {
            predicted
        } else {
            let id = *self.ids.entry(name).or_insert_with(|| {
                self.names.push(name);
                self.successors.push(0);
                self.names.len() as u32 - 1
            });
            self.successors[self.last] = id;
            id
        };
        self.last = id as usize;
        id
    }
}
