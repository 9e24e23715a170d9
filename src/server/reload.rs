//! Reloads the watched files of a process on SIGHUP and on `POST /-/reload`, without waiting for the next poll.

use std::sync::Arc;

use anyhow::{Context, Result};
use axum::Router;
use axum::extract::State;
use axum::http::StatusCode;
use futures::future::join_all;
use parking_lot::Mutex;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{mpsc, oneshot};
use tricord_api::{BindEndpoint, routes};
use tricord_runtime::Shutdown;

/// A request to reload one file. The response is the error message, or `None` if the file is valid.
pub(super) type ReloadRequest = oneshot::Sender<Option<String>>;

/// Sends reload requests to the tasks that watch files. Clones share the list of tasks.
#[derive(Clone, Default)]
pub(super) struct FileReloader(Arc<Mutex<Vec<mpsc::Sender<ReloadRequest>>>>);

/// Returns the stream of SIGHUP signals. From the first call on, the signal does not terminate the process, even
/// after the stream is dropped.
pub(crate) fn listen_for_sighup() -> Result<Signal> {
    signal(SignalKind::hangup()).context("cannot install the signal handler")
}

impl FileReloader {
    /// Returns the requests for one more file.
    pub(super) fn subscribe(&self) -> mpsc::Receiver<ReloadRequest> {
        let (sender, receiver) = mpsc::channel(1);
        self.0.lock().push(sender);
        receiver
    }

    /// Reloads all files, and returns the error message of each invalid file.
    async fn reload(&self) -> Vec<String> {
        let watchers = self.0.lock().clone();
        let errors = join_all(watchers.into_iter().map(request_reload)).await;
        errors.into_iter().flatten().collect()
    }

    /// Reloads all files after each signal, until shutdown. The watching tasks log the errors.
    pub(super) async fn reload_on_signals(self, mut signals: Signal, shutdown: Shutdown) -> Result<()> {
        loop {
            tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                _ = signals.recv() => {}
            }

            tracing::info!("received SIGHUP; reloading configuration files");
            self.reload().await;
        }
    }

    pub(super) fn router(&self) -> Router {
        Router::new().bind(&routes::server::RELOAD, handle_reload).with_state(self.clone())
    }
}

/// Returns `None` if the file is valid, or if its task has stopped because the process is shutting down.
async fn request_reload(watcher: mpsc::Sender<ReloadRequest>) -> Option<String> {
    let (request, response) = oneshot::channel();
    watcher.send(request).await.ok()?;
    response.await.ok()?
}

/// Responds like Prometheus: with an empty body, or with status 500 and the errors as text.
async fn handle_reload(State(reloader): State<FileReloader>) -> Result<(), (StatusCode, String)> {
    let errors = reloader.reload().await;
    if errors.is_empty() {
        return Ok(());
    }
    Err((StatusCode::INTERNAL_SERVER_ERROR, format!("failed to reload config: {}\n", errors.join("; "))))
}
