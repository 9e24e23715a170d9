//! The settings of a Slack integration.

use std::path::PathBuf;

use serde::Deserialize;
use tricord_http_client::{HttpClientConfig, Secret};
use tricord_model::HumanDuration;

use crate::deserialize::nullable;
use crate::global::{ConfigScope, call_template};

/// An element of `slack_configs`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default = "SlackConfig::with_default_templates", deny_unknown_fields)]
pub(crate) struct SlackConfig {
    pub(crate) send_resolved: Option<bool>,
    pub(super) http_config: Option<HttpClientConfig>,
    pub(super) api_url: Option<Secret>,
    pub(super) api_url_file: Option<PathBuf>,
    pub(super) app_token: Option<Secret>,
    pub(super) app_token_file: Option<PathBuf>,
    pub(super) app_url: Option<Secret>,
    pub(super) timeout: HumanDuration,
    #[serde(deserialize_with = "nullable")]
    pub(super) channel: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) username: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) color: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) title: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) title_link: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) pretext: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) text: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) message_text: String,
    pub(super) fields: Vec<FieldConfig>,
    #[serde(deserialize_with = "nullable")]
    pub(super) short_fields: bool,
    #[serde(deserialize_with = "nullable")]
    pub(super) footer: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) fallback: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) callback_id: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) icon_emoji: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) icon_url: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) image_url: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) thumb_url: String,
    #[serde(deserialize_with = "nullable")]
    pub(super) link_names: bool,
    pub(super) mrkdwn_in: Vec<String>,
    pub(super) actions: Vec<ActionConfig>,
    #[serde(deserialize_with = "nullable")]
    update_message: bool,
}

#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FieldConfig {
    pub(super) title: String,
    pub(super) value: String,
    pub(super) short: Option<bool>,
}

/// A button that opens `url`, or else reports `name` and `value` to the Slack app.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ActionConfig {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) text: String,
    pub(super) url: String,
    pub(super) style: String,
    pub(super) name: String,
    pub(super) value: String,
    pub(super) confirm: Option<ConfirmationConfig>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ConfirmationConfig {
    pub(super) text: String,
    pub(super) title: String,
    pub(super) ok_text: String,
    pub(super) dismiss_text: String,
}

impl SlackConfig {
    /// Returns the values of the settings that a file omits.
    fn with_default_templates() -> Self {
        Self {
            username: call_template("slack.default.username"),
            color: call_template("slack.default.color"),
            title: call_template("slack.default.title"),
            title_link: call_template("slack.default.titlelink"),
            pretext: call_template("slack.default.pretext"),
            text: call_template("slack.default.text"),
            footer: call_template("slack.default.footer"),
            fallback: call_template("slack.default.fallback"),
            callback_id: call_template("slack.default.callbackid"),
            icon_emoji: call_template("slack.default.iconemoji"),
            icon_url: call_template("slack.default.iconurl"),
            ..Self::default()
        }
    }

    /// Checks the settings that determine the message.
    pub(super) fn validate(&self, scope: &ConfigScope<'_>) -> Result<(), String> {
        if self.update_message {
            return Err("update_message is not supported; remove it".to_owned());
        }
        scope.check_templates([
            ("channel", &self.channel),
            ("username", &self.username),
            ("color", &self.color),
            ("title", &self.title),
            ("title_link", &self.title_link),
            ("pretext", &self.pretext),
            ("text", &self.text),
            ("message_text", &self.message_text),
            ("footer", &self.footer),
            ("fallback", &self.fallback),
            ("callback_id", &self.callback_id),
            ("icon_emoji", &self.icon_emoji),
            ("icon_url", &self.icon_url),
            ("image_url", &self.image_url),
            ("thumb_url", &self.thumb_url),
        ])?;
        for field in &self.fields {
            scope.check_templates([("fields", &field.title), ("fields", &field.value)])?;
        }
        for ActionConfig { kind, text, url, style, name, value, confirm } in &self.actions {
            if kind.is_empty() || text.is_empty() || (url.is_empty() && name.is_empty()) {
                return Err("actions: an action requires type, text, and either url or name".to_owned());
            }
            scope.check_templates([kind, text, url, style, name, value].map(|text| ("actions", text)))?;
            if let Some(ConfirmationConfig { text, title, ok_text, dismiss_text }) = confirm {
                if text.is_empty() {
                    return Err("actions: confirm requires text".to_owned());
                }
                scope.check_templates([text, title, ok_text, dismiss_text].map(|text| ("confirm", text)))?;
            }
        }
        Ok(())
    }
}
