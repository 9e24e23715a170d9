//! `slack_configs`: posts messages to an incoming webhook, or to `chat.postMessage` with an app token.

mod config;
mod message;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use serde_json::Value;
use tricord_http_client::{AuthorizationConfig, HttpClientConfig, InlineOrFile, Secret};

pub(crate) use self::config::SlackConfig;
use self::message::{DigestEntry, MAX_DIGEST_ATTACHMENTS, SlackMessageBuilder, digest_fits};
use crate::digest::{count_fitting, digest_lines, message_key};
use crate::endpoint::{API_TIMEOUT, JsonRequest, WebhookEndpoint};
use crate::error::{DeliveryError, ReplyScrubber};
use crate::global::{ConfigScope, validate_timeout};
use crate::notification::Notification;
use crate::rate_limit::{RateLimiter, RateWindow};
use crate::render::NotificationRenderer;
use crate::template::Templates;

const DEFAULT_APP_URL: &str = "https://slack.com/api/chat.postMessage";
/// One message per second on average, with short bursts.
const RATE_WINDOWS: &[RateWindow] = &[RateWindow::new(5, 5)];
const TRANSIENT_ERRORS: [&str; 6] = [
    "fatal_error",
    "internal_error",
    "rate_limited",
    "ratelimited",
    "request_timeout",
    "service_unavailable",
];

/// Sends notifications to Slack.
pub(crate) struct SlackSender {
    config: SlackConfig,
    endpoint: WebhookEndpoint,
    /// The bearer token, which identifies the workspace if the URL is that of the Web API.
    token: InlineOrFile,
    templates: Arc<Templates>,
}

impl SlackSender {
    pub(crate) fn new(mut config: SlackConfig, scope: &ConfigScope<'_>) -> Result<Self, String> {
        config.validate(scope)?;
        let mut http_config = scope.http_config(config.http_config.take());
        let url = select_url(&config, &mut http_config, scope)?;
        let authorization = http_config.authorization.clone().unwrap_or_default();
        let token =
            scope.secret("credentials", &authorization.credentials, &authorization.credentials_file)?;
        let endpoint = WebhookEndpoint::from_source("api_url", url, http_config, scope.dir)?
            .with_timeout(validate_timeout(config.timeout, API_TIMEOUT)?);
        Ok(Self {
            config,
            endpoint,
            token: token.unwrap_or_default(),
            templates: Arc::clone(scope.templates),
        })
    }

    pub(crate) fn rate_limiter(&self) -> Arc<RateLimiter> {
        let channel = InlineOrFile::Inline(Secret(self.config.channel.clone()));
        RateLimiter::shared("slack", &[self.endpoint.url(), &self.token, &channel], RATE_WINDOWS)
    }

    /// Returns the number of leading notifications that fit into one message and go to the same channel.
    pub(crate) fn digest_capacity(&self, notifications: &[Notification]) -> usize {
        let mut channels = notifications.iter().map(|notification| self.builder(notification).channel());
        let Some(first) = channels.next() else { return 0 };
        let count = 1 + channels.take_while(|channel| *channel == first).count();

        let candidates = &notifications[..count.min(MAX_DIGEST_ATTACHMENTS)];
        let lines = digest_lines(&self.templates, &self.config.title, candidates);
        let entries = self.digest_entries(candidates);
        count_fitting(&lines, |lines| {
            digest_fits(&self.builder(&candidates[0]).digest(lines, &entries[..lines.len()]))
        })
    }

    /// Sends one notification in full, or several as a digest.
    pub(crate) async fn send(&self, notifications: &[Notification]) -> Result<(), DeliveryError> {
        let message = match notifications {
            [] => return Ok(()),
            [notification] => self.builder(notification).notification(),
            [first, ..] => {
                let lines = digest_lines(&self.templates, &self.config.title, notifications);
                self.builder(first).digest(&lines, &self.digest_entries(notifications))
            }
        };
        let key = message_key(notifications);
        let request = JsonRequest::new(&key, &message, ReplyScrubber::new(notifications));
        self.endpoint.post(JsonRequest { check_body: Some(check_body), ..request }).await
    }

    fn digest_entries(&self, notifications: &[Notification]) -> Vec<DigestEntry> {
        notifications.iter().map(|notification| self.builder(notification).digest_entry()).collect()
    }

    fn builder<'a>(&'a self, notification: &'a Notification) -> SlackMessageBuilder<'a> {
        let renderer = NotificationRenderer::new(&self.templates, notification);
        SlackMessageBuilder { config: &self.config, renderer }
    }
}

/// Returns the URL to post to. If an app token applies, it is added to `http_config`.
fn select_url(
    config: &SlackConfig,
    http_config: &mut HttpClientConfig,
    scope: &ConfigScope<'_>,
) -> Result<InlineOrFile, String> {
    let global = scope.global;
    let url = scope.secret("api_url", &config.api_url, &config.api_url_file)?;
    let mut token = scope.secret("app_token", &config.app_token, &config.app_token_file)?;
    if token.is_some() && (url.is_some() || http_config.authorization.is_some()) {
        return Err("app_token cannot be combined with api_url or http_config.authorization".to_owned());
    }
    if token.is_none() && url.is_none() && http_config.authorization.is_none() {
        token =
            scope.secret("global.slack_app_token", &global.slack_app_token, &global.slack_app_token_file)?;
    }
    let (credentials, credentials_file) = match (token, url) {
        (Some(InlineOrFile::Inline(token)), _) => (Some(token), None),
        // `http_config` resolves the path against the directory again.
        (Some(InlineOrFile::File(path)), _) => {
            (None, Some(path.strip_prefix(scope.dir).unwrap_or(&path).into()))
        }
        (None, Some(url)) => return Ok(url),
        (None, None) => {
            let url =
                scope.secret("global.slack_api_url", &global.slack_api_url, &global.slack_api_url_file)?;
            return url.ok_or_else(|| "api_url, app_token or global.slack_api_url is required".to_owned());
        }
    };
    http_config.authorization =
        Some(AuthorizationConfig { credentials, credentials_file, ..AuthorizationConfig::default() });
    let url = config.app_url.clone().or_else(|| global.slack_app_url.clone());
    Ok(InlineOrFile::Inline(url.unwrap_or_else(|| Secret(DEFAULT_APP_URL.to_owned()))))
}

/// Returns the error that the Web API reports with status 200. Incoming webhooks use the status instead.
fn check_body(body: &str) -> Result<(), DeliveryError> {
    let reply: Value = serde_json::from_str(body).unwrap_or_default();
    if reply["ok"] != false {
        return Ok(());
    }
    let error = reply["error"].as_str().unwrap_or("unknown error");
    Err(DeliveryError { is_retryable: TRANSIENT_ERRORS.contains(&error), ..DeliveryError::permanent(error) })
}
