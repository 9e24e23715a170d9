//! Tests of notifications, escalation and on-call schedules, with real Alertmanager, `amtool` and SMTP
//! servers, and with mocks of the chat services.
//!
//! The scenarios advance when a notification arrives. To show that something was not sent, a test waits for
//! an event that would have come after it.

mod amtool;
mod api_clients;
mod chat;
mod configuration;
mod differential;
mod email;
mod faults;
mod fixture;
mod on_call;
mod own_alerts;
mod stored_receivers;

use std::time::Duration;

use crate::BINARY;

const TIMEOUT: Duration = Duration::from_secs(60);
