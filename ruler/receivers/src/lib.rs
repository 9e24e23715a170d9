//! Delivers notifications to webhooks, email, and chat and paging services.
//!
//! A [`Receiver`] is built from an element of `receivers` in an Alertmanager file, and has one
//! [`Integration`] for each destination. An integration makes single delivery attempts and reports whether a
//! failure is retryable. The caller keeps the queue, retries, and checks the rate limit before each attempt.
//!
//! A message consists of the output of the operator's [`Templates`], followed by a block with the
//! [`IncidentContext`] and the acknowledgement link. Alert text is untrusted and is escaped for each
//! destination. A template that fails or a message that is too large does not prevent delivery.
//!
//! Destination URLs come only from the configuration, and redirects are not followed. Errors contain no
//! secrets.

mod chat;
mod context;
mod deserialize;
mod digest;
mod email;
mod endpoint;
mod error;
mod global;
mod integration;
mod notification;
mod pagerduty;
mod rate_limit;
mod receiver;
mod render;
mod service;
mod slack;
mod template;
#[cfg(test)]
mod testing;
mod text;
mod webhook;

pub use endpoint::WebhookEndpoint;
pub use error::{ConfigError, DeliveryError, ReceiverError};
pub use global::GlobalConfig;
pub use integration::Integration;
pub use notification::{IncidentContext, Notification, NotifiedAlert, PageDetails};
pub use receiver::{Receiver, ReceiverConfig};
pub use template::{Escaping, Templates};
pub use webhook::webhook_body;
