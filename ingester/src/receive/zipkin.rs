//! The Zipkin receiver, `POST /api/v2/spans`, which accepts JSON and protobuf.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use tricord_runtime::now_ms;

use super::arrived::{self, Routing};
use super::body::{self, Packing};
use super::otlp::otlp_packing;
use super::{Observed, failed, header, tenant};
use crate::decode::Allowance;
use crate::decode::zipkin::{decode_json, decode_protobuf};
use crate::error::Error;
use crate::in_flight::Held;
use crate::ingester::Ingester;
use crate::outcome::Outcome;

/// Writes a list of spans. The response body reports rejected spans, but the status is an error only if no
/// span was written.
pub(super) async fn spans(ingester: Arc<Ingester>, request: Request) -> Response {
    let observed = Observed::new(&ingester, "zipkin");
    let response = match received(&observed, request).await {
        Ok(Outcome { rejected, .. }) if rejected.is_empty() => StatusCode::ACCEPTED.into_response(),
        Ok(Outcome { written, rejected }) => {
            let reasons = rejected.reasons.join("; ");
            let text =
                format!("{} spans were written, {} refused: {reasons}\n", written.spans, rejected.spans);
            let status = if written.spans > 0 { StatusCode::ACCEPTED } else { StatusCode::BAD_REQUEST };
            (status, text).into_response()
        }
        Err(error) => failed(&error, (error.http_status(), format!("{error}\n"))),
    };
    observed.response(response)
}

async fn received(observed: &Observed<'_>, request: Request) -> Result<Outcome, Error> {
    let ingester = observed.ingester;
    let config = ingester.config();
    let (parts, body) = request.into_parts();
    let content_type = header(&parts.headers, &CONTENT_TYPE).to_ascii_lowercase();
    if content_type.contains("thrift") {
        return Err(Error::Unsupported(format!(
            "content type {content_type:?}: send version 2 of Zipkin's format, as JSON or protobuf"
        )));
    }
    // A missing or unknown content type means JSON.
    let is_protobuf = content_type.contains("protobuf");
    let packing = otlp_packing(header(&parts.headers, &CONTENT_ENCODING))?;
    let tenant = tenant(&parts.headers)?;
    let mut held = ingester.in_flight.begin();
    let (limit, decoded_limit) = (config.max_body_bytes.as_usize(), config.max_decoded_bytes.as_usize());
    let body = body::read(body, limit, config.body_timeout.into(), &mut held).await?;
    let cost = body.len().saturating_mul(if packing == Packing::None { 1 } else { 8 });
    let arrival_ns = now_ms().unsigned_abs().saturating_mul(1_000_000);
    let decode = move |held: &mut Held, routing: Routing<'_>| {
        let body = body::unpack(packing, body.clone(), limit, held)?;
        let mut allowance = Allowance::new(decoded_limit);
        let decoded = match is_protobuf {
            true => decode_protobuf(&body, arrival_ns, &mut allowance)?,
            false => decode_json(&String::from_utf8_lossy(&body), arrival_ns, &mut allowance)?,
        };
        // Reserve memory for both the decoded spans and their encoded batches.
        held.grow(allowance.used().saturating_mul(2))?;
        routing.router.take(decoded);
        Ok(body.len())
    };
    arrived::write(observed, &tenant, cost, held, decode).await
}
