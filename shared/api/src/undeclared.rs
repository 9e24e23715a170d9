//! Keeps requests that the route table does not declare away from all handlers.

use axum::Router;
use axum::extract::Request;
use axum::handler::Handler;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use tricord_auth::Route;

use crate::envelope::ApiError;
use crate::routes;

/// Returns the router for a request that has passed the authenticator.
pub type RouterSelector = Box<dyn Fn(&Request) -> Router + Send + Sync>;

/// Passes declared requests to `router`. The others get status 405 or the response of `not_found`, even if
/// `router` has a handler for them.
pub fn declared_only<T: 'static>(router: Router, not_found: impl Handler<T, ()>) -> RouterSelector {
    // `with_state` applies the layers to the handlers once instead of for each request.
    let declared: Router = router.fallback(not_found.clone()).with_state(());
    let undeclared: Router = Router::new().fallback(move |request: Request| async move {
        match method_not_allowed(&request) {
            Some(response) => response,
            None => not_found.call(request, ()).await,
        }
    });

    Box::new(move |request| match Route::from_request(request) {
        Some(_) => declared.clone(),
        None => undeclared.clone(),
    })
}

/// Returns the error for a request whose path is declared only with other methods.
fn method_not_allowed(request: &Request) -> Option<Response> {
    let path = request.uri().path();
    let methods = routes::at_path(path).iter().flat_map(|route| route.methods);
    let methods: Vec<&str> = methods.map(Method::as_str).collect();
    // A client that posts to the root has omitted the path.
    if methods.is_empty() || routes::server::UI_ROOT.route.paths.contains(&path) {
        return None;
    }

    let message = format!("{path} requires {}, not {}", methods.join(" or "), request.method());
    let allowed = methods.join(",").replace("GET", "GET,HEAD");
    Some(([(header::ALLOW, allowed)], ApiError::new(StatusCode::METHOD_NOT_ALLOWED, message)).into_response())
}

#[cfg(test)]
mod tests {
    use axum::body::Body;
    use axum::routing::any;
    use tower::ServiceExt;
    use tricord_auth::Authenticator;

    use super::*;

    #[tokio::test]
    async fn undeclared_requests_reach_no_handler() {
        let router = Router::new().route("/{*path}", any(StatusCode::OK));
        let select = declared_only(router, StatusCode::NOT_FOUND);
        let authenticator = Authenticator::default().with_routes(routes::find);

        for (method, path, expected) in [
            ("GET", "/api/v1/query", 200),
            ("DELETE", "/api/v1/query", 405),
            ("GET", "/api/v1/forgotten", 404),
        ] {
            let request = Request::builder().method(method).uri(path).body(Body::empty()).unwrap();
            let serve = async |request: Request| select(&request).oneshot(request).await.unwrap();
            let response = authenticator.handle_request(request, false, serve).await;
            assert_eq!(response.status(), expected, "{method} {path}");
        }
    }
}
