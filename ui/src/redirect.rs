//! Redirects browsers from `/`, `/ui` and `/ui/` to the overview screen.

use axum::Router;
use axum::extract::Request;
use axum::handler::Handler;
use axum::http::{Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;

/// Each path with its target. The targets are relative, so that they work under a reverse proxy's prefix.
const REDIRECTS: [(&str, &str); 3] = [("/", "ui/overview"), ("/ui", "ui/overview"), ("/ui/", "overview")];

pub(crate) fn routes<T: 'static>(not_found: impl Handler<T, ()>) -> Router {
    REDIRECTS.into_iter().fold(Router::new(), |router, (path, target)| {
        let not_found = not_found.clone();
        let handler = move |request: Request| async move {
            if is_from_browser(&request) {
                return redirect(target, request.uri().query());
            }
            not_found.call(request, ()).await
        };
        router.route(path, any(handler))
    })
}

fn is_from_browser(request: &Request) -> bool {
    let accept = request.headers().get(header::ACCEPT).and_then(|accept| accept.to_str().ok());
    [Method::GET, Method::HEAD].contains(request.method())
        && accept.is_some_and(|accept| accept.contains("text/html"))
}

/// Redirects to the relative `target`, and keeps the query.
pub(crate) fn redirect(target: &str, query: Option<&str>) -> Response {
    let location = query.map_or_else(|| target.to_owned(), |query| format!("{target}?{query}"));
    let headers = [
        (header::LOCATION, location.as_str()),
        (header::VARY, "accept"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    (StatusCode::TEMPORARY_REDIRECT, headers).into_response()
}
