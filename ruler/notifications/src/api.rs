//! The HTTP APIs: Alertmanager's API v2, the on-call API, and the page behind acknowledgement links.
//!
//! A handler parses its request, reads or updates the tenant's state, and renders the result. The server
//! checks credentials and permissions before routing.

mod acknowledgement_page;
mod alertmanager;
mod body;
mod context;
mod on_call;
mod response;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use axum::extract::OriginalUri;
use axum::http::{HeaderValue, header};
use axum::middleware::map_response;
use axum::response::{Redirect, Response};
use tricord_api::{BindEndpoint, routes};
use tricord_runtime::{MemoryBudget, Metrics};

use crate::notifier::Notifier;
use context::ApiState;
use response::screen_url;

/// Returns the routes under `/alertmanager`, `/api/v1/on-call` and `/on-call`, with absolute paths. Large
/// request bodies count toward `memory`, the budget of the process.
pub fn routes(notifier: Notifier, memory: &MemoryBudget, metrics: &Metrics) -> Router {
    Router::new()
        .bind(&routes::alertmanager::UI_REDIRECT, redirect_to_screen)
        .bind(&routes::on_call::SHOW_LINK, acknowledgement_page::show)
        .bind(&routes::on_call::CONFIRM_LINK, acknowledgement_page::acknowledge)
        .merge(alertmanager::routes())
        .merge(on_call::routes())
        .route_layer(map_response(add_common_headers))
        .with_state(Arc::new(ApiState::new(notifier, memory, metrics)))
}

/// Redirects the `externalURL` of notifications to the web UI. It needs no credentials, so it reads no state.
async fn redirect_to_screen(OriginalUri(uri): OriginalUri) -> Redirect {
    // Templates append `/#/alerts` to the URL, which may end in `?tenant=NAME`.
    let query = uri.query().map(|query| query.trim_end_matches('/'));
    Redirect::temporary(&screen_url(&uri, query))
}

async fn add_common_headers(mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    response
}
