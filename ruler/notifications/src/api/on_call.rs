//! The on-call API: pages, schedules, history and the status of receivers.

mod envelope;
mod history;
mod pages;
mod params;
mod schedules;
mod status;
mod webhook;

use std::sync::Arc;

use axum::Router;
use tricord_api::{BindEndpoint, routes};

use super::context::ApiState;

pub(super) fn routes() -> Router<Arc<ApiState>> {
    Router::new()
        .bind(&routes::on_call::STATUS, status::get)
        .bind(&routes::on_call::LIST_PAGES, pages::list)
        .bind(&routes::on_call::GET_PAGE, pages::get)
        .bind(&routes::on_call::ACKNOWLEDGE, pages::acknowledge)
        .bind(&routes::on_call::UNACKNOWLEDGE, pages::unacknowledge)
        .bind(&routes::on_call::RESOLVE, pages::resolve)
        .bind(&routes::on_call::SCHEDULES, schedules::list)
        .bind(&routes::on_call::ADD_OVERRIDE, schedules::post_override)
        .bind(&routes::on_call::DELETE_OVERRIDE, schedules::remove_override)
        .bind(&routes::on_call::TEST, status::test_receivers)
        .bind(&routes::on_call::HISTORY, history::list)
        .bind(&routes::on_call::FEEDBACK, history::post_feedback)
        .bind(&routes::on_call::NOISE, history::rank_noise)
        .bind(&routes::on_call::WEBHOOK, webhook::receive)
}
