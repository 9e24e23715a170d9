//! The receiver for the Prometheus text format, `POST /api/v1/import/prometheus`. It is intended for
//! experiments with curl.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use tricord_runtime::now_ms;

use super::otlp::parse_content_encoding;
use super::{RequestMetricsGuard, body, error_response, header_value, tenant_from_headers};
use crate::decode::DecodeBudget;
use crate::decode::text::{TextOptions, decode};
use crate::error::Error;
use crate::ingester::Ingester;
use crate::outcome::WriteOutcome;

/// Imports samples in the text exposition format.
///
/// The query parameter `timestamp`, in milliseconds, applies to samples without a timestamp.
/// `extra_label=name=value` adds a label to every series.
pub(super) async fn import(ingester: Arc<Ingester>, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(&ingester, "text");
    let result = ingest(&metrics_guard, request).await;
    metrics_guard.record_response(outcome_response(result))
}

/// Builds the response to an import, with the counts and reasons if anything was rejected.
pub(super) fn outcome_response(result: Result<WriteOutcome, Error>) -> Response {
    match result {
        Ok(outcome) if outcome.rejected.is_empty() => StatusCode::NO_CONTENT.into_response(),
        Ok(WriteOutcome { written, rejected }) => {
            let message = format!(
                "{} samples were written, {} rejected: {}\n",
                written.samples,
                rejected.samples,
                rejected.reasons.join("; ")
            );
            let status = if rejected.is_failure() { StatusCode::BAD_REQUEST } else { StatusCode::OK };
            (status, message).into_response()
        }
        Err(error) => error_response(&error, (error.http_status(), format!("{error}\n"))),
    }
}

async fn ingest(metrics_guard: &RequestMetricsGuard<'_>, request: Request) -> Result<WriteOutcome, Error> {
    let ingester = metrics_guard.ingester;
    let config = ingester.config();
    let (parts, body) = request.into_parts();
    let options = parse_options(&parts.uri, header_value(&parts.headers, &CONTENT_TYPE))?;
    let compression = parse_content_encoding(header_value(&parts.headers, &CONTENT_ENCODING))?;
    let tenant = tenant_from_headers(&parts.headers)?;

    let limit = config.max_body_bytes.as_usize();
    let decoded_limit = config.max_decoded_bytes.as_usize();
    let (body, mut reservation) = body::receive(ingester, body).await?;
    ingester.check_throttled(&tenant)?;
    let permit = ingester.admit(&tenant, compression.estimate_size(&body)).await?;

    // Text is much slower to parse than the same amount of protobuf.
    let cost = body.len().saturating_mul(32);
    let work = move || {
        let result = body::decompress(compression, body, limit, &mut reservation).and_then(|body| {
            let mut budget = DecodeBudget::new(decoded_limit);
            reservation.grow(body.len().saturating_mul(5))?;
            let decoded = decode(&body, &options, &mut budget)?;
            reservation.grow(budget.used().saturating_sub(body.len().saturating_mul(5)))?;
            Ok((decoded, body.len()))
        });
        (result, reservation)
    };

    let (result, _reservation) = ingester.run_cpu_work(&tenant, cost, work).await;
    let (decoded, size) = result?;
    metrics_guard.record_body_size(size);
    permit.finish(ingester.write(&tenant, decoded, metrics_guard.protocol).await)
}

pub(super) fn parse_options(uri: &http::Uri, content_type: &str) -> Result<TextOptions, Error> {
    let openmetrics = content_type.starts_with("application/openmetrics-text");
    let mut options = TextOptions { now_ms: now_ms(), openmetrics, extra_labels: Vec::new() };
    let pairs: Vec<(String, String)> = axum::extract::Query::try_from_uri(uri)
        .map(|axum::extract::Query(pairs)| pairs)
        .map_err(|error| Error::Invalid(format!("invalid query string: {error}")))?;

    for (name, value) in pairs {
        match name.as_str() {
            "timestamp" => {
                let invalid = |_| {
                    Error::Invalid(format!(
                        "invalid timestamp {value:?}; expected an integer number of milliseconds"
                    ))
                };
                options.now_ms = value.parse().map_err(invalid)?;
            }
            "extra_label" => match value.split_once('=') {
                Some((label, value)) if !label.is_empty() => {
                    options.extra_labels.push((label.to_owned(), value.to_owned()))
                }
                _ => {
                    return Err(Error::Invalid(format!(
                        "invalid extra_label {value:?}; expected name=value"
                    )));
                }
            },
            _ => {}
        }
    }
    Ok(options)
}
