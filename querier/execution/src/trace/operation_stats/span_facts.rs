//! Reduces stored spans to the few values that operation statistics need, with strings replaced by IDs.

use std::borrow::Cow;
use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use indexmap::IndexSet;
use tricord_fragment::operation_stats::{FieldValue, OperationField, OperationStatsQuery, service_labels};
use tricord_model::captures::is_capture_resource;
use tricord_model::protobuf::{ProtoFields, WireValue};
use tricord_model::row_list::retain_by;
use tricord_model::text::truncate_chars;
use tricord_model::{HeadSampling, Labels, SpanRecord, TraceId, protobuf, span_weight};
use tricord_storage as storage;
use tricord_storage::traces::{AttributeScope, CellValue, ColumnId, SpanBlock, SpanContext};
use tricord_traceql::value::Kind;

use super::super::batch::ScanBatch;
use super::normalization::{mask_ids, normalize_field};

/// Field numbers of OTLP messages.
const SCOPE_NAME: u32 = 1;
const SPAN_TRACE_STATE: u32 = 3;
const SPAN_PARENT_ID: u32 = 4;
const SPAN_NAME: u32 = 5;
const SPAN_KIND: u32 = 6;
const SPAN_ATTRIBUTES: u32 = 9;
const SPAN_EVENTS: u32 = 11;
const SPAN_STATUS: u32 = 15;
const EVENT_ATTRIBUTES: u32 = 3;
const ATTRIBUTE_KEY: u32 = 1;
const ATTRIBUTE_VALUE: u32 = 2;
const STRING_VALUE: u8 = 1;
const INT_VALUE: u8 = 3;
const STATUS_CODE: u32 = 3;
const STATUS_ERROR: u64 = 2;

const MAX_EXCEPTION_CHARS: usize = 200;

/// The ID of an interned string. The empty string has the ID 0.
pub(super) type StringId = u32;

/// For each field, the position of its attribute in the query and its value.
type FieldIds = [(u16, StringId); OperationField::COUNT];

/// One span. Equal facts come from duplicates of a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct SpanFacts {
    pub(super) trace_id: TraceId,
    pub(super) id: [u8; 8],
    /// All zeros for a root span.
    pub(super) parent_id: [u8; 8],
    pub(super) start_ns: u64,
    pub(super) duration_ns: u64,
    pub(super) weight: u64,
    /// Whether the span records the rate at which it was sampled.
    pub(super) has_threshold: bool,
    pub(super) process: SpanProcess,
    pub(super) name: StringId,
    pub(super) exception: StringId,
    pub(super) statement: StringId,
    /// The index of the span's field values.
    pub(super) fields: u32,
    pub(super) kind: Kind,
    pub(super) is_failed: bool,
    /// Whether the span names the system that it calls.
    pub(super) has_peer: bool,
}

/// The process and the library that recorded a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct SpanProcess {
    /// The index of the identity labels.
    pub(super) resource: u32,
    /// The index of the labels that identify the service.
    pub(super) service: u32,
    pub(super) scope: StringId,
}

/// Returns whether a field has a meaning for spans of a kind. On a server span, an address is the server's own.
fn applies_to(field: OperationField, kind: Kind) -> bool {
    match field {
        OperationField::Route => kind == Kind::Server,
        OperationField::MessagingSystem | OperationField::Destination => {
            matches!(kind, Kind::Producer | Kind::Consumer | Kind::Client)
        }
        OperationField::StatusCode | OperationField::ErrorType => kind != Kind::Internal,
        _ => matches!(kind, Kind::Client | Kind::Producer),
    }
}

/// Returns the value of an attribute if it is a string or an integer, which are the columns that are read from a block.
fn field_text(pair: &[u8]) -> Option<Cow<'_, str>> {
    let field_number = protobuf::bytes(pair, ATTRIBUTE_VALUE).first()? >> 3;
    protobuf::value_text(pair).filter(|_| matches!(field_number, STRING_VALUE | INT_VALUE))
}

/// Reads the facts of spans, and holds the values that their IDs refer to.
pub(super) struct FactReader {
    attributes: Vec<(OperationField, Arc<str>)>,
    service: Option<String>,
    strings: IndexSet<Arc<str>, RandomState>,
    labels: IndexSet<Labels, RandomState>,
    field_sets: IndexSet<FieldIds, RandomState>,
    /// The indexes of the identity labels and service labels of each encoded resource, unless it is skipped.
    resources: HashMap<Bytes, Option<[u32; 2]>, RandomState>,
    /// The process of each context by its address, which the `Arc` keeps unique. A block of many services has almost
    /// as many contexts as spans, so hashing their resources would take a tenth of the scan.
    processes: HashMap<usize, (Arc<SpanContext>, Option<SpanProcess>), RandomState>,
    string_bytes: usize,
}

impl FactReader {
    pub(super) fn new(query: &OperationStatsQuery) -> Self {
        Self {
            attributes: query.attributes.iter().map(|(field, name)| (*field, name.as_str().into())).collect(),
            service: query.service.clone(),
            strings: IndexSet::from_iter([Arc::from("")]),
            labels: IndexSet::default(),
            field_sets: IndexSet::default(),
            resources: HashMap::default(),
            processes: HashMap::default(),
            string_bytes: 0,
        }
    }

    pub(super) fn string(&self, id: StringId) -> &Arc<str> {
        &self.strings[id as usize]
    }

    pub(super) fn labels(&self, index: u32) -> &Labels {
        &self.labels[index as usize]
    }

    /// Returns the field values at an index.
    pub(super) fn field_values(&self, index: u32) -> Arc<[FieldValue]> {
        let present = self.field_sets[index as usize].iter().filter(|(_, text)| *text != 0);
        let values = present.map(|(position, text)| {
            let (field, attribute) = &self.attributes[usize::from(*position)];
            FieldValue { field: *field, attribute: Arc::clone(attribute), text: self.string(*text).clone() }
        });
        values.collect()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.string_bytes + self.field_sets.len() * size_of::<FieldIds>()
    }

    fn intern(&mut self, text: &str) -> StringId {
        let known = self.strings.get_index_of(text);
        known.unwrap_or_else(|| {
            self.string_bytes += text.len() + size_of::<String>();
            self.strings.insert_full(text.into()).0
        }) as StringId
    }

    /// Returns `None` for the spans of other services, and for captures, which duplicate application spans.
    fn read_process(&mut self, resource: &Bytes, scope: &[u8]) -> Option<SpanProcess> {
        let known = self.resources.get(resource).copied();
        let indexes = known.unwrap_or_else(|| {
            let indexes = self.intern_resource(resource);
            self.resources.insert(resource.clone(), indexes);
            indexes
        });

        let [resource, service] = indexes?;
        Some(SpanProcess { resource, service, scope: self.intern(protobuf::text(scope, SCOPE_NAME)) })
    }

    fn read_context(&mut self, context: &Arc<SpanContext>) -> Option<SpanProcess> {
        let address = Arc::as_ptr(context).addr();
        if let Some((_, process)) = self.processes.get(&address) {
            return *process;
        }

        let process = self.read_process(&context.resource, &context.scope);
        self.processes.insert(address, (Arc::clone(context), process));
        process
    }

    fn intern_resource(&mut self, resource: &[u8]) -> Option<[u32; 2]> {
        let identity = storage::resource_labels(resource);
        let is_other = |service: &str| identity.get("service.name").unwrap_or_default() != service;
        if self.service.as_deref().is_some_and(is_other) || is_capture_resource(resource) {
            return None;
        }

        self.string_bytes += resource.len();
        let service = service_labels(&identity);
        Some([identity, service].map(|labels| self.labels.insert_full(labels).0 as u32))
    }

    /// Reads the exception type of a failed span from a message that has its events.
    fn read_exception(&mut self, message: &[u8]) -> StringId {
        let events = protobuf::messages(message, SPAN_EVENTS);
        let types =
            events.filter_map(|event| protobuf::attribute_text(event, EVENT_ATTRIBUTES, "exception.type"));
        types.last().map_or(0, |name| self.intern(truncate_chars(&name, MAX_EXCEPTION_CHARS)))
    }

    /// Sets the fields of a span. A route is appended to a name that has none, such as `GET`.
    fn set_fields(&mut self, span: &mut SpanFacts, fields: FieldIds) {
        use OperationField::{Address, DatabaseSystem, PeerService, Route, Statement};

        let text = |field: OperationField| fields[field as usize].1;
        if text(Route) != 0 && !self.string(span.name).contains('/') {
            span.name = self.intern(&format!("{} {}", self.string(span.name), self.string(text(Route))));
        }

        span.statement = text(Statement);
        span.has_peer = [PeerService, Address, DatabaseSystem].into_iter().any(|field| text(field) != 0);
        span.fields = self.field_sets.insert_full(fields).0 as u32;
    }

    /// Appends the facts of the spans that start in the inclusive `range`.
    pub(super) fn read_batch(
        &mut self,
        batch: &ScanBatch<'_>,
        range: (u64, u64),
        facts: &mut Vec<SpanFacts>,
    ) -> Result<(), storage::Error> {
        let rows = batch.matching_rows(None, range)?;
        match batch.block() {
            Some(block) => self.read_block(block, rows, facts)?,
            None => {
                facts.extend(rows.iter().filter_map(|row| self.read_record(&batch.records()[*row as usize])))
            }
        }
        Ok(())
    }

    fn read_record(&mut self, record: &SpanRecord) -> Option<SpanFacts> {
        let message = &record.span[..];
        let mut values = [WireValue::Varint(0); SPAN_STATUS as usize + 1];
        for (number, value) in ProtoFields(message).filter(|(number, _)| *number <= SPAN_STATUS) {
            values[number as usize] = value;
        }
        let bytes = |number: u32| values[number as usize].bytes();
        let text = |number: u32| std::str::from_utf8(bytes(number)).unwrap_or_default();

        let is_failed = protobuf::number(bytes(SPAN_STATUS), STATUS_CODE) == STATUS_ERROR;
        let mut span = SpanFacts {
            trace_id: record.trace_id,
            id: record.span_id,
            parent_id: bytes(SPAN_PARENT_ID).try_into().unwrap_or_default(),
            start_ns: record.start_ns,
            duration_ns: record.end_ns.saturating_sub(record.start_ns),
            weight: span_weight(&record.trace_id, text(SPAN_TRACE_STATE)),
            has_threshold: HeadSampling::has_threshold(text(SPAN_TRACE_STATE)),
            process: self.read_process(&record.resource, &record.scope)?,
            name: self.intern(&mask_ids(text(SPAN_NAME))),
            exception: if is_failed { self.read_exception(message) } else { 0 },
            statement: 0,
            fields: 0,
            kind: Kind::of_number(values[SPAN_KIND as usize].number()),
            is_failed,
            has_peer: false,
        };

        let mut fields = FieldIds::default();
        for pair in protobuf::messages(message, SPAN_ATTRIBUTES).take_while(|_| span.kind != Kind::Internal) {
            let key = protobuf::messages(pair, ATTRIBUTE_KEY).next().unwrap_or_default();
            for position in 0..self.attributes.len() {
                let (field, attribute) = &self.attributes[position];
                if attribute.as_bytes() != key {
                    continue;
                }

                let slot = &mut fields[*field as usize];
                if (slot.1 == 0 || position < usize::from(slot.0))
                    && applies_to(*field, span.kind)
                    && let Some(text) = field_text(pair)
                    && let value @ (_, 1..) = self.intern_field(position, &text)
                {
                    *slot = value;
                }
            }
        }
        self.set_fields(&mut span, fields);
        Some(span)
    }

    fn intern_field(&mut self, position: usize, text: &str) -> (u16, StringId) {
        match self.intern(&normalize_field(self.attributes[position].0, text)) {
            0 => (0, 0),
            id => (position as u16, id),
        }
    }

    fn read_block(
        &mut self,
        block: &SpanBlock<'_>,
        mut rows: Vec<u32>,
        facts: &mut Vec<SpanFacts>,
    ) -> Result<(), storage::Error> {
        let mut processes = vec![None; block.contexts().len()];
        let contexts = block.context_indexes(&rows);
        retain_by(&mut rows, &contexts, |index| {
            let context = &block.contexts()[index as usize];
            processes[index as usize].get_or_insert_with(|| self.read_context(context)).is_some()
        });
        if rows.is_empty() {
            return Ok(());
        }

        let kinds = block.column(ColumnId::Kind)?.map_rows(&rows, |kind| Kind::of_number(kind.number()));
        let failures =
            block.column(ColumnId::StatusCode)?.map_rows(&rows, |code| code.number() == STATUS_ERROR);
        let names = block.column(ColumnId::Name)?.map_rows(&rows, |name| self.intern(&mask_ids(name.text())));
        let fields = self.read_field_columns(block, &rows, &kinds)?;
        let weights = block.weights(&rows)?;
        let thresholds = block
            .column(ColumnId::TraceState)?
            .map_rows(&rows, |state| HeadSampling::has_threshold(state.text()));
        let trace_ids =
            block.traces(&rows).into_iter().flat_map(|trace| trace.indexes.map(move |_| trace.id));

        for (index, (trace_id, header)) in trace_ids.zip(block.headers(&rows)).enumerate() {
            let Some(Some(process)) = processes[header.context as usize] else { continue };
            let mut span = SpanFacts {
                trace_id,
                id: header.id,
                parent_id: header.parent.unwrap_or_default(),
                start_ns: header.start_ns,
                duration_ns: header.end_ns.saturating_sub(header.start_ns),
                weight: weights[index],
                has_threshold: thresholds[index],
                process,
                name: names[index],
                exception: if failures[index] {
                    self.read_exception(block.remainder(rows[index])?)
                } else {
                    0
                },
                statement: 0,
                fields: 0,
                kind: kinds[index],
                is_failed: failures[index],
                has_peer: false,
            };
            self.set_fields(&mut span, fields[index]);
            facts.push(span);
        }
        Ok(())
    }

    /// Returns the fields of each of `rows`. Only the dictionary values that they use are normalized.
    fn read_field_columns(
        &mut self,
        block: &SpanBlock<'_>,
        rows: &[u32],
        kinds: &[Kind],
    ) -> Result<Vec<FieldIds>, storage::Error> {
        let mut fields = vec![FieldIds::default(); rows.len()];
        for position in 0..self.attributes.len() {
            let (field, attribute) = &self.attributes[position];
            let (field, column) =
                (*field, block.column(ColumnId::Attribute(AttributeScope::Span, attribute))?);
            if column.value_count() == 1 {
                continue;
            }

            let mut ids = vec![None; column.value_count()];
            for ((code, kind), row_fields) in column.codes(rows).into_iter().zip(kinds).zip(&mut fields) {
                let slot = &mut row_fields[field as usize];
                if code != 0 && slot.1 == 0 && applies_to(field, *kind) {
                    *slot = *ids[code as usize].get_or_insert_with(|| match column.value(code) {
                        CellValue::Text(text) => self.intern_field(position, text),
                        CellValue::Int(number) => self.intern_field(position, &number.to_string()),
                        _ => (0, 0),
                    });
                }
            }
        }
        Ok(fields)
    }
}
