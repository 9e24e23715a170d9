//! The receiver for Prometheus remote write 1.0 and 2.0.

use std::sync::Arc;

use axum::Json;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, StatusCode};
use tricord_runtime::now_ms;

use super::body;
use super::import_target::ImportTarget;
use super::pipeline::{self, RoutingContext};
use super::{RequestMetricsGuard, error_response, header_value, tenant_from_headers};
use crate::decode::{DecodeBudget, SeriesSink, remote_write, remote_write_v2};
use crate::error::Error;
use crate::ha::{HaFilter, HaRequest};
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::outcome::{WriteOutcome, WrittenCounts};

/// The protocol version, which determines the protobuf message in the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RemoteWriteVersion {
    /// `prometheus.WriteRequest`.
    V1,
    /// `io.prometheus.write.v2.Request`.
    V2,
}

impl RemoteWriteVersion {
    /// Returns the version that a content type specifies. The default is 1.0 if the content type or its
    /// `proto` parameter is missing.
    pub(super) fn from_content_type(content_type: &str) -> Option<Self> {
        let mut parts = content_type.split(';').map(str::trim);
        let media_type = parts.next().unwrap_or_default();
        if !media_type.is_empty() && !media_type.eq_ignore_ascii_case("application/x-protobuf") {
            return None;
        }
        let proto = parts.find_map(|part| {
            let (name, value) = part.split_once('=')?;
            name.trim().eq_ignore_ascii_case("proto").then(|| value.trim().trim_matches('"'))
        });
        match proto {
            None | Some("prometheus.WriteRequest") => Some(Self::V1),
            Some("io.prometheus.write.v2.Request") => Some(Self::V2),
            Some(_) => None,
        }
    }

    fn decode(self, body: &[u8], budget: &mut DecodeBudget, sink: &mut dyn SeriesSink) -> Result<(), Error> {
        match self {
            Self::V1 => remote_write::decode(body, budget, sink),
            Self::V2 => remote_write_v2::decode(body, budget, sink),
        }
    }
}

/// Handles `POST /api/v1/write`.
pub(super) async fn write(ingester: Arc<Ingester>, request: Request) -> Response {
    let version = RemoteWriteVersion::from_content_type(header_value(request.headers(), &CONTENT_TYPE));
    let protocol = if version == Some(RemoteWriteVersion::V2) { "remote_write_v2" } else { "remote_write" };
    let metrics_guard = RequestMetricsGuard::new(&ingester, protocol);
    let describes_target =
        request.uri().query().is_some_and(|query| query.starts_with(ImportTarget::PARAMETER));
    let result = ingest(&metrics_guard, version, request).await;
    if describes_target && result.as_ref().is_ok_and(|outcome| !outcome.rejected.is_failure()) {
        return metrics_guard.record_response(Json(ImportTarget::new(&ingester)).into_response());
    }
    if let Err(error @ Error::StandbyAhead(_)) = &result {
        // This is normal for an HA pair, so alerts on status 503 must not see it.
        metrics_guard.record_code(error.reason().to_owned());
        return outcome_response(version, result);
    }
    metrics_guard.record_response(outcome_response(version, result))
}

async fn ingest(
    metrics_guard: &RequestMetricsGuard<'_>,
    version: Option<RemoteWriteVersion>,
    request: Request,
) -> Result<WriteOutcome, Error> {
    let ingester = metrics_guard.ingester;
    let config = ingester.config();
    let (parts, body) = request.into_parts();
    let version = version.ok_or_else(|| {
        let value = header_value(&parts.headers, &CONTENT_TYPE);
        let hint = "use application/x-protobuf (with proto=io.prometheus.write.v2.Request for 2.0)";
        Error::Unsupported(format!(
            "unsupported content type {value:?}; {hint}, or send OTLP to /v1/metrics and the text \
             format to /api/v1/import/prometheus"
        ))
    })?;
    require_snappy(&parts.headers)?;
    let tenant = tenant_from_headers(&parts.headers)?;

    let mut reservation = ingester.in_flight.begin();
    let limit = config.max_remote_write_bytes.as_usize();
    let body = body::read(body, limit, config.body_timeout.into(), &mut reservation).await?;

    // Snappy compresses most requests by a factor of about 4.
    let estimated_bytes = body.len().saturating_mul(4);
    let ha = ingester.ha.clone().map(|tracker| Arc::new(HaRequest::new(tracker, tenant.clone(), now_ms())));
    let ha_for_decode = ha.clone();

    let decode = move |reservation: &mut InFlightReservation, mut routing: RoutingContext<'_>| {
        body::with_snappy_decoded(&body, limit, reservation, |body, reservation| {
            let mut budget = DecodeBudget::new(routing.decoded_limit);
            // The batches are usually smaller than the body. Any excess is reserved after decoding.
            reservation.grow(body.len())?;
            routing.with_label_cache(|sink| match ha_for_decode.as_deref() {
                Some(ha) => version.decode(body, &mut budget, &mut HaFilter::new(ha, sink)),
                None => version.decode(body, &mut budget, sink),
            })?;
            reservation.grow(routing.router.bytes().saturating_sub(body.len()))?;
            Ok(body.len())
        })
    };

    pipeline::write_deduplicated(metrics_guard, &tenant, estimated_bytes, reservation, ha.as_deref(), decode)
        .await
}

/// Checks that the content encoding is Snappy, the only one that remote write supports. A missing header also
/// means Snappy.
fn require_snappy(headers: &HeaderMap) -> Result<(), Error> {
    match header_value(headers, &CONTENT_ENCODING) {
        "" => Ok(()),
        value if value.eq_ignore_ascii_case("snappy") => Ok(()),
        value => Err(Error::Unsupported(format!(
            "unsupported content encoding {value:?}; use snappy, or send OTLP to /v1/metrics"
        ))),
    }
}

fn outcome_response(version: Option<RemoteWriteVersion>, result: Result<WriteOutcome, Error>) -> Response {
    let (mut response, written) = match &result {
        Ok(WriteOutcome { written, rejected }) if !rejected.is_failure() => {
            (StatusCode::NO_CONTENT.into_response(), *written)
        }
        Ok(WriteOutcome { written, rejected }) => {
            // The valid data has been written. On a 400, the client drops the request and logs the reasons.
            let message = format!(
                "{} samples and {} exemplars were rejected: {}\n",
                rejected.samples,
                rejected.exemplars,
                rejected.reasons.join("; ")
            );
            ((StatusCode::BAD_REQUEST, message).into_response(), *written)
        }
        Err(error) => {
            let written = match error {
                Error::Unavailable { written, .. } => **written,
                _ => WrittenCounts::default(),
            };
            (error_response(error, (error.http_status(), format!("{error}\n"))), written)
        }
    };

    if version == Some(RemoteWriteVersion::V2) {
        for (name, count) in [
            ("x-prometheus-remote-write-samples-written", written.samples),
            ("x-prometheus-remote-write-histograms-written", written.histograms),
            ("x-prometheus-remote-write-exemplars-written", written.exemplars),
        ] {
            response.headers_mut().insert(name, count.into());
        }
    }
    response
}
