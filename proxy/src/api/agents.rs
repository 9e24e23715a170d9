//! The routes of the agent control plane.

mod management;
mod opamp;

use axum::Router;
use tricord_api::{BindEndpoint, routes};

use super::typed_handler::BindTyped;
use crate::state::Proxy;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind(&routes::agents::OPAMP_CONNECT, opamp::connect)
        .bind(&routes::agents::OPAMP_POLL, opamp::poll)
        .bind_typed(&routes::agents::LIST_AGENTS, management::list_agents)
        .bind_typed(&routes::agents::LIST_POLICIES, management::list_policies)
        .bind_typed(&routes::agents::GET_POLICY, management::get_policy)
        .bind_upload(&routes::agents::PUT_POLICY, management::put_policy)
        .bind_typed(&routes::agents::DELETE_POLICY, management::delete_policy)
        .bind_typed(&routes::agents::ROLL_OUT, management::set_percent)
        .bind_typed(&routes::agents::ROLL_BACK, management::roll_back)
}
