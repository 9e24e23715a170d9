//! An outgoing alert and its encoding for the Alertmanager API.

use reqwest::Url;
use serde::Serialize;
use tricord_model::{Tenant, format_timestamp};
use tricord_relabel::LabelSet;

use crate::http::has_valid_escapes;

/// The latest timestamp that is sent, at the end of the year 9999. Alertmanager rejects the entire batch if
/// one timestamp is invalid.
const MAX_TIMESTAMP_MS: i64 = 253_402_207_200_000;

/// Reserved label that separates tenants in Alertmanager, which identifies an alert only by its labels.
const TENANT_LABEL: &str = "tricord_tenant";

/// A firing or resolved alert to send to Alertmanager.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notification {
    /// The tenant that owns the rule.
    pub tenant: Tenant,
    /// The labels that identify the alert, including `alertname`.
    pub labels: LabelSet,
    /// The human-readable annotations.
    pub annotations: LabelSet,
    /// When the alert started firing, in milliseconds since the Unix epoch. If 0, Alertmanager uses the
    /// current time.
    pub starts_at_ms: i64,
    /// When the alert was resolved, or when it expires unless it is resent. If 0, Alertmanager applies its
    /// `resolve_timeout`.
    pub ends_at_ms: i64,
    /// A link to the alert's expression, or an empty string.
    pub generator_url: String,
}

/// Sets the tenant label, or removes it for the default tenant. Call this after every step that changes
/// labels.
///
/// A conflicting value moves to `exported_tricord_tenant`, as in a Prometheus scrape, so that alerts that
/// differ only in this label stay distinct.
pub(crate) fn enforce_tenant_label(labels: &mut LabelSet, tenant: &Tenant) {
    let expected = Some(tenant.as_str()).filter(|name| *name != Tenant::DEFAULT);
    if let Some(value) = labels.remove(TENANT_LABEL).filter(|value| Some(value.as_str()) != expected) {
        let mut name = format!("exported_{TENANT_LABEL}");
        while labels.contains_key(&name) {
            name.insert_str(0, "exported_");
        }
        labels.insert(name, value);
    }
    if let Some(expected) = expected {
        labels.insert(TENANT_LABEL.to_owned(), expected.to_owned());
    }
}

/// An alert in the format of `POST /api/v2/alerts`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct PostableAlert<'a> {
    labels: &'a LabelSet,
    annotations: &'a LabelSet,
    #[serde(skip_serializing_if = "Option::is_none")]
    starts_at: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ends_at: Option<String>,
    #[serde(rename = "generatorURL", skip_serializing_if = "Option::is_none")]
    generator_url: Option<String>,
}

/// Encodes alerts as a JSON request body.
pub(crate) fn encode_body<'a>(
    notifications: impl IntoIterator<Item = &'a Notification>,
) -> Result<Vec<u8>, String> {
    let format_time = |ms: i64| (1..=MAX_TIMESTAMP_MS).contains(&ms).then(|| format_timestamp(ms));
    let alerts = notifications.into_iter().map(|notification| PostableAlert {
        labels: &notification.labels,
        annotations: &notification.annotations,
        starts_at: format_time(notification.starts_at_ms),
        ends_at: format_time(notification.ends_at_ms),
        generator_url: sanitize_url(&notification.generator_url),
    });
    serde_json::to_vec(&alerts.collect::<Vec<_>>()).map_err(|error| error.to_string())
}

/// Normalizes a generator URL. Returns `None` if it is invalid, because Alertmanager would then reject the
/// entire batch.
fn sanitize_url(text: &str) -> Option<String> {
    let url = Url::parse(text).ok()?;
    has_valid_escapes(url.path()).then(|| url.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn body_matches_the_alertmanager_api() {
        let notification = Notification {
            tenant: Tenant::default(),
            labels: LabelSet::from([("alertname".to_owned(), "Down".to_owned())]),
            annotations: LabelSet::from([("summary".to_owned(), "it is \"down\"".to_owned())]),
            starts_at_ms: 1_700_000_000_000,
            ends_at_ms: 1_700_000_240_123,
            generator_url: "http://tricord/graph?g0.expr=up%20%3D%3D%200&g0.tab=1".to_owned(),
        };
        let body = String::from_utf8(encode_body([&notification]).unwrap()).unwrap();
        assert_eq!(
            body,
            "[{\"labels\":{\"alertname\":\"Down\"},\"annotations\":{\"summary\":\"it is \\\"down\\\"\"},\
             \"startsAt\":\"2023-11-14T22:13:20Z\",\"endsAt\":\"2023-11-14T22:17:20.123Z\",\
             \"generatorURL\":\"http://tricord/graph?g0.expr=up%20%3D%3D%200&g0.tab=1\"}]"
        );
    }

    #[test]
    fn omits_fields_that_would_fail_the_batch() {
        for invalid in ["", "graph", "http://host/%zz", "http://host:port/"] {
            let notification = Notification {
                generator_url: invalid.to_owned(),
                ends_at_ms: i64::MAX,
                ..Notification::default()
            };
            assert_eq!(
                encode_body([&notification]).unwrap(),
                b"[{\"labels\":{},\"annotations\":{}}]",
                "{invalid}"
            );
        }
        assert_eq!(sanitize_url("http://host/a b?q={x=\"y\"}").unwrap(), "http://host/a%20b?q={x=%22y%22}");
    }
}
