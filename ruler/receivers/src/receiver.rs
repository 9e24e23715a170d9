//! An element of `receivers` in an Alertmanager file, and its validation.

use std::path::Path;
use std::sync::Arc;

use serde::de::{IgnoredAny, MapAccess};
use serde::{Deserialize, Deserializer};

use crate::chat::{ChatConfig, ChatSender, ChatService};
use crate::deserialize::{ExtraFields, deserialize_with_extra};
use crate::email::{EmailConfig, EmailSender};
use crate::error::ReceiverError;
use crate::global::{ConfigScope, GlobalConfig};
use crate::integration::{Integration, IntegrationSender};
use crate::pagerduty::{PagerDutyConfig, PagerDutySender};
use crate::service::{SERVICES, ServiceConfig, ServiceListSeed, ServiceSender};
use crate::slack::{SlackConfig, SlackSender};
use crate::template::Templates;
use crate::webhook::{WebhookConfig, WebhookSender};

/// The kinds of integration that are fields of [`ReceiverSettings`].
const BASIC_KINDS: [&str; 7] = ["dingtalk", "email", "feishu", "pagerduty", "slack", "webhook", "wecom"];

/// An element of `receivers` before validation.
#[derive(Clone, Debug)]
pub struct ReceiverConfig {
    settings: ReceiverSettings,
    others: OtherIntegrations,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ReceiverSettings {
    #[serde(deserialize_with = "name_or_null")]
    name: String,
    webhook_configs: Vec<WebhookConfig>,
    email_configs: Vec<EmailConfig>,
    pagerduty_configs: Vec<PagerDutyConfig>,
    slack_configs: Vec<SlackConfig>,
    dingtalk_configs: Vec<ChatConfig>,
    wecom_configs: Vec<ChatConfig>,
    feishu_configs: Vec<ChatConfig>,
}

/// Reads an unquoted `null` as that word, which is the usual name of a receiver that discards alerts.
fn name_or_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Ok(Option::<String>::deserialize(deserializer)?.unwrap_or_else(|| "null".to_owned()))
}

/// The `*_configs` keys that are not fields of [`ReceiverSettings`].
#[derive(Clone, Debug, Default)]
struct OtherIntegrations {
    /// One list for each key that names one of the [`SERVICES`].
    services: Vec<Vec<ServiceConfig>>,
    /// These are rejected later, so that the error can name the receiver.
    unsupported_kinds: Vec<String>,
}

impl ExtraFields for OtherIntegrations {
    fn read<'de, A: MapAccess<'de>>(&mut self, key: &str, entries: &mut A) -> Result<bool, A::Error> {
        let Some(kind) = key.strip_suffix("_configs").filter(|kind| !BASIC_KINDS.contains(kind)) else {
            return Ok(false);
        };
        if let Some(service) = SERVICES.into_iter().find(|service| service.name == kind) {
            self.services.push(entries.next_value_seed(ServiceListSeed(service))?);
        } else if !entries.next_value::<Vec<IgnoredAny>>()?.is_empty() {
            self.unsupported_kinds.push(kind.to_owned());
        }
        Ok(true)
    }
}

impl<'de> Deserialize<'de> for ReceiverConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let (settings, others) = deserialize_with_extra(deserializer)?;
        Ok(Self { settings, others })
    }
}

impl ReceiverConfig {
    /// Returns the name of the receiver.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.settings.name
    }
}

/// A named list of destinations.
#[derive(Clone, Debug)]
pub struct Receiver {
    /// The name that routes and escalation chains refer to.
    pub name: String,
    /// The destinations. There may be none.
    pub integrations: Vec<Arc<Integration>>,
}

impl Receiver {
    /// Validates `config`, with defaults from `global` and paths relative to `dir`. Reads no files.
    ///
    /// # Errors
    /// The first setting that is missing, invalid or unsupported.
    pub fn new(
        config: ReceiverConfig,
        global: &GlobalConfig,
        templates: &Arc<Templates>,
        dir: &Path,
    ) -> Result<Self, ReceiverError> {
        if let Some(kind) = config.others.unsupported_kinds.first() {
            return Err(ReceiverError { path: Vec::new(), message: describe_unsupported(kind) });
        }

        let name = config.settings.name.clone();
        let integrations = build_integrations(config, &ConfigScope::new(global, templates, dir))?;
        if name.is_empty() {
            return Err(ReceiverError { path: Vec::new(), message: "the receiver has no name".to_owned() });
        }
        Ok(Self { name, integrations })
    }
}

fn build_integrations(
    config: ReceiverConfig,
    scope: &ConfigScope<'_>,
) -> Result<Vec<Arc<Integration>>, ReceiverError> {
    let ReceiverConfig { settings, others } = config;
    let mut integrations = Vec::new();
    let mut add =
        |kind: &'static str, index: usize, send_resolved, sender: Result<IntegrationSender, String>| {
            let path = vec![format!("{kind}_configs"), index.to_string()];
            let sender = sender.map_err(|message| ReceiverError { path, message })?;
            integrations.push(Arc::new(Integration::new(kind, index, send_resolved, sender)));
            Ok::<(), ReceiverError>(())
        };

    for (index, config) in settings.webhook_configs.into_iter().enumerate() {
        let send_resolved = config.send_resolved.unwrap_or(true);
        let sender = WebhookSender::new(config, scope).map(Box::new);
        add("webhook", index, send_resolved, sender.map(IntegrationSender::Webhook))?;
    }
    for (index, config) in settings.email_configs.iter().enumerate() {
        let sender = EmailSender::new(config, scope).map(Box::new);
        add("email", index, config.send_resolved.unwrap_or(false), sender.map(IntegrationSender::Email))?;
    }
    for (index, config) in settings.pagerduty_configs.into_iter().enumerate() {
        let send_resolved = config.send_resolved.unwrap_or(true);
        let sender = PagerDutySender::new(config, scope).map(Box::new);
        add("pagerduty", index, send_resolved, sender.map(IntegrationSender::PagerDuty))?;
    }
    for (index, config) in settings.slack_configs.into_iter().enumerate() {
        let send_resolved = config.send_resolved.unwrap_or(false);
        let sender = SlackSender::new(config, scope).map(Box::new);
        add("slack", index, send_resolved, sender.map(IntegrationSender::Slack))?;
    }
    for (service, configs) in [
        (ChatService::DingTalk, settings.dingtalk_configs),
        (ChatService::WeCom, settings.wecom_configs),
        (ChatService::Feishu, settings.feishu_configs),
    ] {
        for (index, config) in configs.into_iter().enumerate() {
            let send_resolved = config.send_resolved.unwrap_or(true);
            let sender = ChatSender::new(service, config, scope).map(Box::new);
            add(service.as_str(), index, send_resolved, sender.map(IntegrationSender::Chat))?;
        }
    }
    for (index, config) in others.services.into_iter().flat_map(|configs| configs.into_iter().enumerate()) {
        let service = config.service;
        let send_resolved = config.send_resolved.unwrap_or(service.send_resolved);
        let sender = ServiceSender::new(config, scope).map(Box::new);
        add(service.name, index, send_resolved, sender.map(IntegrationSender::Service))?;
    }
    Ok(integrations)
}

/// Returns the error for an unsupported kind of integration, with its replacement.
fn describe_unsupported(kind: &str) -> String {
    let replacement = match kind {
        "incidentio" => "webhook_configs with the alert source's URL and token".to_owned(),
        "jira" => "webhook_configs with a bridge that creates the issues, such as JIRAlert".to_owned(),
        "sns" => "webhook_configs with a bridge that publishes to SNS".to_owned(),
        _ => {
            let kinds = BASIC_KINDS.into_iter().chain(SERVICES.map(|service| service.name));
            let keys: Vec<String> = kinds.map(|kind| format!("{kind}_configs")).collect();
            format!("one of {}", keys.join(", "))
        }
    };
    format!("{kind}_configs is not supported; use {replacement}")
}

#[cfg(test)]
mod tests;
