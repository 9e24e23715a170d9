//! Presents a batch of spans to the TraceQL evaluator as columns. Only blocks have dictionaries.

use std::ops::Range;
use std::slice::from_ref;
use std::sync::Arc;

use tricord_model::TraceId;
use tricord_storage as storage;
use tricord_storage::traces::{AttributeScope, CellValue, ColumnId, SpanBlock, SpanColumn, TraceRun};
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::columns::{Dictionary, DictionaryColumn, MemberRows, SpanColumns};
use tricord_traceql::spans::{AttributeValues, SERVICE_NAME, SpanSource};
use tricord_traceql::value::{Kind, Status, Value};

use super::super::to_int;
use super::batch::{ScanBatch, TraceOutline};
use super::projection::ProjectedSpans;
use super::records::{
    RecordSpans, decode_any_value, parent_id, span_id_value, time_since_start, trace_id_value,
};
use super::tag_values::TagConverter;

type CellConverter = fn(CellValue<'_>) -> AttributeValues<'_>;

/// The dictionary of a stored column.
struct StoredDictionary<F>(Arc<SpanColumn>, F);

impl<F: Fn(CellValue<'_>) -> AttributeValues<'_>> Dictionary for StoredDictionary<F> {
    fn value_count(&self) -> usize {
        self.0.value_count()
    }

    #[inline]
    fn value(&self, code: u32) -> AttributeValues<'_> {
        self.1(self.0.value(code))
    }
}

/// The dictionaries of an attribute in two scopes, one after the other.
struct JoinedDictionary([Arc<SpanColumn>; 2]);

impl Dictionary for JoinedDictionary {
    fn value_count(&self) -> usize {
        self.0[0].value_count() + self.0[1].value_count()
    }

    fn value(&self, code: u32) -> AttributeValues<'_> {
        attribute_value(match code.checked_sub(self.0[0].value_count() as u32) {
            Some(second_code) => self.0[1].value(second_code),
            None => self.0[0].value(code),
        })
    }
}

/// The dictionary of a stored attribute, for a search by tags.
struct TagDictionary(Arc<SpanColumn>, TagConverter<'static>);

impl Dictionary for TagDictionary {
    fn value_count(&self) -> usize {
        self.0.value_count()
    }

    #[inline]
    fn value(&self, code: u32) -> AttributeValues<'_> {
        self.1.convert_cell(self.0.value(code))
    }

    fn may_omit_values(&self, code: u32) -> bool {
        code != 0 && self.0.may_omit_values()
    }
}

/// IDs or numbers, which are converted when they are read.
struct PlainDictionary<T>(Vec<T>, fn(T) -> Value<'static>);

impl<T: Copy> Dictionary for PlainDictionary<T> {
    fn value_count(&self) -> usize {
        self.0.len()
    }

    fn value(&self, code: u32) -> AttributeValues<'_> {
        self.1(self.0[code as usize]).into()
    }
}

/// Builds a column with a separate value for each row.
fn plain_column<T: Copy + 'static>(values: Vec<T>, convert: fn(T) -> Value<'static>) -> DictionaryColumn {
    DictionaryColumn {
        codes: (0..values.len() as u32).collect(),
        dictionary: Box::new(PlainDictionary(values, convert)),
    }
}

fn text_value(cell: CellValue<'_>) -> AttributeValues<'_> {
    Value::text(cell.text()).into()
}

#[inline]
fn attribute_value(cell: CellValue<'_>) -> AttributeValues<'_> {
    match cell {
        CellValue::Absent => AttributeValues::default(),
        CellValue::Text(text) => Value::text(text).into(),
        CellValue::Int(number) => Value::Int(number).into(),
        CellValue::Float(number) => Value::Float(number).into(),
        CellValue::Bool(flag) => Value::Bool(flag).into(),
        CellValue::Bytes(any_value) => decode_any_value(any_value),
    }
}

/// Returns the stored scope of an attribute. Without a scope, that is where it is looked up first.
pub(super) fn stored_scope(scope: Scope) -> AttributeScope {
    match scope {
        Scope::Any | Scope::Span => AttributeScope::Span,
        Scope::Resource => AttributeScope::Resource,
        Scope::Instrumentation => AttributeScope::Instrumentation,
        Scope::Event => AttributeScope::Event,
        Scope::Link => AttributeScope::Link,
    }
}

/// Returns the column that has the values of an attribute, if there is exactly one.
fn stored_column(attribute: &Attribute) -> Option<(ColumnId<'_>, CellConverter)> {
    let text: CellConverter = text_value;
    let field = match attribute {
        Attribute::Intrinsic(field) => field,
        Attribute::Named(Scope::Resource, key) if key == SERVICE_NAME => {
            return Some((ColumnId::Service, text));
        }
        Attribute::Named(Scope::Any, _) | Attribute::OfParent(_) | Attribute::Tag(_) => return None,
        Attribute::Named(scope, key) => {
            return Some((ColumnId::Attribute(stored_scope(*scope), key), attribute_value));
        }
    };

    Some(match field {
        Intrinsic::Name => (ColumnId::Name, text),
        Intrinsic::StatusMessage => (ColumnId::StatusMessage, text),
        Intrinsic::TraceState => (ColumnId::TraceState, text),
        Intrinsic::ResourceSchema => (ColumnId::ResourceSchema, text),
        Intrinsic::ScopeName => (ColumnId::ScopeName, text),
        Intrinsic::ScopeVersion => (ColumnId::ScopeVersion, text),
        Intrinsic::ScopeSchema => (ColumnId::ScopeSchema, text),
        Intrinsic::EventName => (ColumnId::EventName, text),
        Intrinsic::LinkState => (ColumnId::LinkState, text),
        Intrinsic::Kind => (ColumnId::Kind, |cell| Value::Kind(Kind::of_number(cell.number())).into()),
        Intrinsic::Status => {
            (ColumnId::StatusCode, |cell| Value::Status(Status::of_number(cell.number())).into())
        }
        Intrinsic::EventTime => (ColumnId::EventTime, |cell| Value::Int(to_int(cell.number())).into()),
        Intrinsic::LinkTraceId => (ColumnId::LinkTraceId, |cell| trace_id_value(cell.bytes()).into()),
        Intrinsic::LinkSpanId => (ColumnId::LinkSpanId, |cell| span_id_value(cell.bytes()).into()),
        _ => return None,
    })
}

/// Returns the span attribute `key`, or the resource attribute for the spans without it.
fn unscoped_column(
    block: &SpanBlock<'_>,
    key: &str,
    rows: &[u32],
) -> Result<DictionaryColumn, storage::Error> {
    let span = block.column(ColumnId::Attribute(AttributeScope::Span, key))?;
    let resource = block.column(ColumnId::Attribute(AttributeScope::Resource, key))?;

    let mut codes = span.codes(rows);
    if resource.value_count() > 1 {
        for (code, resource_code) in
            codes.iter_mut().zip(resource.codes(rows)).filter(|(code, _)| **code == 0)
        {
            *code = span.value_count() as u32 + resource_code;
        }
    }
    Ok(DictionaryColumn { codes, dictionary: Box::new(JoinedDictionary([span, resource])) })
}

/// Returns the time from the start of its span to each of `events`.
fn event_offsets(block: &SpanBlock<'_>, events: &[u32]) -> Result<Vec<i64>, storage::Error> {
    let member_rows = block.member_rows(AttributeScope::Event)?;
    let span_row = |event: &u32| member_rows[*event as usize];
    let groups = || events.chunk_by(|event, next| span_row(event) == span_row(next));

    let starts = block.start_times(&Vec::from_iter(groups().map(|group| span_row(&group[0]))))?;
    let starts =
        groups().zip(starts).flat_map(|(group, start_ns)| std::iter::repeat_n(start_ns, group.len()));
    let times = block.column(ColumnId::EventTime)?;
    let offsets = times.codes(events).into_iter().zip(starts);
    Ok(offsets.map(|(code, start_ns)| time_since_start(times.value(code).number(), start_ns)).collect())
}

/// Turns a column with one row for each of `traces` into a column of their rows.
fn repeat_for_rows(traces: &[TraceRun], column: DictionaryColumn) -> DictionaryColumn {
    let mut codes = Vec::with_capacity(traces.last().map_or(0, |trace| trace.indexes.end));
    traces.iter().zip(column.codes).for_each(|(trace, code)| codes.resize(trace.indexes.end, code));
    DictionaryColumn { codes, ..column }
}

/// Returns for each of `rows` the string that the root of its trace has in `column`.
fn root_column(
    batch: &ScanBatch<'_>,
    column: Arc<SpanColumn>,
    rows: &[u32],
) -> Result<DictionaryColumn, storage::Error> {
    let traces = batch.trace_runs(rows);
    let outlines = batch.outlines(&traces)?;
    let mut root_codes =
        column.codes(&Vec::from_iter(outlines.iter().filter_map(|outline| outline.naming_row))).into_iter();

    let codes = outlines
        .iter()
        .map(|outline| outline.naming_row.and_then(|_| root_codes.next()).unwrap_or(0))
        .collect();
    Ok(repeat_for_rows(
        &traces,
        DictionaryColumn { codes, dictionary: Box::new(StoredDictionary(column, text_value)) },
    ))
}

impl SpanColumns for ScanBatch<'_> {
    type Error = storage::Error;

    fn column(
        &self,
        attribute: &Attribute,
        rows: &[u32],
    ) -> Result<Option<DictionaryColumn>, storage::Error> {
        let Some(block) = self.block() else { return Ok(None) };
        if let Some((id, convert)) = stored_column(attribute) {
            let column = block.column(id)?;
            let codes = column.codes(rows);

            // Attributes have the largest dictionaries, so their conversion is inlined.
            let dictionary: Box<dyn Dictionary> = match id {
                ColumnId::Attribute(..) => Box::new(StoredDictionary(column, attribute_value)),
                _ => Box::new(StoredDictionary(column, convert)),
            };
            return Ok(Some(DictionaryColumn { codes, dictionary }));
        }

        let field = match attribute {
            Attribute::Intrinsic(field) => *field,
            Attribute::Named(_, key) => return unscoped_column(block, key, rows).map(Some),
            Attribute::Tag(tag) => {
                let column = block.column(ColumnId::Attribute(stored_scope(tag.scope), &tag.key))?;
                let codes = column.codes(rows);
                let dictionary = Box::new(TagDictionary(column, TagConverter::new(tag).into_owned()));
                return Ok(Some(DictionaryColumn { codes, dictionary }));
            }
            Attribute::OfParent(_) => return Ok(None),
        };
        Ok(Some(match field {
            Intrinsic::SpanId => plain_column(block.span_ids(rows), |id| span_id_value(&id)),
            Intrinsic::ParentId => plain_column(block.parent_ids(rows), |id| span_id_value(&id)),
            Intrinsic::Duration => plain_column(self.durations(rows)?, Value::Duration),
            Intrinsic::StartTime => plain_column(self.start_times(rows)?, Value::Int),
            Intrinsic::EndTime => {
                plain_column(block.headers(rows), |header| Value::Int(to_int(header.end_ns)))
            }
            Intrinsic::EventTimeSinceStart => plain_column(event_offsets(block, rows)?, Value::Duration),
            Intrinsic::TraceId => {
                let traces = block.traces(rows);
                let ids = traces.iter().map(|trace| trace.id).collect();
                repeat_for_rows(&traces, plain_column(ids, |id: TraceId| trace_id_value(&id.0)))
            }
            Intrinsic::TraceDuration => {
                let traces = block.traces(rows);
                let duration = |outline: TraceOutline| {
                    Value::Duration(to_int(outline.end_ns.saturating_sub(outline.start_ns)))
                };
                repeat_for_rows(&traces, plain_column(self.outlines(&traces)?, duration))
            }
            Intrinsic::RootName => root_column(self, block.column(ColumnId::Name)?, rows)?,
            Intrinsic::RootService => root_column(self, block.column(ColumnId::Service)?, rows)?,
            _ => return Ok(None),
        }))
    }

    fn is_absent(&self, attribute: &Attribute) -> Result<bool, storage::Error> {
        let Some(block) = self.block() else { return Ok(false) };
        let id = match (attribute, stored_column(attribute)) {
            (Attribute::Tag(tag), _) => ColumnId::Attribute(stored_scope(tag.scope), &tag.key),
            (_, Some((id @ ColumnId::Attribute(..), _))) => id,
            _ => return Ok(false),
        };
        Ok(block.column(id)?.value_count() == 1)
    }

    fn members(&self, scope: Scope, rows: &[u32]) -> Result<MemberRows, storage::Error> {
        let mut members = MemberRows::default();
        let Some(block) = self.block() else {
            let counts = self.map_records(rows, |span| RecordSpans(from_ref(span)).member_count(0, scope));
            members.owners =
                (0..).zip(counts).flat_map(|(index, count)| std::iter::repeat_n(index, count)).collect();
            members.rows = (0..members.owners.len() as u32).collect();
            return Ok(members);
        };

        let span_rows = block.member_rows(stored_scope(scope))?;
        let mut member = span_rows.partition_point(|row| Some(row) < rows.first());
        let mut index = 0;
        while let (Some(span_row), Some(row)) = (span_rows.get(member), rows.get(index)) {
            if span_row == row {
                members.rows.push(member as u32);
                members.owners.push(index as u32);
            }
            member += usize::from(span_row <= row);
            index += usize::from(span_row > row);
        }
        Ok(members)
    }

    fn visit_spans(
        &self,
        attributes: &[&Attribute],
        rows: &[u32],
        visit: &mut dyn FnMut(&dyn SpanSource, usize),
    ) -> Result<(), storage::Error> {
        match ProjectedSpans::read(self, attributes.iter().copied(), rows)? {
            Some(spans) => (0..rows.len()).for_each(|span| visit(&spans, span)),
            None => {
                rows.iter().for_each(|row| visit(&RecordSpans(from_ref(&self.records()[*row as usize])), 0))
            }
        }
        Ok(())
    }

    fn traces(&self, rows: &[u32]) -> Vec<(TraceId, Range<usize>)> {
        self.trace_runs(rows).into_iter().map(|trace| (trace.id, trace.indexes)).collect()
    }

    fn root_rows(&self, rows: &[u32]) -> Result<Vec<u32>, storage::Error> {
        let is_root = |row: &u32| parent_id(&self.records()[*row as usize]) == [0; 8];
        self.block()
            .map_or_else(|| Ok(rows.iter().copied().filter(is_root).collect()), |block| block.root_rows(rows))
    }

    fn span_ids(&self, rows: &[u32]) -> Vec<[u8; 8]> {
        self.block().map_or_else(|| self.map_records(rows, |span| span.span_id), |block| block.span_ids(rows))
    }

    fn parent_ids(&self, rows: &[u32]) -> Vec<[u8; 8]> {
        self.block().map_or_else(|| self.map_records(rows, parent_id), |block| block.parent_ids(rows))
    }

    fn durations(&self, rows: &[u32]) -> Result<Vec<i64>, storage::Error> {
        let durations = match self.block() {
            Some(block) => block.durations(rows)?,
            None => self.map_records(rows, |span| span.end_ns.saturating_sub(span.start_ns)),
        };
        Ok(durations.into_iter().map(to_int).collect())
    }

    fn start_times(&self, rows: &[u32]) -> Result<Vec<i64>, storage::Error> {
        Ok(self.start_ns(rows)?.into_iter().map(to_int).collect())
    }

    fn weights(&self, rows: &[u32]) -> Result<Option<Vec<u64>>, storage::Error> {
        match self.block() {
            Some(block) => block.head_weights(rows),
            None => Ok(Some(self.map_records(rows, |span| RecordSpans(from_ref(span)).weight(0)))),
        }
    }
}
