//! The ruler's routes, and the empty lists that replace them in a process without a ruler.

use axum::Router;
use axum::routing::get;
use serde_json::json;
use tricord_api::{BindEndpoint, routes};

use super::loki::empty_rules;
use super::reply::JsonReply;

/// The routes of a ruler in this process.
pub struct RuleRoutes {
    /// The handlers of `tricord_api::routes::rules`.
    pub router: Router,
    /// Whether rule groups can be changed over HTTP. Grafana checks this before it offers editing.
    pub is_editable: bool,
}

impl Default for RuleRoutes {
    fn default() -> Self {
        let constant = |data: serde_json::Value| move || std::future::ready(JsonReply::json(&data));
        let router = Router::new()
            .bind(&routes::rules::RULES, constant(json!({ "groups": [] })))
            .bind(&routes::rules::ALERTS, constant(json!({ "alerts": [] })))
            .bind(
                &routes::rules::ALERTMANAGERS,
                constant(json!({ "activeAlertmanagers": [], "droppedAlertmanagers": [] })),
            )
            .route("/loki/api/v1/rules", get(empty_rules));
        Self { router, is_editable: false }
    }
}
