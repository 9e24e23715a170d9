//! Encodes OTLP responses and `google.rpc.Status` as protobuf or JSON.

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use tricord_model::protobuf::put;

use crate::decode::otlp::OtlpSignal;
use crate::error::Error;
use crate::outcome::Rejections;

/// The serialization format of an OTLP body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OtlpEncoding {
    Protobuf,
    Json,
}

impl OtlpEncoding {
    /// Returns the encoding for a content type, ignoring its parameters.
    pub(super) fn from_content_type(content_type: &str) -> Option<Self> {
        match content_type.split(';').next().unwrap_or_default().trim() {
            t if t.eq_ignore_ascii_case("application/x-protobuf") => Some(Self::Protobuf),
            t if t.eq_ignore_ascii_case("application/json") => Some(Self::Json),
            _ => None,
        }
    }

    fn content_type(self) -> HeaderValue {
        HeaderValue::from_static(match self {
            Self::Protobuf => "application/x-protobuf",
            Self::Json => "application/json",
        })
    }

    pub(super) fn response(self, status: StatusCode, body: Vec<u8>) -> Response {
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, self.content_type());
        response
    }
}

/// Builds an HTTP response whose body is a `google.rpc.Status`.
pub(super) fn status_response(
    status: StatusCode,
    code: i32,
    message: &str,
    encoding: OtlpEncoding,
) -> Response {
    let body = match encoding {
        OtlpEncoding::Protobuf => encode_status(code, message),
        OtlpEncoding::Json => serde_json::json!({"code": code, "message": message}).to_string().into_bytes(),
    };
    encoding.response(status, body)
}

/// Builds the HTTP response for an error.
pub(super) fn error_response(error: &Error, encoding: OtlpEncoding) -> Response {
    let response = match encoding {
        OtlpEncoding::Protobuf => encoding.response(error.http_status(), encode_error_status(error)),
        OtlpEncoding::Json => {
            status_response(error.http_status(), error.grpc_code() as i32, &error.to_string(), encoding)
        }
    };
    super::error_response(error, response)
}

/// Builds the HTTP response for a successful or partially successful write.
pub(super) fn success_response(
    signal: OtlpSignal,
    rejected: &Rejections,
    encoding: OtlpEncoding,
) -> Response {
    let body = match encoding {
        OtlpEncoding::Protobuf => encode_export_response(signal, rejected),
        OtlpEncoding::Json if rejected.is_empty() => b"{}".to_vec(),
        OtlpEncoding::Json => {
            let name = match signal {
                OtlpSignal::Metrics => "rejectedDataPoints",
                OtlpSignal::Traces => "rejectedSpans",
                OtlpSignal::Logs => "rejectedLogRecords",
            };
            // The protobuf JSON mapping encodes 64-bit integers as strings.
            let partial = serde_json::json!({name: rejected_count(signal, rejected).to_string(), "errorMessage": error_message(rejected)});
            serde_json::json!({ "partialSuccess": partial }).to_string().into_bytes()
        }
    };

    encoding.response(StatusCode::OK, body)
}

/// Encodes the `Export…ServiceResponse` of a signal as protobuf.
pub(super) fn encode_export_response(signal: OtlpSignal, rejected: &Rejections) -> Vec<u8> {
    encode_partial_success(rejected_count(signal, rejected), rejected)
}

/// Encodes an `Export…ServiceResponse` that reports `count` rejected items. `partial_success` is set only if
/// there are rejections or warnings.
pub(super) fn encode_partial_success(count: u64, rejected: &Rejections) -> Vec<u8> {
    let mut out = Vec::new();
    if !rejected.is_empty() {
        let mut partial = Vec::new();
        put::varint(1, count, &mut partial);
        put::bytes(2, error_message(rejected).as_bytes(), &mut partial);
        put::bytes(1, &partial, &mut out);
    }
    out
}

fn rejected_count(signal: OtlpSignal, rejected: &Rejections) -> u64 {
    match signal {
        OtlpSignal::Metrics => rejected.samples,
        OtlpSignal::Traces => rejected.spans,
        OtlpSignal::Logs => rejected.records,
    }
}

fn error_message(rejected: &Rejections) -> String {
    rejected.reasons.join("; ")
}

/// Encodes a `google.rpc.Status` without details as protobuf.
fn encode_status(code: i32, message: &str) -> Vec<u8> {
    let mut out = Vec::new();
    put::varint(1, code as u64, &mut out);
    put::bytes(2, message.as_bytes(), &mut out);
    out
}

/// Encodes an error as a protobuf `google.rpc.Status`, with `RetryInfo` if the request can be retried.
pub(super) fn encode_error_status(error: &Error) -> Vec<u8> {
    let mut out = encode_status(error.grpc_code() as i32, &error.to_string());
    if let Some(wait) = error.retry_after() {
        let mut duration = Vec::new();
        let mut info = Vec::new();
        let mut any = Vec::new();
        put::varint(1, wait.as_secs(), &mut duration);
        put::varint(2, u64::from(wait.subsec_nanos()), &mut duration);
        put::bytes(1, &duration, &mut info);
        put::bytes(1, b"type.googleapis.com/google.rpc.RetryInfo", &mut any);
        put::bytes(2, &info, &mut any);
        put::bytes(3, &any, &mut out);
    }
    out
}

/// Converts an error to a gRPC status.
pub(super) fn to_grpc_status(error: &Error) -> tonic::Status {
    tonic::Status::with_details(error.grpc_code(), error.to_string(), Bytes::from(encode_error_status(error)))
}
