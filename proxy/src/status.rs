//! Caches the cluster status. However many status pages are open, the metadata service receives one call at a
//! time and at most one per second.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tricord_metadata_client::Cluster;
use tricord_proxy_engine::Error;
use tricord_view::ClusterView;

/// How long a result is reused, counted from the start of its call.
const FRESH: Duration = Duration::from_secs(1);
/// Timeout of a call to the metadata service.
const LIMIT: Duration = Duration::from_secs(3);

type Answer = Result<Bytes, Error>;

/// A call to the metadata service. The channel holds `None` until the call completes.
struct Call {
    began: Instant,
    answer: watch::Receiver<Option<Answer>>,
}

/// Cache of the status that the metadata service reports. Clones share the cache.
#[derive(Clone)]
pub(crate) struct ClusterStatus {
    cluster: Cluster,
    latest: Arc<Mutex<Option<Call>>>,
}

impl ClusterStatus {
    pub(crate) fn new(cluster: Cluster) -> Self {
        Self { cluster, latest: Arc::default() }
    }

    /// Returns a [`ClusterView`] as JSON, cached for up to one second.
    ///
    /// # Errors
    /// [`Error::Unavailable`] if the metadata service does not respond within three seconds.
    pub(crate) async fn view(&self) -> Answer {
        let mut answer = self.call(Instant::now());
        let stopping = |_| Error::Unavailable("tricord stops".to_owned());
        let known = answer.wait_for(Option::is_some).await.map_err(stopping)?;
        known.clone().unwrap_or_else(|| Err(Error::Internal("no answer and no error".to_owned())))
    }

    /// Joins the latest call if it is in flight or still fresh, and starts a new one otherwise. The call runs
    /// in its own task, so a client that disconnects repeatedly cannot cause additional calls.
    fn call(&self, now: Instant) -> watch::Receiver<Option<Answer>> {
        let mut latest = self.latest.lock();
        if let Some(call) = latest.as_ref() {
            let ended = call.answer.borrow().is_some() || call.answer.has_changed().is_err();
            if !ended || now.saturating_duration_since(call.began) < FRESH {
                return call.answer.clone();
            }
        }
        let (sender, answer) = watch::channel(None);
        let cluster = self.cluster.clone();
        tokio::spawn(async move {
            // All receivers may have been dropped.
            let _ = sender.send(Some(ask(&cluster).await));
        });
        *latest = Some(Call { began: now, answer: answer.clone() });
        answer
    }
}

async fn ask(cluster: &Cluster) -> Answer {
    let status = cluster.status(LIMIT).await.map_err(|error| {
        Error::Unavailable(format!(
            "no metadata leader answered, so the state is not known: {}",
            error.message
        ))
    })?;
    let json = serde_json::to_vec(&ClusterView::new(&status));
    json.map(Bytes::from).map_err(|error| Error::Internal(error.to_string()))
}

#[cfg(test)]
mod tests;
