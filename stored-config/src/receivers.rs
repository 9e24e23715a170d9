//! Stored receivers. Each has its own routes, so an alert goes to all receivers that it matches.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use axum::http::HeaderMap;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tricord_api::ApiError;
use tricord_api::types::incidents::{INCIDENT_ALERT_NAME, SLO_BURN_LABEL};
use tricord_metadata_client::namespaces::{Namespace, RECEIVERS};
use tricord_metadata_client::{ClusterHandle, Error, ErrorKind};
use tricord_model::{HumanDuration, Tenant};
use tricord_notifications::{Notifier, TenantConfig, UNROUTED_RECEIVER};

use crate::entry::DecryptedEntry;
use crate::kind::{EntryField as Field, EntryKind};
use crate::secret_key::SecretKeyFile;
use crate::section::{EntryStore, SetupSection, require_decrypted, to_yaml};

const LIST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(4);

const ALERTS: Field = Field::choice("alerts", "Alerts of rules", &["all", "critical", "none"]);
const INCIDENTS: Field = Field::choice("incidents", "Incidents and SLOs", &["critical", "all", "none"]);
const MATCHERS: Field =
    Field::new("matchers", "Only with these labels", r#"service="checkout", env!="test""#);
const REPEAT_INTERVAL: Field = Field::new("repeat_interval", "Repeat interval", "4h").extension();
const ROUTE_FIELDS: [Field; 4] = [ALERTS, INCIDENTS, MATCHERS, REPEAT_INTERVAL];
/// The default `group_interval`. Repeats are sent only at these checks, so a shorter repeat interval replaces it.
const GROUP_INTERVAL: HumanDuration = HumanDuration::from_secs(5 * 60);

/// Defines a kind whose name is the prefix of its `*_configs` key.
macro_rules! kind {
    ($name:literal, $label:literal, [$($field:expr),+ $(,)?]) => {
        EntryKind { name: $name, label: $label, fields: &[$($field),+, ALERTS, INCIDENTS, MATCHERS, REPEAT_INTERVAL] }
    };
}

const fn webhook_url(name: &'static str, example: &'static str) -> Field {
    Field::new(name, "Webhook URL", example).address().secret().required()
}

const fn api_url(name: &'static str, example: &'static str) -> Field {
    Field::new(name, "API URL", example).address()
}

const KINDS: [EntryKind; 9] = [
    kind!("slack", "Slack", [webhook_url("api_url", "https://hooks.slack.com/services/…")]),
    kind!(
        "email",
        "Email",
        [
            Field::new("to", "To", "on-call@example.com").required(),
            Field::new("from", "From", "tricord@example.com").required(),
            Field::new("smarthost", "SMTP server", "smtp.example.com:587").address().required(),
            Field::choice("require_tls", "Require TLS", &["yes", "no"]).binding_secrets(),
            Field::new("auth_username", "User name", ""),
            Field::new("auth_password", "Password", "").secret(),
        ]
    ),
    kind!(
        "pagerduty",
        "PagerDuty",
        [
            Field::new("routing_key", "Integration key", "").secret().required(),
            api_url("url", "https://events.pagerduty.com/v2/enqueue"),
        ]
    ),
    kind!("msteamsv2", "Microsoft Teams", [webhook_url("webhook_url", "")]),
    kind!("discord", "Discord", [webhook_url("webhook_url", "https://discord.com/api/webhooks/…")]),
    kind!("mattermost", "Mattermost", [webhook_url("webhook_url", "")]),
    kind!(
        "telegram",
        "Telegram",
        [
            Field::new("bot_token", "Bot token", "").secret().required(),
            Field::new("chat_id", "Chat ID", "").required(),
            api_url("api_url", "https://api.telegram.org"),
        ]
    ),
    kind!(
        "opsgenie",
        "Opsgenie",
        [
            Field::new("api_key", "API key", "").secret().required(),
            api_url("api_url", "https://api.opsgenie.com/"),
        ]
    ),
    kind!(
        "webhook",
        "Webhook",
        [
            webhook_url("url", "https://example.com/alerts"),
            Field::new("http_config.authorization.credentials", "Bearer token", "").secret(),
        ]
    ),
];

/// Keeps the notifier up to date with the stored receivers.
pub struct StoredReceivers {
    store: EntryStore,
    pub(crate) notifier: Notifier,
    /// Set after the receivers of all tenants have been read for the first time.
    is_loaded: Arc<AtomicBool>,
    /// The sum of [`AppliedConfig::unusable_count`] over all tenants.
    unusable_count: Arc<AtomicU32>,
    /// The lock is held while a tenant is loaded, so that an older configuration cannot replace a newer one.
    applied: Mutex<BTreeMap<Tenant, AppliedConfig>>,
}

/// The configuration that the notifier has for a tenant.
#[derive(Default)]
struct AppliedConfig {
    text: String,
    /// The revision of the collection, if it was applied completely.
    revision: Option<u64>,
    /// The number of receivers that this process cannot decrypt.
    unusable_count: u32,
    /// Whether the last attempt to read the collection failed, and another one may succeed.
    is_unreachable: bool,
}

impl StoredReceivers {
    /// The caller must run [`Self::watch`], which sets `is_loaded`.
    #[must_use]
    pub fn new(
        cluster: ClusterHandle,
        key_file: Arc<SecretKeyFile>,
        notifier: Notifier,
        unusable_count: Arc<AtomicU32>,
        is_loaded: Arc<AtomicBool>,
    ) -> Self {
        Self {
            store: EntryStore { cluster, key_file },
            notifier,
            is_loaded,
            unusable_count,
            applied: Mutex::default(),
        }
    }

    /// Applies the receivers now and after each change. Never returns.
    pub async fn watch(&self) {
        let cluster = &self.store.cluster;
        // The sender lives as long as the handle.
        let _ = cluster.subscribe().wait_for(|map| map.version > 0).await;
        cluster.watch_store(|| self.refresh()).await;
    }

    /// Applies the collections that have changed. A failure does not delay the other tenants.
    async fn refresh(&self) -> Result<(), Error> {
        let listing = self.store.cluster.list_collections(LIST_TIMEOUT).await?;
        let mut applied = self.applied.lock().await;

        // A tenant that is no longer listed has no receivers.
        let mut revisions: BTreeMap<Tenant, u64> = applied.keys().map(|tenant| (tenant.clone(), 0)).collect();
        revisions.extend(listing.revisions.iter().filter_map(|(collection, revision)| {
            Some((Tenant::new(collection.strip_prefix(RECEIVERS.prefix)?).ok()?, *revision))
        }));

        let mut result = Ok(());
        for (tenant, revision) in revisions {
            let config = applied.entry(tenant.clone()).or_default();
            result = result.and(self.advance(&tenant, config, revision).await);
        }

        if applied.values().all(|config| !config.is_unreachable) {
            self.is_loaded.store(true, Ordering::Release);
        }
        result
    }

    /// Applies a tenant's collection, unless `applied` already has `revision`.
    async fn advance(
        &self,
        tenant: &Tenant,
        applied: &mut AppliedConfig,
        revision: u64,
    ) -> Result<(), Error> {
        if applied.revision == Some(revision) {
            return Ok(());
        }

        let result = self.apply(tenant, applied).await;
        applied.revision = result.is_ok().then_some(revision);
        result
    }

    async fn apply(&self, tenant: &Tenant, applied: &mut AppliedConfig) -> Result<(), Error> {
        let loaded = self.store.load::<Self>(tenant).await;
        applied.is_unreachable = loaded.as_ref().is_err_and(Error::retryable);
        let entries: Vec<_> = loaded?.into_iter().map(|entry| entry.decrypted).collect();
        let text = to_yaml(&Self::render(&entries));
        let is_unconfigured = entries.is_empty() && applied.text.is_empty();

        let unusable_count = entries.iter().filter(|entry| entry.error.is_some()).count() as u32;
        let previous_count = std::mem::replace(&mut applied.unusable_count, unusable_count);
        self.unusable_count.fetch_add(unusable_count.wrapping_sub(previous_count), Ordering::Relaxed);

        // A new configuration also retries all failed deliveries.
        if !is_unconfigured && text != applied.text {
            let parsed = TenantConfig::parse_stored(&text);
            let mut config = parsed.map_err(|error| Error::new(ErrorKind::Invalid, error.to_string()))?;
            let is_selected = |field: Field| entries.iter().any(|entry| entry.value(field.name) != "none");
            config.routes_alerts = is_selected(ALERTS);
            config.routes_incidents = is_selected(INCIDENTS);
            for entry in &entries {
                if let Some(error) = &entry.error {
                    config.mark_unavailable(&entry.name, entry.kind.name, error.clone());
                }
            }

            self.notifier.set_stored_config(tenant, config);
            applied.text = text;
        }
        require_decrypted(&entries)
    }
}

fn render_routes(entry: &DecryptedEntry) -> impl Iterator<Item = Value> {
    let mut selections = Vec::new();
    for (field, operator, group_by) in [(ALERTS, "!=", "alertname"), (INCIDENTS, "=", "incident_id")] {
        let source = format!(r#"alertname{operator}"{INCIDENT_ALERT_NAME}""#);
        if entry.value(field.name) == "critical" {
            selections.push((vec![source.clone(), r#"severity="critical""#.to_owned()], group_by));
            if field.name == INCIDENTS.name {
                selections.push((vec![source, format!(r#"{SLO_BURN_LABEL}="true""#)], group_by));
            }
        } else if entry.value(field.name) != "none" {
            selections.push((vec![source], group_by));
        }
    }

    selections.into_iter().map(|(mut matchers, group_by)| {
        matchers.extend(entry.values.get(MATCHERS.name).cloned());

        let mut route =
            json!({"receiver": entry.name, "matchers": matchers, "group_by": [group_by], "continue": true});
        if let Some(interval) = entry.values.get(REPEAT_INTERVAL.name) {
            route["repeat_interval"] = json!(interval);
            if interval.parse::<HumanDuration>().is_ok_and(|interval| interval < GROUP_INTERVAL) {
                route["group_interval"] = json!(interval);
            }
        }
        route
    })
}

fn render_receiver(entry: &DecryptedEntry) -> Value {
    let mut receiver = json!({"name": entry.name});
    if entry.error.is_none() {
        let mut integration = entry.to_config(&ROUTE_FIELDS);
        integration["send_resolved"] = true.into();
        receiver[format!("{}_configs", entry.kind.name)] = json!([integration]);
    }
    receiver
}

impl SetupSection for StoredReceivers {
    const NAMESPACE: &'static Namespace = &RECEIVERS;
    const KINDS: &'static [EntryKind] = &KINDS;

    fn store(&self) -> &EntryStore {
        &self.store
    }

    fn tenant(&self, headers: &HeaderMap) -> Result<Tenant, ApiError> {
        let Some(name) = headers.get(Tenant::HEADER) else { return Ok(Tenant::default()) };
        Tenant::new(&String::from_utf8_lossy(name.as_bytes()))
            .map_err(|error| ApiError::bad_request(error.to_string()))
    }

    fn render(entries: &[DecryptedEntry]) -> Value {
        let routes: Vec<Value> = entries.iter().flat_map(render_routes).collect();
        let receivers: Vec<Value> =
            entries.iter().map(render_receiver).chain([json!({"name": UNROUTED_RECEIVER})]).collect();
        json!({"route": {"receiver": UNROUTED_RECEIVER, "routes": routes}, "receivers": receivers})
    }

    fn validate(entry: DecryptedEntry) -> Result<(), String> {
        if entry.name == UNROUTED_RECEIVER {
            return Err(format!("the name {UNROUTED_RECEIVER} is reserved"));
        }
        TenantConfig::parse_stored(&to_yaml(&Self::render(&[entry])))
            .map(drop)
            .map_err(|error| error.to_string())
    }

    async fn apply_change(&self, tenant: &Tenant) -> Result<(), Error> {
        // Most requests to the notifier get here, so the lock is not held during this read.
        let known = self.applied.lock().await.get(tenant).map_or(Some(0), |config| config.revision);
        let collection = RECEIVERS.collection(tenant);
        let revision = self.store.cluster.read_records(&collection, known.unwrap_or(0), true).await?.revision;
        if known == Some(revision) {
            return Ok(());
        }

        let mut applied = self.applied.lock().await;
        self.advance(tenant, applied.entry(tenant.clone()).or_default(), revision).await
    }
}

#[cfg(test)]
mod tests {
    use tricord_api::types::setup::SetupDefinition;
    use tricord_notifications::ConfigSource;

    use super::*;
    use crate::entry::{EntryKey, StoredEntry};

    fn example(field: &Field) -> (String, String) {
        let value = match field.name {
            _ if !field.choices.is_empty() => field.choices[0],
            "repeat_interval" => "1m",
            "smarthost" => "127.0.0.1:25",
            "to" | "from" => "on-call@example.com",
            "matchers" => r#"team="shop", env!="test""#,
            _ if field.is_address && field.is_secret => "http://127.0.0.1:1/hidden",
            _ if field.is_address => "http://127.0.0.1:1/",
            _ if field.is_secret => "hidden",
            _ => "1",
        };
        (field.name.to_owned(), value.to_owned())
    }

    #[test]
    fn rejects_stored_records_that_bypass_the_api() {
        let keys = SecretKeyFile::new("missing".into(), false).read();
        let key = EntryKey { collection: "receivers/default", name: "team" };

        for record in [
            json!({"kind": "slack", "settings": {"api_url_file": "secret.key"}}),
            json!({"kind": "slack", "settings": {"http_config.proxy_url": "http://127.0.0.1:1"}}),
            json!({"kind": "newer"}),
        ] {
            let entry = serde_json::from_value::<StoredEntry>(record).unwrap().decrypt(key, &KINDS[0], &keys);
            assert!(entry.error.is_some() && entry.values.is_empty(), "{:?}", entry.values);
        }
    }

    #[test]
    fn rejects_link_local_addresses() {
        let keys = SecretKeyFile::new("missing".into(), false).read();
        let key = EntryKey { collection: "receivers/default", name: "team" };

        for host in ["169.254.0.1", "0xa9fe0001", "[fe80::1]", "[::ffff:169.254.0.1]"] {
            let definition = json!({"kind": "slack", "secrets": {"api_url": format!("http://{host}/")}});
            let entry =
                StoredEntry::new(key, &KINDS[0], serde_json::from_value(definition).unwrap(), None, &keys);
            assert!(entry.is_err_and(|error| error.contains("link-local")), "{host}");
        }
    }

    #[test]
    fn every_kind_is_valid_and_exports_a_valid_file_without_secrets() {
        let dir = tempfile::tempdir().unwrap();
        let keys = SecretKeyFile::new(dir.path().join("key"), true).read_or_create();
        let key = EntryKey { collection: "receivers/default", name: "team" };

        for kind in StoredReceivers::KINDS {
            let values = |is_secret| {
                kind.fields.iter().filter(|field| field.is_secret == is_secret).map(example).collect()
            };
            let definition = SetupDefinition {
                kind: kind.name.to_owned(),
                settings: values(false),
                secrets: Some(values(true)),
            };
            let stored = StoredEntry::new(key, kind, definition, None, &keys).unwrap();
            assert_eq!(StoredReceivers::validate(stored.decrypt(key, kind, &keys)), Ok(()), "{}", kind.name);

            let text = to_yaml(&StoredReceivers::render(&[stored.for_export("team", kind)]));
            assert!(!format!("{text}{}", json!(stored)).contains("hidden"), "{text}");
            let export =
                TenantConfig::parse(&ConfigSource { text, dir: dir.path().to_owned() }, &[], None).unwrap();
            assert_eq!(export.alertmanager.receivers["team"].integrations[0].kind(), kind.name);

            let labels = BTreeMap::from([("team".to_owned(), "shop".to_owned())]);
            let route = export.alertmanager.routes.matching(&labels)[0];
            assert_eq!((route.repeat_interval_ms, route.group_interval_ms), (60_000, 60_000));

            let slow_burn = [("team", "shop"), ("alertname", INCIDENT_ALERT_NAME), (SLO_BURN_LABEL, "true")];
            let labels = BTreeMap::from(slow_burn.map(|(name, value)| (name.to_owned(), value.to_owned())));
            assert_eq!(export.alertmanager.routes.matching(&labels)[0].receiver, "team");
            assert!(json!(stored)["settings"].get("repeat_interval").is_none(), "0.3.0 would reject it");
        }
    }
}
