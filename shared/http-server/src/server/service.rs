//! Passes a request through authentication to its route. This is one function rather than router layers, each
//! of which would be boxed and cloned per request.

use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use futures::FutureExt;
use tower::ServiceExt;
use tricord_auth::{Authenticator, PeerRoles};

use super::wrong_protocol::is_grpc;

/// Returns the router for an authorized request.
pub(super) type RouterProvider = Arc<dyn Fn(&Request) -> Router + Send + Sync>;

/// Wraps a router that never changes.
pub(super) fn fixed_routes(router: Router) -> RouterProvider {
    // Without `with_state`, axum rebuilds the layers around a handler for every request.
    let router: Router = router.with_state(());
    Arc::new(move |_| router.clone())
}

/// Handles the requests of one connection.
#[derive(Clone)]
pub(super) struct ConnectionService {
    pub(super) routes: RouterProvider,
    pub(super) authenticator: Authenticator,
    pub(super) is_grpc: bool,
    /// The roles in the client's certificate.
    pub(super) roles: Option<PeerRoles>,
}

impl ConnectionService {
    /// Authenticates and routes a request. A panic in the handler becomes an error response.
    pub(super) async fn handle(&self, mut request: Request) -> Response {
        if let Some(roles) = &self.roles {
            request.extensions_mut().insert(roles.clone());
        }
        let route = |request: Request| {
            AssertUnwindSafe((self.routes)(&request).oneshot(request)).catch_unwind().map(|result| {
                match result {
                    Ok(Ok(response)) => response,
                    Err(panic) if self.is_grpc => grpc_panic_response(&*panic),
                    Err(panic) => http_panic_response(&*panic),
                }
            })
        };
        let is_grpc = is_grpc(request.headers());
        self.authenticator.handle_request(request, is_grpc, route).await
    }
}

/// Returns the message of a panic.
#[must_use]
pub fn panic_message(panic: &(dyn Any + Send)) -> &str {
    panic
        .downcast_ref::<String>()
        .map(String::as_str)
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap_or("?")
}

fn http_panic_response(panic: &(dyn Any + Send)) -> Response {
    tracing::error!(panic = panic_message(panic), "a request handler panicked");
    let body = r#"{"status":"error","errorType":"internal","error":"internal error: this is a bug, see the server's log"}"#;
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn grpc_panic_response(panic: &(dyn Any + Send)) -> Response {
    tracing::error!(panic = panic_message(panic), "a gRPC handler panicked");
    let mut response = Response::new(Body::empty());
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    headers.insert("grpc-status", HeaderValue::from_static("13"));
    headers.insert("grpc-message", HeaderValue::from_static("internal error: this is a bug"));
    response
}
