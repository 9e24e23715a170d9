//! Decodes OTLP requests. JSON is first converted to protobuf. The protobuf is validated in place, without
//! building any structs, and then read by the decoder for its signal.

pub(crate) mod build;
mod check;
mod json;
mod schema;
mod traces;
mod utf8_repair;

pub use check::validate_request;
pub use json::to_protobuf;
pub use traces::decode as decode_traces;
pub(crate) use utf8_repair::repair_json_utf8;
pub use utf8_repair::repair_protobuf_utf8;

/// The signal that an OTLP request carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum OtlpSignal {
    /// `ExportMetricsServiceRequest`.
    Metrics,
    /// `ExportTraceServiceRequest`.
    Traces,
    /// `ExportLogsServiceRequest`.
    Logs,
}

impl OtlpSignal {
    /// Returns the signal's name as used in URL paths and metric labels.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Metrics => "metrics",
            Self::Traces => "traces",
            Self::Logs => "logs",
        }
    }

    fn request_schema(self) -> &'static schema::MessageSchema {
        match self {
            Self::Metrics => &schema::METRICS_REQUEST,
            Self::Traces => &schema::TRACES_REQUEST,
            Self::Logs => &schema::LOGS_REQUEST,
        }
    }
}

#[cfg(test)]
mod tests;
