//! Decodes parts of an OTLP metrics request with prost, after validating them and charging their size to the
//! budget.

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::metrics::v1::{Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;

use super::super::DecodeBudget;
use super::check::validate_submessage;
use super::schema;
use crate::error::Error;

fn validate_and_decode<M: Message + Default>(
    schema: &'static schema::MessageSchema,
    level: u32,
    bytes: &[u8],
    budget: &mut DecodeBudget,
) -> Result<M, Error> {
    validate_submessage(schema, level, bytes, budget)?;
    M::decode(bytes).map_err(|error| Error::Invalid(format!("body is not an OTLP metrics request: {error}")))
}

macro_rules! message_decoders {
    ($($(#[$doc:meta])* $name:ident: $message:ty, $schema:ident at $level:literal;)*) => {$(
        $(#[$doc])*
        ///
        /// # Errors
        /// [`Error::Invalid`], naming the malformed message, or [`Error::TooLarge`] if the budget is
        /// exhausted.
        pub(crate) fn $name(bytes: &[u8], budget: &mut DecodeBudget) -> Result<$message, Error> {
            validate_and_decode(&schema::$schema, $level, bytes, budget)
        }
    )*};
}

message_decoders! {
    /// Decodes an entire request.
    request: ExportMetricsServiceRequest, METRICS_REQUEST at 0;
    /// Decodes the metrics of one resource.
    resource_metrics: ResourceMetrics, RESOURCE_METRICS at 1;
    /// Decodes a resource.
    resource: Resource, RESOURCE at 2;
    /// Decodes the metrics of one scope.
    scope_metrics: ScopeMetrics, SCOPE_METRICS at 2;
    /// Decodes an instrumentation scope.
    scope: InstrumentationScope, SCOPE at 3;
    /// Decodes a metric with all its data points.
    metric: Metric, METRIC at 3;
    /// Decodes a gauge or sum data point.
    number_point: NumberDataPoint, NUMBER_POINT at 5;
}

/// Validates an entry of `Metric.metadata`, which is otherwise ignored.
///
/// # Errors
/// Same as [`metric`].
pub(crate) fn check_metadata_attribute(bytes: &[u8], budget: &mut DecodeBudget) -> Result<(), Error> {
    validate_submessage(&schema::KEY_VALUE, 4, bytes, budget)
}
