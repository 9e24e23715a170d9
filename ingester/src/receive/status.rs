//! Encodes OTLP responses and `google.rpc.Status` as protobuf or JSON.

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, StatusCode};
use tricord_model::protobuf::put;

use crate::decode::otlp::Signal;
use crate::error::Error;
use crate::outcome::Rejected;

/// The serialization format of an OTLP body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Protobuf,
    Json,
}

impl Encoding {
    /// Returns the encoding for a content type, ignoring its parameters.
    pub(super) fn from_content_type(text: &str) -> Option<Self> {
        match text.split(';').next().unwrap_or_default().trim() {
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

    fn response(self, status: StatusCode, body: Vec<u8>) -> Response {
        let mut response = Response::new(Body::from(body));
        *response.status_mut() = status;
        response.headers_mut().insert(CONTENT_TYPE, self.content_type());
        response
    }
}

/// Builds an HTTP response whose body is a `google.rpc.Status`.
pub(super) fn refused(status: StatusCode, code: i32, text: &str, encoding: Encoding) -> Response {
    let body = match encoding {
        Encoding::Protobuf => begin(code, text),
        Encoding::Json => serde_json::json!({"code": code, "message": text}).to_string().into_bytes(),
    };
    encoding.response(status, body)
}

/// Builds the HTTP response for an error.
pub(super) fn failed(error: &Error, encoding: Encoding) -> Response {
    let answer = match encoding {
        Encoding::Protobuf => encoding.response(error.http_status(), status(error)),
        Encoding::Json => {
            refused(error.http_status(), error.grpc_code() as i32, &error.to_string(), encoding)
        }
    };
    super::failed(error, answer)
}

/// Builds the HTTP response for a successful or partially successful write.
pub(super) fn accepted(signal: Signal, rejected: &Rejected, encoding: Encoding) -> Response {
    let body = match encoding {
        Encoding::Protobuf => answer(signal, rejected),
        Encoding::Json if rejected.is_empty() => b"{}".to_vec(),
        Encoding::Json => {
            let name = match signal {
                Signal::Metrics => "rejectedDataPoints",
                Signal::Traces => "rejectedSpans",
                Signal::Logs => "rejectedLogRecords",
            };
            // The protobuf JSON mapping encodes 64-bit integers as strings.
            let partial = serde_json::json!({name: count(signal, rejected).to_string(), "errorMessage": text(rejected)});
            serde_json::json!({ "partialSuccess": partial }).to_string().into_bytes()
        }
    };
    encoding.response(StatusCode::OK, body)
}

/// Encodes an `Export…ServiceResponse` as protobuf. `partial_success` is set only if there are rejections or
/// warnings.
pub(super) fn answer(signal: Signal, rejected: &Rejected) -> Vec<u8> {
    let mut out = Vec::new();
    if !rejected.is_empty() {
        let mut partial = Vec::new();
        put::varint(1, count(signal, rejected), &mut partial);
        put::bytes(2, text(rejected).as_bytes(), &mut partial);
        put::bytes(1, &partial, &mut out);
    }
    out
}

fn count(signal: Signal, rejected: &Rejected) -> u64 {
    match signal {
        Signal::Metrics => rejected.samples,
        Signal::Traces => rejected.spans,
        Signal::Logs => rejected.records,
    }
}

fn text(rejected: &Rejected) -> String {
    rejected.reasons.join("; ")
}

/// Encodes a `google.rpc.Status` without details as protobuf.
fn begin(code: i32, text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    put::varint(1, code as u64, &mut out);
    put::bytes(2, text.as_bytes(), &mut out);
    out
}

/// Encodes an error as a protobuf `google.rpc.Status`, with `RetryInfo` if the request can be retried.
pub(super) fn status(error: &Error) -> Vec<u8> {
    let mut out = begin(error.grpc_code() as i32, &error.to_string());
    if let Some(wait) = error.retry_after() {
        let (mut duration, mut info, mut any) = (Vec::new(), Vec::new(), Vec::new());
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
pub(super) fn grpc(error: &Error) -> tonic::Status {
    tonic::Status::with_details(error.grpc_code(), error.to_string(), Bytes::from(status(error)))
}
