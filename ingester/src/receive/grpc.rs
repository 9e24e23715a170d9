//! The OTLP/gRPC receiver: the `Export` methods. Decoding and writing are shared with OTLP/HTTP.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::Response;
use axum::routing::post;
use bytes::{Buf, Bytes};
use futures::FutureExt;
use http::HeaderName;
use tonic::service::Routes;

use super::body::{self, ContentEncoding};
use super::grpc_framing::{self, FRAME_HEADER_BYTES};
use super::otlp::{self, OtlpRequest};
use super::status::{self, OtlpEncoding};
use super::{RequestMetricsGuard, header_value, otlp_profiles, tenant_from_headers, throttle_delay};
use crate::decode::otlp::OtlpSignal;
use crate::error::Error;
use crate::ingester::Ingester;
use crate::request_route::with_route;

/// The service of an `Export` call. Profiles have their own decoder and write path.
#[derive(Clone, Copy, Debug)]
enum ExportService {
    Signal(OtlpSignal),
    Profiles,
}

impl ExportService {
    fn as_str(self) -> &'static str {
        match self {
            Self::Signal(signal) => signal.as_str(),
            Self::Profiles => "profiles",
        }
    }
}

/// Returns the OTLP services as tonic routes, which can be served separately or with other services.
pub fn routes(ingester: Arc<Ingester>) -> Routes {
    let mut routes = Routes::default();
    let router = std::mem::take(routes.axum_router_mut());
    let handler = |service: ExportService| {
        let ingester = Arc::clone(&ingester);
        post(move |request: Request| {
            with_route(request, |request| {
                export(ingester, service, request).then(throttle_delay::apply_delay)
            })
        })
    };
    let service = |signal: OtlpSignal| handler(ExportService::Signal(signal));

    let router = router
        .route(
            "/opentelemetry.proto.collector.profiles.v1development.ProfilesService/Export",
            handler(ExportService::Profiles),
        )
        .route(
            "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
            service(OtlpSignal::Metrics),
        )
        .route("/opentelemetry.proto.collector.trace.v1.TraceService/Export", service(OtlpSignal::Traces))
        .route("/opentelemetry.proto.collector.logs.v1.LogsService/Export", service(OtlpSignal::Logs));

    *routes.axum_router_mut() = router;
    routes
}

async fn export(ingester: Arc<Ingester>, service: ExportService, request: Request) -> Response {
    if !tricord_http_server::is_grpc(request.headers()) {
        return tricord_http_server::grpc_only_response();
    }

    let metrics_guard = RequestMetricsGuard::new(&ingester, "otlp_grpc");
    let span = export_span(service, &request);

    let result =
        tracing::Instrument::instrument(ingest(&metrics_guard, service, request), span.clone()).await;
    match result {
        Ok(message) => {
            metrics_guard.record_code("0".to_owned());
            grpc_framing::success_response(&message)
        }
        Err(error) => {
            span.record("otel.status", "error");
            metrics_guard.record_code((error.grpc_code() as i32).to_string());
            let mut response = grpc_framing::error_response(&error);
            throttle_delay::delay_if_rate_limited(&mut response, &error);
            response
        }
    }
}

/// Returns the span of a call. Calls without a `traceparent` are sampled.
fn export_span(service: ExportService, request: &Request) -> tracing::Span {
    let traceparent = header_value(request.headers(), &HeaderName::from_static("traceparent"));
    if traceparent.is_empty() && !tricord_http_server::should_trace_write(service.as_str()) {
        return tracing::Span::none();
    }

    let tenant = request.headers().get(tricord_model::Tenant::HEADER).and_then(|name| name.to_str().ok());
    tracing::info_span!(
        target: "tricord::request",
        "otlp_grpc",
        otel.name = format!("Export {}", service.as_str()),
        otel.kind = "server",
        traceparent,
        tenant = tenant.unwrap_or(tricord_model::Tenant::DEFAULT),
        otel.status = tracing::field::Empty,
    )
}

/// Writes the request of a call, and returns the encoded response message.
async fn ingest(
    metrics_guard: &RequestMetricsGuard<'_>,
    service: ExportService,
    request: Request,
) -> Result<Vec<u8>, Error> {
    let ingester = metrics_guard.ingester;
    let config = ingester.config();
    let (parts, body) = request.into_parts();
    let compression = grpc_framing::parse_request_headers(&parts.headers)?;
    let tenant = tenant_from_headers(&parts.headers)?;

    let mut reservation = ingester.in_flight.begin();
    let limit = config.max_body_bytes.as_usize() + FRAME_HEADER_BYTES;
    let body = body::read(body, limit, config.body_timeout.into(), &mut reservation).await?;
    let (compression, message) = parse_frame(body, compression)?;

    match service {
        ExportService::Signal(signal) => {
            let request =
                OtlpRequest { signal, encoding: OtlpEncoding::Protobuf, compression, body: message };
            let outcome = otlp::write(metrics_guard, &tenant, request, reservation).await?;
            Ok(status::encode_export_response(signal, &outcome.rejected))
        }
        ExportService::Profiles => {
            let outcome =
                otlp_profiles::write(metrics_guard, &tenant, compression, message, reservation).await?;
            Ok(status::encode_partial_success(outcome.rejected.profiles, &outcome.rejected))
        }
    }
}

/// Parses the body of a unary call. Returns the message's compression and the message.
fn parse_frame(mut body: Bytes, declared: ContentEncoding) -> Result<(ContentEncoding, Bytes), Error> {
    let Some(header) = body.first_chunk() else {
        return Err(Error::Invalid("request body is shorter than a gRPC message header".to_owned()));
    };
    let (compression, length) = grpc_framing::parse_frame_header(*header, declared)?;
    body.advance(FRAME_HEADER_BYTES);
    if body.len() != length {
        return Err(Error::Invalid(format!(
            "gRPC message declares {length} bytes, but {} were received",
            body.len()
        )));
    }
    Ok((compression, body))
}
