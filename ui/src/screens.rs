//! Serves the HTML page of the screens under a strict content security policy.

use axum::Router;
use axum::extract::OriginalUri;
use axum::http::header;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;

use crate::bundle::Bundle;
use crate::redirect::redirect;

/// The paths of the screens below `/ui/`. The router in `web/src` must have the same list.
pub(crate) const SCREENS: [&str; 25] = [
    "overview",
    "incidents",
    "incident",
    "slos",
    "slo",
    "dashboards",
    "dashboard",
    "metrics",
    "logs",
    "traces",
    "trace",
    "profiles",
    "alerts",
    "on-call",
    "investigate",
    "services",
    "service",
    "map",
    "entities",
    "entity",
    "sql",
    "targets",
    "agents",
    "status",
    "sign-in",
];

const NONCE_PLACEHOLDER: &str = "__CSP_NONCE__";
/// The page of a binary that was built without the UI.
const UNAVAILABLE_HTML: &str = include_str!("screens/unavailable.html");

pub(crate) fn routes(bundle: Bundle) -> Router {
    let page = bundle.index_html.unwrap_or(UNAVAILABLE_HTML);
    SCREENS.into_iter().fold(Router::new(), |router, screen| {
        let handler = move |OriginalUri(uri): OriginalUri| async move {
            // The server ignores a trailing slash, but the browser would resolve relative URLs below it.
            if uri.path().ends_with('/') {
                return redirect(&format!("../{screen}"), uri.query());
            }
            render(page)
        };
        router.route(&format!("/ui/{screen}"), get(handler))
    })
}

/// Responds with `page` and a new nonce, which permits the style elements that the query editor creates. The
/// response must not be cached, because a nonce protects only while it is unpredictable.
fn render(page: &str) -> Response {
    let nonce = format!("{:032x}", rand::random::<u128>());
    let policy = format!(
        "default-src 'none'; script-src 'self'; style-src 'self' 'nonce-{nonce}'; font-src 'self'; \
         img-src 'self' data:; connect-src 'self'; worker-src 'self'; base-uri 'none'; form-action 'none'; \
         frame-ancestors 'none'; require-trusted-types-for 'script'"
    );
    let headers = [
        (header::CONTENT_SECURITY_POLICY, policy.as_str()),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (headers, Html(page.replace(NONCE_PLACEHOLDER, &nonce))).into_response()
}
