//! One destination of a receiver, with its rate limit.

use std::fmt::{self, Debug, Formatter};
use std::slice;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::chat::ChatSender;
use crate::digest::MAX_DIGEST_LINES;
use crate::email::EmailSender;
use crate::error::DeliveryError;
use crate::notification::Notification;
use crate::pagerduty::PagerDutySender;
use crate::rate_limit::RateLimiter;
use crate::service::ServiceSender;
use crate::slack::SlackSender;
use crate::webhook::WebhookSender;

/// The sender for each kind of integration.
pub(crate) enum IntegrationSender {
    Webhook(Box<WebhookSender>),
    Email(Box<EmailSender>),
    Slack(Box<SlackSender>),
    PagerDuty(Box<PagerDutySender>),
    Chat(Box<ChatSender>),
    Service(Box<ServiceSender>),
    /// Every attempt fails with this message.
    Unavailable(String),
}

/// One element of a receiver's `*_configs`.
pub struct Integration {
    name: String,
    kind: &'static str,
    send_resolved: bool,
    sender: IntegrationSender,
    limiter: Option<Arc<RateLimiter>>,
}

impl Debug for Integration {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Integration").field(&self.name).finish()
    }
}

impl Integration {
    pub(crate) fn new(
        kind: &'static str,
        index: usize,
        send_resolved: bool,
        sender: IntegrationSender,
    ) -> Self {
        let limiter = match &sender {
            IntegrationSender::Webhook(_)
            | IntegrationSender::Email(_)
            | IntegrationSender::Unavailable(_) => None,
            IntegrationSender::Slack(sender) => Some(sender.rate_limiter()),
            IntegrationSender::PagerDuty(sender) => Some(sender.rate_limiter()),
            IntegrationSender::Chat(sender) => Some(sender.rate_limiter()),
            IntegrationSender::Service(sender) => Some(sender.rate_limiter()),
        };
        Self { name: format!("{kind}[{index}]"), kind, send_resolved, sender, limiter }
    }

    /// Creates the first integration of a kind whose settings cannot be loaded. Its notifications wait in the outbox.
    #[must_use]
    pub fn unavailable(kind: &'static str, reason: String) -> Self {
        Self::new(kind, 0, true, IntegrationSender::Unavailable(reason))
    }

    /// Returns the error with which every notification fails, if the settings cannot be loaded.
    #[must_use]
    pub fn unavailable_reason(&self) -> Option<&str> {
        if let IntegrationSender::Unavailable(reason) = &self.sender { Some(reason) } else { None }
    }

    /// Returns a name that is unique within the receiver, such as `webhook[0]`.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the kind of the destination, such as `webhook`.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        self.kind
    }

    /// Returns whether the destination is notified of resolved alerts.
    #[must_use]
    pub fn send_resolved(&self) -> bool {
        self.send_resolved
    }

    /// Returns whether the destination has a rate limit. The caller then sends one request at a time.
    #[must_use]
    pub fn is_rate_limited(&self) -> bool {
        self.limiter.is_some()
    }

    /// Returns whether the destination merges a notification into the open incident with the same key, without
    /// notifying anyone.
    #[must_use]
    pub fn merges_incidents(&self) -> bool {
        matches!(self.kind, "pagerduty" | "opsgenie" | "victorops")
    }

    /// Returns whether several notifications can be sent as one message.
    #[must_use]
    pub fn supports_digest(&self) -> bool {
        matches!(self.sender, IntegrationSender::Slack(_) | IntegrationSender::Chat(_))
    }

    /// Takes one request from the rate limit and returns how many remain, or `usize::MAX` without a limit.
    /// All integrations of the process with the same destination share the limit, and it survives reloads.
    ///
    /// # Errors
    /// The time until a request is allowed. It includes a delay that the destination requested.
    pub fn try_acquire(&self) -> Result<usize, Duration> {
        self.limiter.as_ref().map_or(Ok(usize::MAX), |limiter| limiter.try_acquire(Instant::now()))
    }

    /// Returns the number of leading notifications that fit into one message, which is at least 1.
    #[must_use]
    pub fn digest_capacity(&self, notifications: &[Notification]) -> usize {
        let candidates = &notifications[..notifications.len().min(MAX_DIGEST_LINES)];
        match &self.sender {
            IntegrationSender::Slack(sender) => sender.digest_capacity(candidates).max(1),
            IntegrationSender::Chat(sender) => sender.digest_capacity(candidates).max(1),
            _ => 1,
        }
    }

    /// Makes one attempt to deliver `notification`, with a timeout. It does not check the rate limit.
    ///
    /// # Errors
    /// If the destination is unreachable or does not accept the notification.
    pub async fn send(&self, notification: &Notification) -> Result<(), DeliveryError> {
        self.send_digest(slice::from_ref(notification)).await
    }

    /// Like [`Integration::send`], for one message with a line per notification. A single notification is
    /// sent in full.
    ///
    /// # Errors
    /// Also if there are more notifications than [`Integration::digest_capacity`] allows.
    pub async fn send_digest(&self, notifications: &[Notification]) -> Result<(), DeliveryError> {
        let Some(first) = notifications.first() else { return Ok(()) };
        let count = notifications.len();
        if count > 1 && count > self.digest_capacity(notifications) {
            return Err(DeliveryError::transient(format!(
                "{count} notifications do not fit into one message"
            )));
        }
        let result = match &self.sender {
            IntegrationSender::Webhook(sender) => sender.send(first).await,
            IntegrationSender::Email(sender) => sender.send(first).await,
            IntegrationSender::PagerDuty(sender) => sender.send(first).await,
            IntegrationSender::Service(sender) => sender.send(first).await,
            IntegrationSender::Slack(sender) => sender.send(notifications).await,
            IntegrationSender::Chat(sender) => sender.send(notifications).await,
            IntegrationSender::Unavailable(reason) => Err(DeliveryError::transient(reason.clone())),
        };
        if let (Some(limiter), Err(DeliveryError { retry_after: Some(delay), .. })) = (&self.limiter, &result)
        {
            limiter.block_until(Instant::now() + *delay);
        }
        result
    }
}
