//! Names the columns of a span block, and defines their values in terms of OTLP messages.

use tricord_model::SpanRecord;
use tricord_model::protobuf::{self, key_and_value};

use super::dictionary::CellValue;

/// The kinds of OTLP message that have attributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum AttributeScope {
    /// The span itself.
    Span,
    /// The span's resource.
    Resource,
    /// The span's instrumentation scope.
    Instrumentation,
    /// An event of the span.
    Event,
    /// A link of the span.
    Link,
}

impl AttributeScope {
    /// All scopes.
    pub const ALL: [Self; 5] = [Self::Span, Self::Resource, Self::Instrumentation, Self::Event, Self::Link];

    /// Returns the field number of the attributes in a message of this kind.
    #[must_use]
    pub const fn field_number(self) -> u32 {
        match self {
            Self::Span => 9,
            Self::Resource => 1,
            Self::Instrumentation | Self::Event => 3,
            Self::Link => 4,
        }
    }

    /// Iterates over the keys and encoded values of the attributes in a message of this kind.
    pub fn attributes(self, message: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
        protobuf::messages(message, self.field_number()).map(key_and_value)
    }

    /// Iterates over the keys of the attributes that a span has in this scope.
    pub fn keys(self, span: &SpanRecord) -> impl Iterator<Item = &str> {
        let message = match self {
            Self::Resource => &span.resource,
            Self::Instrumentation => &span.scope,
            _ => &span.span,
        };
        let attributes = self.messages(message).flat_map(move |message| self.attributes(message));
        attributes.map(|(key, _)| std::str::from_utf8(key).unwrap_or_default())
    }

    /// Iterates over the events or links of a span message or a remainder. For other scopes, returns `message` itself.
    pub fn messages(self, message: &[u8]) -> impl Iterator<Item = &[u8]> {
        let number = match self {
            Self::Event => Some(11),
            Self::Link => Some(13),
            _ => None,
        };
        let members = number.into_iter().flat_map(move |number| protobuf::messages(message, number));
        members.chain(number.is_none().then_some(message))
    }
}

/// A column of a span block. The columns of events and links have one row for each event or link, and the others have
/// one for each span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variants are named after OTLP's fields")]
pub enum ColumnId<'a> {
    Name,
    Kind,
    StatusCode,
    StatusMessage,
    TraceState,
    /// The resource attribute `service.name` if it is a string.
    Service,
    ResourceSchema,
    ScopeName,
    ScopeVersion,
    ScopeSchema,
    EventName,
    EventTime,
    LinkTraceId,
    LinkSpanId,
    LinkState,
    /// The first attribute with this key.
    Attribute(AttributeScope, &'a str),
}

impl<'a> ColumnId<'a> {
    /// Returns the kind of message that has the column's values.
    pub(super) fn scope(self) -> AttributeScope {
        match self {
            Self::Name | Self::Kind | Self::StatusCode | Self::StatusMessage | Self::TraceState => {
                AttributeScope::Span
            }
            Self::Service | Self::ResourceSchema => AttributeScope::Resource,
            Self::ScopeName | Self::ScopeVersion | Self::ScopeSchema => AttributeScope::Instrumentation,
            Self::EventName | Self::EventTime => AttributeScope::Event,
            Self::LinkTraceId | Self::LinkSpanId | Self::LinkState => AttributeScope::Link,
            Self::Attribute(scope, _) => scope,
        }
    }

    /// Returns a name that is unique within the column's scope. Only the name of an attribute has a second part.
    pub(super) fn name(self) -> (&'static str, &'a str) {
        let field = match self {
            Self::Name | Self::ScopeName | Self::EventName => "name",
            Self::Kind => "kind",
            Self::StatusCode => "code",
            Self::StatusMessage => "message",
            Self::TraceState | Self::LinkState => "state",
            Self::Service => "service",
            Self::ResourceSchema | Self::ScopeSchema => "schema",
            Self::ScopeVersion => "version",
            Self::EventTime => "time",
            Self::LinkTraceId => "trace",
            Self::LinkSpanId => "span",
            Self::Attribute(_, key) => return ("attribute", key),
        };
        (field, "")
    }

    /// Returns the column's values in a message of its scope. A context provides the service and the schema URLs.
    pub(super) fn read(self, message: &[u8]) -> impl Iterator<Item = CellValue<'_>> {
        let attribute =
            if let Self::Attribute(scope, key) = self { Some((scope, key.as_bytes())) } else { None };
        let attributes = attribute
            .into_iter()
            .flat_map(move |(scope, key)| scope.attributes(message).filter(move |(other, _)| *other == key));
        self.read_field(message)
            .into_iter()
            .chain(attributes.map(|(_, value)| CellValue::from_any_value(value)))
    }

    fn read_field(self, message: &[u8]) -> Option<CellValue<'_>> {
        let status = || protobuf::bytes(message, 15);
        Some(match self {
            Self::Name => CellValue::Text(protobuf::text(message, 5)),
            Self::Kind => CellValue::Int(protobuf::number(message, 6) as i64),
            Self::StatusCode => CellValue::Int(protobuf::number(status(), 3) as i64),
            Self::StatusMessage => CellValue::Text(protobuf::text(status(), 2)),
            Self::TraceState | Self::LinkState => CellValue::Text(protobuf::text(message, 3)),
            Self::ScopeName => CellValue::Text(protobuf::text(message, 1)),
            Self::ScopeVersion | Self::EventName => CellValue::Text(protobuf::text(message, 2)),
            Self::EventTime => CellValue::Int(protobuf::number(message, 1) as i64),
            Self::LinkTraceId => CellValue::Bytes(protobuf::bytes(message, 1)),
            Self::LinkSpanId => CellValue::Bytes(protobuf::bytes(message, 2)),
            Self::Service | Self::ResourceSchema | Self::ScopeSchema | Self::Attribute(..) => return None,
        })
    }
}
