//! Runs a real Alertmanager process, and a webhook receiver for its notifications.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::Result;
use axum::routing::post;
use axum::{Json, Router};
use parking_lot::Mutex;
use serde_json::Value;
use tricord_testkit::{Client, Process, free_ports};

use super::write;

/// An HTTP server that records Alertmanager's webhook notifications.
pub(super) struct Receiver {
    pub(super) url: String,
    got: Arc<Mutex<Vec<Value>>>,
}

impl Receiver {
    pub(super) async fn start() -> Result<Self> {
        let got = Arc::new(Mutex::new(Vec::new()));
        let notices = Arc::clone(&got);
        let take = move |Json(notice): Json<Value>| async move { notices.lock().push(notice) };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}/", listener.local_addr()?);
        tokio::spawn(async move { axum::serve(listener, Router::new().route("/", post(take))).await });
        Ok(Self { url, got })
    }

    /// Returns the `incident` group label of each notification received so far.
    pub(super) fn incidents(&self) -> Vec<String> {
        let incident =
            |notice: &Value| notice["groupLabels"]["incident"].as_str().unwrap_or_default().to_owned();
        self.got.lock().iter().map(incident).collect()
    }

    /// Returns the status (firing or resolved) and labels of each alert received so far.
    pub(super) fn told(&self) -> BTreeSet<String> {
        let got = self.got.lock();
        let alerts = got.iter().flat_map(|notice| notice["alerts"].as_array().into_iter().flatten());
        alerts.map(|alert| format!("{} {}", alert["status"], alert["labels"])).collect()
    }
}

/// A running Alertmanager.
pub(super) struct Stock {
    _process: Process,
    pub(super) client: Client,
    /// `host:port`
    pub(super) address: String,
}

impl Stock {
    /// Starts an Alertmanager that keeps its files in `dir`.
    pub(super) fn start(dir: &Path, configuration: &str) -> Result<Self> {
        let config = write(dir, "alertmanager.yaml", configuration)?;
        let [port] = free_ports::<1>()?;
        let address = format!("127.0.0.1:{port}");
        let args = [
            format!("--config.file={}", config.display()),
            format!("--storage.path={}", dir.join("alertmanager").display()),
            format!("--web.listen-address={address}"),
            "--cluster.listen-address=".to_owned(),
        ];
        let log = dir.join("alertmanager.log");
        let _process =
            Process::start_as_given("alertmanager", "prometheus-alertmanager".as_ref(), &args, &log)?;
        Ok(Self { _process, client: Client::new(&address), address })
    }
}
