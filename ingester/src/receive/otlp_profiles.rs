//! The OTLP/HTTP receiver for profiles, and the write path that it shares with OTLP/gRPC.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::StatusCode;
use http::header::CONTENT_TYPE;
use tricord_model::Tenant;
use tricord_runtime::now_ms;

use super::body::{self, ContentEncoding};
use super::otlp::parse_otlp_content_encoding;
use super::status::{self, OtlpEncoding};
use super::{RequestMetricsGuard, header_value, pyroscope, tenant_from_headers};
use crate::decode::profiles::{ProfileSink, otlp};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::outcome::WriteOutcome;

/// Handles `POST /v1development/profiles`.
pub(super) async fn export(ingester: Arc<Ingester>, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(&ingester, "otlp_http");
    let content_type = header_value(request.headers(), &CONTENT_TYPE).to_owned();
    let response = if OtlpEncoding::from_content_type(&content_type) == Some(OtlpEncoding::Protobuf) {
        match ingest(&metrics_guard, request).await {
            Ok(WriteOutcome { rejected, .. }) => {
                let message = status::encode_partial_success(rejected.profiles, &rejected);
                OtlpEncoding::Protobuf.response(StatusCode::OK, message)
            }
            Err(error) => status::error_response(&error, OtlpEncoding::Protobuf),
        }
    } else {
        let message =
            format!("unsupported content type {content_type:?} for profiles; use application/x-protobuf");
        status::error_response(&Error::Unsupported(message), OtlpEncoding::Json)
    };
    metrics_guard.record_response(response)
}

async fn ingest(metrics_guard: &RequestMetricsGuard<'_>, request: Request) -> Result<WriteOutcome, Error> {
    let ingester = metrics_guard.ingester;
    let (parts, body) = request.into_parts();
    let compression = parse_otlp_content_encoding(&parts.headers)?;
    let tenant = tenant_from_headers(&parts.headers)?;
    let (body, reservation) = body::receive(ingester, body).await?;
    let result = write(metrics_guard, &tenant, compression, body.clone(), reservation).await;
    // JSON is not supported, so the hint must not recommend it.
    result.map_err(|error| body::with_header_hint(error, &body, compression, true))
}

/// Decompresses, decodes and writes a complete body.
pub(super) async fn write(
    metrics_guard: &RequestMetricsGuard<'_>,
    tenant: &Tenant,
    compression: ContentEncoding,
    body: Bytes,
    reservation: InFlightReservation,
) -> Result<WriteOutcome, Error> {
    let config = metrics_guard.ingester.config();
    let limits = config.profile_limits();
    let arrival_ms = now_ms();
    let limit = limits.max_bytes.min(config.max_body_bytes.as_usize());
    let estimated_bytes = compression.estimate_size(&body);

    let decode =
        move |reservation: &mut InFlightReservation, sink: &mut dyn ProfileSink| -> Result<usize, Error> {
            let body = body::decompress(compression, body.clone(), limit, reservation)?;
            // For the index of the dictionary.
            reservation.grow(body.len())?;
            otlp::decode(&body, arrival_ms, limits, sink)?;
            Ok(body.len())
        };

    pyroscope::write_profiles(metrics_guard, tenant, estimated_bytes, reservation, decode).await
}
