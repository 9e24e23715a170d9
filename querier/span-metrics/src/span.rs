//! Zero-copy reader for the span fields that span metrics need.

use std::borrow::Cow;

use tricord_model::HeadSampling;
use tricord_model::protobuf::{ProtoFields, attribute_text, key_and_value, messages, value_text};

/// The values of `opentelemetry.proto.trace.v1.Span.SpanKind`.
pub(super) mod kind {
    pub(in super::super) const INTERNAL: u8 = 1;
    pub(in super::super) const SERVER: u8 = 2;
    pub(in super::super) const CLIENT: u8 = 3;
    pub(in super::super) const PRODUCER: u8 = 4;
    pub(in super::super) const CONSUMER: u8 = 5;
}

/// The value of `STATUS_CODE_ERROR`.
const STATUS_ERROR: u8 = 2;
/// Protobuf field numbers of `Resource.attributes`, `Span.attributes` and `Span.links`.
const RESOURCE_ATTRIBUTES: u32 = 1;
const SPAN_ATTRIBUTES: u32 = 9;
const LINKS: u32 = 13;
/// The attributes with a Jaeger sampler's type and parameter.
const SAMPLER_ATTRIBUTES: [(&str, &str); 2] =
    [("sampler.type", "sampler.param"), ("jaeger.sampler.type", "jaeger.sampler.param")];

/// Attributes that identify the other end of a call. They are extracted during parsing because most call
/// spans need them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerAttribute {
    Service,
    ServiceName,
    ServerAddress,
    ServerPort,
    NetPeerName,
    Address,
    Port,
    DbNamespace,
    DbName,
    DbSystemName,
    DbSystem,
}

const PEER_ATTRIBUTE_COUNT: usize = PeerAttribute::DbSystem as usize + 1;

impl PeerAttribute {
    fn from_key(key: &[u8]) -> Option<Self> {
        Some(match key {
            b"peer.service" => Self::Service,
            b"service.peer.name" => Self::ServiceName,
            b"server.address" => Self::ServerAddress,
            b"server.port" | b"net.peer.port" => Self::ServerPort,
            b"net.peer.name" => Self::NetPeerName,
            b"network.peer.address" => Self::Address,
            b"network.peer.port" => Self::Port,
            b"db.namespace" => Self::DbNamespace,
            b"db.name" => Self::DbName,
            b"db.system.name" => Self::DbSystemName,
            b"db.system" => Self::DbSystem,
            _ => return None,
        })
    }
}

/// The fields of an encoded span that span metrics use.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SpanFields<'a> {
    pub(super) name: &'a [u8],
    pub(super) kind: u8,
    pub(super) status: u8,
    pub(super) parent: Option<[u8; 8]>,
    trace_state: &'a [u8],
    message: &'a [u8],
    /// The encoded `KeyValue` of each [`PeerAttribute`].
    peers: [Option<&'a [u8]>; PEER_ATTRIBUTE_COUNT],
    pub(super) has_links: bool,
    /// Whether the span has the attribute `network.local.address`.
    pub(super) has_local_address: bool,
    /// Whether the span may have a Jaeger sampler's parameter. It is not set for internal spans.
    has_sampler_param: bool,
}

impl<'a> SpanFields<'a> {
    pub(super) fn parse(message: &'a [u8]) -> Self {
        let mut span = Self { message, ..Self::default() };
        for (number, field) in ProtoFields(message) {
            match number {
                3 => span.trace_state = field.bytes(),
                4 => span.parent = parse_span_id(field.bytes()),
                5 => span.name = field.bytes(),
                // Internal spans have no peer.
                SPAN_ATTRIBUTES if span.kind != kind::INTERNAL => {
                    let pair = field.bytes();
                    let (key, _) = key_and_value(pair);
                    match PeerAttribute::from_key(key) {
                        Some(peer) => span.peers[peer as usize] = Some(pair),
                        None if key.ends_with(b"sampler.param") => span.has_sampler_param = true,
                        None => span.has_local_address |= key == b"network.local.address",
                    }
                }
                LINKS => span.has_links = true,
                6 => span.kind = field.number().min(u64::from(u8::MAX / 2)) as u8,
                15 => {
                    let status = ProtoFields(field.bytes()).filter(|(number, _)| *number == 3).last();
                    span.status =
                        status.map_or(0, |(_, code)| code.number().min(u64::from(u8::MAX / 2)) as u8);
                }
                _ => {}
            }
        }
        span
    }

    pub(super) fn is_failed(&self) -> bool {
        self.status == STATUS_ERROR
    }

    /// Returns the head sampling that the trace state records.
    pub(super) fn sampling(&self) -> HeadSampling {
        if self.trace_state.is_empty() {
            return HeadSampling::default();
        }
        HeadSampling::from_trace_state(std::str::from_utf8(self.trace_state).unwrap_or_default())
    }

    /// Returns whether the trace state has a threshold other than 0, which may be invalid.
    pub(super) fn has_nonzero_threshold(&self) -> bool {
        if matches!(self.trace_state, b"" | b"ot=th:0") {
            return false;
        }

        let mut members = self.trace_state.split(|byte| *byte == b',');
        let own = members.find_map(|member| member.trim_ascii().strip_prefix(b"ot=")).unwrap_or_default();
        let digits = own.split(|byte| *byte == b';').find_map(|field| field.strip_prefix(b"th:"));
        digits.is_some_and(|digits| digits.is_empty() || digits.iter().any(|digit| *digit != b'0'))
    }

    /// Returns whether the span has the attributes of a Jaeger sampler, which only root spans get.
    pub(super) fn has_jaeger_sampler(&self) -> bool {
        SAMPLER_ATTRIBUTES.into_iter().any(|(key, _)| self.attribute(key).is_some())
    }

    /// Returns whether this is a root span with a Jaeger sampling rate other than 1, which may be invalid.
    pub(super) fn has_jaeger_rate(&self) -> bool {
        if self.parent.is_some() || !(self.has_sampler_param || self.kind == kind::INTERNAL) {
            return false;
        }

        SAMPLER_ATTRIBUTES.into_iter().any(|(type_key, rate_key)| {
            self.attribute(type_key).is_some_and(|sampler| sampler == "probabilistic")
                && self.attribute(rate_key).is_some_and(|rate| rate.parse::<f64>() != Ok(1.0))
        })
    }

    /// Returns an attribute as a string, or `None` if it is missing or empty.
    pub(super) fn attribute(&self, key: &str) -> Option<Cow<'a, str>> {
        attribute_text(self.message, SPAN_ATTRIBUTES, key)
    }

    /// Returns the value of a peer attribute.
    pub(super) fn peer(&self, attribute: PeerAttribute) -> Option<Cow<'a, str>> {
        value_text(self.peers.get(attribute as usize).copied().flatten()?)
    }

    /// Returns the trace ID and span ID of each link.
    pub(super) fn links(&self) -> impl Iterator<Item = (&'a [u8], [u8; 8])> + use<'a> {
        let message = if self.has_links { self.message } else { &[] };
        messages(message, LINKS).filter_map(|link| {
            let field = |number| messages(link, number).last().unwrap_or_default();
            Some((field(1), parse_span_id(field(2))?))
        })
    }
}

fn parse_span_id(bytes: &[u8]) -> Option<[u8; 8]> {
    <[u8; 8]>::try_from(bytes).ok().filter(|id| *id != [0; 8])
}

/// Returns a resource attribute as a string.
pub(super) fn resource_attribute<'a>(resource: &'a [u8], key: &str) -> Option<Cow<'a, str>> {
    attribute_text(resource, RESOURCE_ATTRIBUTES, key)
}

/// Like [`resource_attribute`] for each of `keys`, but parses the resource only once.
pub(super) fn resource_attributes<'a, const N: usize>(
    resource: &'a [u8],
    keys: [&str; N],
) -> [Option<Cow<'a, str>>; N] {
    let mut pairs: [Option<&'a [u8]>; N] = [None; N];
    for pair in messages(resource, RESOURCE_ATTRIBUTES) {
        let (pair_key, _) = key_and_value(pair);
        if let Some(index) = keys.iter().position(|key| pair_key == key.as_bytes()) {
            pairs[index].get_or_insert(pair);
        }
    }

    pairs.map(|pair| pair.and_then(value_text))
}
