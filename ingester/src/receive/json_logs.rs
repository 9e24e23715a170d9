//! The receiver for logs as newline-delimited JSON, and the write path that it shares with the Elasticsearch
//! routes.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use http::HeaderMap;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};

use super::otlp::parse_content_encoding;
use super::pipeline::{self, RoutingContext};
use super::{RequestMetricsGuard, body, header_value, logs, tenant_from_headers};
use crate::decode::logs::bulk::FieldMapping;
use crate::decode::logs::{RecordCollector, json_documents};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::outcome::WriteOutcome;
use crate::route::RecordIdentity;

pub(super) async fn insert_lines(ingester: Arc<Ingester>, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(&ingester, "json_logs");

    // MessagePack is the default format of Fluent Bit's HTTP output.
    let is_msgpack = header_value(request.headers(), &CONTENT_TYPE).contains("msgpack");
    let result = if is_msgpack {
        Err(Error::Unsupported(
            "MessagePack is not supported; in Fluent Bit, set format to json_lines".to_owned(),
        ))
    } else {
        let mapping = FieldMapping::with_date_field();
        write(&metrics_guard, request, mapping, None, json_documents::decode_lines).await
    };

    metrics_guard.record_response(logs::outcome_response(&result))
}

/// Reads the body, and writes the records that `decode` finds in it. `mapping` has the route's defaults.
/// `document_id` is the ID that the client chose for a single document.
pub(super) async fn write<D>(
    metrics_guard: &RequestMetricsGuard<'_>,
    request: Request,
    mut mapping: FieldMapping,
    document_id: Option<String>,
    decode: D,
) -> Result<WriteOutcome, Error>
where
    D: Fn(&str, &FieldMapping, &mut RecordCollector<'_>) -> Result<(), Error> + Send + Sync + 'static,
{
    let ingester = metrics_guard.ingester;
    let (parts, body) = request.into_parts();
    configure_mapping(&mut mapping, &parts.uri, &parts.headers);
    let compression = parse_content_encoding(header_value(&parts.headers, &CONTENT_ENCODING))?;
    let tenant = tenant_from_headers(&parts.headers)?;

    let limit = ingester.config.max_body_bytes.as_usize();
    let (body, reservation) = body::receive(ingester, body).await?;
    let estimated_bytes = compression.estimate_size(&body);

    let route = move |reservation: &mut InFlightReservation, routing: RoutingContext<'_>| {
        let body = body::decompress(compression, body.clone(), limit, reservation)?;
        let size = body.len();
        let text = String::from_utf8_lossy(&body);
        let identity = match &document_id {
            Some(id) => RecordIdentity::from_document(id, &body),
            None => RecordIdentity::from_body(&body),
        };

        logs::route_records(identity, size, reservation, routing, |out| decode(&text, &mapping, out))?;
        Ok(size)
    };

    pipeline::write(metrics_guard, &tenant, estimated_bytes, reservation, route).await
}

/// Applies the VictoriaLogs-compatible headers and query parameters to `mapping`. Parameters take precedence.
fn configure_mapping(mapping: &mut FieldMapping, uri: &http::Uri, headers: &HeaderMap) {
    for (header, parameter) in [
        ("vl-msg-field", "_msg_field"),
        ("vl-time-field", "_time_field"),
        ("vl-stream-fields", "_stream_fields"),
        ("vl-ignore-fields", "ignore_fields"),
    ] {
        if let Some(value) = headers.get(header).and_then(|value| value.to_str().ok()) {
            mapping.set_parameter(parameter, value);
        }
    }

    if let Ok(axum::extract::Query(pairs)) = axum::extract::Query::<Vec<(String, String)>>::try_from_uri(uri)
    {
        for (parameter, value) in pairs {
            // Unknown parameters, such as `filter_path`, are ignored.
            mapping.set_parameter(&parameter, &value);
        }
    }
}
