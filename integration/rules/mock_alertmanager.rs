//! A mock Alertmanager that records the alerts it receives.

use std::time::Duration;

use anyhow::{Context, Result};
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use jiff::Timestamp;
use serde_json::Value;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::timeout;

use crate::mock_server::serve;

pub(crate) struct MockAlertmanager {
    /// `host:port`
    pub(crate) address: String,
    /// Alerts with their arrival times.
    received: UnboundedReceiver<(Value, Timestamp)>,
}

impl MockAlertmanager {
    pub(crate) async fn start() -> Result<Self> {
        let (sender, received) = unbounded_channel();
        let handler = move |Json(alerts): Json<Vec<Value>>| async move {
            // Sending fails if the test has already finished.
            alerts.into_iter().for_each(|alert| drop(sender.send((alert, Timestamp::now()))));
            StatusCode::OK
        };
        let router = Router::new().route("/api/v2/alerts", post(handler));
        let address = serve(router).await?.to_string();
        Ok(Self { address, received })
    }

    /// Waits for the next alert.
    pub(crate) async fn next_alert(&mut self, max_wait: Duration) -> Result<Value> {
        let received =
            timeout(max_wait, self.received.recv()).await.context("timeout waiting for an alert")?;
        Ok(received.context("the mock server has stopped")?.0)
    }

    /// Returns the alerts received so far, with their arrival times.
    pub(super) fn drain(&mut self) -> Vec<(Value, Timestamp)> {
        std::iter::from_fn(|| self.received.try_recv().ok()).collect()
    }

    /// Waits for the next alert that was already resolved when it arrived.
    pub(crate) async fn next_resolved(&mut self, max_wait: Duration) -> Result<Value> {
        timeout(max_wait, async {
            loop {
                let (alert, received_at) =
                    self.received.recv().await.context("the mock server has stopped")?;
                let ends_at: Timestamp = alert["endsAt"].as_str().context("alert has no endsAt")?.parse()?;
                if ends_at <= received_at {
                    return Ok(alert);
                }
            }
        })
        .await
        .context("timeout waiting for a resolved alert")?
    }
}
