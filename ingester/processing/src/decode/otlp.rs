//! Decodes OTLP requests. JSON is first converted to protobuf. The protobuf is validated in place, without
//! building any structs, and then read by the decoder for its signal.

pub(crate) mod build;
mod check;
mod json;
mod traces;
mod utf8_repair;

use tricord_otlp::schema;

pub use check::validate_request;
pub use json::to_protobuf;
pub use traces::decode as decode_traces;
pub use tricord_ingest_types::OtlpSignal;
pub use utf8_repair::repair_json_utf8;
pub use utf8_repair::repair_protobuf_utf8;

fn request_schema(signal: OtlpSignal) -> &'static schema::MessageSchema {
    match signal {
        OtlpSignal::Metrics => &schema::METRICS_REQUEST,
        OtlpSignal::Traces => &schema::TRACES_REQUEST,
        OtlpSignal::Logs => &schema::LOGS_REQUEST,
    }
}

#[cfg(test)]
mod tests;
