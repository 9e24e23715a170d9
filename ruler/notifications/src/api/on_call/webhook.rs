//! Accepts the webhook notifications of an external Alertmanager as pages.

use serde::Deserialize;
use tricord_alert_routing::LabelSet;
use tricord_api::Opaque;
use tricord_api::types::alertmanager::AlertmanagerTime;
use tricord_api::types::on_call::{PageAlertStatus, PageWebhookResult};
use tricord_receivers::NotifiedAlert;

use super::typed_handler::{ApiCall, ApiResult, success};
use crate::api::body::{AlertList, read_alerts_body};
use crate::operations::webhook_pages::{WebhookNotification, receive_webhook};
use crate::state::GroupContent;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", expecting = "Alertmanager's webhook body")]
struct WebhookBody {
    group_key: String,
    receiver: Option<String>,
    #[serde(rename = "externalURL")]
    external_url: Option<String>,
    group_labels: Option<LabelSet>,
    alerts: AlertList<WebhookAlert>,
    truncated_alerts: Option<u32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", expecting = "an alert")]
struct WebhookAlert {
    status: PageAlertStatus,
    labels: LabelSet,
    annotations: Option<LabelSet>,
    starts_at: Option<AlertmanagerTime>,
    ends_at: Option<AlertmanagerTime>,
    #[serde(rename = "generatorURL")]
    generator_url: Option<String>,
}

impl WebhookAlert {
    /// The status decides whether the alert is firing, because the sender's clock may differ.
    fn into_notified(self, now_ms: i64) -> NotifiedAlert {
        let ends_at_ms = AlertmanagerTime::to_optional_ms(self.ends_at).unwrap_or(now_ms);
        NotifiedAlert {
            labels: self.labels,
            annotations: self.annotations.unwrap_or_default(),
            starts_at_ms: AlertmanagerTime::to_optional_ms(self.starts_at).unwrap_or(0),
            ends_at_ms: (self.status == PageAlertStatus::Resolved).then_some(ends_at_ms),
            generator_url: self.generator_url.unwrap_or_default(),
        }
    }
}

pub(super) async fn receive(call: ApiCall<(), Opaque>) -> ApiResult<PageWebhookResult> {
    let ApiCall { context, id: chain, body, .. } = call;
    let handle = context.tenant_handle()?;
    let (body, _reservation) = read_alerts_body::<WebhookBody>(body.0, &context.state.body_budget).await?;
    let (AlertList { alerts, omitted }, now_ms) = (body.alerts, tricord_runtime::now_ms());
    let content = GroupContent {
        group_key: body.group_key,
        group_labels: body.group_labels.unwrap_or_default(),
        alerts: alerts.into_iter().map(|alert| alert.into_notified(now_ms)).collect(),
        truncated_alerts: omitted + body.truncated_alerts.unwrap_or(0) as usize,
    };
    let notification = WebhookNotification {
        receiver: body.receiver.unwrap_or_default(),
        sender: body.external_url.unwrap_or_default(),
        content,
    };
    let page =
        handle.update(move |transaction| receive_webhook(transaction, &chain, notification.clone())).await?;
    success(PageWebhookResult { page })
}
