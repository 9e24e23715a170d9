//! The OTLP/HTTP receiver, and the write path that it shares with OTLP/gRPC.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use tricord_model::Tenant;

use super::arrived::{self, Routing};
use super::body::{self, Packing};
use super::status::{self, Encoding};
use super::{Observed, header, tenant};
use crate::decode::Allowance;
use crate::decode::logs;
use crate::decode::otlp::{Signal, decode_traces, json_with_valid_text, to_protobuf, with_valid_text};
use crate::error::Error;
use crate::in_flight::Held;
use crate::ingester::Ingester;
use crate::outcome::Outcome;
use crate::route::RecordIdentity;
use crate::translate::{Translation, translate};

/// Handles `POST /v1/{metrics,traces,logs}`.
pub(super) async fn export(ingester: Arc<Ingester>, signal: Signal, request: Request) -> Response {
    let observed = Observed::new(&ingester, "otlp_http");
    let encoding = Encoding::from_content_type(header(request.headers(), &CONTENT_TYPE));
    // A request with an unsupported content type was probably sent by hand, so respond in JSON.
    let answer_in = encoding.unwrap_or(Encoding::Json);
    let response = match received(&observed, signal, encoding, request).await {
        Ok(outcome) => status::accepted(signal, &outcome.rejected, answer_in),
        Err(error) => status::failed(&error, answer_in),
    };
    observed.response(response)
}

async fn received(
    observed: &Observed<'_>,
    signal: Signal,
    encoding: Option<Encoding>,
    request: Request,
) -> Result<Outcome, Error> {
    let ingester = observed.ingester;
    let (parts, body) = request.into_parts();
    let encoding = encoding.ok_or_else(|| {
        let given = header(&parts.headers, &CONTENT_TYPE);
        Error::Unsupported(format!("content type {given:?}: use application/x-protobuf or application/json"))
    })?;
    let packing = otlp_packing(header(&parts.headers, &CONTENT_ENCODING))?;
    let tenant = tenant(&parts.headers)?;
    let mut held = ingester.in_flight.begin();
    let config = &ingester.config;
    let limit = config.max_body_bytes.as_usize();
    let body = body::read(body, limit, config.body_timeout.into(), &mut held).await?;
    let result = write(observed, &tenant, signal, encoding, packing, body.clone(), held).await;
    result.map_err(|error| body::with_header_hint(error, &body, packing, encoding == Encoding::Json))
}

/// Parses a `Content-Encoding` header for the receivers that do not support Snappy.
pub(super) fn otlp_packing(name: &str) -> Result<Packing, Error> {
    // A client that uses Snappy is probably sending remote write.
    let meant = if name == "snappy" { "; remote write goes to /api/v1/write" } else { "" };
    Packing::from_name(name).ok_or_else(|| {
        Error::Unsupported(format!("encoding {name:?}: use none, gzip, deflate or zstd{meant}"))
    })
}

/// Decompresses, decodes and writes a complete body. If decoding fails because of invalid UTF-8, repairs the
/// body and tries again.
pub(super) async fn write(
    observed: &Observed<'_>,
    tenant: &Tenant,
    signal: Signal,
    encoding: Encoding,
    packing: Packing,
    body: Bytes,
    held: Held,
) -> Result<Outcome, Error> {
    let sent = body.clone();
    let reason = match write_as_sent(observed, tenant, signal, encoding, packing, sent, held).await {
        Err(Error::Invalid(reason)) => reason,
        result => return result,
    };
    if let Some((body, held)) = repaired(observed.ingester, tenant, signal, encoding, packing, body).await? {
        let outcome = write_as_sent(observed, tenant, signal, encoding, Packing::None, body, held).await;
        return outcome.map(|mut outcome| {
            outcome.rejected.reason("text that is not UTF-8 is stored with U+FFFD for what is wrong in it");
            outcome
        });
    }
    Err(Error::Invalid(reason))
}

/// Replaces invalid UTF-8 in a rejected body. Returns the repaired body and its memory reservation, or `None`
/// if invalid UTF-8 did not cause the rejection.
async fn repaired(
    ingester: &Ingester,
    tenant: &Tenant,
    signal: Signal,
    encoding: Encoding,
    packing: Packing,
    body: Bytes,
) -> Result<Option<(Bytes, Held)>, Error> {
    let (mut held, limit) = (ingester.in_flight.begin(), ingester.config.max_body_bytes.as_usize());
    held.grow(body.len())?;
    let work = move || {
        let body = body::unpack(packing, body, limit, &mut held)?;
        // Each invalid byte can become a three-byte U+FFFD.
        held.grow(body.len().saturating_mul(3))?;
        let valid = match encoding {
            Encoding::Json => json_with_valid_text(&body),
            Encoding::Protobuf => with_valid_text(signal, &body),
        };
        Ok(valid.map(|body| (Bytes::from(body), held)))
    };
    // The maximum cost moves this rare work to the blocking pool, so that it does not delay other requests.
    ingester.compute(tenant, usize::MAX, work).await
}

async fn write_as_sent(
    observed: &Observed<'_>,
    tenant: &Tenant,
    signal: Signal,
    encoding: Encoding,
    packing: Packing,
    body: Bytes,
    held: Held,
) -> Result<Outcome, Error> {
    let ingester = observed.ingester;
    let config = ingester.config();
    let (limit, decoded_limit) = (config.max_body_bytes.as_usize(), config.max_decoded_bytes.as_usize());
    let translation = config.otlp.clone();
    let size = body.len();
    // Estimate the decompressed size. The compression ratio is typically about 10.
    let cost = if packing == Packing::None { size } else { size.saturating_mul(8) };
    let decode = move |held: &mut Held, routing: Routing<'_>| {
        let body = body::unpack(packing, body.clone(), limit, held)?;
        let size = body.len();
        let body = if encoding == Encoding::Json { Bytes::from(to_protobuf(signal, &body)?) } else { body };
        decode(signal, &body, &translation, decoded_limit, held, routing)?;
        Ok(size)
    };
    arrived::write(observed, tenant, cost, held, decode).await
}

/// Decodes and routes a protobuf request, and reserves memory for the result.
fn decode(
    signal: Signal,
    body: &Bytes,
    translation: &Translation,
    decoded_limit: usize,
    held: &mut Held,
    mut routing: Routing<'_>,
) -> Result<(), Error> {
    let mut allowance = Allowance::new(decoded_limit);
    match signal {
        Signal::Metrics => {
            // The batches are usually smaller than the body. Any excess is reserved after decoding.
            let expected = body.len();
            held.grow(expected)?;
            let reserve = &mut |bytes: usize| held.grow(bytes);
            routing.recalling(|sink| translate(body, translation, &mut allowance, reserve, sink))?;
            held.grow(routing.router.bytes().saturating_sub(expected))
        }
        Signal::Traces => {
            held.grow(body.len())?;
            let decoded = decode_traces(body, &mut allowance)?;
            // Routing copies resources and scopes, which can use far more memory than the body.
            held.grow(allowance.used().saturating_sub(body.len()))?;
            routing.router.take(decoded);
            Ok(())
        }
        Signal::Logs => {
            let decode = |out: &mut logs::Recorder<'_>| logs::otlp::decode(body, out);
            super::logs::record(
                RecordIdentity::from_body(body),
                body.len(),
                decoded_limit,
                held,
                routing,
                decode,
            )
        }
    }
}
