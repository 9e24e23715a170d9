//! The OTLP/HTTP receiver, and the write path that it shares with OTLP/gRPC.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use tricord_model::Tenant;

use super::body::{self, ContentEncoding};
use super::pipeline::{self, RoutingContext};
use super::status::{self, OtlpEncoding};
use super::{RequestMetricsGuard, header_value, tenant_from_headers};
use crate::decode::DecodeBudget;
use crate::decode::logs;
use crate::decode::otlp::{OtlpSignal, decode_traces, repair_json_utf8, repair_protobuf_utf8, to_protobuf};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::outcome::WriteOutcome;
use crate::route::RecordIdentity;
use crate::translate::translate;

/// The body of an export request, as it was received.
#[derive(Clone)]
pub(super) struct OtlpRequest {
    pub(super) signal: OtlpSignal,
    pub(super) encoding: OtlpEncoding,
    pub(super) compression: ContentEncoding,
    pub(super) body: Bytes,
}

/// Handles `POST /v1/{metrics,traces,logs}`.
pub(super) async fn export(ingester: Arc<Ingester>, signal: OtlpSignal, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(&ingester, "otlp_http");
    let encoding = OtlpEncoding::from_content_type(header_value(request.headers(), &CONTENT_TYPE));
    // A request with an unsupported content type was probably sent by hand, so respond in JSON.
    let response_encoding = encoding.unwrap_or(OtlpEncoding::Json);
    let response = match ingest(&metrics_guard, signal, encoding, request).await {
        Ok(outcome) => status::success_response(signal, &outcome.rejected, response_encoding),
        Err(error) => status::error_response(&error, response_encoding),
    };
    metrics_guard.record_response(response)
}

async fn ingest(
    metrics_guard: &RequestMetricsGuard<'_>,
    signal: OtlpSignal,
    encoding: Option<OtlpEncoding>,
    request: Request,
) -> Result<WriteOutcome, Error> {
    let ingester = metrics_guard.ingester;
    let (parts, body) = request.into_parts();
    let encoding = encoding.ok_or_else(|| {
        let content_type = header_value(&parts.headers, &CONTENT_TYPE);
        Error::Unsupported(format!(
            "unsupported content type {content_type:?}; use application/x-protobuf or application/json"
        ))
    })?;
    let compression = parse_otlp_content_encoding(&parts.headers)?;
    let tenant = tenant_from_headers(&parts.headers)?;

    let (body, reservation) = body::receive(ingester, body).await?;

    let request = OtlpRequest { signal, encoding, compression, body: body.clone() };
    let result = write(metrics_guard, &tenant, request, reservation).await;
    result.map_err(|error| body::with_header_hint(error, &body, compression, encoding == OtlpEncoding::Json))
}

/// Parses the `Content-Encoding` header of an OTLP request.
pub(super) fn parse_otlp_content_encoding(headers: &HeaderMap) -> Result<ContentEncoding, Error> {
    let name = header_value(headers, &CONTENT_ENCODING);
    // A remote write request has the same content type and encoding, and may even decode as OTLP.
    if headers.contains_key("x-prometheus-remote-write-version") {
        return parse_content_encoding(name);
    }

    ContentEncoding::from_otlp_name(name).ok_or_else(|| {
        Error::Unsupported(format!(
            "unsupported content encoding {name:?}; use none, gzip, deflate, zstd or snappy"
        ))
    })
}

/// Parses a `Content-Encoding` header for the receivers that do not support Snappy.
pub(super) fn parse_content_encoding(name: &str) -> Result<ContentEncoding, Error> {
    // A client that uses Snappy is probably sending remote write.
    let hint = if name == "snappy" { ", or send remote write to /api/v1/write" } else { "" };
    ContentEncoding::from_name(name).ok_or_else(|| {
        Error::Unsupported(format!(
            "unsupported content encoding {name:?}; use none, gzip, deflate or zstd{hint}"
        ))
    })
}

/// Decompresses, decodes and writes a complete body. If decoding fails because of invalid UTF-8, repairs the
/// body and tries again.
pub(super) async fn write(
    metrics_guard: &RequestMetricsGuard<'_>,
    tenant: &Tenant,
    request: OtlpRequest,
    reservation: InFlightReservation,
) -> Result<WriteOutcome, Error> {
    let reason = match write_without_repair(metrics_guard, tenant, request.clone(), reservation).await {
        Err(Error::Invalid(reason)) => reason,
        result => return result,
    };

    let OtlpRequest { signal, encoding, .. } = request;
    let repaired = repair_utf8(metrics_guard.ingester, tenant, request).await?;
    let (body, reservation) = repaired.ok_or(Error::Invalid(reason))?;

    let request = OtlpRequest { signal, encoding, compression: ContentEncoding::None, body };
    let mut outcome = write_without_repair(metrics_guard, tenant, request, reservation).await?;
    outcome.rejected.add_reason("request contains invalid UTF-8, which was replaced with U+FFFD");
    Ok(outcome)
}

/// Replaces invalid UTF-8 in a rejected body. Returns the repaired body and its memory reservation, or `None`
/// if invalid UTF-8 did not cause the rejection.
pub(super) async fn repair_utf8(
    ingester: &Ingester,
    tenant: &Tenant,
    request: OtlpRequest,
) -> Result<Option<(Bytes, InFlightReservation)>, Error> {
    let OtlpRequest { signal, encoding, compression, body } = request;
    let mut reservation = ingester.in_flight.begin();
    let limit = ingester.config.max_body_bytes.as_usize();
    reservation.grow(body.len())?;

    let work = move || {
        let body = body::decompress(compression, body, limit, &mut reservation)?;
        // Each invalid byte can become a three-byte U+FFFD.
        reservation.grow(body.len().saturating_mul(3))?;
        let repaired = match encoding {
            OtlpEncoding::Json => repair_json_utf8(&body),
            OtlpEncoding::Protobuf => repair_protobuf_utf8(signal, &body),
        };
        Ok(repaired.map(|body| (Bytes::from(body), reservation)))
    };

    // Passing `usize::MAX` as the size runs this rare work on the blocking pool, so that it does not delay
    // other requests.
    ingester.run_cpu_work(tenant, usize::MAX, work).await
}

async fn write_without_repair(
    metrics_guard: &RequestMetricsGuard<'_>,
    tenant: &Tenant,
    request: OtlpRequest,
    reservation: InFlightReservation,
) -> Result<WriteOutcome, Error> {
    let OtlpRequest { signal, encoding, compression, body } = request;
    let limit = metrics_guard.ingester.config.max_body_bytes.as_usize();
    let estimated_bytes = compression.estimate_size(&body);

    let decode = move |reservation: &mut InFlightReservation, routing: RoutingContext<'_>| {
        let body = body::decompress(compression, body.clone(), limit, reservation)?;
        let size = body.len();
        let body =
            if encoding == OtlpEncoding::Json { Bytes::from(to_protobuf(signal, &body)?) } else { body };
        decode_protobuf(signal, &body, reservation, routing)?;
        Ok(size)
    };

    pipeline::write(metrics_guard, tenant, estimated_bytes, reservation, decode).await
}

/// Writes a protobuf request that the ingester converted from another protocol. The body size limit has been
/// applied to the original, which is usually smaller.
pub(super) async fn write_converted(
    metrics_guard: &RequestMetricsGuard<'_>,
    tenant: &Tenant,
    signal: OtlpSignal,
    body: Bytes,
) -> Result<WriteOutcome, Error> {
    let size = body.len();
    let mut reservation = metrics_guard.ingester.in_flight.begin();
    reservation.grow(size)?;
    let decode = move |reservation: &mut InFlightReservation, routing: RoutingContext<'_>| {
        // The messages of one agent have different resource attributes.
        routing.router.ignore_resource_origins();
        decode_protobuf(signal, &body, reservation, routing).map(|()| size)
    };
    pipeline::write(metrics_guard, tenant, size, reservation, decode).await
}

/// Decodes and routes a protobuf request, and reserves memory for the result.
pub(super) fn decode_protobuf(
    signal: OtlpSignal,
    body: &Bytes,
    reservation: &mut InFlightReservation,
    mut routing: RoutingContext<'_>,
) -> Result<(), Error> {
    let mut budget = DecodeBudget::new(routing.decoded_limit);
    match signal {
        OtlpSignal::Metrics => {
            // The batches are usually smaller than the body. Any excess is reserved after decoding.
            let expected = body.len();
            reservation.grow(expected)?;
            let reserve = &mut |bytes: usize| reservation.grow(bytes);
            let translation = routing.translation;
            routing.with_label_cache(|sink| translate(body, translation, &mut budget, reserve, sink))?;
            reservation.grow(routing.router.bytes().saturating_sub(expected))
        }
        OtlpSignal::Traces => {
            reservation.grow(body.len())?;
            let decoded = decode_traces(body, &mut budget)?;
            // Routing copies resources and scopes, which can use far more memory than the body.
            reservation.grow(budget.used().saturating_sub(body.len()))?;
            routing.router.add_decoded(decoded);
            Ok(())
        }
        OtlpSignal::Logs => {
            let decode = |out: &mut logs::RecordCollector<'_>| logs::otlp::decode(body, out);
            let identity = RecordIdentity::from_body(body);
            super::logs::route_records(identity, body.len(), reservation, routing, decode)
        }
    }
}
