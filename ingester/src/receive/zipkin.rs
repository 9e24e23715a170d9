//! The Zipkin receiver, `POST /api/v2/spans`, which accepts JSON and protobuf.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use tricord_runtime::now_ms;

use super::otlp::parse_content_encoding;
use super::pipeline::{self, RoutingContext};
use super::{RequestMetricsGuard, body, error_response, header_value, tenant_from_headers};
use crate::decode::DecodeBudget;
use crate::decode::zipkin::{decode_json, decode_protobuf};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::outcome::WriteOutcome;

/// Writes a list of spans.
pub(super) async fn post_spans(ingester: Arc<Ingester>, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(&ingester, "zipkin");
    let result = ingest(&metrics_guard, request).await;
    metrics_guard.record_response(span_write_response(result))
}

/// Returns the response for a Zipkin or Jaeger client. Its body reports rejected spans, but its status is an
/// error only if no span was written.
pub(super) fn span_write_response(result: Result<WriteOutcome, Error>) -> Response {
    match result {
        Ok(WriteOutcome { rejected, .. }) if rejected.is_empty() => StatusCode::ACCEPTED.into_response(),
        Ok(WriteOutcome { written, rejected }) => {
            let reasons = rejected.reasons.join("; ");
            let message =
                format!("{} spans were written, {} rejected: {reasons}\n", written.spans, rejected.spans);
            let status = if written.spans > 0 { StatusCode::ACCEPTED } else { StatusCode::BAD_REQUEST };
            (status, message).into_response()
        }
        Err(error) => error_response(&error, (error.http_status(), format!("{error}\n"))),
    }
}

async fn ingest(metrics_guard: &RequestMetricsGuard<'_>, request: Request) -> Result<WriteOutcome, Error> {
    let ingester = metrics_guard.ingester;
    let (parts, body) = request.into_parts();
    let content_type = header_value(&parts.headers, &CONTENT_TYPE).to_ascii_lowercase();
    if content_type.contains("thrift") {
        return Err(Error::Unsupported(format!(
            "unsupported content type {content_type:?}; use the Zipkin v2 format as JSON or protobuf"
        )));
    }

    // A missing or unknown content type means JSON.
    let is_protobuf = content_type.contains("protobuf");
    let compression = parse_content_encoding(header_value(&parts.headers, &CONTENT_ENCODING))?;
    let tenant = tenant_from_headers(&parts.headers)?;

    let limit = ingester.config.max_body_bytes.as_usize();
    let (body, reservation) = body::receive(ingester, body).await?;

    let cost = compression.estimate_size(&body);
    let arrival_ns = now_ms().unsigned_abs().saturating_mul(1_000_000);
    let decode = move |reservation: &mut InFlightReservation, routing: RoutingContext<'_>| {
        let body = body::decompress(compression, body.clone(), limit, reservation)?;
        let mut budget = DecodeBudget::new(routing.decoded_limit);
        let decoded = if is_protobuf {
            decode_protobuf(&body, arrival_ns, &mut budget)?
        } else {
            decode_json(&String::from_utf8_lossy(&body), arrival_ns, &mut budget)?
        };

        // Reserve memory for both the decoded spans and their encoded batches.
        reservation.grow(budget.used().saturating_mul(2))?;
        routing.router.add_decoded(decoded);
        Ok(body.len())
    };

    pipeline::write(metrics_guard, &tenant, cost, reservation, decode).await
}
