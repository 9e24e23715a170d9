//! The routes of the agent control plane.

mod management;
mod opamp;

use axum::Router;
use axum::routing::{get, post};

use super::boxed_handler::{boxed, boxed_with_path};
use crate::state::Proxy;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .route("/v1/opamp", get(opamp::connect).post(opamp::poll))
        .route("/api/v1/agents", get(boxed(management::list_agents)))
        .route("/api/v1/agents/policies", get(boxed(management::list_policies)))
        .route(
            "/api/v1/agents/policies/{name}",
            get(boxed_with_path(management::get_policy))
                .put(management::put_policy)
                .delete(boxed_with_path(management::delete_policy)),
        )
        .route("/api/v1/agents/policies/{name}/rollout", post(boxed_with_path(management::set_percent)))
        .route("/api/v1/agents/policies/{name}/rollback", post(boxed_with_path(management::roll_back)))
}
