//! The Loki push receiver, `POST /loki/api/v1/push`, used by Alloy, Promtail, Fluent Bit and Vector.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};

use super::arrived::{self, Routing};
use super::body::{self, Packing};
use super::{Observed, header, logs, tenant};
use crate::decode::logs::push::{decode_json, decode_protobuf};
use crate::error::Error;
use crate::in_flight::Held;
use crate::ingester::Ingester;
use crate::outcome::Outcome;
use crate::route::RecordIdentity;

pub(super) async fn push(ingester: Arc<Ingester>, request: Request) -> Response {
    let observed = Observed::new(&ingester, "loki");
    let result = received(&observed, request).await;
    observed.response(logs::answer(&result))
}

async fn received(observed: &Observed<'_>, request: Request) -> Result<Outcome, Error> {
    let ingester = observed.ingester;
    let config = ingester.config();
    let (parts, body) = request.into_parts();
    // The default format is protobuf.
    let is_json = header(&parts.headers, &CONTENT_TYPE).to_ascii_lowercase().starts_with("application/json");
    let packing = packing(header(&parts.headers, &CONTENT_ENCODING), is_json)?;
    let tenant = tenant(&parts.headers)?;
    let mut held = ingester.in_flight.begin();
    let (limit, decoded_limit) = (config.max_body_bytes.as_usize(), config.max_decoded_bytes.as_usize());
    let body = body::read(body, limit, config.body_timeout.into(), &mut held).await?;
    let cost = body.len().saturating_mul(if is_json && packing == Packing::None { 1 } else { 8 });
    let raw_body = body.clone();
    let decode = move |held: &mut Held, routing: Routing<'_>| {
        if !is_json {
            return body::unsnapped(&body, limit, held, |body, held| {
                let size = body.len();
                let streams =
                    logs::record(RecordIdentity::Content, size, decoded_limit, held, routing, |out| {
                        decode_protobuf(body, out)
                    })?;
                some(streams, size)
            });
        }
        let body = body::unpack(packing, body.clone(), limit, held)?;
        let (size, text) = (body.len(), String::from_utf8_lossy(&body));
        let streams = logs::record(RecordIdentity::Content, size, decoded_limit, held, routing, |out| {
            decode_json(&text, out)
        })?;
        some(streams, size)
    };
    let result = arrived::write(observed, &tenant, cost, held, decode).await;
    result.map_err(|error| body::with_header_hint(error, &raw_body, packing, is_json))
}

/// Returns `size`, or an error if the request has no streams.
fn some(streams: usize, size: usize) -> Result<usize, Error> {
    if streams > 0 { Ok(size) } else { Err(Error::Nothing("request has no stream".to_owned())) }
}

/// Parses the `Content-Encoding` header. A protobuf body is always a Snappy block, with or without the
/// header.
fn packing(name: &str, is_json: bool) -> Result<Packing, Error> {
    match Packing::from_name(name) {
        Some(packing) if is_json || packing == Packing::None => Ok(packing),
        None if !is_json && name.eq_ignore_ascii_case("snappy") => Ok(Packing::None),
        _ if is_json => Err(Error::Unsupported(format!(
            "encoding {name:?}: use none, gzip, deflate or zstd for application/json"
        ))),
        _ => Err(Error::Unsupported(format!(
            "encoding {name:?}: use snappy for application/x-protobuf, or set Content-Type: application/json for JSON"
        ))),
    }
}
