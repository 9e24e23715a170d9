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

pub(super) struct Alertmanager {
    /// `host:port`
    pub(super) address: String,
    /// Alerts with their arrival times.
    got: UnboundedReceiver<(Value, Timestamp)>,
}

impl Alertmanager {
    pub(super) async fn start() -> Result<Self> {
        let (tell, got) = unbounded_channel();
        let take = move |Json(alerts): Json<Vec<Value>>| async move {
            // Sending fails if the test has already finished.
            alerts.into_iter().for_each(|alert| drop(tell.send((alert, Timestamp::now()))));
            StatusCode::OK
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?.to_string();
        let router = Router::new().route("/api/v2/alerts", post(take));
        tokio::spawn(async move { axum::serve(listener, router).await });
        Ok(Self { address, got })
    }

    /// Waits for the next alert.
    pub(super) async fn next(&mut self, limit: Duration) -> Result<Value> {
        let got = timeout(limit, self.got.recv()).await.context("no alert in time")?;
        Ok(got.context("no server")?.0)
    }

    /// Returns the alerts received so far, with their arrival times.
    pub(super) fn all(&mut self) -> Vec<(Value, Timestamp)> {
        std::iter::from_fn(|| self.got.try_recv().ok()).collect()
    }

    /// Waits for the next alert that was already resolved when it arrived.
    pub(super) async fn resolved(&mut self, limit: Duration) -> Result<Value> {
        timeout(limit, async {
            loop {
                let (alert, came) = self.got.recv().await.context("no server")?;
                let ends: Timestamp = alert["endsAt"].as_str().context("no end")?.parse()?;
                if ends <= came {
                    return Ok(alert);
                }
            }
        })
        .await
        .context("no alert has ended in time")?
    }
}
