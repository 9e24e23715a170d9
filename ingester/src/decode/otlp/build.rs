//! Decodes parts of an OTLP metrics request with prost, after validating them and charging their size to the
//! budget.

use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::common::v1::InstrumentationScope;
use opentelemetry_proto::tonic::metrics::v1::{Metric, NumberDataPoint, ResourceMetrics, ScopeMetrics};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message;

use super::super::Allowance;
use super::check::check_piece;
use super::schema;
use crate::error::Error;

fn piece<M: Message + Default>(
    schema: &'static schema::Message,
    level: u32,
    bytes: &[u8],
    allowance: &mut Allowance,
) -> Result<M, Error> {
    check_piece(schema, level, bytes, allowance)?;
    M::decode(bytes).map_err(|error| Error::Invalid(format!("body is not an OTLP metrics request: {error}")))
}

macro_rules! pieces {
    ($($(#[$doc:meta])* $name:ident: $message:ty, $schema:ident at $level:literal;)*) => {$(
        $(#[$doc])*
        ///
        /// # Errors
        /// [`Error::Invalid`], naming the malformed message, or [`Error::TooLarge`] if the budget is
        /// exhausted.
        pub(crate) fn $name(bytes: &[u8], allowance: &mut Allowance) -> Result<$message, Error> {
            piece(&schema::$schema, $level, bytes, allowance)
        }
    )*};
}

pieces! {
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
pub(crate) fn check_pair(bytes: &[u8], allowance: &mut Allowance) -> Result<(), Error> {
    check_piece(&schema::KEY_VALUE, 4, bytes, allowance)
}
