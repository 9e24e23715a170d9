//! The ruler's routes, and the empty lists that replace them in a process without a ruler.

use axum::Router;
use axum::routing::get;
use serde_json::json;

use super::reply::JsonReply;
use crate::state::Proxy;

/// The routes of a ruler in this process.
pub struct RuleRoutes {
    /// `/rules`, `/alerts` and `/alertmanagers`, relative to `/api/v1`.
    pub state: Router,
    /// Loki's rule group API, relative to `/loki/api/v1/rules`.
    pub loki: Router,
    /// Whether rule groups can be changed over HTTP. Grafana checks this before it offers editing.
    pub is_editable: bool,
}

/// Returns the routes that list rules, alerts and Alertmanagers, relative to `/api/v1`.
pub(super) fn rule_state_routes(rules: Option<&RuleRoutes>) -> Router<Proxy> {
    match rules {
        Some(rules) => rules.state.clone().with_state(()),
        None => Router::new()
            .route("/alertmanagers", get(alertmanagers))
            .route("/rules", get(rule_groups))
            .route("/alerts", get(alerts)),
    }
}

/// `GET /alertmanagers`
async fn alertmanagers() -> JsonReply {
    JsonReply::json(&json!({ "activeAlertmanagers": [], "droppedAlertmanagers": [] }))
}

/// `GET /rules`
async fn rule_groups() -> JsonReply {
    JsonReply::json(&json!({ "groups": [] }))
}

/// `GET /alerts`
async fn alerts() -> JsonReply {
    JsonReply::json(&json!({ "alerts": [] }))
}
