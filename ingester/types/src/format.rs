//! Identifies the contents of an OTLP request or a scrape response.

use tricord_model::named_enum;

named_enum! {
    /// The signal that an OTLP request carries.
    ///
    /// URL paths and metric labels use the names.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
    pub enum OtlpSignal {
        /// `ExportMetricsServiceRequest`.
        Metrics = "metrics",
        /// `ExportTraceServiceRequest`.
        Traces = "traces",
        /// `ExportLogsServiceRequest`.
        Logs = "logs",
    }
}

/// The format of a scrape response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpositionFormat {
    /// The Prometheus text format 0.0.4 or 1.0.0.
    Text,
    /// The OpenMetrics text format.
    OpenMetrics,
    /// Length-delimited `io.prometheus.client.MetricFamily` messages.
    Protobuf,
}

impl ExpositionFormat {
    /// Returns the format for a `Content-Type` header, ignoring its parameters.
    #[must_use]
    pub fn from_content_type(value: &str) -> Option<Self> {
        match value.split(';').next().unwrap_or_default().trim() {
            name if name.eq_ignore_ascii_case("text/plain") => Some(Self::Text),
            name if name.eq_ignore_ascii_case("application/openmetrics-text") => Some(Self::OpenMetrics),
            name if name.eq_ignore_ascii_case("application/vnd.google.protobuf") => Some(Self::Protobuf),
            _ => None,
        }
    }
}

/// Options for the histograms in a protobuf response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpositionOptions {
    /// Whether to read native histograms. If false, only their classic parts are read.
    pub native_histograms: bool,
    /// Whether to also read the classic buckets of a native histogram.
    pub always_scrape_classic_histograms: bool,
    /// Maximum number of buckets in a native histogram, or 0 for no limit. The resolution is reduced to fit.
    pub native_histogram_bucket_limit: usize,
    /// Schema to which native histograms with a higher resolution are reduced.
    pub native_histogram_max_schema: Option<i32>,
}
