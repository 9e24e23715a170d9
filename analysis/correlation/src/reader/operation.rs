//! The requests or calls of one process that have the same operation and outcome.

use std::sync::Arc;

use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_fragment::operation_stats::{
    OperationField, OperationKey, OperationOutcome, OperationRole, SERVICE_ATTRIBUTES, SpanExample,
};
use tricord_model::text::quote;
use tricord_model::{Signal, escape_regexp};

use super::directory::{is_internal_host, split_address};
use crate::QueryLanguage;
use crate::definitions::EntityDefinitions;
use crate::resource::{REQUEST_SPAN, ResourceId, ServiceId};

/// A database, cache, queue or external API.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct PeerSystem {
    pub(crate) id: EntityId,
    /// The product, such as `postgresql`.
    pub(crate) system: Arc<str>,
}

/// The other end of a call or a message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum CallTarget {
    /// A request from anywhere, or a call that does not name its callee.
    Unknown,
    /// A service, and its endpoint if that is known.
    Service(Arc<ServiceId>, Arc<str>),
    /// A system without spans. For a consumer, this is the queue that it reads.
    Peer(Arc<PeerSystem>),
    /// The wait for a connection to a database, which may come from the caller's pool.
    Connection(Arc<PeerSystem>),
}

impl CallTarget {
    pub(crate) fn peer(&self) -> Option<&PeerSystem> {
        match self {
            Self::Peer(peer) | Self::Connection(peer) => Some(peer),
            Self::Unknown | Self::Service(..) => None,
        }
    }

    /// Returns whether the target is a private address at which no service is known.
    pub(crate) fn is_unresolved(&self) -> bool {
        self.peer().is_some_and(|peer| {
            peer.id.kind == EntityKind::External && is_internal_host(split_address(&peer.id.name).0)
        })
    }

    pub(crate) fn service(&self) -> Option<&ServiceId> {
        match self {
            Self::Service(service, _) => Some(service),
            _ => None,
        }
    }
}

/// Some requests or calls in one step. Counts and sums are extrapolated if traces were sampled.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StepCell {
    pub(crate) step: u16,
    /// The [bucket](tricord_model::duration_buckets) of the spans. It is 0 for metrics.
    pub(crate) bucket: u16,
    /// The number of observations behind `count`, on which statistical tests rely.
    pub(crate) samples: f32,
    pub(crate) count: f64,
    pub(crate) seconds: f64,
    /// The time that was not spent waiting for a call or a callee. It is 0 for metrics.
    pub(crate) self_seconds: f64,
}

/// The data from which an operation was read.
#[derive(Clone, Debug)]
pub(crate) enum OperationSource {
    Spans {
        key: OperationKey,
        /// A span of the timeline's last segment.
        example: Option<SpanExample>,
    },
    Metrics {
        /// The index of the request definition.
        definition: usize,
        /// The time over which each rare sample is spread, or 0.
        spread_ms: i64,
        rate_query: String,
        /// The query for the mean duration of all outcomes.
        duration_query: String,
    },
}

/// The requests, messages or calls of one process that have the same operation, target and outcome.
#[derive(Clone, Debug)]
pub struct Operation {
    pub(crate) process: Arc<ResourceId>,
    pub(crate) role: OperationRole,
    /// The endpoint that was requested, or that made the call. It is empty if it is unknown.
    pub(crate) endpoint: Arc<str>,
    /// The statement of a database call, or else the span name.
    pub(crate) name: Arc<str>,
    pub(crate) target: CallTarget,
    /// The host and the port that the calls went to, as far as they are known.
    pub(crate) address: Arc<str>,
    /// The service that received the messages of a producer.
    pub(crate) consumer: Option<Arc<ServiceId>>,
    /// Metrics do not show where a failure started, so their failures are all their own.
    pub(crate) outcome: OperationOutcome,
    /// The exception type or the status of a failure, such as `KeyError` or `status 429`. It may be empty.
    pub(crate) failure: Arc<str>,
    /// The status of the responses, if it is a 4xx. Only the client's instrumentation reports that as a failure.
    pub(crate) rejection: Option<u16>,
    pub(crate) cells: Vec<StepCell>,
    pub(crate) source: OperationSource,
}

/// The status of rejections whose metrics have only the class `4xx`.
pub(crate) const ANY_REJECTION: u16 = 4;

/// Parses an HTTP status with which a server rejects a request.
pub(super) fn parse_rejection(status: &str) -> Option<u16> {
    status
        .parse()
        .ok()
        .filter(|code| (400..500).contains(code))
        .or((status == "4xx").then_some(ANY_REJECTION))
}

pub(crate) fn describe_rejection(status: u16) -> String {
    if status == ANY_REJECTION { "status 4xx".to_owned() } else { format!("status {status}") }
}

impl Operation {
    /// Returns the service that serves the requests or makes the calls.
    pub fn service(&self) -> &ServiceId {
        &self.process.service
    }

    /// Returns whether the operation comes from the metrics of a proxy's backend.
    pub(crate) fn is_proxied(&self, definitions: &EntityDefinitions) -> bool {
        self.definition().is_some_and(|index| definitions.requests[index].is_proxy)
    }

    pub(crate) fn is_failed(&self) -> bool {
        self.outcome != OperationOutcome::Success
    }

    /// Returns whether the operation counts as failed although its spans have no error status.
    pub(crate) fn has_unmarked_failure(&self) -> bool {
        self.is_failed() && self.span_key().is_some_and(|key| key.outcome == OperationOutcome::Success)
    }

    /// Returns the number of requests or calls in the steps for which `is_included` is true.
    pub(crate) fn count(&self, is_included: impl Fn(usize) -> bool) -> f64 {
        self.cells.iter().filter(|cell| is_included(cell.step.into())).map(|cell| cell.count).sum()
    }

    pub(crate) fn mean_seconds(&self) -> f64 {
        self.cells.iter().map(|cell| cell.seconds).sum::<f64>() / self.count(|_| true)
    }

    /// Returns whether nothing downstream explains the failures, and they have this exception type or status.
    pub(crate) fn has_own_failure(&self, failure: &str) -> bool {
        self.outcome == OperationOutcome::OwnFailure && *self.failure == *failure
    }

    /// Returns the number of served requests that have failed, or that have not.
    pub fn count_requests(&self, is_failed: bool) -> f64 {
        self.count(|_| self.role.is_inbound() && self.is_failed() == is_failed)
    }

    /// Returns a query for the rate or the mean duration of the operation. With spans, it covers all requests of the service.
    pub fn chart_query(&self, is_duration: bool) -> (QueryLanguage, String) {
        if let OperationSource::Metrics { rate_query, duration_query, .. } = &self.source {
            return (QueryLanguage::Promql, if is_duration { duration_query } else { rate_query }.clone());
        }

        let function = if is_duration { "avg_over_time(duration)" } else { "rate() by (status)" };
        let service = self.service_condition().unwrap_or_default();
        (QueryLanguage::Traceql, format!("{{ {service} && {REQUEST_SPAN} }} | {function}"))
    }

    pub(crate) fn span_key(&self) -> Option<&OperationKey> {
        match &self.source {
            OperationSource::Spans { key, .. } => Some(key),
            OperationSource::Metrics { .. } => None,
        }
    }

    /// Returns the system whose requests these calls are. Taking a connection is a request only if it fails.
    pub(crate) fn requested_peer(&self) -> Option<&PeerSystem> {
        self.target.peer().filter(|_| self.is_failed() || !matches!(self.target, CallTarget::Connection(_)))
    }

    /// Returns the index of the request definition, if the operation comes from metrics.
    pub(crate) fn definition(&self) -> Option<usize> {
        match self.source {
            OperationSource::Metrics { definition, .. } => Some(definition),
            OperationSource::Spans { .. } => None,
        }
    }

    pub(crate) fn signal(&self) -> Signal {
        if self.span_key().is_some() { Signal::Traces } else { Signal::Metrics }
    }

    pub(crate) fn statement(&self) -> Option<&str> {
        Some(&self.span_key()?.field(OperationField::Statement)?.text)
    }

    /// Returns the TraceQL condition, without braces, for all spans of the service.
    pub(crate) fn service_condition(&self) -> Option<String> {
        let resource = &self.span_key()?.resource;
        let attributes = SERVICE_ATTRIBUTES.iter().filter_map(|name| Some((name, resource.get(name)?)));
        let conditions: Vec<String> =
            attributes.map(|(name, value)| format!("resource.{name} = {}", quote(value))).collect();
        Some(if conditions.is_empty() { "true".to_owned() } else { conditions.join(" && ") })
    }

    /// Returns the TraceQL condition for the service's spans that have this role and peer, with any outcome.
    pub(crate) fn span_condition(&self) -> Option<String> {
        use OperationField::{Address, DatabaseSystem, Destination, PeerService};

        let key = self.span_key()?;
        let mut conditions = vec![self.service_condition()?];
        conditions.push(match self.role {
            OperationRole::Serve => REQUEST_SPAN.to_owned(),
            OperationRole::Consume => "kind = consumer".to_owned(),
            OperationRole::Call => "kind = client".to_owned(),
            OperationRole::Produce => "kind = producer".to_owned(),
        });

        let peer = [Destination, PeerService, Address, DatabaseSystem]
            .into_iter()
            .find_map(|field| key.field(field));
        if let Some(peer) = peer {
            conditions.push(if peer.attribute.contains("url") {
                let pattern = format!("[a-z+]+://([^/]*@)?{}([/?#].*)?", escape_regexp(&peer.text));
                format!("span.{} =~ {}", quote_attribute(&peer.attribute), quote(&pattern))
            } else {
                format!("span.{} = {}", quote_attribute(&peer.attribute), quote(&peer.text))
            });
        }

        // An ORM and its driver both record each statement.
        if key.field(DatabaseSystem).is_some() && !key.scope.is_empty() {
            conditions.push(format!("instrumentation:name = {}", quote(&key.scope)));
        }
        Some(conditions.join(" && "))
    }

    /// Returns the TraceQL condition for the service's spans that have this role, peer and name.
    pub(crate) fn named_span_condition(&self) -> Option<String> {
        let key = self.span_key()?;
        // The name of a request may have been extended by its route, and IDs in any name are masked.
        let name = match key.field(OperationField::Route) {
            Some(route) => format!(" && span.{} = {}", quote_attribute(&route.attribute), quote(&route.text)),
            None if key.name.contains("{id}") => String::new(),
            None => format!(" && name = {}", quote(&key.name)),
        };
        Some(format!("{}{name}", self.span_condition()?))
    }

    /// Returns ` && ` and the TraceQL condition for the value of a field, or nothing if the spans lack the field.
    pub(crate) fn field_condition(&self, field: OperationField) -> String {
        let Some(value) = self.span_key().and_then(|key| key.field(field)) else { return String::new() };
        let is_number = field != OperationField::ErrorType && value.text.parse::<u32>().is_ok();
        let literal = if is_number { value.text.to_string() } else { quote(&value.text) };
        format!(" && span.{} = {literal}", quote_attribute(&value.attribute))
    }

    /// Returns the TraceQL condition for the failed spans that have this operation's status code.
    pub(crate) fn failure_condition(&self) -> Option<String> {
        let error = if self.has_unmarked_failure() {
            self.field_condition(OperationField::ErrorType)
        } else {
            " && status = error".to_owned()
        };
        Some(format!("{}{error}{}", self.span_condition()?, self.field_condition(OperationField::StatusCode)))
    }
}

/// Returns an attribute name as TraceQL spells it.
pub(crate) fn quote_attribute(name: &str) -> String {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '.' || c == '_');
    if is_plain { name.to_owned() } else { quote(name) }
}
