//! Decoders for request bodies: remote write 1.0 and 2.0, OTLP, the Prometheus exposition formats,
//! VictoriaMetrics' JSON lines, Zipkin, the tracing agents' protocols, and the log and profile protocols.
//!
//! Decoders are pure functions of their input, with no clock and no I/O. They keep the valid parts of a
//! request, and count the invalid parts together with the first few human-readable reasons. The receivers handle
//! transport and decompression.

mod deepflow;
pub(crate) mod expansion_budget;
pub mod exposition;
pub mod histogram;
mod jaeger_sampler;
pub(crate) mod json;
pub mod json_lines;
pub mod labels;
pub mod logs;
pub mod otlp;
pub mod profiles;
pub mod remote_write;
pub mod remote_write_v2;
pub mod text;
pub mod wire_labels;
pub mod zipkin;

pub use tricord_agent_protocols::{cat, jaeger, otlp_builder, pinpoint, skywalking};
pub use tricord_ingest_types::{DecodeBudget, Rejections};
use tricord_model::{Batch, Labels, MetricMetadata, SeriesBatch, SeriesData};

/// Destination for decoded series: either an in-memory batch or the router, which writes directly into the
/// shards' batches.
pub trait SeriesSink {
    /// Adds a series. `labels` are sorted by name, have unique names and no empty values, and include the
    /// metric name. `wire_labels` holds the same labels in the remote write 1.0 encoding, if available, for
    /// [`tricord_model::parse_wire_labels`].
    fn push_series(&mut self, labels: &[(&str, &str)], wire_labels: Option<&[u8]>, data: &SeriesData<'_>);
    /// Adds a series by its encoded labels if they are in the label cache. Returns whether the series was
    /// added.
    fn try_push_cached(&mut self, _wire_labels: &[u8], _data: &SeriesData<'_>) -> bool {
        false
    }
    /// Sets whether the following series are auxiliary. An auxiliary series, such as a histogram bucket,
    /// belongs to a data point that another series represents, so rejecting it does not count as a rejected
    /// data point.
    fn set_auxiliary(&mut self, _is_auxiliary: bool) {}
    /// Sets the origin of the following series.
    fn set_origin(&mut self, _origin: tricord_model::Origin) {}
    /// Adds the metadata of a metric family.
    fn push_metadata(&mut self, family: String, metadata: MetricMetadata);
    /// Returns the counters for invalid data.
    fn rejected(&mut self) -> &mut Rejections;
}

/// A decoded write request for one tenant.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct DecodedRequest {
    /// The valid data.
    pub batch: Batch,
    /// Counts and reasons for the invalid data.
    pub rejected: Rejections,
}

impl SeriesSink for DecodedRequest {
    fn push_series(&mut self, labels: &[(&str, &str)], _wire_labels: Option<&[u8]>, data: &SeriesData<'_>) {
        self.batch.series.push(SeriesBatch {
            labels: Labels::from_pairs(labels.iter().copied()),
            samples: data.samples.to_vec(),
            exemplars: data.exemplars.to_vec(),
            delta: data.delta,
        });
    }

    fn push_metadata(&mut self, family: String, metadata: MetricMetadata) {
        self.batch.metadata.push((family, metadata));
    }

    fn rejected(&mut self) -> &mut Rejections {
        &mut self.rejected
    }
}

#[cfg(test)]
pub(crate) mod differential_tests;
#[cfg(test)]
pub(crate) mod tests;
