//! The compact span representation that the analysis uses: times are relative to the earliest span, and
//! strings are interned.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use foldhash::fast::RandomState;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::resource::v1::Resource;
use tricord_engine::Error;
use tricord_engine::traceql::decode;
use tricord_model::SpanRecord;
use tricord_model::protobuf::{self, ProtoFields};
use tricord_traceql::spans::{SERVICE_NAME, SpanHeader};
use tricord_traceql::value::{Kind, Status};

/// The name of the attribute and of the instrumentation scope that mark a placeholder from trace repair.
pub(crate) const PLACEHOLDER: &str = "tricord.placeholder";
/// Longer strings are truncated in reports. Users can fetch the trace for the full value.
const MAX_STRING_BYTES: usize = 1000;
/// Maximum time offset from the earliest span, about 36 years. The limit allows adding a few offsets without
/// overflow.
const MAX_OFFSET_NS: u64 = 1 << 60;

/// The fields of a stored span that the analysis needs. Decoding attributes would dominate the run time, so
/// they are read separately, and only for client and producer spans.
#[derive(Default)]
struct SpanFields<'a> {
    parent: &'a [u8],
    name: &'a str,
    kind: u64,
    links: Vec<&'a [u8]>,
    status: u64,
}

impl<'a> SpanFields<'a> {
    fn decode(span: &'a [u8]) -> Self {
        let mut fields = Self::default();
        for (number, wire) in ProtoFields(span) {
            match number {
                4 => fields.parent = wire.bytes(),
                5 => fields.name = std::str::from_utf8(wire.bytes()).unwrap_or_default(),
                6 => fields.kind = wire.number(),
                13 => fields.links.push(wire.bytes()),
                15 => fields.status = protobuf::number(wire.bytes(), 3),
                _ => {}
            }
        }
        fields
    }
}

/// Span attributes that name the called system, in order of preference.
const PEER_ATTRIBUTES: [&str; 11] = [
    "peer.service",
    "server.address",
    "net.peer.name",
    "network.peer.address",
    "db.namespace",
    "db.name",
    "db.system.name",
    "db.system",
    "messaging.destination.name",
    "messaging.system",
    "rpc.service",
];

/// Resource attributes that identify a machine, in order of preference.
const HOST_ATTRIBUTES: [&str; 3] = ["k8s.node.name", "host.id", "host.name"];

/// Returns the machine that a resource runs on, or an empty string if it is unknown.
fn host_name(resource: &Resource) -> &str {
    let mut names = HOST_ATTRIBUTES.iter().map(|key| string_attribute(&resource.attributes, key));
    names.find(|name| !matches!(*name, "" | "localhost")).unwrap_or_default()
}

/// Returns the key and value of the attribute that names the system that an encoded span calls.
pub(super) fn peer_attribute(span: &[u8]) -> Option<(&'static str, &str)> {
    let names = protobuf::messages(span, 9).filter_map(|attribute| {
        let key = protobuf::text(attribute, 1);
        let priority = PEER_ATTRIBUTES.iter().position(|known| *known == key)?;
        let name = protobuf::text(protobuf::bytes(attribute, 2), 1);
        (!name.is_empty()).then_some((priority, name))
    });
    names.min_by_key(|(priority, _)| *priority).map(|(priority, name)| (PEER_ATTRIBUTES[priority], name))
}

/// A stored span, or the placeholder for a lost span.
#[derive(Clone, Copy, Debug)]
pub(super) struct AnalyzedSpan {
    pub(super) id: [u8; 8],
    pub(super) service: StringId,
    /// The service whose clock recorded the times: the span's service, or for a lost span the service of its
    /// first child.
    pub(super) clock_service: StringId,
    /// The machine that recorded the span; empty if unknown.
    host: StringId,
    pub(super) name: StringId,
    /// The called system, according to the span's attributes.
    pub(super) peer: StringId,
    pub(super) kind: Kind,
    pub(super) status: Status,
    /// Whether this is a placeholder for a span that never arrived. Its time range is then the range that its
    /// children cover, and its service is known only if it has an internal, client or producer child.
    pub(super) is_lost: bool,
    pub(super) start_ns: i64,
    pub(super) end_ns: i64,
    /// The clock skew correction that was added to the span's times.
    pub(super) shifted_ns: i64,
}

impl AnalyzedSpan {
    /// Creates the placeholder for the lost parent of `child`.
    pub(super) fn new_lost(id: [u8; 8], child: &Self) -> Self {
        Self {
            id,
            service: StringId::default(),
            clock_service: child.clock_service,
            host: StringId::default(),
            name: StringId::default(),
            peer: StringId::default(),
            kind: Kind::Unspecified,
            status: Status::Unset,
            is_lost: true,
            start_ns: child.start_ns,
            end_ns: child.start_ns,
            shifted_ns: 0,
        }
    }

    /// Returns a copy with `by_ns` added to its times.
    pub(super) fn shifted_by(&self, by_ns: i64) -> Self {
        let (start_ns, end_ns) = (self.start_ns + by_ns, self.end_ns + by_ns);
        Self { start_ns, end_ns, shifted_ns: self.shifted_ns + by_ns, ..*self }
    }

    pub(super) fn duration_ns(&self) -> i64 {
        self.end_ns - self.start_ns
    }

    pub(super) fn is_failed(&self) -> bool {
        self.status == Status::Error
    }

    /// Returns whether the span is the caller's side of a call to another service.
    pub(super) fn is_call(&self) -> bool {
        matches!(self.kind, Kind::Client | Kind::Producer)
    }

    /// Returns whether the span is where a request or message enters a service.
    pub(super) fn is_entry(&self) -> bool {
        matches!(self.kind, Kind::Server | Kind::Consumer)
    }

    /// Returns whether both spans are known to come from one machine, and therefore from one clock.
    pub(super) fn is_on_same_host(&self, other: &Self) -> bool {
        self.host != StringId::default() && self.host == other.host
    }

    /// Returns whether the span ran in a different process than `parent`, with a network or queue between
    /// them. Service names are compared only if both are known, which may not be the case for lost spans.
    pub(super) fn is_called_by(&self, parent: &Self) -> bool {
        let is_known = |span: &Self| !span.is_lost || span.service != StringId::default();
        self.is_entry() || (self.service != parent.service && is_known(self) && is_known(parent))
    }
}

/// A link from a span to another trace.
#[derive(Clone, Debug)]
pub(super) struct TraceLink {
    pub(super) span: u32,
    pub(super) trace_id: Bytes,
    pub(super) span_id: Bytes,
}

/// The ID of a string in a [`StringInterner`]. The default ID is the empty string.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct StringId(u32);

/// Stores each distinct string once.
#[derive(Debug)]
pub(super) struct StringInterner {
    ids: HashMap<Arc<str>, StringId, RandomState>,
    strings: Vec<Arc<str>>,
}

impl StringInterner {
    fn new() -> Self {
        let mut interner = Self { ids: HashMap::default(), strings: Vec::new() };
        interner.intern("");
        interner
    }

    /// Returns the ID of `text`, adding it if it is new. Long strings are truncated first.
    pub(super) fn intern(&mut self, text: &str) -> StringId {
        let text = truncate_string(text);
        if let Some(id) = self.ids.get(text) {
            return *id;
        }
        let (text, id) = (Arc::<str>::from(text), StringId(self.strings.len() as u32));
        self.strings.push(text.clone());
        self.ids.insert(text, id);
        id
    }

    pub(super) fn get(&self, id: StringId) -> Arc<str> {
        self.strings.get(id.0 as usize).cloned().unwrap_or_default()
    }
}

/// Truncates `text` to at most [`MAX_STRING_BYTES`], at a character boundary.
pub(super) fn truncate_string(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_STRING_BYTES)]
}

/// Returns the value of a string attribute, or an empty string if it is absent or has another type.
pub(super) fn string_attribute<'a>(attributes: &'a [KeyValue], key: &str) -> &'a str {
    let mut matching = attributes.iter().filter(|attribute| attribute.key == key);
    match matching.next().and_then(|attribute| attribute.value.as_ref()?.value.as_ref()) {
        Some(Any::StringValue(text)) => text,
        _ => "",
    }
}

/// All spans of a trace.
#[derive(Debug)]
pub(super) struct DecodedSpans {
    /// The spans in record order. Building the tree appends the placeholders for lost spans.
    pub(super) all: Vec<AnalyzedSpan>,
    /// The IDs and times from which the tree is built, one entry per stored span.
    pub(super) headers: Vec<SpanHeader>,
    pub(super) strings: StringInterner,
    pub(super) links: Vec<TraceLink>,
    /// The earliest span start before skew correction, in nanoseconds since the Unix epoch.
    pub(super) base_time_ns: u64,
}

impl DecodedSpans {
    /// Decodes stored spans.
    ///
    /// # Errors
    /// [`Error::Internal`] if a resource is not valid OTLP.
    pub(super) fn from_records(records: &[SpanRecord]) -> Result<Self, Error> {
        let base_time_ns = records.iter().map(|record| record.start_ns).min().unwrap_or(0);
        let mut spans = Self {
            all: Vec::with_capacity(records.len()),
            headers: Vec::with_capacity(records.len()),
            strings: StringInterner::new(),
            links: Vec::new(),
            base_time_ns,
        };
        let mut resources: HashMap<&Bytes, (StringId, StringId), RandomState> = HashMap::default();
        for record in records {
            let (service, host) = match resources.get(&record.resource) {
                Some(ids) => *ids,
                None => {
                    let resource = decode::<Resource>(&record.resource)?;
                    let service = spans.strings.intern(string_attribute(&resource.attributes, SERVICE_NAME));
                    let ids = (service, spans.strings.intern(host_name(&resource)));
                    resources.insert(&record.resource, ids);
                    ids
                }
            };
            spans.add(record, service, host);
        }
        Ok(spans)
    }

    fn add(&mut self, record: &SpanRecord, service: StringId, host: StringId) {
        let fields = SpanFields::decode(&record.span);
        let to_offset_ns = |ns: u64| ns.saturating_sub(self.base_time_ns).min(MAX_OFFSET_NS) as i64;
        let start_ns = to_offset_ns(record.start_ns);
        let kind = Kind::of_number(fields.kind);
        let peer = match kind {
            Kind::Client | Kind::Producer => {
                self.strings.intern(peer_attribute(&record.span).map_or("", |(_, name)| name))
            }
            _ => StringId::default(),
        };
        let is_lost = protobuf::text(&record.scope, 1) == PLACEHOLDER;
        let span = AnalyzedSpan {
            id: record.span_id,
            // A placeholder has the resource of a child, which may belong to another service.
            service: if is_lost { StringId::default() } else { service },
            clock_service: service,
            host,
            name: self.strings.intern(fields.name),
            peer,
            kind,
            status: Status::of_number(fields.status),
            is_lost,
            start_ns,
            end_ns: to_offset_ns(record.end_ns).max(start_ns),
            shifted_ns: 0,
        };
        let index = self.all.len() as u32;
        let links = fields.links.into_iter().map(|link| [1, 2].map(|number| protobuf::bytes(link, number)));
        let external_links = links.filter(|[trace_id, _]| *trace_id != &record.trace_id.0[..]);
        self.links.extend(external_links.map(|ids| {
            let [trace_id, span_id] = ids.map(|id| record.span.slice_ref(id));
            TraceLink { span: index, trace_id, span_id }
        }));
        self.headers.push(SpanHeader {
            id: record.span_id,
            parent_id: fields.parent.try_into().unwrap_or_default(),
            is_server: span.kind == Kind::Server,
            is_client: span.kind == Kind::Client,
            start_ns: record.start_ns,
            end_ns: record.end_ns,
        });
        self.all.push(span);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interns_strings_and_truncates_at_char_boundary() {
        let mut interner = StringInterner::new();
        let (a, b) = (interner.intern("a"), interner.intern("b"));
        assert_eq!((interner.intern("a"), interner.intern(""), a == b), (a, StringId::default(), false));
        assert_eq!((&*interner.get(b), &*interner.get(StringId::default())), ("b", ""));
        let long = "ä".repeat(MAX_STRING_BYTES);
        let id = interner.intern(&long);
        assert_eq!(interner.get(id).len(), MAX_STRING_BYTES);
        assert_eq!(interner.intern(&format!("{long}b")), id);
        assert_eq!(truncate_string(&format!("a{long}")).len(), MAX_STRING_BYTES - 1);
    }
}
