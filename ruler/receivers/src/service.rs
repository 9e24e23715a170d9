//! One sender for the integrations that turn each notification into requests to a JSON API.
//!
//! A [`Service`] describes such an integration: a table of its settings, its rate limit, and a function that
//! builds its requests. [`ServiceSender`] does the rest: it validates the settings, reads secret files, keeps
//! secrets out of errors and sends the requests.

mod config;
mod discord;
mod markup;
mod mattermost;
mod message;
mod opsgenie;
mod pushover;
mod rocketchat;
mod teams;
mod telegram;
#[cfg(test)]
mod tests;
mod victorops;
mod webex;
mod wechat;

use std::collections::BTreeMap;
use std::slice;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::Value;
use tricord_http_client::InlineOrFile;

pub(crate) use self::config::{ServiceConfig, ServiceListSeed};
use self::config::{ServiceSettings, SettingType};
use self::message::MessageBuilder;
use crate::endpoint::{BodyCheck, JsonRequest, RequestTarget};
use crate::error::{DeliveryError, ReplyScrubber};
use crate::global::ConfigScope;
use crate::notification::Notification;
use crate::rate_limit::{RateLimiter, RateWindow};
use crate::render::NotificationRenderer;
use crate::template::{Escaping, Templates};

/// All services.
pub(crate) const SERVICES: [&Service; 11] = [
    &discord::DISCORD,
    &mattermost::MATTERMOST,
    &teams::CONNECTOR,
    &teams::WORKFLOW,
    &opsgenie::OPSGENIE,
    &pushover::PUSHOVER,
    &rocketchat::ROCKETCHAT,
    &telegram::TELEGRAM,
    &victorops::VICTOROPS,
    &webex::WEBEX,
    &wechat::WECHAT,
];

/// WeChat's access tokens are valid for two hours.
const ACCESS_TOKEN_TTL: Duration = Duration::from_secs(110 * 60);

/// The values of the [`SettingType::Credential`] settings, by name.
type Credentials = BTreeMap<&'static str, String>;

/// The description of a kind of integration.
#[derive(Debug)]
pub(crate) struct Service {
    /// The key in a receiver, without `_configs`.
    pub(crate) name: &'static str,
    /// The default of `send_resolved`.
    pub(crate) send_resolved: bool,
    url: UrlSetting,
    /// The settings apart from the URL, `send_resolved`, `http_config` and `timeout`.
    settings: &'static [(&'static str, SettingType)],
    /// Checks the constraints that the types of the settings do not express.
    validate: fn(&Value) -> Result<(), String>,
    /// Without windows, only the delays that the service requests apply.
    rate_windows: &'static [RateWindow],
    /// Returns the requests that deliver a notification, in order.
    build_requests: fn(&mut MessageBuilder<'_>) -> Vec<ServiceRequest>,
    /// Returns the request for an `access_token`, if the other requests need one as a query parameter.
    token_request: Option<fn(&Credentials) -> RequestTarget>,
    check_body: Option<BodyCheck>,
}

/// The setting with the address of a service.
#[derive(Debug)]
struct UrlSetting {
    name: &'static str,
    /// The key in `global` that applies if the integration has no value.
    global: Option<&'static str>,
    default: Option<&'static str>,
}

impl Service {
    /// The values that most descriptions share.
    const DEFAULT: Self = Self {
        name: "",
        send_resolved: true,
        url: UrlSetting { name: "webhook_url", global: None, default: None },
        settings: &[],
        validate: |_| Ok(()),
        rate_windows: &[],
        build_requests: |_| Vec::new(),
        token_request: None,
        check_body: None,
    };
}

/// One request to a service.
struct ServiceRequest {
    target: RequestTarget,
    body: Value,
    /// A simpler body, which is sent if the service rejects `body`.
    fallback_body: Option<Value>,
}

impl ServiceRequest {
    /// Creates a POST request for `path` below the configured URL.
    fn post(path: &[&str], body: Value) -> Self {
        let path = path.iter().map(|segment| (*segment).to_owned()).collect();
        Self { target: RequestTarget { path, ..RequestTarget::default() }, body, fallback_body: None }
    }
}

struct CachedToken {
    credentials: Credentials,
    token: String,
    expires_at: Instant,
}

/// Sends notifications to a [`Service`].
pub(crate) struct ServiceSender {
    service: &'static Service,
    settings: ServiceSettings,
    templates: Arc<Templates>,
    access_token: Mutex<Option<CachedToken>>,
}

impl ServiceSender {
    pub(crate) fn new(config: ServiceConfig, scope: &ConfigScope<'_>) -> Result<Self, String> {
        Ok(Self {
            service: config.service,
            settings: config.validate(scope)?,
            templates: Arc::clone(scope.templates),
            access_token: Mutex::new(None),
        })
    }

    pub(crate) fn rate_limiter(&self) -> Arc<RateLimiter> {
        let mut address: Vec<&InlineOrFile> = vec![self.settings.endpoint.url()];
        address.extend(self.settings.credentials.values().chain(&self.settings.bearer_token));
        RateLimiter::shared(self.service.name, &address, self.service.rate_windows)
    }

    pub(crate) async fn send(&self, notification: &Notification) -> Result<(), DeliveryError> {
        let credentials = self.load_credentials(notification).await?;
        let mut scrubber = ReplyScrubber::new(slice::from_ref(notification));
        for secret in credentials.values() {
            scrubber.add(secret);
        }
        let key = notification.key.as_str();
        let token = self.access_token(&credentials, key, &scrubber).await?;

        for mut request in self.build_requests(notification, &credentials) {
            if let Some(token) = &token {
                request.target.query.push(("access_token", token.clone()));
            }

            let mut result = self.send_request(key, &request.target, &request.body, &scrubber).await;
            if let Some(body) = &request.fallback_body
                && result.as_ref().is_err_and(|error| !error.is_retryable)
            {
                result = self.send_request(key, &request.target, body, &scrubber).await;
            }
            // The service may have revoked the token.
            if result.as_ref().is_err_and(|error| error.is_retryable) {
                *self.access_token.lock() = None;
            }
            result?;
        }
        Ok(())
    }

    /// Reads the secret files and renders the templates in the secrets. Template errors could quote a secret.
    async fn load_credentials(&self, notification: &Notification) -> Result<Credentials, DeliveryError> {
        let mut credentials = Credentials::new();
        for (name, source) in &self.settings.credentials {
            let template = source.load().await.map_err(DeliveryError::transient)?;
            let value = NotificationRenderer::new(&self.templates, notification)
                .try_render(&template, Escaping::None)
                .map_err(|_| DeliveryError::permanent(format!("the template of {name} failed")))?;
            if value.trim().is_empty() {
                let error = DeliveryError::permanent(format!("{name} is empty"));
                return Err(DeliveryError { is_retryable: template.is_empty(), ..error });
            }
            credentials.insert(*name, value.trim().to_owned());
        }
        Ok(credentials)
    }

    /// Returns the cached access token or a new one, if the service has such tokens.
    async fn access_token(
        &self,
        credentials: &Credentials,
        key: &str,
        scrubber: &ReplyScrubber,
    ) -> Result<Option<String>, DeliveryError> {
        let Some(token_request) = self.service.token_request else { return Ok(None) };
        if let Some(token) = self.cached_token(credentials) {
            return Ok(Some(token));
        }

        let target = token_request(credentials);
        let reply = self.send_request(key, &target, &Value::Null, scrubber).await?;
        let reply: Value = serde_json::from_str(&reply).unwrap_or_default();
        let Some(token) = reply["access_token"].as_str() else {
            return Err(DeliveryError::permanent("the response has no access token"));
        };

        *self.access_token.lock() = Some(CachedToken {
            credentials: credentials.clone(),
            token: token.to_owned(),
            expires_at: Instant::now() + ACCESS_TOKEN_TTL,
        });
        Ok(Some(token.to_owned()))
    }

    fn cached_token(&self, credentials: &Credentials) -> Option<String> {
        let guard = self.access_token.lock();
        let cached = guard.as_ref()?;
        let is_valid = cached.credentials == *credentials && Instant::now() < cached.expires_at;
        is_valid.then(|| cached.token.clone())
    }

    fn build_requests(&self, notification: &Notification, credentials: &Credentials) -> Vec<ServiceRequest> {
        let renderer = NotificationRenderer::new(&self.templates, notification);
        let mut message =
            MessageBuilder { notification, renderer, values: &self.settings.values, credentials };

        let requests = (self.service.build_requests)(&mut message);
        message.renderer.finish();
        requests
    }

    async fn send_request(
        &self,
        key: &str,
        target: &RequestTarget,
        body: &Value,
        scrubber: &ReplyScrubber,
    ) -> Result<String, DeliveryError> {
        let request = JsonRequest {
            target: target.clone(),
            check_body: self.service.check_body,
            ..JsonRequest::new(key, body, scrubber.clone())
        };
        self.settings.endpoint.send(request).await
    }
}
