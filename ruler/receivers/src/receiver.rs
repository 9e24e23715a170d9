//! An element of `receivers` in an Alertmanager file, and its validation.

use std::path::Path;
use std::sync::Arc;

use serde::{Deserialize, Deserializer};

use crate::chat::{ChatConfig, ChatSender, ChatService};
use crate::deserialize::deserialize_skipping;
use crate::email::{EmailConfig, EmailSender};
use crate::error::ConfigError;
use crate::global::{ConfigScope, GlobalConfig};
use crate::integration::{Integration, IntegrationSender};
use crate::pagerduty::{PagerDutyConfig, PagerDutySender};
use crate::slack::{SlackConfig, SlackSender};
use crate::template::Templates;
use crate::webhook::{WebhookConfig, WebhookSender};

const SUPPORTED_KEYS: [&str; 7] = [
    "dingtalk_configs",
    "email_configs",
    "feishu_configs",
    "pagerduty_configs",
    "slack_configs",
    "webhook_configs",
    "wecom_configs",
];

/// An element of `receivers` before validation.
#[derive(Clone, Debug)]
pub struct ReceiverConfig {
    settings: ReceiverSettings,
    /// The other `*_configs` keys. They are rejected later, so that the error can name the receiver.
    unsupported_keys: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ReceiverSettings {
    name: String,
    webhook_configs: Vec<WebhookConfig>,
    email_configs: Vec<EmailConfig>,
    pagerduty_configs: Vec<PagerDutyConfig>,
    slack_configs: Vec<SlackConfig>,
    dingtalk_configs: Vec<ChatConfig>,
    wecom_configs: Vec<ChatConfig>,
    feishu_configs: Vec<ChatConfig>,
}

impl<'de> Deserialize<'de> for ReceiverConfig {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let is_unsupported = |key: &str| key.ends_with("_configs") && !SUPPORTED_KEYS.contains(&key);
        let (settings, unsupported_keys) = deserialize_skipping(deserializer, is_unsupported)?;
        Ok(Self { settings, unsupported_keys })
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
    /// If a setting is missing, invalid or unsupported. The message names the receiver and the setting.
    pub fn new(
        config: ReceiverConfig,
        global: &GlobalConfig,
        templates: &Arc<Templates>,
        dir: &Path,
    ) -> Result<Self, ConfigError> {
        let name = config.settings.name.clone();
        if name.is_empty() {
            return Err(ConfigError("a receiver has no name".to_owned()));
        }
        if let Some(key) = config.unsupported_keys.first() {
            let hint =
                if key == "wechat_configs" { " (for a WeCom group robot, use wecom_configs)" } else { "" };
            let supported = SUPPORTED_KEYS.join(", ");
            return Err(ConfigError(format!(
                "receiver {name:?}: {key} is not supported{hint}; use one of {supported}"
            )));
        }
        let integrations = build_integrations(config.settings, &ConfigScope::new(global, templates, dir));
        Ok(Self {
            integrations: integrations.map_err(|error| ConfigError(format!("receiver {name:?}: {error}")))?,
            name,
        })
    }
}

fn build_integrations(
    settings: ReceiverSettings,
    scope: &ConfigScope<'_>,
) -> Result<Vec<Arc<Integration>>, String> {
    let mut integrations = Vec::new();
    let mut add = |kind, index, send_resolved, sender: Result<IntegrationSender, String>| {
        let sender = sender.map_err(|error| format!("{kind}_configs[{index}]: {error}"))?;
        integrations.push(Arc::new(Integration::new(kind, index, send_resolved, sender)));
        Ok::<(), String>(())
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
            add(service.name(), index, send_resolved, sender.map(IntegrationSender::Chat))?;
        }
    }
    Ok(integrations)
}

#[cfg(test)]
mod tests;
