//! Responses for unknown paths. A write to such a path always fails, with an error that lists the supported
//! paths.

use axum::extract::Request;
use axum::response::Response;
use http::StatusCode;
use http::header::CONTENT_TYPE;

use super::header_value;
use super::status::{self, OtlpEncoding};

/// The gRPC status code for "not found", which OTLP/HTTP error bodies also use.
const GRPC_NOT_FOUND: i32 = 5;

/// Returns whether a path looks like an ingestion endpoint of Tricord or another product.
#[must_use]
pub fn is_write_path(path: &str) -> bool {
    let last = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    // Mimir and Loki use `push`, Thanos uses `receive`, and VictoriaMetrics uses `import`.
    matches!(last, "write" | "push" | "receive" | "traces" | "spans" | "logs" | "Export" | "upload" | "_bulk")
        || matches!(last, "ingest" | "Push" | "jsonline")
        || last == "metrics" && path.contains("/v1/")
        || path.split('/').any(|segment| matches!(segment, "_doc" | "_create"))
        || path.contains("/import")
        || path.starts_with("/elasticsearch")
        || path.contains("/otlp")
        || path.contains("/v1development/")
}

/// Responds to a request for an unknown path. gRPC clients get an error that names the OTLP gRPC port.
pub async fn not_found(request: Request) -> Response {
    let path = request.uri().path();
    if tricord_http_server::is_grpc(request.headers()) {
        return tricord_http_server::grpc_unimplemented_response(
            "this port does not serve this gRPC method; send OTLP over gRPC to --otlp-grpc-listen (port \
             4317 by default)",
        );
    }

    let message = format!(
        "unknown path {path}; send OTLP to /v1/metrics, /v1/traces and /v1/logs, Prometheus remote \
         write to /api/v1/write, the Prometheus text format to /api/v1/import/prometheus, \
         VictoriaMetrics JSON lines to /api/v1/import, Zipkin spans to /api/v2/spans, and other logs to \
         /loki/api/v1/push, /elasticsearch, /insert/jsonline or /journald/upload; send profiles to \
         /ingest or /push.v1.PusherService/Push"
    );

    let encoding = OtlpEncoding::from_content_type(header_value(request.headers(), &CONTENT_TYPE));
    status::status_response(
        StatusCode::NOT_FOUND,
        GRPC_NOT_FOUND,
        &message,
        encoding.unwrap_or(OtlpEncoding::Json),
    )
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use axum::body::{Body, to_bytes};
    use tower::ServiceExt;

    use super::*;
    use crate::testing::setup;
    use crate::{Config, grpc_routes, router};

    async fn send(
        router: axum::Router,
        request: http::request::Builder,
    ) -> (StatusCode, http::HeaderMap, String) {
        let response = router.oneshot(request.body(Body::from("{}")).unwrap()).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = to_bytes(body, 1 << 20).await.unwrap();
        (parts.status, parts.headers, String::from_utf8_lossy(&body).into_owned())
    }

    #[tokio::test]
    async fn not_found_response_lists_supported_paths() {
        let routes = router(setup(Config::default()).ingester).fallback(not_found);
        for path in ["/", "/v1/traces/v1/traces", "/api/v1/receive", "/v1/trace"] {
            for content_type in ["application/json", "application/x-protobuf", "text/plain"] {
                let request = Request::post(path).header("content-type", content_type);
                let (status, _, text) = send(routes.clone(), request).await;
                assert_eq!(status, StatusCode::NOT_FOUND);
                assert!(text.contains(&format!("unknown path {path};")), "{text}");
                assert!(text.contains("/v1/metrics, /v1/traces and /v1/logs"), "{text}");
            }
        }
        let (status, headers, _) = send(routes, Request::get("/v1/traces")).await;
        assert_eq!((status, &headers["allow"]), (StatusCode::METHOD_NOT_ALLOWED, &"POST".parse().unwrap()));
    }

    #[tokio::test]
    async fn wrong_port_error_names_the_correct_port() {
        let setup = setup(Config::default());
        let export = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
        let routes = router(Arc::clone(&setup.ingester)).fallback(not_found);
        let grpc = Request::post(export).header("content-type", "application/grpc");
        let (_, headers, _) = send(routes, grpc).await;
        assert_eq!(&headers["grpc-status"], "12");
        assert!(headers["grpc-message"].to_str().unwrap().contains("4317"), "{headers:?}");
        let routes = grpc_routes(setup.ingester).into_axum_router();
        let json = Request::post(export).header("content-type", "application/json");
        let (status, _, text) = send(routes, json).await;
        assert!(status == StatusCode::UNSUPPORTED_MEDIA_TYPE && text.contains("4318"), "{status} {text}");
    }

    #[test]
    fn recognizes_write_paths() {
        for path in [
            "/api/v1/write",
            "/api/v1/push",
            "/otlp/v1/traces",
            "/v1/logs/",
            "/api/v1/spans",
            "/api/v1/import",
            "/api/v1/import/csv",
            "/_bulk",
            "/logs/_doc/7",
            "/insert/jsonline",
            "/pyroscope/ingest",
            "/push.v1.PusherService/Push",
            "/elasticsearch/_license",
        ] {
            assert!(is_write_path(path), "{path}");
        }
        for path in ["/", "/api/v1/query", "/metrics", "/api/v1/labels", "/ui/status"] {
            assert!(!is_write_path(path), "{path}");
        }
    }
}
