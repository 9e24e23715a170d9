//! `dingtalk_configs`, `wecom_configs` and `feishu_configs`: posts messages to the bot of a group chat.

mod message;
mod service;
#[cfg(test)]
mod tests;

use std::path::PathBuf;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;
use tricord_http_client::{HttpClientConfig, InlineOrFile, Secret};
use tricord_model::HumanDuration;
use tricord_runtime::now_ms;

use self::message::{ChatMentions, ChatMessage, MessageFormat};
pub(crate) use self::service::ChatService;
use self::service::{sign_dingtalk, sign_feishu};
use crate::context::MessageLine;
use crate::digest::{count_fitting, digest_lines, digest_title, message_key};
use crate::endpoint::{API_TIMEOUT, JsonRequest, RequestTarget, WebhookEndpoint};
use crate::error::{DeliveryError, ReplyScrubber};
use crate::global::{ConfigScope, call_template, validate_timeout};
use crate::notification::Notification;
use crate::rate_limit::RateLimiter;
use crate::render::NotificationRenderer;
use crate::template::{Escaping, Templates};
use crate::text::{append_mention, find_mentions, largest_fitting, truncate, truncate_message};

const MAX_TITLE_BYTES: usize = 256;
const MAX_MENTIONS: usize = 20;
const MAX_MENTION_BYTES: usize = 64;
static NO_MENTIONS: ChatMentions = ChatMentions { all: false, user_ids: Vec::new(), mobiles: Vec::new() };

/// An element of `dingtalk_configs`, `wecom_configs` or `feishu_configs`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ChatConfig {
    pub(crate) send_resolved: Option<bool>,
    http_config: Option<HttpClientConfig>,
    url: Option<Secret>,
    url_file: Option<PathBuf>,
    secret: Option<Secret>,
    secret_file: Option<PathBuf>,
    timeout: HumanDuration,
    title: Option<String>,
    text: Option<String>,
    message_type: Option<WeComMessageType>,
    mentions: ChatMentions,
}

#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "lowercase")]
enum WeComMessageType {
    Markdown,
    Text,
}

/// Sends notifications to a group bot.
pub(crate) struct ChatSender {
    service: ChatService,
    format: MessageFormat,
    endpoint: WebhookEndpoint,
    secret: Option<InlineOrFile>,
    title: String,
    text: String,
    mentions: ChatMentions,
    templates: Arc<Templates>,
}

impl ChatSender {
    pub(crate) fn new(
        service: ChatService,
        config: ChatConfig,
        scope: &ConfigScope<'_>,
    ) -> Result<Self, String> {
        let format = match (service, config.message_type) {
            (ChatService::WeCom, Some(WeComMessageType::Text)) => MessageFormat::WeComText,
            (ChatService::WeCom, _) => MessageFormat::WeComMarkdown,
            (_, Some(_)) => return Err("message_type is only supported in wecom_configs".to_owned()),
            (ChatService::DingTalk, None) => MessageFormat::DingTalkMarkdown,
            (ChatService::Feishu, None) => MessageFormat::FeishuPost,
        };
        let secret = scope.secret("secret", &config.secret, &config.secret_file)?;
        if secret.is_some() && service == ChatService::WeCom {
            return Err(
                "secret and secret_file are not supported, because WeCom has no signatures".to_owned()
            );
        }
        validate_mentions(&config.mentions, format)?;
        let default = |name: &str| call_template(&format!("{}.default.{name}", service.as_str()));
        let title = config.title.unwrap_or_else(|| default("title"));
        let default_text = if format == MessageFormat::WeComText { "plain_text" } else { "text" };
        let text = config.text.unwrap_or_else(|| default(default_text));
        scope.check_templates([("title", &title), ("text", &text)])?;
        let timeout = validate_timeout(config.timeout, API_TIMEOUT)?;
        Ok(Self {
            service,
            format,
            endpoint: scope.endpoint(config.url, config.url_file, config.http_config, timeout)?,
            secret,
            title,
            text,
            mentions: config.mentions,
            templates: Arc::clone(scope.templates),
        })
    }

    pub(crate) fn rate_limiter(&self) -> Arc<RateLimiter> {
        RateLimiter::shared(self.service.as_str(), &[self.endpoint.url()], self.service.rate_windows())
    }

    /// Returns the number of leading notifications that fit into one message.
    pub(crate) fn digest_capacity(&self, notifications: &[Notification]) -> usize {
        let lines = digest_lines(&self.templates, &self.title, notifications);
        let texts = self.digest_texts(notifications);
        count_fitting(&lines, |lines| {
            self.format.fits(&self.digest_body(lines, &texts[..lines.len()], &self.mentions))
        })
    }

    /// Sends one notification in full, or several as a digest.
    pub(crate) async fn send(&self, notifications: &[Notification]) -> Result<(), DeliveryError> {
        let mentions =
            if notifications.iter().any(Notification::is_firing) { &self.mentions } else { &NO_MENTIONS };
        let mut body = match notifications {
            [notification] => self.notification_body(notification, mentions),
            _ => {
                let lines = digest_lines(&self.templates, &self.title, notifications);
                self.digest_body(&lines, &self.digest_texts(notifications), mentions)
            }
        };
        let key = message_key(notifications);
        if self.service == ChatService::DingTalk {
            // DingTalk drops a repeated message with the same ID.
            body["msgUuid"] = key.as_str().into();
        }
        let (mut scrubber, mut query) = (ReplyScrubber::new(notifications), Vec::new());
        if let Some(secret) = &self.secret {
            let secret = secret.load().await.map_err(DeliveryError::transient)?;
            scrubber.add(&secret);
            let now_ms = now_ms();
            if self.service == ChatService::DingTalk {
                query = vec![("timestamp", now_ms.to_string()), ("sign", sign_dingtalk(&secret, now_ms)?)];
            } else {
                body["timestamp"] = (now_ms / 1_000).to_string().into();
                body["sign"] = sign_feishu(&secret, now_ms / 1_000)?.into();
            }
        }
        let check_body = Some(self.service.body_check());
        let target = RequestTarget { query, ..RequestTarget::default() };
        self.endpoint
            .post(JsonRequest { target, check_body, ..JsonRequest::new(&key, &body, scrubber) })
            .await
    }

    /// Returns the message for one notification. If it is too large, the text and the fields of the context
    /// are cut to a common length, so that the longest parts are shortened first.
    fn notification_body(&self, notification: &Notification, mentions: &ChatMentions) -> Value {
        let mut renderer = NotificationRenderer::new(&self.templates, notification);
        let title = renderer.title(&self.title, Escaping::None, MAX_TITLE_BYTES);
        let text = renderer.body(&self.text, self.format.escaping());
        let context = renderer.finish();
        let encode = |max_bytes: usize| {
            self.format.encode(&ChatMessage {
                title: &truncate(&title, max_bytes),
                text: &truncate_message(text.trim(), max_bytes),
                lines: &context.shortened(max_bytes).lines(),
                mentions,
            })
        };
        encode(largest_fitting(self.format.max_bytes(), |max_bytes| self.format.fits(&encode(max_bytes))))
    }

    /// Returns the text of each notification, truncated so that the lines of a digest fit too.
    fn digest_texts(&self, notifications: &[Notification]) -> Vec<String> {
        let render = |notification: &Notification| {
            let mut renderer = NotificationRenderer::new(&self.templates, notification);
            let text = renderer.body(&self.text, self.format.escaping());
            truncate_message(text.trim(), self.format.max_bytes() / 4)
        };
        notifications.iter().map(render).collect()
    }

    /// Returns a digest. It has the first text, because a bot may require a keyword from it, and the mentions
    /// of all texts.
    fn digest_body(&self, lines: &[MessageLine], texts: &[String], mentions: &ChatMentions) -> Value {
        let mut text = texts.first().cloned().unwrap_or_default();
        // In the other formats, the text cannot mention anyone.
        if self.format == MessageFormat::WeComMarkdown {
            for mention in texts.iter().flat_map(|text| find_mentions(text)) {
                append_mention(&mut text, mention);
            }
        }
        self.format.encode(&ChatMessage { title: &digest_title(lines), text: &text, lines, mentions })
    }
}

fn validate_mentions(mentions: &ChatMentions, format: MessageFormat) -> Result<(), String> {
    let ChatMentions { all, user_ids, mobiles } = mentions;
    if format == MessageFormat::WeComMarkdown && (*all || !mobiles.is_empty()) {
        return Err("mentions.all and mentions.mobiles require `message_type: text`".to_owned());
    }
    if format == MessageFormat::FeishuPost && !mobiles.is_empty() {
        return Err("mentions.mobiles is not supported by Feishu; use mentions.user_ids".to_owned());
    }
    let count = user_ids.len() + mobiles.len();
    if count > MAX_MENTIONS {
        return Err(format!("mentions has {count} entries, but the maximum is {MAX_MENTIONS}"));
    }
    let is_valid = |id: &&String| {
        (1..=MAX_MENTION_BYTES).contains(&id.len())
            && id.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.@+".contains(&byte))
    };
    match user_ids.iter().chain(mobiles).find(|id| !is_valid(id)) {
        Some(id) => Err(format!("mentions: {id:?} is not a valid user ID or mobile number")),
        None => Ok(()),
    }
}
