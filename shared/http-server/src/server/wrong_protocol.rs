//! Responses for gRPC clients on an HTTP port and HTTP clients on a gRPC port. A gRPC error has HTTP status
//! 200, which an HTTP client would mistake for success.

use axum::body::Body;
use axum::extract::OriginalUri;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};

/// Returns whether the request is gRPC, with any message encoding.
#[must_use]
pub fn is_grpc(headers: &HeaderMap) -> bool {
    let content_type = headers.get(header::CONTENT_TYPE).map(|value| value.as_bytes());
    content_type.is_some_and(|value| {
        value.get(..16).is_some_and(|start| start.eq_ignore_ascii_case(b"application/grpc"))
    })
}

/// Returns the response for a non-gRPC request on a gRPC-only port.
#[must_use]
pub fn grpc_only_response() -> Response {
    let message = "this port accepts only gRPC; send OTLP over HTTP to --otlp-http-listen (port 4318 by default), \
         and queries and remote write to --http-listen (7300)\n";
    (StatusCode::UNSUPPORTED_MEDIA_TYPE, message).into_response()
}

/// Returns an `UNIMPLEMENTED` gRPC response with the given message.
#[must_use]
pub fn grpc_unimplemented_response(message: impl Into<String>) -> Response {
    tonic::Status::unimplemented(message).into_http::<Body>()
}

/// Handles unknown paths on a gRPC port.
pub(super) async fn handle_unknown_path(OriginalUri(uri): OriginalUri, headers: HeaderMap) -> Response {
    if is_grpc(&headers) {
        grpc_unimplemented_response(format!("this port does not serve the gRPC method {}", uri.path()))
    } else {
        grpc_only_response()
    }
}

#[cfg(test)]
mod tests {
    use axum::http::Request;
    use http_body_util::BodyExt;
    use tonic::service::Routes;
    use tower::ServiceExt;

    use super::*;

    async fn send_request(content_type: &str) -> (StatusCode, HeaderMap, String) {
        let router = Routes::default().into_axum_router().fallback(handle_unknown_path);
        let request = Request::post("/v1/traces").header("content-type", content_type);
        let (parts, body) =
            router.oneshot(request.body(Body::from("{}")).unwrap()).await.unwrap().into_parts();
        let text = String::from_utf8(body.collect().await.unwrap().to_bytes().to_vec()).unwrap();
        (parts.status, parts.headers, text)
    }

    #[tokio::test]
    async fn unknown_path_error_uses_client_protocol() {
        let (status, _, text) = send_request("application/json").await;
        assert!(status == StatusCode::UNSUPPORTED_MEDIA_TYPE && text.contains("4318"), "{status} {text}");
        let (status, headers, _) = send_request("application/grpc+proto").await;
        assert_eq!((status, &headers["grpc-status"]), (StatusCode::OK, &"12".parse().unwrap()));
        assert!(headers["grpc-message"].to_str().unwrap().contains("v1"));
    }
}
