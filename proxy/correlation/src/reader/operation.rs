//! The requests or calls of one process that have the same operation and outcome.

use std::sync::Arc;

use tricord_api::types::entities::EntityId;
use tricord_fragment::operation_stats::{
    OperationField, OperationKey, OperationOutcome, OperationRole, SERVICE_ATTRIBUTES, SpanExample,
};
use tricord_model::text::quote;
use tricord_model::{Signal, escape_regexp};

use crate::resource::{ResourceId, ServiceId};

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

    pub(crate) fn service(&self) -> Option<&ServiceId> {
        match self {
            Self::Service(service, _) => Some(service),
            _ => None,
        }
    }
}

/// Some requests or calls in one step. Counts and sums are extrapolated if traces were sampled.
#[derive(Clone, Copy, Debug, Default)]
pub struct StepCell {
    pub step: u16,
    /// The [bucket](tricord_model::duration_buckets) of the spans. It is 0 for metrics.
    pub(crate) bucket: u16,
    /// The number of observations behind `count`, on which statistical tests rely.
    pub(crate) samples: f32,
    pub count: f64,
    pub(crate) seconds: f64,
    /// The time that was not spent waiting for a call or a callee. It is 0 for metrics.
    pub(crate) self_seconds: f64,
}

/// The data from which an operation was read.
#[derive(Debug)]
pub(crate) enum OperationSource {
    Spans {
        key: OperationKey,
        /// A span of the timeline's last segment.
        example: Option<SpanExample>,
    },
    /// PromQL queries for the rate of the operation, and for the mean duration of all outcomes.
    Metrics { rate_query: String, duration_query: String },
}

/// The requests, messages or calls of one process that have the same operation, target and outcome.
#[derive(Debug)]
pub struct Operation {
    pub(crate) process: Arc<ResourceId>,
    pub role: OperationRole,
    /// The endpoint that was requested, or that made the call. It is empty if it is unknown.
    pub(crate) endpoint: Arc<str>,
    /// The statement of a database call, or else the span name.
    pub(crate) name: Arc<str>,
    pub(crate) target: CallTarget,
    /// The service that received the messages of a producer.
    pub(crate) consumer: Option<Arc<ServiceId>>,
    /// Metrics do not show where a failure started, so their failures are all their own.
    pub(crate) outcome: OperationOutcome,
    /// The exception type or the status of a failure, such as `KeyError` or `status 429`. It may be empty.
    pub(crate) failure: Arc<str>,
    pub cells: Vec<StepCell>,
    pub(crate) source: OperationSource,
}

impl Operation {
    pub fn service(&self) -> &ServiceId {
        &self.process.service
    }

    pub(crate) fn is_failed(&self) -> bool {
        self.outcome != OperationOutcome::Success
    }

    /// Returns whether nothing downstream explains the failures, and they have this exception type or status.
    pub(crate) fn has_own_failure(&self, failure: &str) -> bool {
        self.outcome == OperationOutcome::OwnFailure && *self.failure == *failure
    }

    pub(crate) fn span_key(&self) -> Option<&OperationKey> {
        match &self.source {
            OperationSource::Spans { key, .. } => Some(key),
            OperationSource::Metrics { .. } => None,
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
            OperationRole::Serve => "(kind = server || nestedSetParent < 0)".to_owned(),
            OperationRole::Consume => "kind = consumer".to_owned(),
            OperationRole::Call => "kind = client".to_owned(),
            OperationRole::Produce => "kind = producer".to_owned(),
        });

        let peer = [Destination, PeerService, Address, DatabaseSystem]
            .into_iter()
            .find_map(|field| key.field(field));
        if let Some(peer) = peer {
            conditions.push(match peer.attribute.contains("url") {
                true => {
                    let pattern = format!("[a-z+]+://([^/]*@)?{}([/?#].*)?", escape_regexp(&peer.text));
                    format!("span.{} =~ {}", quote_attribute(&peer.attribute), quote(&pattern))
                }
                false => format!("span.{} = {}", quote_attribute(&peer.attribute), quote(&peer.text)),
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

    /// Returns the TraceQL condition for the failed spans that have this operation's status code.
    pub(crate) fn failure_condition(&self) -> Option<String> {
        let status = self.span_key()?.field(OperationField::StatusCode).map(|status| {
            let is_number = status.text.parse::<u32>().is_ok();
            let value = if is_number { status.text.to_string() } else { quote(&status.text) };
            format!(" && span.{} = {value}", quote_attribute(&status.attribute))
        });
        Some(format!("{} && status = error{}", self.span_condition()?, status.unwrap_or_default()))
    }
}

/// Returns an attribute name as TraceQL spells it.
pub(crate) fn quote_attribute(name: &str) -> String {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '.' || c == '_');
    if is_plain { name.to_owned() } else { quote(name) }
}
