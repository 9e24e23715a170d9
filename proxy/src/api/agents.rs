//! The routes of the agent control plane.

mod management;
mod opamp;

use axum::Router;
use tricord_api::{BindEndpoint, routes};

use super::boxed_handler::{boxed, boxed_with_path};
use crate::state::Proxy;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind(&routes::agents::OPAMP_CONNECT, opamp::connect)
        .bind(&routes::agents::OPAMP_POLL, opamp::poll)
        .bind(&routes::agents::LIST_AGENTS, boxed(management::list_agents))
        .bind(&routes::agents::LIST_POLICIES, boxed(management::list_policies))
        .bind(&routes::agents::GET_POLICY, boxed_with_path(management::get_policy))
        .bind(&routes::agents::PUT_POLICY, management::put_policy)
        .bind(&routes::agents::DELETE_POLICY, boxed_with_path(management::delete_policy))
        .bind(&routes::agents::ROLL_OUT, boxed_with_path(management::set_percent))
        .bind(&routes::agents::ROLL_BACK, boxed_with_path(management::roll_back))
}
