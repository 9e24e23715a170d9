//! Serializes the edits of a tenant's documents of one kind across all proxies.
//!
//! Archives have no conditional writes, so an edit holds a lock in the configuration store while it reads,
//! checks and writes documents. Reads take no lock, and therefore need no metadata quorum.

use std::time::Duration;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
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

/// A held lock.
#[derive(PartialEq, Serialize, Deserialize)]
struct EditLock {
    acquired_ms: i64,
    /// A random ID of the edit.
    holder: u64,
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
/// Without a metadata quorum, an unconditional edit runs without the lock. An operator can then still roll back a
/// harmful change.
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
    let client =
        LockClient { locks: ObjectCollection::new(cluster, context.single_tenant()?), kind, own_lock: None };

    // A separate task holds the lock, so that a canceled request releases it too.
    let (sender, mut acquired) = mpsc::channel(1);
    let holder = tokio::spawn(client.hold(sender));

    let deadline = match acquired.recv().await {
        Some(Ok(Some(deadline))) => deadline,
        Some(Err(error)) if *precondition == Precondition::Unconditional => {
            tracing::warn!(%error, kind, "cannot acquire the edit lock; concurrent edits may overwrite each other");
            return edit.await;
        }
        Some(Err(error)) => return Err(Error::Unavailable(format!("cannot check If-Match: {error}"))),
        _ => return Err(Error::Unavailable(format!("timeout waiting for other edits of {kind}; retry"))),
    };

    let result = timeout_at(deadline, edit).await;
    drop(acquired);
    let _ = holder.await;

    result
        .map_err(|_| Error::Unavailable(format!("timeout editing {kind}; the change may still be applied")))?
}

/// The deadline of the edit, or `None` if other edits held the lock until the timeout.
type AcquireResult = Result<Option<Instant>, Error>;

/// Acquires and releases one lock of a tenant.
struct LockClient {
    locks: ObjectCollection<EditLock>,
    kind: &'static str,
    /// The lock that this client last tried to store. A write that failed may still have been applied.
    own_lock: Option<EditLock>,
}

impl LockClient {
    /// Acquires the lock, sends the result, and releases the lock after the receiver is dropped.
    #[tricord_runtime::boxed_future]
    async fn hold(mut self, editor: mpsc::Sender<AcquireResult>) {
        let result = self.acquire(&editor).await;
        let _ = editor.send(result).await;
        editor.closed().await;

        if let Err(error) = self.release().await {
            tracing::warn!(%error, self.kind, "cannot release the edit lock; other edits may wait until it expires");
        }
    }

    async fn acquire(&mut self, editor: &mpsc::Sender<AcquireResult>) -> AcquireResult {
        let started = Instant::now();
        let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);

        while started.elapsed() < ACQUIRE_TIMEOUT && !editor.is_closed() {
            let lock = self.own_lock.insert(EditLock { acquired_ms: now_ms(), holder: rand::random() });
            let deadline = Instant::now() + EDIT_TIMEOUT;

            let (is_held, precondition) = match self.locks.get(self.kind)? {
                Some((held, etag)) if held.acquired_ms.abs_diff(lock.acquired_ms) > LOCK_TTL_MS => {
                    (false, Precondition::Matches(vec![etag]))
                }
                held => (held.is_some(), Precondition::Absent),
            };

            match self.locks.write(self.kind, Some(lock), &precondition).await.map_err(Error::from) {
                Ok(true) => return Ok(Some(deadline)),
                // An error lets the edit run without the lock, which it must not do during another edit.
                Err(error) if !is_held && !matches!(error, Error::Overloaded { .. }) => return Err(error),
                _ => sleep(backoff.next_delay()).await,
            }
        }

        Ok(None)
    }

    /// Deletes the lock if this client holds it.
    async fn release(&mut self) -> Result<(), Error> {
        self.locks.refresh().await?;
        if let Some((held, etag)) = self.locks.get(self.kind)?
            && Some(held) == self.own_lock
        {
            self.locks.write(self.kind, None, &Precondition::Matches(vec![etag])).await?;
        }
        Ok(())
    }
}
