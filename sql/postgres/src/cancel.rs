//! Delivers cancel requests, which arrive on connections of their own, to the sessions that they name.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// The process id and the secret of a session. Cancel requests are unauthenticated, so both are random.
pub(crate) type CancelKey = (i32, i32);

/// The keys of all open sessions.
#[derive(Clone, Default)]
pub(crate) struct CancelRegistry(Arc<Mutex<HashMap<CancelKey, watch::Sender<()>>>>);

impl CancelRegistry {
    /// Registers a session under a new key until the returned receiver is dropped.
    pub(crate) fn register(&self) -> CancelReceiver {
        let key = (rand::random::<i32>() & i32::MAX, rand::random::<i32>());
        let (sender, requests) = watch::channel(());
        self.0.lock().insert(key, sender);
        CancelReceiver { key, requests, registry: self.clone() }
    }

    /// Cancels the running statement of a session. An unknown key is ignored.
    pub(crate) fn cancel(&self, key: CancelKey) {
        if let Some(sender) = self.0.lock().get(&key) {
            sender.send_replace(());
        }
    }
}

/// Receives the cancel requests for one session.
pub(crate) struct CancelReceiver {
    pub(crate) key: CancelKey,
    requests: watch::Receiver<()>,
    registry: CancelRegistry,
}

impl CancelReceiver {
    /// Discards the requests that have arrived so far.
    pub(crate) fn reset(&mut self) {
        self.requests.mark_unchanged();
    }

    /// Waits for a request.
    pub(crate) async fn requested(&mut self) {
        if self.requests.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}

impl Drop for CancelReceiver {
    fn drop(&mut self) {
        self.registry.0.lock().remove(&self.key);
    }
}
