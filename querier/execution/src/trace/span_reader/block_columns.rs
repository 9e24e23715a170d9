//! Converts the columns of a span block to TraceQL values.

use std::collections::HashMap;
use std::sync::Arc;

use foldhash::fast::RandomState;
use tricord_model::{HeadSampling, TraceId, protobuf};
use tricord_storage as storage;
use tricord_storage::traces::{SpanBlock, SpanContext, column};
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::columns::{DictionaryColumn, SpanColumns, time_value};
use tricord_traceql::rows::RowSet;
use tricord_traceql::spans::{AttributeValues, SERVICE_NAME, SpanHeader, find_root};
use tricord_traceql::value::{Kind, Status, Value};

use super::super::records::{decode_any_value, owned_context_values, owned_scope_field};

/// Exposes a span block to the TraceQL evaluator as columns.
pub(in super::super) struct BlockColumns<'b, 'a>(pub(in super::super) &'b mut SpanBlock<'a>);

impl BlockColumns<'_, '_> {
    /// Reads a string column and converts each distinct string with `value`. Rows without a value use the
    /// empty string.
    fn string_column(
        &mut self,
        name: &str,
        value: impl Fn(&str) -> Value<'static>,
    ) -> Result<DictionaryColumn, storage::Error> {
        let Some(strings) = self.0.column(name)? else {
            return Ok(DictionaryColumn { codes: vec![0; self.0.rows()], values: vec![value("").into()] });
        };
        let values = std::iter::once("").chain(strings.values.iter().map(String::as_str));
        Ok(DictionaryColumn { codes: strings.codes, values: values.map(|text| value(text).into()).collect() })
    }

    /// Merges the per-type columns of a span attribute. Code 0 means that the attribute is absent.
    fn attribute_column(&mut self, key: &str) -> Result<DictionaryColumn, storage::Error> {
        let mut merged =
            DictionaryColumn { codes: vec![0; self.0.rows()], values: vec![AttributeValues::default()] };
        let mut name = String::with_capacity(1 + key.len());
        for kind in [column::TEXT, column::INT, column::FLOAT, column::BOOL, column::OTHER] {
            name.clear();
            name.push(char::from(kind));
            name.push_str(key);
            let Some(strings) = self.0.column(&name)? else { continue };

            let offset = merged.values.len() as u32 - 1;
            for (code, typed_code) in
                merged.codes.iter_mut().zip(&strings.codes).filter(|(_, typed_code)| **typed_code > 0)
            {
                *code = offset + typed_code;
            }
            merged.values.extend(strings.values.into_iter().map(|text| attribute_value(kind, text)));
        }
        Ok(merged)
    }

    /// Builds a column from each row's context. Contexts with the same `key` share one value.
    fn context_column(
        &self,
        key: impl Fn(&SpanContext) -> &[u8],
        value: impl Fn(&SpanContext) -> AttributeValues<'static>,
    ) -> DictionaryColumn {
        let contexts = self.0.contexts();
        let mut values = Vec::new();
        let mut codes_by_key = HashMap::with_capacity_and_hasher(contexts.len(), RandomState::default());
        let context_code = |context| {
            *codes_by_key.entry(key(context)).or_insert_with(|| {
                values.push(value(context));
                values.len() as u32 - 1
            })
        };
        let context_codes: Vec<u32> = contexts.iter().map(Arc::as_ref).map(context_code).collect();

        let codes = self.0.headers().iter().map(|header| context_codes[header.context as usize]).collect();
        DictionaryColumn { codes, values }
    }

    /// Builds the column of a resource attribute in its original type.
    fn resource_column(&self, key: &str) -> DictionaryColumn {
        self.context_column(
            |context| &context.resource,
            |context| owned_context_values(Scope::Any, key, &context.resource),
        )
    }

    fn service_column(&self) -> DictionaryColumn {
        self.context_column(
            |context| context.service.as_bytes(),
            |context| Value::text(&context.service).into_owned().into(),
        )
    }

    /// Replaces the value of each row with the value of its trace's root, or with an empty string if there is no
    /// root. The result is valid only for the traces that are complete in the block.
    fn root_column(&self, mut column: DictionaryColumn) -> DictionaryColumn {
        let missing_code = column.values.len() as u32;
        column.values.push(Value::text("").into());

        for (_, rows) in self.0.traces() {
            let headers: Vec<SpanHeader> = rows.clone().map(|row| row_header(self.0, row)).collect();
            let code = find_root(&headers).map_or(missing_code, |root| column.codes[rows.start + root]);
            column.codes[rows.clone()].fill(code);
        }
        column
    }

    /// Builds a column of resource or scope schema URLs.
    fn schema_column(&self, url: impl Fn(&SpanContext) -> &str) -> DictionaryColumn {
        let codes = self.0.headers().iter().map(|header| header.context).collect();
        let value = |context| Value::Text(url(context).to_owned().into()).into();
        DictionaryColumn { codes, values: self.0.contexts().iter().map(Arc::as_ref).map(value).collect() }
    }

    /// Builds a column with a separate value for each row.
    fn per_row_column(&self, value: impl Fn(usize) -> Value<'static>) -> DictionaryColumn {
        let rows = 0..self.0.rows();
        DictionaryColumn {
            codes: rows.clone().map(|row| row as u32).collect(),
            values: rows.map(|row| value(row).into()).collect(),
        }
    }
}

fn attribute_value(kind: u8, text: String) -> AttributeValues<'static> {
    match kind {
        column::TEXT => Value::Text(text.into()).into(),
        column::INT => Value::Int(text.parse().unwrap_or(0)).into(),
        column::FLOAT => Value::Float(text.parse().unwrap_or(0.0)).into(),
        column::BOOL => Value::Bool(text != "0").into(),
        _ => {
            let key_value = hex::decode(&text).unwrap_or_default();
            decode_any_value(protobuf::bytes(&key_value, 2)).into_owned()
        }
    }
}

fn id_value(bytes: &[u8]) -> Value<'static> {
    Value::Text(hex::encode(bytes).into())
}

impl SpanColumns for BlockColumns<'_, '_> {
    type Error = storage::Error;

    fn row_count(&self) -> usize {
        self.0.rows()
    }

    fn column(&mut self, attribute: &Attribute) -> Result<Option<DictionaryColumn>, storage::Error> {
        let text = |text: &str| Value::Text(text.to_owned().into());
        let number = |text: &str| text.parse().unwrap_or(0);

        Ok(Some(match attribute {
            Attribute::Intrinsic(field) => match field {
                Intrinsic::Name => self.string_column(column::NAME, text)?,
                Intrinsic::StatusMessage => self.string_column(column::MESSAGE, text)?,
                Intrinsic::TraceState => self.string_column(column::STATE, text)?,
                Intrinsic::StartTime => self.per_row_column(|row| time_value(self.0.headers()[row].start_ns)),
                Intrinsic::EndTime => self.per_row_column(|row| time_value(self.0.headers()[row].end_ns)),
                Intrinsic::Status => {
                    self.string_column(column::CODE, |text| Value::Status(Status::of_number(number(text))))?
                }
                Intrinsic::Kind => {
                    self.string_column(column::KIND, |text| Value::Kind(Kind::of_number(number(text))))?
                }
                Intrinsic::SpanId => self.per_row_column(|row| id_value(&self.0.headers()[row].id)),
                Intrinsic::ParentId => {
                    self.per_row_column(|row| id_value(&self.0.headers()[row].parent.unwrap_or_default()))
                }
                Intrinsic::Duration => {
                    self.per_row_column(|row| Value::Duration(duration(&self.0.headers()[row])))
                }
                Intrinsic::TraceId => {
                    let traces = self.0.traces();
                    let rows = traces
                        .iter()
                        .zip(0u32..)
                        .flat_map(|((_, rows), index)| rows.clone().map(move |_| index));
                    let trace = |(id, _): &(TraceId, _)| {
                        Value::Text(id.to_string().trim_start_matches('0').to_owned().into()).into()
                    };
                    DictionaryColumn { codes: rows.collect(), values: traces.iter().map(trace).collect() }
                }
                Intrinsic::ScopeName | Intrinsic::ScopeVersion => self.context_column(
                    |context| &context.scope,
                    |context| owned_scope_field(*field, &context.scope),
                ),
                Intrinsic::ResourceSchema => self.schema_column(|context| &context.resource_schema_url),
                Intrinsic::ScopeSchema => self.schema_column(|context| &context.scope_schema_url),
                Intrinsic::RootName => {
                    let names = self.string_column(column::NAME, text)?;
                    self.root_column(names)
                }
                Intrinsic::RootService => self.root_column(self.service_column()),
                _ => return Ok(None),
            },
            Attribute::Named(Scope::Span, key) => self.attribute_column(key)?,
            Attribute::Named(Scope::Any, key) => {
                let mut merged = self.attribute_column(key)?;
                let resources = self.resource_column(key);
                let offset = merged.values.len() as u32;
                for (code, resource) in
                    merged.codes.iter_mut().zip(resources.codes).filter(|(code, _)| **code == 0)
                {
                    *code = offset + resource;
                }
                merged.values.extend(resources.values);
                merged
            }
            Attribute::Named(Scope::Resource, key) if key == SERVICE_NAME => self.service_column(),
            Attribute::Named(Scope::Resource, key) => self.resource_column(key),
            Attribute::Named(Scope::Instrumentation, key) => self.context_column(
                |context| &context.scope,
                |context| owned_context_values(Scope::Instrumentation, key, &context.scope),
            ),
            Attribute::Named(Scope::Event | Scope::Link, _) | Attribute::OfParent(_) => return Ok(None),
        }))
    }

    fn roots(&self) -> RowSet {
        let headers = self.0.headers();
        RowSet::from_predicate(headers.len(), |row| headers[row].parent.is_none_or(|parent| parent == [0; 8]))
    }

    fn durations(&self) -> Vec<i64> {
        self.0.headers().iter().map(duration).collect()
    }

    fn start_times(&self) -> Vec<u64> {
        self.0.headers().iter().map(|header| header.start_ns).collect()
    }

    fn end_times(&self) -> Vec<u64> {
        self.0.headers().iter().map(|header| header.end_ns).collect()
    }

    fn weights(&mut self) -> Result<Option<Vec<u64>>, storage::Error> {
        let Some(states) = self.0.column(column::STATE)? else { return Ok(None) };
        let sampling: Vec<HeadSampling> =
            states.values.iter().map(|state| HeadSampling::from_trace_state(state)).collect();
        if sampling.iter().all(|head_sampling| head_sampling.keeps_all()) {
            return Ok(None);
        }
        let rows = self.0.traces().iter().flat_map(|(id, rows)| rows.clone().map(move |row| (id, row)));
        let weight = |(id, row): (&TraceId, usize)| {
            // Code 0 means that the span has no trace state.
            let code = states.codes[row].checked_sub(1);
            code.map_or(1, |code| sampling[code as usize].weight(id))
        };
        Ok(Some(rows.map(weight).collect()))
    }
}

/// Returns the header of a row without `is_server`, which requires the kind column.
pub(in super::super) fn row_header(block: &SpanBlock<'_>, row: usize) -> SpanHeader {
    let header = &block.headers()[row];
    SpanHeader {
        id: header.id,
        parent_id: header.parent.unwrap_or_default(),
        is_server: false,
        start_ns: header.start_ns,
        end_ns: header.end_ns,
    }
}

fn duration(header: &storage::traces::SpanHeader) -> i64 {
    i64::try_from(header.end_ns.saturating_sub(header.start_ns)).unwrap_or(i64::MAX)
}
