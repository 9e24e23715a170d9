//! Runs a real Alertmanager process, and a webhook receiver for its notifications.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use axum::routing::post;
use axum::{Json, Router};
use parking_lot::Mutex;
use serde_json::Value;
use tricord_testkit::{TestClient, TestProcess, free_ports};

use super::write_file;

/// An HTTP server that records Alertmanager's webhook notifications.
pub(super) struct WebhookReceiver {
    pub(super) url: String,
    notifications: Arc<Mutex<Vec<Value>>>,
}

impl WebhookReceiver {
    pub(super) async fn start() -> Result<Self> {
        let notifications = Arc::new(Mutex::new(Vec::new()));
        let shared = Arc::clone(&notifications);
        let handler = move |Json(notification): Json<Value>| async move { shared.lock().push(notification) };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}/", listener.local_addr()?);
        tokio::spawn(async move { axum::serve(listener, Router::new().route("/", post(handler))).await });
        Ok(Self { url, notifications })
    }

    /// Returns the `incident` group label of each notification received so far.
    pub(super) fn incidents(&self) -> Vec<String> {
        let incident = |notification: &Value| {
            notification["groupLabels"]["incident"].as_str().unwrap_or_default().to_owned()
        };
        self.notifications.lock().iter().map(incident).collect()
    }

    /// Returns the status (firing or resolved) and labels of each alert received so far.
    pub(super) fn notified_alerts(&self) -> BTreeSet<String> {
        let notifications = self.notifications.lock();
        let alerts = notifications
            .iter()
            .flat_map(|notification| notification["alerts"].as_array().into_iter().flatten());
        alerts.map(|alert| format!("{} {}", alert["status"], alert["labels"])).collect()
    }
}

/// A running Alertmanager.
pub(super) struct RealAlertmanager {
    _process: TestProcess,
    pub(super) client: TestClient,
    /// `host:port`
    pub(super) address: String,
}

impl RealAlertmanager {
    /// Starts an Alertmanager that keeps its files in `dir`.
    pub(super) fn start(dir: &Path, configuration: &str) -> Result<Self> {
        let config = write_file(dir, "alertmanager.yaml", configuration)?;
        let [port] = free_ports::<1>()?;
        let address = format!("127.0.0.1:{port}");
        let args = [
            format!("--config.file={}", config.display()),
            format!("--storage.path={}", dir.join("alertmanager").display()),
            format!("--web.listen-address={address}"),
            "--cluster.listen-address=".to_owned(),
        ];
        let log = dir.join("alertmanager.log");
        let _process = TestProcess::start_with_exact_args(
            "alertmanager",
            "prometheus-alertmanager".as_ref(),
            &args,
            &log,
        )?;
        Ok(Self { _process, client: TestClient::new(&address), address })
    }
}
