//! Decodes OTLP requests. JSON is first converted to protobuf. The protobuf is validated in place, without
//! building any structs, and then read by the decoder for its signal.

pub(crate) mod build;
mod check;
mod json;
mod repair;
mod schema;
mod traces;

pub use check::check;
pub use json::to_protobuf;
pub(crate) use repair::json_with_valid_text;
pub use repair::with_valid_text;
pub use traces::decode as decode_traces;

/// The signal that an OTLP request carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Signal {
    /// `ExportMetricsServiceRequest`.
    Metrics,
    /// `ExportTraceServiceRequest`.
    Traces,
    /// `ExportLogsServiceRequest`.
    Logs,
}

impl Signal {
    /// Returns the signal's name as used in URL paths and metric labels.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Metrics => "metrics",
            Self::Traces => "traces",
            Self::Logs => "logs",
        }
    }

    fn request(self) -> &'static schema::Message {
        match self {
            Self::Metrics => &schema::METRICS_REQUEST,
            Self::Traces => &schema::TRACES_REQUEST,
            Self::Logs => &schema::LOGS_REQUEST,
        }
    }
}

#[cfg(test)]
mod tests;
