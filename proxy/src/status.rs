//! Caches the cluster status. However many status pages are open, the metadata service receives one call at a
//! time and at most one per second.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tricord_cluster_status::ClusterView;
use tricord_engine::Error;
use tricord_metadata_client::{ClusterHandle, TenantUse};

/// How long a result is reused, counted from the start of its call.
const CACHE_TTL: Duration = Duration::from_secs(1);
/// Timeout of a call to the metadata service.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

type StatusResult = Result<CachedStatus, Error>;

/// The parts of the cluster status that the APIs use.
#[derive(Clone, Debug)]
struct CachedStatus {
    /// A [`ClusterView`] as JSON.
    view: Bytes,
    tenants: Arc<[TenantUse]>,
}

/// A call to the metadata service. The channel holds `None` until the call completes.
struct StatusCall {
    started: Instant,
    receiver: watch::Receiver<Option<StatusResult>>,
}

/// Cache of the status that the metadata service reports. Clones share the cache.
#[derive(Clone)]
pub(crate) struct ClusterStatusCache {
    cluster: ClusterHandle,
    latest: Arc<Mutex<Option<StatusCall>>>,
}

impl ClusterStatusCache {
    pub(crate) fn new(cluster: ClusterHandle) -> Self {
        Self { cluster, latest: Arc::default() }
    }

    /// Returns a [`ClusterView`] as JSON, cached for up to one second.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the metadata service does not respond within three seconds.
    pub(crate) async fn view(&self) -> Result<Bytes, Error> {
        Ok(self.status().await?.view)
    }

    /// Returns the usage of each tenant, summed over all processes. It is cached and fails like
    /// [`Self::view`].
    pub(crate) async fn tenant_usage(&self) -> Result<Arc<[TenantUse]>, Error> {
        Ok(self.status().await?.tenants)
    }

    async fn status(&self) -> StatusResult {
        let mut receiver = self.join_or_start_call(Instant::now());
        let stopping = |_| Error::Unavailable("tricord is shutting down".to_owned());
        let result = receiver.wait_for(Option::is_some).await.map_err(stopping)?;
        result.clone().unwrap_or_else(|| {
            Err(Error::Internal("cluster status call completed without a result".to_owned()))
        })
    }

    /// Joins the latest call if it is in flight or still fresh, and starts a new one otherwise. The call runs
    /// in its own task, so a client that disconnects repeatedly cannot cause additional calls.
    fn join_or_start_call(&self, now: Instant) -> watch::Receiver<Option<StatusResult>> {
        let mut latest = self.latest.lock();
        if let Some(call) = latest.as_ref() {
            let is_finished = call.receiver.borrow().is_some() || call.receiver.has_changed().is_err();
            if !is_finished || now.saturating_duration_since(call.started) < CACHE_TTL {
                return call.receiver.clone();
            }
        }
        let (sender, receiver) = watch::channel(None);
        let cluster = self.cluster.clone();
        tokio::spawn(async move {
            // All receivers may have been dropped.
            let _ = sender.send(Some(fetch_status(&cluster).await));
        });
        *latest = Some(StatusCall { started: now, receiver: receiver.clone() });
        receiver
    }
}

async fn fetch_status(cluster: &ClusterHandle) -> StatusResult {
    let status = cluster.status(STATUS_TIMEOUT).await.map_err(|error| {
        Error::Unavailable(format!(
            "cannot get the cluster status from the metadata leader: {}",
            error.message
        ))
    })?;
    let json = serde_json::to_vec(&ClusterView::new(&status));
    let view = json.map(Bytes::from).map_err(|error| Error::Internal(error.to_string()))?;
    Ok(CachedStatus { view, tenants: status.tenants.into() })
}

#[cfg(test)]
mod tests;
