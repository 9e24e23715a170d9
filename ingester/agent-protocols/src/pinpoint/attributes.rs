//! Converts the method, annotations and exception of a span or event to a name, attributes and a status.

use std::collections::BTreeMap;

use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, KeyValue};
use opentelemetry_proto::tonic::trace::v1::span::{Event, SpanKind};
use opentelemetry_proto::tonic::trace::v1::status::StatusCode;
use opentelemetry_proto::tonic::trace::v1::{Span, Status};
use tricord_ingest_types::Error;

use super::metadata::{Agent, MAX_NAME_BYTES, MetadataKey, MetadataKind};
use super::service_type::fallback_name;
use crate::agent_message::Message;
use crate::otlp_builder::{attribute, string_attribute};

const METHOD_ANNOTATION: i32 = 12;
const SQL_ID_ANNOTATION: i32 = 20;
const SQL_TEXT_ANNOTATION: i32 = 21;
const SQL_UID_ANNOTATION: i32 = 25;
const URL_ANNOTATION: i32 = 40;
const HTTP_STATUS_ANNOTATION: i32 = 46;
const METHOD_ATTRIBUTE: &str = "pinpoint.api";
const HTTP_STATUS_ATTRIBUTE: &str = "http.response.status_code";

/// The fields that spans and events share. Their numbers and integer encodings differ.
pub(super) struct CallFields<'a> {
    message: &'a Message<'a>,
    pub(super) service_type: i32,
    method: Option<MetadataKey>,
    has_error_flag: bool,
    annotations_field: u32,
    exception_field: u32,
    attributes_field: u32,
}

impl<'a> CallFields<'a> {
    pub(super) fn from_span(message: &'a Message<'a>) -> Self {
        Self {
            message,
            service_type: message.int32(8),
            method: MetadataKey::numbered(MetadataKind::Api, message.int32(7)),
            has_error_flag: message.sint32(12) != 0,
            annotations_field: 10,
            exception_field: 14,
            attributes_field: 17,
        }
    }

    pub(super) fn from_event(message: &'a Message<'a>) -> Self {
        Self {
            message,
            service_type: message.sint32(5),
            method: MetadataKey::numbered(MetadataKind::Api, message.sint32(10)),
            has_error_flag: false,
            annotations_field: 6,
            exception_field: 11,
            attributes_field: 14,
        }
    }

    /// Returns the number of annotations and custom attributes.
    pub(super) fn item_count(&self) -> usize {
        self.message.count(self.annotations_field) + self.message.count(self.attributes_field)
    }

    /// Calls `visit` for each reference to metadata.
    pub(super) fn visit_keys(&self, mut visit: impl FnMut(MetadataKey)) -> Result<(), Error> {
        let exception = self.message.nested(self.exception_field)?;
        self.method.into_iter().chain(exception_class(&exception)).for_each(&mut visit);
        for annotation in self.message.repeated(self.annotations_field) {
            if let Some(key) = referenced_key(&annotation?)? {
                visit(key);
            }
        }
        Ok(())
    }

    /// Completes a span that has its kind and times. A span without a name is named after its method.
    pub(super) fn apply(&self, agent: &Agent, span: &mut Span) -> Result<(), Error> {
        let mut attributes = AttributeMap { agent, values: BTreeMap::new() };
        for custom in self.message.repeated(self.attributes_field) {
            let custom = custom?;
            attributes
                .extend(custom_value(&custom.nested(2)?).map(|value| attribute(&custom.text(1), value)));
        }

        attributes.extend(std::mem::take(&mut span.attributes));
        attributes.extend([attribute("pinpoint.service_type", Value::IntValue(self.service_type.into()))]);
        let method = attributes.resolve(self.method);
        attributes.extend(string_attribute(METHOD_ATTRIBUTE, method));
        for annotation in self.message.repeated(self.annotations_field) {
            attributes.add_annotation(&annotation?)?;
        }

        if span.name.is_empty() {
            span.name = match attributes.values.get(METHOD_ATTRIBUTE) {
                Some(Value::StringValue(signature)) if !signature.is_empty() => {
                    method_name(signature).to_owned()
                }
                _ => fallback_name(self.service_type),
            };
        }

        // Agents do not always set the error flag for a failed response.
        let min_error_status = if span.kind() == SpanKind::Client { 400 } else { 500 };
        let status = attributes.values.get(HTTP_STATUS_ATTRIBUTE);
        if self.has_error_flag || matches!(status, Some(Value::IntValue(code)) if *code >= min_error_status) {
            span.status = error_status("");
        }

        if self.message.has(self.exception_field) {
            let exception = self.message.nested(self.exception_field)?;
            add_exception(attributes.resolve(exception_class(&exception)), &exception.wrapped_text(2)?, span);
        }

        span.attributes = attributes.into_list();
        Ok(())
    }
}

/// The attributes of a span. The last value of a key wins.
struct AttributeMap<'a> {
    agent: &'a Agent,
    values: BTreeMap<String, Value>,
}

impl<'a> AttributeMap<'a> {
    fn extend(&mut self, attributes: impl IntoIterator<Item = KeyValue>) {
        self.values.extend(attributes.into_iter().filter_map(|pair| Some((pair.key, pair.value?.value?))));
    }

    /// Returns the text of a metadata entry. If the entry is missing, records its key and returns "".
    fn resolve(&mut self, key: Option<MetadataKey>) -> &'a str {
        let text = key.and_then(|key| self.agent.resolve(key));
        if text.is_none() {
            self.extend(key.map(MetadataKey::unresolved_attribute));
        }
        text.unwrap_or_default()
    }

    fn add_annotation(&mut self, annotation: &Message<'_>) -> Result<(), Error> {
        let name = annotation_name(annotation.int32(1));
        let value = annotation.nested(2)?;
        let Some(key) = referenced_key(annotation)? else {
            self.values.extend(annotation_value(&value)?.map(|value| (name, value)));
            return Ok(());
        };
        let text = self.resolve(Some(key));
        self.extend(string_attribute(&name, text));
        let sql = value.nested(if value.has(14) { 14 } else { 11 })?;
        self.extend(string_attribute("pinpoint.sql.literals", &sql.wrapped_text(2)?));
        self.extend(string_attribute("pinpoint.sql.bind_values", &sql.wrapped_text(3)?));
        Ok(())
    }

    fn into_list(self) -> Vec<KeyValue> {
        let to_pair = |(key, value)| KeyValue {
            key,
            value: Some(AnyValue { value: Some(value) }),
            ..KeyValue::default()
        };
        self.values.into_iter().map(to_pair).collect()
    }
}

fn exception_class(exception: &Message<'_>) -> Option<MetadataKey> {
    MetadataKey::numbered(MetadataKind::String, exception.int32(1))
}

fn add_exception(class: &str, message: &str, span: &mut Span) {
    let attributes =
        [string_attribute("exception.type", class), string_attribute("exception.message", message)];
    span.events.push(Event {
        time_unix_nano: span.end_time_unix_nano,
        name: "exception".to_owned(),
        attributes: attributes.into_iter().flatten().collect(),
        ..Event::default()
    });
    span.status = error_status(message);
}

fn error_status(message: &str) -> Option<Status> {
    Some(Status { message: message.to_owned(), code: StatusCode::Error.into() })
}

/// Returns a method signature without its parameters.
fn method_name(signature: &str) -> &str {
    let end = signature.find('(').filter(|end| *end > 0).unwrap_or(signature.len());
    &signature[..signature.floor_char_boundary(end.min(MAX_NAME_BYTES))]
}

/// Returns the metadata entry that holds an annotation's text, if the annotation does not contain it.
fn referenced_key(annotation: &Message<'_>) -> Result<Option<MetadataKey>, Error> {
    let value = annotation.nested(2)?;
    Ok(match annotation.int32(1) {
        SQL_ID_ANNOTATION => MetadataKey::numbered(MetadataKind::Sql, value.nested(11)?.int32(1)),
        SQL_UID_ANNOTATION => Some(MetadataKey::sql_uid(value.nested(14)?.bytes(1))),
        // Cached method arguments.
        -39..=-30 => MetadataKey::numbered(MetadataKind::String, value.int32(3)),
        _ => None,
    })
}

fn annotation_name(key: i32) -> String {
    match key {
        METHOD_ANNOTATION => METHOD_ATTRIBUTE.to_owned(),
        SQL_ID_ANNOTATION | SQL_TEXT_ANNOTATION | SQL_UID_ANNOTATION => "db.query.text".to_owned(),
        URL_ANNOTATION => "url.full".to_owned(),
        HTTP_STATUS_ANNOTATION => HTTP_STATUS_ATTRIBUTE.to_owned(),
        -10..=-1 => format!("pinpoint.argument.{}", -1 - key),
        -39..=-30 => format!("pinpoint.argument.{}", -30 - key),
        _ => format!("pinpoint.annotation.{key}"),
    }
}

/// Converts a `PAnnotationValue`. Of a tuple, only the first text is kept.
fn annotation_value(value: &Message<'_>) -> Result<Option<Value>, Error> {
    let Some(field) = (1..=11).find(|field| value.has(*field)) else { return Ok(None) };
    Ok(Some(match field {
        1 => Value::StringValue(value.text(field).into_owned()),
        2 => Value::BoolValue(value.int64(field) != 0),
        3 | 4 => Value::IntValue(value.int64(field)),
        5 | 8 => Value::IntValue(value.sint32(field).into()),
        6 => Value::DoubleValue(value.double(field)),
        7 => Value::BytesValue(value.bytes(field).to_vec()),
        10 => Value::StringValue(value.nested(field)?.wrapped_text(1)?.into_owned()),
        _ => Value::StringValue(value.nested(field)?.wrapped_text(2)?.into_owned()),
    }))
}

/// Converts a scalar `PAttributeValue`.
fn custom_value(value: &Message<'_>) -> Option<Value> {
    Some(match (1..=5).find(|field| value.has(*field))? {
        1 => Value::StringValue(value.text(1).into_owned()),
        2 => Value::BoolValue(value.int64(2) != 0),
        3 => Value::IntValue(value.int64(3)),
        4 => Value::DoubleValue(value.double(4)),
        _ => Value::BytesValue(value.bytes(5).to_vec()),
    })
}
