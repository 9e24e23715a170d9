//! The on-call API: pages, schedules, history and the status of receivers.

mod history;
mod pages;
mod params;
mod schedules;
mod status;
mod typed_handler;
mod webhook;

use std::sync::Arc;

use axum::Router;
use tricord_api::routes;

use super::context::ApiState;
use typed_handler::route;

pub(super) fn routes() -> Router<Arc<ApiState>> {
    Router::new()
        .merge(route(&routes::on_call::STATUS, status::get))
        .merge(route(&routes::on_call::RECIPIENTS, status::find_recipients))
        .merge(route(&routes::on_call::LIST_PAGES, pages::list))
        .merge(route(&routes::on_call::GET_PAGE, pages::get))
        .merge(route(&routes::on_call::ACKNOWLEDGE, pages::acknowledge))
        .merge(route(&routes::on_call::UNACKNOWLEDGE, pages::unacknowledge))
        .merge(route(&routes::on_call::RESOLVE, pages::resolve))
        .merge(route(&routes::on_call::SCHEDULES, schedules::list))
        .merge(route(&routes::on_call::ADD_OVERRIDE, schedules::post_override))
        .merge(route(&routes::on_call::DELETE_OVERRIDE, schedules::remove_override))
        .merge(route(&routes::on_call::TEST, status::test_receivers))
        .merge(route(&routes::on_call::HISTORY, history::list))
        .merge(route(&routes::on_call::FEEDBACK, history::post_feedback))
        .merge(route(&routes::on_call::NOISE, history::rank_noise))
        .merge(route(&routes::on_call::WEBHOOK, webhook::receive))
}
