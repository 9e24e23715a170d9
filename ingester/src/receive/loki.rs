//! The Loki push receiver, `POST /loki/api/v1/push`, used by Alloy, Promtail, Fluent Bit and Vector.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};

use super::body::{self, ContentEncoding};
use super::pipeline::{self, RoutingContext};
use super::{RequestMetricsGuard, header_value, logs, tenant_from_headers};
use crate::decode::logs::push::{decode_json, decode_protobuf};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::outcome::WriteOutcome;
use crate::route::RecordIdentity;

pub(super) async fn push(ingester: Arc<Ingester>, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(&ingester, "loki");
    let result = ingest(&metrics_guard, request).await;
    metrics_guard.record_response(logs::outcome_response(&result))
}

async fn ingest(metrics_guard: &RequestMetricsGuard<'_>, request: Request) -> Result<WriteOutcome, Error> {
    let ingester = metrics_guard.ingester;
    let (parts, body) = request.into_parts();
    // The default format is protobuf.
    let is_json =
        header_value(&parts.headers, &CONTENT_TYPE).to_ascii_lowercase().starts_with("application/json");
    let compression = parse_content_encoding(header_value(&parts.headers, &CONTENT_ENCODING), is_json)?;
    let tenant = tenant_from_headers(&parts.headers)?;

    let limit = ingester.config.max_body_bytes.as_usize();
    let (body, reservation) = body::receive(ingester, body).await?;
    let estimated_bytes =
        body.len().saturating_mul(if is_json && compression == ContentEncoding::None { 1 } else { 8 });

    let raw_body = body.clone();
    let decode = move |reservation: &mut InFlightReservation, routing: RoutingContext<'_>| {
        if !is_json {
            return body::with_snappy_decoded(&body, limit, reservation, |body, reservation| {
                let size = body.len();
                let streams =
                    logs::route_records(RecordIdentity::Content, size, reservation, routing, |out| {
                        decode_protobuf(body, out)
                    })?;
                require_streams(streams, size)
            });
        }

        let body = body::decompress(compression, body.clone(), limit, reservation)?;
        let size = body.len();
        let text = String::from_utf8_lossy(&body);
        let streams = logs::route_records(RecordIdentity::Content, size, reservation, routing, |out| {
            decode_json(&text, out)
        })?;
        require_streams(streams, size)
    };

    let result = pipeline::write(metrics_guard, &tenant, estimated_bytes, reservation, decode).await;
    result.map_err(|error| body::with_header_hint(error, &raw_body, compression, is_json))
}

/// Returns `size`, or an error if the request has no streams.
fn require_streams(streams: usize, size: usize) -> Result<usize, Error> {
    if streams > 0 { Ok(size) } else { Err(Error::EmptyRequest("request contains no streams".to_owned())) }
}

/// Parses the `Content-Encoding` header. A protobuf body is always a Snappy block, with or without the
/// header.
fn parse_content_encoding(name: &str, is_json: bool) -> Result<ContentEncoding, Error> {
    match ContentEncoding::from_name(name) {
        Some(compression) if is_json || compression == ContentEncoding::None => Ok(compression),
        None if !is_json && name.eq_ignore_ascii_case("snappy") => Ok(ContentEncoding::None),
        _ if is_json => Err(Error::Unsupported(format!(
            "unsupported content encoding {name:?}; use none, gzip, deflate or zstd for application/json"
        ))),
        _ => Err(Error::Unsupported(format!(
            "unsupported content encoding {name:?}; use snappy for application/x-protobuf, or set \
             Content-Type: application/json for JSON"
        ))),
    }
}
