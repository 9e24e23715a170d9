//! Serializes the edits of a tenant's documents of one kind across all proxies.
//!
//! Archives have no conditional writes, so an edit holds a lock in the configuration store while it reads,
//! checks and writes documents. Reads take no lock, and therefore need no metadata quorum.

use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};
use tricord_metadata_client::namespaces::{EDIT_LOCKS, Namespace};
pub use tricord_metadata_client::{ETag, Precondition};
use tricord_metadata_client::{ObjectCollection, StoredObject};
use tricord_runtime::{Backoff, now_ms};

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::error::Error;

/// Time after which another proxy may take over a lock whose holder has crashed.
const LOCK_TTL_MS: u64 = 30_000;
/// Timeout of an edit. The rest of the lock's TTL is a margin for clock skew.
const EDIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Timeout for acquiring a lock. It exceeds the TTL, so that a crashed holder only delays the next edit.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(35);
const MIN_BACKOFF: Duration = Duration::from_millis(10);
const MAX_BACKOFF: Duration = Duration::from_millis(250);

/// A held lock. A takeover changes the time by at least the TTL, so the time also identifies the holder.
#[derive(PartialEq, Serialize, Deserialize)]
struct EditLock {
    acquired_ms: i64,
}

impl StoredObject for EditLock {
    const NAMESPACE: &'static Namespace = &EDIT_LOCKS;
}

/// Checks a request's precondition against the tag of the stored object, if there is one.
///
/// # Errors
/// [`Error::PreconditionFailed`] if the precondition is not satisfied.
pub fn check_precondition(precondition: &Precondition, current: Option<ETag>) -> Result<(), Error> {
    if precondition.is_satisfied(current) { Ok(()) } else { Err(Error::PreconditionFailed) }
}

/// Runs `edit` while it holds the lock on the tenant's documents of a kind. `edit` must check `precondition`.
///
/// Without a metadata quorum, and during an upgrade, an unconditional edit runs without the lock. An operator
/// can then still roll back a harmful change.
///
/// # Errors
/// [`Error::Unavailable`] if the lock is unavailable or the edit times out, and the errors of `edit`.
pub async fn run(
    engine: &Engine,
    context: &QueryContext,
    kind: &'static str,
    precondition: &Precondition,
    edit: BoxFuture<'_, Result<(), Error>>,
) -> Result<(), Error> {
    let cluster = engine.scatter().cluster().clone();
    let mut client = LockClient { locks: ObjectCollection::new(cluster, context.single_tenant()?), kind };

    let (lock, deadline) = match client.acquire().await {
        Ok(Some(acquired)) => acquired,
        Ok(None) => {
            return Err(Error::Unavailable(format!("timeout waiting for other edits of {kind}; retry")));
        }
        Err(error) if *precondition == Precondition::Unconditional => {
            tracing::warn!(%error, kind, "cannot acquire the edit lock; concurrent edits may overwrite each other");
            return edit.await;
        }
        Err(error) => return Err(Error::Unavailable(format!("cannot check If-Match: {error}"))),
    };

    // A separate task releases the lock, so that a canceled request releases it too.
    let (guard, guard_dropped) = oneshot::channel::<()>();
    let release = tokio::spawn(async move {
        let _ = guard_dropped.await;
        if let Err(error) = client.release(&lock).await {
            tracing::warn!(%error, kind, "cannot release the edit lock; other edits wait until it expires");
        }
    });

    let result = timeout_at(deadline, edit).await;
    drop(guard);
    let _ = release.await;
    result
        .map_err(|_| Error::Unavailable(format!("timeout editing {kind}; the change may still be applied")))?
}

/// Acquires and releases one lock of a tenant.
struct LockClient {
    locks: ObjectCollection<EditLock>,
    kind: &'static str,
}

impl LockClient {
    /// Returns the lock and the deadline of the edit, or `None` if other edits hold the lock until the timeout.
    #[tricord_runtime::boxed_future]
    async fn acquire(&mut self) -> Result<Option<(EditLock, Instant)>, Error> {
        let started = Instant::now();
        let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);

        while started.elapsed() < ACQUIRE_TIMEOUT {
            let lock = EditLock { acquired_ms: now_ms() };
            let deadline = Instant::now() + EDIT_TIMEOUT;
            let precondition = match self.locks.get(self.kind)? {
                Some((held, etag)) if held.acquired_ms.abs_diff(lock.acquired_ms) > LOCK_TTL_MS => {
                    Precondition::Matches(vec![etag])
                }
                _ => Precondition::Absent,
            };

            match self.locks.write(self.kind, Some(&lock), &precondition).await.map_err(Error::from) {
                Ok(true) => return Ok(Some((lock, deadline))),
                Ok(false) | Err(Error::Overloaded { .. }) => sleep(backoff.next_delay()).await,
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Deletes the lock, unless another proxy has taken it over.
    #[tricord_runtime::boxed_future]
    async fn release(&mut self, lock: &EditLock) -> Result<(), Error> {
        self.locks.refresh().await?;
        if let Some((held, etag)) = self.locks.get(self.kind)?
            && held == *lock
        {
            self.locks.write(self.kind, None, &Precondition::Matches(vec![etag])).await?;
        }
        Ok(())
    }
}
