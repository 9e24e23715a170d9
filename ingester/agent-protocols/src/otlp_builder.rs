//! Builds OTLP requests from the messages of other protocols, which then take the OTLP write path.

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::logs::v1::{LogRecord, ResourceLogs, ScopeLogs};
use opentelemetry_proto::tonic::metrics::v1::{Metric, ResourceMetrics, ScopeMetrics};
use opentelemetry_proto::tonic::resource::v1::Resource;
use opentelemetry_proto::tonic::trace::v1::{ResourceSpans, ScopeSpans, Span};
use prost::Message;
use tricord_ingest_types::{DecodeBudget, Error, OtlpSignal, Rejections};
use tricord_model::protobuf::put;
use tricord_model::{TraceId, agent_ids};

/// Accumulates one encoded OTLP request per signal.
#[derive(Debug)]
pub struct OtlpBuilder {
    /// Decoders charge their intermediate structs here before they build them. The builder charges the
    /// encoded requests.
    pub budget: DecodeBudget,
    /// The items that a decoder skipped. The OTLP write path rejects spans with invalid IDs itself.
    pub rejected: Rejections,
    traces: Vec<u8>,
    logs: Vec<u8>,
    metrics: Vec<u8>,
}

impl OtlpBuilder {
    /// Creates a builder with a budget of `limit` bytes.
    #[must_use]
    pub fn new(limit: usize) -> Self {
        Self {
            budget: DecodeBudget::new(limit),
            rejected: Rejections::default(),
            traces: Vec::new(),
            logs: Vec::new(),
            metrics: Vec::new(),
        }
    }

    /// Adds the spans of one resource. Their trace IDs need not be random, because each span gets explicit
    /// sampling randomness.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the budget is exhausted.
    pub fn add_spans(
        &mut self,
        resource: Vec<KeyValue>,
        scope: &str,
        mut spans: Vec<Span>,
    ) -> Result<(), Error> {
        for span in &mut spans {
            if let Ok(id) = span.trace_id.as_slice().try_into() {
                span.trace_state = agent_ids::randomness_trace_state(TraceId(id));
            }
        }
        self.add_scope_spans(
            resource,
            vec![ScopeSpans { scope: named_scope(scope), spans, ..ScopeSpans::default() }],
        )
    }

    /// Adds the spans of one resource unchanged.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the budget is exhausted.
    pub fn add_scope_spans(
        &mut self,
        resource: Vec<KeyValue>,
        scope_spans: Vec<ScopeSpans>,
    ) -> Result<(), Error> {
        let message =
            ResourceSpans { resource: to_resource(resource), scope_spans, ..ResourceSpans::default() };
        append(&message, &mut self.budget, &mut self.traces)
    }

    /// Adds the log records of one resource.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the budget is exhausted.
    pub fn add_logs(&mut self, resource: Vec<KeyValue>, log_records: Vec<LogRecord>) -> Result<(), Error> {
        let scope_logs = vec![ScopeLogs { log_records, ..ScopeLogs::default() }];
        let message = ResourceLogs { resource: to_resource(resource), scope_logs, ..ResourceLogs::default() };
        append(&message, &mut self.budget, &mut self.logs)
    }

    /// Adds the metrics of one resource.
    ///
    /// # Errors
    /// [`Error::TooLarge`] if the budget is exhausted.
    pub fn add_metrics(&mut self, resource: Vec<KeyValue>, metrics: Vec<Metric>) -> Result<(), Error> {
        let scope_metrics = vec![ScopeMetrics { metrics, ..ScopeMetrics::default() }];
        let message =
            ResourceMetrics { resource: to_resource(resource), scope_metrics, ..ResourceMetrics::default() };
        append(&message, &mut self.budget, &mut self.metrics)
    }

    /// Runs the decoder of one message, and discards its output if it fails. Afterwards only the encoded
    /// requests remain charged, so that one message cannot use up the budget of the others in its batch.
    ///
    /// # Errors
    /// The error of `decode`, or [`Error::TooLarge`] if the budget is exhausted.
    pub fn add_message(&mut self, decode: impl FnOnce(&mut Self) -> Result<(), Error>) -> Result<(), Error> {
        let budget = self.budget;
        let lengths = [self.traces.len(), self.logs.len(), self.metrics.len()];
        let result = decode(self);
        self.budget = budget;
        for (request, length) in
            [&mut self.traces, &mut self.logs, &mut self.metrics].into_iter().zip(lengths)
        {
            match result {
                Ok(()) => self.budget.charge(request.len() - length)?,
                Err(_) => request.truncate(length),
            }
        }
        result
    }

    /// Returns the encoded export request of each signal that has data.
    pub fn into_requests(self) -> impl Iterator<Item = (OtlpSignal, Bytes)> {
        [
            (OtlpSignal::Traces, self.traces),
            (OtlpSignal::Logs, self.logs),
            (OtlpSignal::Metrics, self.metrics),
        ]
        .into_iter()
        .filter_map(|(signal, request)| (!request.is_empty()).then(|| (signal, request.into())))
    }
}

/// Appends a resource's data to an export request, in which it is field 1 for every signal.
fn append(message: &impl Message, budget: &mut DecodeBudget, request: &mut Vec<u8>) -> Result<(), Error> {
    let start = request.len();
    let encoded = message.encode_to_vec();
    put::bytes(1, &encoded, request);
    budget.charge(request.len() - start)
}

fn to_resource(attributes: Vec<KeyValue>) -> Option<Resource> {
    Some(Resource { attributes, ..Resource::default() })
}

fn named_scope(name: &str) -> Option<InstrumentationScope> {
    Some(InstrumentationScope { name: name.to_owned(), ..InstrumentationScope::default() })
}

/// Returns an attribute.
#[inline]
pub fn attribute(key: &str, value: Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(AnyValue { value: Some(value) }), ..KeyValue::default() }
}

/// Returns a string attribute, or `None` if the value is empty.
#[inline]
pub fn string_attribute(key: &str, value: &str) -> Option<KeyValue> {
    (!value.is_empty()).then(|| attribute(key, Value::StringValue(value.to_owned())))
}

#[cfg(test)]
impl OtlpBuilder {
    /// Returns the spans that were added.
    pub(crate) fn resource_spans(&self) -> Vec<ResourceSpans> {
        Self::decode_resources(&self.traces)
    }

    /// Returns the log records that were added.
    pub(crate) fn resource_logs(&self) -> Vec<ResourceLogs> {
        Self::decode_resources(&self.logs)
    }

    /// Returns the metrics that were added.
    pub(crate) fn resource_metrics(&self) -> Vec<ResourceMetrics> {
        Self::decode_resources(&self.metrics)
    }

    fn decode_resources<M: Message + Default>(request: &[u8]) -> Vec<M> {
        tricord_model::protobuf::messages(request, 1).map(|bytes| M::decode(bytes).unwrap()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_message_leaves_no_data_and_no_charge() {
        let mut builder = OtlpBuilder::new(1000);
        let mut add = |name: &str| {
            builder.add_message(|out| {
                out.add_logs(Vec::new(), vec![LogRecord::default()])?;
                out.add_metrics(Vec::new(), vec![Metric::default()])?;
                out.budget.charge(800)?;
                out.add_spans(Vec::new(), "test", vec![Span { name: name.to_owned(), ..Span::default() }])
            })
        };
        add("first").unwrap();
        assert!(matches!(add(&"x".repeat(500)), Err(Error::TooLarge(_))));
        add("last").unwrap();
        let counts =
            [builder.resource_spans().len(), builder.resource_logs().len(), builder.resource_metrics().len()];
        assert_eq!(counts, [2, 2, 2]);
    }
}
