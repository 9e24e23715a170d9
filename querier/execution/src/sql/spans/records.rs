//! Builds the columns of decoded spans. This module defines the value of each column.

use std::borrow::Cow;
use std::sync::Arc;

use foldhash::HashMap;
use tricord_fragment::sql::{ScanColumn, TableColumn};
use tricord_model::protobuf::{bytes, messages, number, text};
use tricord_model::{SpanRecord, span_weight};
use tricord_sql::datafusion::arrow::array::{ArrayRef, StringViewBuilder};
use tricord_sql::json;
use tricord_sql::rows::RowBlock;
use tricord_storage::traces::AttributeScope;
use tricord_traceql::spans::SERVICE_NAME;
use tricord_traceql::value::{Kind, Status};
use tricord_wire::Error;

use super::super::columns::{
    dictionary_array, integer_array, row_indexes, text_array, time_array, unknown_column,
};
use crate::to_int;

/// Field numbers of `opentelemetry.proto.trace.v1.Span`.
const TRACE_STATE: u32 = 3;
const PARENT: u32 = 4;
const NAME: u32 = 5;
const KIND: u32 = 6;
const ATTRIBUTES: u32 = AttributeScope::Span.field_number();
const STATUS: u32 = 15;
/// Field numbers of `opentelemetry.proto.trace.v1.Status`.
const STATUS_MESSAGE: u32 = 2;
const STATUS_CODE: u32 = 3;

/// The part of a span from which a column is computed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ColumnSource {
    /// The resource or scope. See [`context_text`].
    Context,
    /// A field or attribute of the span message. See [`span_text`].
    Message,
    /// IDs, times and counts.
    Other,
}

impl ColumnSource {
    fn from_column(column: &ScanColumn) -> Self {
        use TableColumn as C;
        match column {
            ScanColumn::Table(C::ServiceName | C::Resource | C::Scope)
            | ScanColumn::Member(C::Resource, _) => Self::Context,
            ScanColumn::Table(
                C::Name | C::Kind | C::Status | C::StatusMessage | C::Attributes | C::Events | C::Links,
            )
            | ScanColumn::Member(C::Attributes, _) => Self::Message,
            _ => Self::Other,
        }
    }
}

/// Returns the value of a column whose source is [`ColumnSource::Context`].
pub(super) fn context_text<'a>(
    column: &ScanColumn,
    resource: &'a [u8],
    scope: &[u8],
) -> Option<Cow<'a, str>> {
    let attributes = messages(resource, AttributeScope::Resource.field_number());
    match column {
        ScanColumn::Table(TableColumn::ServiceName) => json::attribute_text(attributes, SERVICE_NAME),
        ScanColumn::Table(TableColumn::Resource) => Some(json::attributes_json(attributes).into()),
        ScanColumn::Table(TableColumn::Scope) => Some(json::scope_json(scope).into()),
        ScanColumn::Member(_, key) => json::attribute_text(attributes, key),
        _ => None,
    }
}

/// Returns the value of a column whose source is [`ColumnSource::Message`].
pub(super) fn span_text<'a>(column: &ScanColumn, span: &'a [u8]) -> Option<Cow<'a, str>> {
    let column = match column {
        ScanColumn::Table(column) => column,
        ScanColumn::Member(_, key) => return json::attribute_text(messages(span, ATTRIBUTES), key),
        ScanColumn::RowCount => return None,
    };

    Some(match column {
        TableColumn::Name => text(span, NAME).into(),
        TableColumn::Kind => Kind::of_number(number(span, KIND)).as_str().into(),
        TableColumn::Status => Status::of_number(number(bytes(span, STATUS), STATUS_CODE)).as_str().into(),
        TableColumn::StatusMessage => {
            let message = text(bytes(span, STATUS), STATUS_MESSAGE);
            return (!message.is_empty()).then_some(Cow::Borrowed(message));
        }
        TableColumn::Attributes => json::attributes_json(messages(span, ATTRIBUTES)).into(),
        TableColumn::Events => json::events_json(span).into(),
        TableColumn::Links => json::links_json(span).into(),
        _ => return None,
    })
}

/// Returns the number of spans that a span represents after head sampling.
fn head_weight(span: &SpanRecord) -> u64 {
    span_weight(&span.trace_id, text(&span.span, TRACE_STATE))
}

/// Returns the parent of a span, or `None` if its parent ID is missing or invalid.
pub(super) fn valid_parent(parent: Option<[u8; 8]>) -> Option<[u8; 8]> {
    parent.filter(|id| *id != [0; 8])
}

/// Builds a column of IDs of at most 16 bytes, as lowercase hex digits.
pub(super) fn id_array<const N: usize>(ids: impl Iterator<Item = Option<[u8; N]>>) -> ArrayRef {
    let mut builder = StringViewBuilder::with_capacity(ids.size_hint().0);
    let mut buffer = [0u8; 32];
    for id in ids {
        let digits = &mut buffer[..2 * N];
        let is_encoded = id.is_some_and(|id| hex::encode_to_slice(id, &mut *digits).is_ok());
        builder.append_option(std::str::from_utf8(digits).ok().filter(|_| is_encoded));
    }
    Arc::new(builder.finish())
}

/// One row for each decoded span.
pub(super) struct RecordRows<'a>(pub(super) &'a [&'a SpanRecord]);

impl RowBlock for RecordRows<'_> {
    fn row_count(&self) -> usize {
        self.0.len()
    }

    fn column(&mut self, column: &ScanColumn, rows: Option<&[u32]>) -> Result<ArrayRef, Error> {
        let records = self.0;
        let rows = row_indexes(rows, self.0.len());
        let spans = rows.iter().map(|row| records[*row as usize]);
        Ok(match (ColumnSource::from_column(column), column) {
            (ColumnSource::Context, _) => context_array(column, spans)?,
            (ColumnSource::Message, _) => text_array(spans.map(|span| span_text(column, &span.span))),
            (_, ScanColumn::RowCount) => integer_array(vec![1; rows.len()]),
            (_, ScanColumn::Table(time @ (TableColumn::Time | TableColumn::TimeNs))) => {
                time_array(*time, spans.map(|span| to_int(span.start_ns)).collect())
            }
            (_, ScanColumn::Table(TableColumn::DurationNs)) => {
                integer_array(spans.map(|span| to_int(span.end_ns.saturating_sub(span.start_ns))).collect())
            }
            (_, ScanColumn::Table(TableColumn::Weight)) => {
                integer_array(spans.map(|span| to_int(head_weight(span))).collect())
            }
            (_, ScanColumn::Table(TableColumn::TraceId)) => id_array(spans.map(|span| Some(span.trace_id.0))),
            (_, ScanColumn::Table(TableColumn::SpanId)) => id_array(spans.map(|span| Some(span.span_id))),
            (_, ScanColumn::Table(TableColumn::ParentSpanId)) => {
                id_array(spans.map(|span| valid_parent(<[u8; 8]>::try_from(bytes(&span.span, PARENT)).ok())))
            }
            _ => return Err(unknown_column(column)),
        })
    }
}

/// Builds a column of resource or scope values. The spans of a request share these messages, so each value is
/// computed once per address.
fn context_array<'a>(
    column: &ScanColumn,
    spans: impl Iterator<Item = &'a SpanRecord>,
) -> Result<ArrayRef, Error> {
    let mut distinct: Vec<&SpanRecord> = Vec::new();
    let mut codes_by_address: HashMap<[(*const u8, usize); 2], u32> = HashMap::default();
    let mut codes = Vec::new();
    for span in spans {
        let address = [&span.resource, &span.scope].map(|message| (message.as_ptr(), message.len()));
        codes.push(*codes_by_address.entry(address).or_insert_with(|| {
            distinct.push(span);
            distinct.len() as u32 - 1
        }));
    }
    dictionary_array(codes, distinct.len(), |code| {
        let span = distinct[code];
        context_text(column, &span.resource, &span.scope)
    })
}
