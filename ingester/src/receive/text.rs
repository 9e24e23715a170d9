//! The receiver for the Prometheus text format, `POST /api/v1/import/prometheus`. It is intended for
//! experiments with curl.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use tricord_runtime::now_ms;

use super::otlp::otlp_packing;
use super::{Observed, body, failed, header, tenant};
use crate::decode::Allowance;
use crate::decode::text::{Options, decode};
use crate::error::Error;
use crate::ingester::Ingester;
use crate::outcome::Outcome;

/// Imports samples in the text exposition format.
///
/// The query parameter `timestamp`, in milliseconds, applies to samples without a timestamp.
/// `extra_label=name=value` adds a label to every series.
pub(super) async fn import(ingester: Arc<Ingester>, request: Request) -> Response {
    let observed = Observed::new(&ingester, "text");
    let response = match received(&observed, request).await {
        Ok(outcome) if outcome.rejected.is_empty() => StatusCode::NO_CONTENT.into_response(),
        Ok(Outcome { written, rejected }) => {
            let text = format!(
                "{} samples were written, {} refused: {}\n",
                written.samples,
                rejected.samples,
                rejected.reasons.join("; ")
            );
            let status = if rejected.fails() { StatusCode::BAD_REQUEST } else { StatusCode::OK };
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
    let options = options(&parts.uri, header(&parts.headers, &CONTENT_TYPE))?;
    let packing = otlp_packing(header(&parts.headers, &CONTENT_ENCODING))?;
    let tenant = tenant(&parts.headers)?;
    let mut held = ingester.in_flight.begin();
    let (limit, decoded_limit) = (config.max_body_bytes.as_usize(), config.max_decoded_bytes.as_usize());
    let body = body::read(body, limit, config.body_timeout.into(), &mut held).await?;
    ingester.check_held_back(&tenant)?;
    // Text is much slower to parse than the same amount of protobuf.
    let cost = body.len().saturating_mul(32);
    let work = move || {
        let result = body::unpack(packing, body, limit, &mut held).and_then(|body| {
            let mut allowance = Allowance::new(decoded_limit);
            held.grow(body.len().saturating_mul(5))?;
            let decoded = decode(&body, &options, &mut allowance)?;
            held.grow(allowance.used().saturating_sub(body.len().saturating_mul(5)))?;
            Ok((decoded, body.len()))
        });
        (result, held)
    };
    let (result, _held) = ingester.compute(&tenant, cost, work).await;
    let (decoded, size) = result?;
    observed.body(size);
    ingester.write(&tenant, decoded, observed.protocol).await
}

fn options(uri: &http::Uri, content_type: &str) -> Result<Options, Error> {
    let openmetrics = content_type.starts_with("application/openmetrics-text");
    let mut options = Options { now_ms: now_ms(), openmetrics, extra: Vec::new() };
    let pairs: Vec<(String, String)> = axum::extract::Query::try_from_uri(uri)
        .map(|axum::extract::Query(pairs)| pairs)
        .map_err(|error| Error::Invalid(format!("query string: {error}")))?;
    for (name, value) in pairs {
        match name.as_str() {
            "timestamp" => {
                let wrong = |_| Error::Invalid(format!("timestamp {value:?} is not in whole milliseconds"));
                options.now_ms = value.parse().map_err(wrong)?;
            }
            "extra_label" => match value.split_once('=') {
                Some((label, value)) if !label.is_empty() => {
                    options.extra.push((label.to_owned(), value.to_owned()))
                }
                _ => return Err(Error::Invalid(format!("extra_label {value:?}: use name=value"))),
            },
            _ => {}
        }
    }
    Ok(options)
}
