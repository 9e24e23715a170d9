//! Lists, acknowledges and resolves pages.

use std::cmp::Reverse;

use tricord_api::ApiError;
use tricord_api::types::incidents::omit_quotes_of_alert;
use tricord_api::types::on_call::{
    AcknowledgeParams, AcknowledgeRequest, OnCallPage, PageAlert, PageAlertStatus, PageChangeRequest,
    PageList, PageListParams, PageState,
};
use tricord_model::format_timestamp;
use tricord_receivers::NotifiedAlert;

use super::params::check_limit;
use super::typed_handler::{ApiCall, ApiResult, render_state, success};
use crate::error::Error;
use crate::operations::{Transaction, pages};
use crate::state::Page;

const DEFAULT_LIMIT: u64 = 500;
const MAX_LIMIT: u64 = 10_000;

pub(super) async fn list(call: ApiCall<PageListParams>) -> ApiResult<PageList> {
    let handle = call.context.tenant_handle()?;
    let limit = check_limit(call.params.limit.unwrap_or(DEFAULT_LIMIT), MAX_LIMIT)?;
    let states: &[PageState] = match call.params.state.as_str() {
        "" => &[PageState::Open, PageState::Acknowledged, PageState::Resolved],
        "active" => &[PageState::Open, PageState::Acknowledged],
        "open" => &[PageState::Open],
        "acknowledged" => &[PageState::Acknowledged],
        "resolved" => &[PageState::Resolved],
        state => {
            let message = format!("invalid state {state:?}; use open, acknowledged, resolved or active");
            return Err(ApiError::bad_request(message));
        }
    };

    render_state(&handle, move |snapshot| {
        let pages = snapshot.state.active_pages.values().chain(snapshot.state.resolved_pages.values());
        let mut pages: Vec<_> = pages.filter(|page| states.contains(&page.state())).collect();
        pages.sort_by_key(|page| (page.resolution.is_some(), Reverse(page.opened_ms)));

        let listed = pages.iter().take(limit).map(|page| render_page(page)).collect();
        Ok(PageList { pages: listed, total: pages.len() })
    })
    .await
}

pub(super) async fn get(call: ApiCall) -> ApiResult<OnCallPage> {
    let handle = call.context.tenant_handle()?;
    render_state(&handle, move |snapshot| {
        let not_found =
            || Error::NotFound("page not found; old resolved pages are only in the history".to_owned());
        let page = snapshot.state.page(&call.id).ok_or_else(not_found)?;

        // The page has a copy of its alerts, whose quotes may have been deleted since.
        let mut alerts = page.summary.content.unpack().alerts;
        for alert in &mut alerts {
            omit_quotes_of_alert(&alert.labels, &mut alert.annotations);
        }
        let alerts = alerts.into_iter().map(render_alert).collect();
        Ok(OnCallPage { alerts: Some(alerts), ..render_page(page) })
    })
    .await
}

pub(super) async fn acknowledge(
    call: ApiCall<AcknowledgeParams, AcknowledgeRequest>,
) -> ApiResult<OnCallPage> {
    let handle = call.context.tenant_handle()?;
    let AcknowledgeRequest { by, duration } = call.body.read().await?;
    let actor = call.context.actor(by.as_deref());
    let duration_ms = duration.map(|duration| duration.as_millis().cast_signed());
    let revision = call.params.revision.map(u64::cast_signed);

    let page = handle
        .update(move |transaction| pages::acknowledge(transaction, &call.id, &actor, revision, duration_ms))
        .await?;
    success(render_page(&page))
}

pub(super) async fn unacknowledge(call: ApiCall<(), PageChangeRequest>) -> ApiResult<OnCallPage> {
    change_page(call, pages::unacknowledge).await
}

pub(super) async fn resolve(call: ApiCall<(), PageChangeRequest>) -> ApiResult<OnCallPage> {
    change_page(call, pages::resolve).await
}

async fn change_page(
    call: ApiCall<(), PageChangeRequest>,
    operation: fn(&mut Transaction, &str, &str) -> Result<Page, Error>,
) -> ApiResult<OnCallPage> {
    let handle = call.context.tenant_handle()?;
    let PageChangeRequest { by } = call.body.read().await?;
    let actor = call.context.actor(by.as_deref());

    let page = handle.update(move |transaction| operation(transaction, &call.id, &actor)).await?;
    success(render_page(&page))
}

fn render_page(page: &Page) -> OnCallPage {
    let acknowledgement = page.acknowledgement.as_ref();
    let resolution = page.resolution.as_ref();

    OnCallPage {
        id: page.id.clone(),
        state: page.state(),
        source: page.source,
        chain: page.chain.clone(),
        receiver: page.receiver.clone(),
        title: page.summary.title.clone(),
        severity: non_empty(&page.summary.severity),
        labels: page.summary.group_labels.clone(),
        common_labels: page.summary.common_labels.clone(),
        alert_count: page.summary.alert_count,
        alertnames: page.summary.alertnames.clone(),
        opened_at: format_timestamp(page.opened_ms),
        revision: (!page.progress.is_empty()).then_some(page.progress.revision.cast_unsigned()),
        step: page.step,
        next_escalation_at: page.deadline_ms.filter(|_| !page.is_muted).map(format_timestamp),
        is_muted: page.is_muted,
        notified: page.notified.iter().cloned().collect(),
        acknowledged_by: acknowledgement.and_then(|acknowledgement| non_empty(&acknowledgement.by)),
        acknowledged_at: acknowledgement.map(|acknowledgement| format_timestamp(acknowledgement.at_ms)),
        acknowledged_until: acknowledgement.map(|acknowledgement| format_timestamp(acknowledgement.until_ms)),
        resolved_at: resolution.map(|resolution| format_timestamp(resolution.at_ms)),
        resolved_by: resolution.and_then(|resolution| non_empty(&resolution.by)),
        alerts: None,
    }
}

fn render_alert(alert: NotifiedAlert) -> PageAlert {
    PageAlert {
        status: if alert.is_firing() { PageAlertStatus::Firing } else { PageAlertStatus::Resolved },
        labels: alert.labels,
        annotations: alert.annotations,
        starts_at: format_timestamp(alert.starts_at_ms),
        generator_url: alert.generator_url,
    }
}

fn non_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| text.to_owned())
}
