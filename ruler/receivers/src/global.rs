//! The `global` section of an Alertmanager file, and the validation that all integrations share.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::de::{IgnoredAny, MapAccess};
use serde::{Deserialize, Deserializer};
use tricord_http_client::{HttpClientConfig, InlineOrFile, Secret, TlsConfig};
use tricord_model::HumanDuration;

use crate::deserialize::{ExtraFields, deserialize_with_extra};
use crate::endpoint::WebhookEndpoint;
use crate::template::Templates;

const DEFAULT_RESOLVE_TIMEOUT: HumanDuration = HumanDuration::from_secs(5 * 60);
const MAX_TIMEOUT: HumanDuration = HumanDuration::from_secs(3_600);
/// The prefixes of the keys that only unsupported receivers use. Generated files often contain them.
const IGNORED_PREFIXES: [&str; 2] = ["hipchat_", "jira_"];

/// The keys that the descriptions of services refer to. Each also has a `_file` form.
const SERVICE_KEYS: [&str; 14] = [
    "mattermost_webhook_url",
    "opsgenie_api_key",
    "opsgenie_api_url",
    "rocketchat_api_url",
    "rocketchat_token",
    "rocketchat_token_id",
    "telegram_api_url",
    "telegram_bot_token",
    "victorops_api_key",
    "victorops_api_url",
    "webex_api_url",
    "wechat_api_corp_id",
    "wechat_api_secret",
    "wechat_api_url",
];

/// Alertmanager's `global` section.
#[derive(Clone, Debug, Default)]
pub struct GlobalConfig(GlobalSettings, ServiceDefaults);

/// Secrets and the paths of secret files, by key.
#[derive(Clone, Debug, Default)]
pub(crate) struct SecretSettings(BTreeMap<String, Secret>);

impl SecretSettings {
    /// Reads the value of the current entry, whose key is `key`.
    pub(crate) fn read<'de, A: MapAccess<'de>>(
        &mut self,
        key: &str,
        entries: &mut A,
    ) -> Result<(), A::Error> {
        let value: Option<Secret> = entries.next_value()?;
        self.0.insert(key.to_owned(), value.unwrap_or_default());
        Ok(())
    }

    /// Returns the value of `name` or `name_file`.
    pub(crate) fn get(&self, name: &str, dir: &Path) -> Result<Option<InlineOrFile>, String> {
        let file = self.0.get(&format!("{name}_file")).map(|path| PathBuf::from(&path.0));
        InlineOrFile::from_config(name, self.0.get(name).cloned(), file, dir).map_err(|error| error.0)
    }
}

/// The keys of `global` that have the addresses and credentials of services.
#[derive(Clone, Debug, Default)]
struct ServiceDefaults(SecretSettings);

impl ExtraFields for ServiceDefaults {
    fn read<'de, A: MapAccess<'de>>(&mut self, key: &str, entries: &mut A) -> Result<bool, A::Error> {
        if SERVICE_KEYS.contains(&key.strip_suffix("_file").unwrap_or(key)) {
            self.0.read(key, entries)?;
        } else if IGNORED_PREFIXES.iter().any(|prefix| key.starts_with(prefix)) {
            entries.next_value::<IgnoredAny>()?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }
}

/// The other keys of `global` that have an effect.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct GlobalSettings {
    resolve_timeout: Option<HumanDuration>,
    http_config: Option<HttpClientConfig>,
    pub(crate) smtp_from: Option<String>,
    pub(crate) smtp_hello: Option<String>,
    pub(crate) smtp_smarthost: Option<String>,
    pub(crate) smtp_auth_username: Option<String>,
    pub(crate) smtp_auth_password: Option<Secret>,
    pub(crate) smtp_auth_password_file: Option<PathBuf>,
    pub(crate) smtp_auth_secret: Option<Secret>,
    pub(crate) smtp_auth_secret_file: Option<PathBuf>,
    pub(crate) smtp_auth_identity: Option<String>,
    pub(crate) smtp_require_tls: Option<bool>,
    pub(crate) smtp_tls_config: Option<TlsConfig>,
    pub(crate) smtp_force_implicit_tls: Option<bool>,
    pub(crate) slack_api_url: Option<Secret>,
    pub(crate) slack_api_url_file: Option<PathBuf>,
    pub(crate) slack_app_token: Option<Secret>,
    pub(crate) slack_app_token_file: Option<PathBuf>,
    pub(crate) slack_app_url: Option<Secret>,
    pub(crate) pagerduty_url: Option<Secret>,
    #[serde(skip)]
    pub(crate) denies_link_local: bool,
}

impl<'de> Deserialize<'de> for GlobalConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (settings, service_defaults) = deserialize_with_extra(deserializer)?;
        Ok(Self(settings, service_defaults))
    }
}

impl GlobalConfig {
    /// Makes all integrations refuse connections to [link-local addresses](tricord_http_client::link_local).
    pub fn deny_link_local(&mut self) {
        self.0.denies_link_local = true;
    }

    /// Returns the time after which an alert without an end time is resolved, unless it is sent again.
    #[must_use]
    pub fn resolve_timeout_ms(&self) -> i64 {
        i64::try_from(self.0.resolve_timeout.unwrap_or(DEFAULT_RESOLVE_TIMEOUT).as_millis())
            .unwrap_or(i64::MAX)
    }
}

/// The parts of an Alertmanager file that the settings of an integration refer to.
pub(crate) struct ConfigScope<'a> {
    pub(crate) global: &'a GlobalSettings,
    pub(crate) service_defaults: &'a SecretSettings,
    pub(crate) templates: &'a Arc<Templates>,
    /// The directory that relative paths start from.
    pub(crate) dir: &'a Path,
}

impl<'a> ConfigScope<'a> {
    pub(crate) fn new(global: &'a GlobalConfig, templates: &'a Arc<Templates>, dir: &'a Path) -> Self {
        Self { global: &global.0, service_defaults: &global.1.0, templates, dir }
    }

    /// Returns the value of the setting `name` or `name_file`.
    pub(crate) fn secret(
        &self,
        name: &str,
        inline: &Option<Secret>,
        file: &Option<PathBuf>,
    ) -> Result<Option<InlineOrFile>, String> {
        InlineOrFile::from_config(name, inline.clone(), file.clone(), self.dir).map_err(|error| error.0)
    }

    /// Returns the integration's own `http_config`, or else the global one. The two are not merged.
    pub(crate) fn http_config(&self, own: Option<HttpClientConfig>) -> HttpClientConfig {
        let config = own.or_else(|| self.global.http_config.clone()).unwrap_or_default();
        HttpClientConfig { denies_link_local: self.global.denies_link_local, ..config }
    }

    /// Creates the endpoint for the settings `url`, `url_file`, `http_config` and `timeout`.
    pub(crate) fn endpoint(
        &self,
        url: Option<Secret>,
        url_file: Option<PathBuf>,
        http_config: Option<HttpClientConfig>,
        timeout: Duration,
    ) -> Result<WebhookEndpoint, String> {
        let endpoint = WebhookEndpoint::new(url, url_file, Some(self.http_config(http_config)), self.dir)
            .map_err(|error| error.0)?;
        Ok(endpoint.with_timeout(timeout))
    }

    /// Checks the templates of several settings, given as names and values.
    pub(crate) fn check_templates<'t>(
        &self,
        settings: impl IntoIterator<Item = (&'t str, &'t String)>,
    ) -> Result<(), String> {
        settings.into_iter().try_for_each(|(name, text)| {
            self.templates.check(text).map_err(|error| format!("{name}: {error}"))
        })
    }
}

/// Returns the time limit for the setting `timeout`. Zero selects `default`.
pub(crate) fn validate_timeout(timeout: HumanDuration, default: Duration) -> Result<Duration, String> {
    if timeout > MAX_TIMEOUT {
        return Err(format!("timeout is {timeout}, but the maximum is {MAX_TIMEOUT}"));
    }
    Ok(if timeout.is_zero() { default } else { timeout.into() })
}

/// Returns a template that calls the named template.
pub(crate) fn call_template(name: &str) -> String {
    format!("{{{{ template \"{name}\" . }}}}")
}
