//! Receives alerts, and lists them alone or in their groups.

use std::cmp::{Ordering, Reverse};
use std::collections::BTreeMap;

use axum::Json;
use axum::body::Body;
use axum::response::{IntoResponse, Response};
use serde::{Deserialize, Serialize};
use tricord_alert_routing::{Fingerprint, LabelMatcher, LabelSet, compare_alerts};
use tricord_api::ApiError;
use tricord_api::types::alertmanager::AlertmanagerTime;
use tricord_model::{MatchOp, Matcher};
use tricord_runtime::{blocking, blocking_when};

use super::request::{AlertmanagerError, compile_matchers, parse_filter};
use crate::api::body::{AlertList, read_alerts_body};
use crate::api::context::RequestContext;
use crate::config::TenantConfig;
use crate::error::Error;
use crate::grouping::AlertGrouper;
use crate::muting::MuteChecker;
use crate::operations::alerts::{IncomingAlert, MAX_ALERTS};
use crate::state::Alert;

/// Maximum number of silences listed for one alert. Otherwise a response could name every silence for every
/// alert.
const MAX_SILENCES_PER_ALERT: usize = 100;
/// Smaller batches are converted on the async thread.
const MAX_INLINE_ALERTS: usize = 100;

/// Go decodes `null` as an empty value, and its clients encode empty maps as `null`.
type NullableLabels = Option<BTreeMap<String, Option<String>>>;

#[derive(Deserialize)]
#[serde(rename_all = "camelCase", expecting = "an alert")]
struct PostedAlert {
    labels: NullableLabels,
    annotations: NullableLabels,
    starts_at: Option<AlertmanagerTime>,
    ends_at: Option<AlertmanagerTime>,
    #[serde(rename = "generatorURL")]
    generator_url: Option<String>,
}

impl From<PostedAlert> for IncomingAlert {
    fn from(alert: PostedAlert) -> Self {
        let convert = |labels: NullableLabels| {
            labels.into_iter().flatten().map(|(name, value)| (name, value.unwrap_or_default())).collect()
        };
        Self {
            labels: convert(alert.labels),
            annotations: convert(alert.annotations),
            starts_at_ms: AlertmanagerTime::to_optional_ms(alert.starts_at),
            ends_at_ms: AlertmanagerTime::to_optional_ms(alert.ends_at),
            lifetime_ms: None,
            generator_url: alert.generator_url.unwrap_or_default(),
        }
    }
}

/// Stores the valid alerts of a batch, and fails if any other was rejected.
pub(super) async fn post(context: RequestContext, body: Body) -> Result<(), AlertmanagerError> {
    let handle = context.tenant_handle()?;
    let posted = read_alerts_body::<Option<AlertList<PostedAlert>>>(body, &context.state.body_budget).await;
    let (posted, _reservation) = posted.map_err(AlertmanagerError::from_body_error)?;
    let AlertList { alerts, omitted } = posted.unwrap_or_default();
    if let Some(index) = alerts.iter().position(|alert| alert.labels.is_none()) {
        return Err(AlertmanagerError::missing_field(&format!("{index}.labels")));
    }
    let is_large = alerts.len() > MAX_INLINE_ALERTS;
    let alerts = blocking_when(is_large, || alerts.into_iter().map(IncomingAlert::from).collect()).await;
    let outcome = handle.put_alerts(alerts).await?;
    handle.metrics.rejected_alerts.inc_by(omitted as u64);
    let too_many = || Error::Limit(format!("a request may have at most {MAX_ALERTS} alerts"));
    let Some(error) = outcome.first_error.or_else(|| (omitted > 0).then(too_many)) else { return Ok(()) };
    let (rejected, total) = (outcome.rejected + omitted, outcome.processed + omitted);
    Err(ApiError::bad_request(format!("rejected {rejected} of {total} alerts: {error}")).into())
}

#[derive(Serialize)]
struct ReceiverView<'a> {
    name: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AlertStatus<'a> {
    state: &'static str,
    silenced_by: Vec<&'a str>,
    inhibited_by: Vec<Fingerprint>,
    /// The time intervals that mute the alert's group.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    muted_by: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct AlertView<'a> {
    fingerprint: Fingerprint,
    labels: &'a LabelSet,
    annotations: &'a LabelSet,
    starts_at: AlertmanagerTime,
    ends_at: AlertmanagerTime,
    updated_at: AlertmanagerTime,
    #[serde(rename = "generatorURL", skip_serializing_if = "str::is_empty")]
    generator_url: &'a str,
    receivers: Vec<ReceiverView<'a>>,
    status: AlertStatus<'a>,
}

#[derive(Serialize)]
struct GroupView<'a> {
    labels: &'a LabelSet,
    receiver: ReceiverView<'a>,
    alerts: Vec<AlertView<'a>>,
}

/// The parameters that select alerts.
struct AlertFilter {
    matchers: Vec<LabelMatcher>,
    receiver: Option<Matcher>,
    includes_active: bool,
    includes_silenced: bool,
    includes_inhibited: bool,
    /// Whether to list the groups that a time interval mutes.
    includes_muted: bool,
}

impl AlertFilter {
    fn parse(context: &RequestContext) -> Result<Self, ApiError> {
        let flag = |name| match context.param(name).map(str::to_ascii_lowercase).as_deref() {
            None | Some("true" | "1" | "t") => Ok(true),
            Some("false" | "0" | "f") => Ok(false),
            Some(value) => Err(format!("invalid {name} value {value:?}; use true or false")),
        };
        compile_matchers(|| {
            let receiver =
                context.param("receiver").map(|pattern| Matcher::new("receiver", MatchOp::Regex, pattern));
            Ok(Self {
                matchers: parse_filter(context)?,
                receiver: receiver
                    .transpose()
                    .map_err(|error| format!("invalid receiver parameter: {error}"))?,
                includes_active: flag("active")?,
                includes_silenced: flag("silenced")?,
                includes_inhibited: flag("inhibited")?,
                includes_muted: flag("muted")?,
            })
        })
    }

    fn matches_receiver(&self, name: &str) -> bool {
        self.receiver.as_ref().is_none_or(|receiver| receiver.matches(name))
    }

    /// Returns the view of an alert if it is firing and its labels and status match.
    fn select<'a>(
        &self,
        alert: &'a Alert,
        config: &'a TenantConfig,
        muting: &'a MuteChecker<'_>,
    ) -> Option<AlertView<'a>> {
        if !alert.is_firing || !self.matchers.iter().all(|matcher| matcher.matches(&alert.labels)) {
            return None;
        }
        let silenced_by: Vec<_> =
            muting.silenced_by(&alert.labels).iter().take(MAX_SILENCES_PER_ALERT).copied().collect();
        let inhibited_by = Vec::from_iter(muting.inhibited_by(&alert.labels));
        let is_active = silenced_by.is_empty() && inhibited_by.is_empty();
        let is_included = (self.includes_active || !is_active)
            && (self.includes_silenced || silenced_by.is_empty())
            && (self.includes_inhibited || inhibited_by.is_empty());
        let state = if is_active { "active" } else { "suppressed" };
        is_included.then(|| AlertView {
            fingerprint: alert.fingerprint,
            labels: &alert.labels,
            annotations: &alert.annotations,
            starts_at: AlertmanagerTime(alert.starts_ms),
            ends_at: AlertmanagerTime(alert.ends_ms),
            updated_at: AlertmanagerTime(alert.updated_ms),
            generator_url: &alert.generator_url,
            receivers: config
                .matching_routes(&alert.labels)
                .into_iter()
                .map(|route| ReceiverView { name: &route.receiver })
                .collect(),
            status: AlertStatus { state, silenced_by, inhibited_by, muted_by: Vec::new() },
        })
    }
}

/// Lists the firing alerts in the order of their fingerprints.
pub(super) async fn list(context: RequestContext) -> Result<Response, AlertmanagerError> {
    let snapshot = context.tenant_handle()?.read().await?;
    blocking(move || {
        let (filter, config) = (AlertFilter::parse(&context)?, &snapshot.config);
        let muting = MuteChecker::new(&snapshot.state, &snapshot.config, snapshot.now_ms);
        let alerts = snapshot.state.alerts.values().filter_map(|alert| filter.select(alert, config, &muting));
        let alerts = alerts
            .filter(|alert| alert.receivers.iter().any(|receiver| filter.matches_receiver(receiver.name)));
        Ok(Json(alerts.collect::<Vec<_>>()).into_response())
    })
    .await
}

/// Lists the groups that have a selected alert.
pub(super) async fn list_groups(context: RequestContext) -> Result<Response, AlertmanagerError> {
    let snapshot = context.tenant_handle()?.read().await?;
    blocking(move || {
        let (filter, config) = (AlertFilter::parse(&context)?, &snapshot.config);
        let muting = MuteChecker::new(&snapshot.state, &snapshot.config, snapshot.now_ms);
        let mut groups = AlertGrouper::default().group(&snapshot.state, config);
        groups.sort_by(|a, b| {
            let (a, b) = (&a.identity, &b.identity);
            compare_group_labels(&a.labels, &b.labels)
                .then_with(|| (&a.route.receiver, &a.key).cmp(&(&b.route.receiver, &b.key)))
        });
        let mut views = Vec::new();
        for group in &groups {
            let route = &group.identity.route;
            let muted_by = group.identity.muted_by(&config.alertmanager.time_intervals, snapshot.now_ms);
            if !filter.matches_receiver(&route.receiver) || !filter.includes_muted && !muted_by.is_empty() {
                continue;
            }
            let mut alerts: Vec<_> =
                group.alerts.iter().filter_map(|alert| filter.select(alert, config, &muting)).collect();
            alerts.sort_by(|a, b| compare_alerts(a.labels, b.labels));
            for alert in &mut alerts {
                // Unlike the list of alerts, Alertmanager's groups list only the selected receivers, by name.
                alert.receivers.retain(|receiver| filter.matches_receiver(receiver.name));
                alert.receivers.sort_by_key(|receiver| receiver.name);
                if !muted_by.is_empty() {
                    (alert.status.state, alert.status.muted_by) = ("suppressed", muted_by.clone());
                }
            }
            if !alerts.is_empty() {
                views.push(GroupView {
                    labels: &group.identity.labels,
                    receiver: ReceiverView { name: &route.receiver },
                    alerts,
                });
            }
        }
        Ok(Json(views).into_response())
    })
    .await
}

/// Orders groups as Alertmanager does: by the number of labels, and then by the first label that differs. A
/// group without that label comes first.
fn compare_group_labels(a: &LabelSet, b: &LabelSet) -> Ordering {
    let sort_key = |(name, value)| (Reverse(name), value);
    a.len().cmp(&b.len()).then_with(|| a.iter().map(sort_key).cmp(b.iter().map(sort_key)))
}
