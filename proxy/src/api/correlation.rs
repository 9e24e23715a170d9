//! The routes of the correlation APIs. Responses use the Prometheus envelope.

mod causes;
mod compare;
mod correlate;
mod impact;
mod request;

use axum::Router;
use axum::routing::get;

use crate::state::Proxy;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .route("/api/v1/causes", get(causes::find_causes).post(causes::find_causes))
        .route("/api/v1/impact", get(impact::find_impact).post(impact::find_impact))
        .route("/api/v1/compare", get(compare::compare).post(compare::compare))
        .route("/api/v1/correlate", get(correlate::correlate).post(correlate::correlate))
}
