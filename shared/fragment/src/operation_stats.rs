//! The fragment and the result for the requests and calls of services, by operation and time.
//!
//! A trace is stored on one shard, so a data node can relate each span to its caller and callees. It keeps only
//! the spans through which work enters or leaves a service, and counts them by operation, step and duration.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tricord_model::Labels;

/// Spans are related only to the spans that start at most this long before or after a query's time range.
pub const JOIN_MARGIN_NS: u64 = 30_000_000_000;

/// The resource attributes that identify the service of a [`Callee`].
pub const SERVICE_ATTRIBUTES: [&str; 5] = [
    "service.name",
    "service.namespace",
    "deployment.environment.name",
    "deployment.environment",
    "k8s.namespace.name",
];

/// Returns the [`SERVICE_ATTRIBUTES`] of a resource.
#[must_use]
pub fn service_labels(resource: &Labels) -> Labels {
    resource.filtered(|name| SERVICE_ATTRIBUTES.contains(&name))
}

/// A property of an operation. The query lists the span attributes that can hold each property.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationField {
    /// The route of a request.
    Route,
    /// The name of the called service.
    PeerService,
    /// The called host. A URL is reduced to its host and port.
    Address,
    /// The called port.
    Port,
    /// The product of the called database.
    DatabaseSystem,
    /// The name of the database.
    Database,
    /// The statement, without its literals.
    Statement,
    /// The product of the message broker.
    MessagingSystem,
    /// The queue or topic.
    Destination,
    /// The HTTP, RPC or database status code.
    StatusCode,
    /// The class of an error.
    ErrorType,
}

impl OperationField {
    /// The number of fields.
    pub const COUNT: usize = Self::ErrorType as usize + 1;
}

/// A query of the spans that start in `steps` consecutive steps. A step includes its end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationStatsQuery {
    /// The exclusive start of the first step, in nanoseconds.
    pub start_ns: u64,
    /// The length of a step, in nanoseconds.
    pub step_ns: u64,
    /// The number of steps.
    pub steps: u16,
    /// The span attributes of each field. The first attribute that a span has applies.
    pub attributes: Vec<(OperationField, String)>,
    /// If set, only the spans with this `service.name` are read, so calls have no callees.
    pub service: Option<String>,
    /// Whether cells are bucketed by self time instead of by duration.
    pub buckets_self_time: bool,
    /// Whether the result has only [`OperationStats::spans`], which then includes duplicates.
    pub is_estimate: bool,
    /// Whether the number of requests by service, failure and duration bucket is enough, in a single step.
    pub is_summary: bool,
}

/// The way in which work enters or leaves a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationRole {
    /// The service handles a request or runs a job.
    Serve,
    /// The service processes a message.
    Consume,
    /// The service calls another system and waits for the response.
    Call,
    /// The service sends a message.
    Produce,
}

impl OperationRole {
    /// Returns whether work enters the service.
    #[must_use]
    pub fn is_inbound(self) -> bool {
        matches!(self, Self::Serve | Self::Consume)
    }
}

/// Whether a span failed, and where the failure started.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationOutcome {
    /// The span did not fail.
    Success,
    /// The span failed, and so did one of its calls or its callee.
    InheritedFailure,
    /// The span failed, and nothing downstream did.
    OwnFailure,
}

/// The value of a field, and the attribute that had it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct FieldValue {
    /// The field.
    pub field: OperationField,
    /// The name of the span attribute.
    pub attribute: Arc<str>,
    /// The normalized value.
    pub text: Arc<str>,
}

/// The endpoint that received a call or a message.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Callee {
    /// The [`SERVICE_ATTRIBUTES`] of its resource.
    pub service: Labels,
    /// The name of the endpoint.
    pub endpoint: Arc<str>,
}

/// Identifies the spans that are counted together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct OperationKey {
    /// The identity attributes of the resource, as in the catalog.
    pub resource: Labels,
    /// The role of the spans.
    pub role: OperationRole,
    /// The endpoint that the spans are, or were started by. Empty for calls outside of any request.
    pub endpoint: Arc<str>,
    /// The span name, in which IDs are masked.
    pub name: Arc<str>,
    /// The name of the instrumentation scope.
    pub scope: Arc<str>,
    /// The fields that the spans have, in the order of [`OperationField`].
    pub fields: Arc<[FieldValue]>,
    /// Absent if the trace has no span of the receiver.
    pub callee: Option<Callee>,
    /// The outcome of the spans.
    pub outcome: OperationOutcome,
    /// The type of the exception that the failed spans or their internal child spans recorded.
    pub exception: Arc<str>,
}

impl OperationKey {
    /// Returns the value of a field, if the spans have it.
    #[must_use]
    pub fn field(&self, field: OperationField) -> Option<&FieldValue> {
        self.fields.iter().find(|value| value.field == field)
    }

    /// Returns the text of a field, or an empty string.
    #[must_use]
    pub fn text(&self, field: OperationField) -> &str {
        self.field(field).map_or("", |value| &value.text)
    }
}

/// The spans of one operation in one step and duration bucket. Sums include sampling weights.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "CellTuple", into = "CellTuple")]
pub struct OperationCell {
    /// The index of the step.
    pub step: u16,
    /// The index of the [bucket](tricord_model::duration_buckets).
    pub bucket: u16,
    /// The number of spans.
    pub count: u64,
    /// The sum of the durations.
    pub duration_ns: u64,
    /// The sum of the time in which the spans did not wait for a call or a callee.
    pub self_ns: u64,
}

/// The encoding of a cell, which has no field names.
type CellTuple = (u16, u16, u64, u64, u64);

impl From<CellTuple> for OperationCell {
    fn from((step, bucket, count, duration_ns, self_ns): CellTuple) -> Self {
        Self { step, bucket, count, duration_ns, self_ns }
    }
}

impl From<OperationCell> for CellTuple {
    fn from(cell: OperationCell) -> Self {
        (cell.step, cell.bucket, cell.count, cell.duration_ns, cell.self_ns)
    }
}

/// A span that represents its operation. The greatest example is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SpanExample {
    /// The start time of a failed span, or else the self time.
    pub rank: u64,
    /// The trace ID.
    pub trace_id: [u8; 16],
    /// The span ID.
    pub span_id: [u8; 8],
}

/// The cells of one operation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationCells {
    /// After [`OperationCells::compact`], the cells are distinct and sorted by step and bucket.
    pub cells: Vec<OperationCell>,
    /// The newest failed span, or the span with the longest self time.
    pub example: SpanExample,
}

impl OperationCells {
    /// Sorts the cells, and adds up those with the same step and bucket.
    pub fn compact(&mut self) {
        self.cells.sort_unstable_by_key(|cell| (cell.step, cell.bucket));
        self.cells.dedup_by(|cell, kept| {
            let is_same = (cell.step, cell.bucket) == (kept.step, kept.bucket);
            if is_same {
                kept.count = kept.count.saturating_add(cell.count);
                kept.duration_ns = kept.duration_ns.saturating_add(cell.duration_ns);
                kept.self_ns = kept.self_ns.saturating_add(cell.self_ns);
            }
            is_same
        });
    }
}

/// The operations of some shards.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OperationStats {
    /// The operations, sorted by key.
    pub operations: Vec<(OperationKey, OperationCells)>,
    /// The number of stored spans in the time range, including internal spans.
    pub spans: u64,
    /// The sum of the sampling weights of those spans.
    pub weighted_spans: u64,
    /// Whether the query covers a time whose stored traces have been sampled.
    pub has_sampled_storage: bool,
}

impl OperationStats {
    /// Merges the results of different shards. Their order does not affect the result.
    #[must_use]
    pub fn merge(parts: impl IntoIterator<Item = Self>) -> Self {
        let mut merged = Self::default();
        for part in parts {
            merged.operations.extend(part.operations);
            merged.spans += part.spans;
            merged.has_sampled_storage |= part.has_sampled_storage;
            merged.weighted_spans = merged.weighted_spans.saturating_add(part.weighted_spans);
        }

        merged.operations.sort_by(|a, b| a.0.cmp(&b.0));
        merged.operations.dedup_by(|(key, next), (kept_key, kept)| {
            let is_same = key == kept_key;
            if is_same {
                kept.cells.append(&mut next.cells);
                kept.example = kept.example.max(next.example);
            }
            is_same
        });
        merged.operations.iter_mut().for_each(|(_, cells)| cells.compact());
        merged
    }

    /// Returns the approximate memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        const KEY_BYTES: usize = 512;
        let cells: usize = self.operations.iter().map(|(_, operation)| operation.cells.len()).sum();
        (self.operations.len() * KEY_BYTES + cells * size_of::<OperationCell>()) as u64
    }
}
