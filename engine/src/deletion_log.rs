//! The record of the deletes and erasures that clients have requested. Backups copy it, so that the restore of an
//! earlier backup can repeat them. Tombstones cannot serve this purpose, because cleanup removes them.
//!
//! All tenants share one [`Journal`] in an archive of the self-monitoring tenant, which no query can read. An entry is
//! the tenant's name, a space and [`RecordedDeletion::spec`].

use tricord_model::time_units::DAY_MS;
use tricord_model::{DeletionTarget, RecordedDeletion, Tenant};
use tricord_runtime::now_ms;

use crate::engine::Engine;
use crate::error::Error;
use crate::journal::{Journal, JournalEntry};

/// The name of the journal and of its only stream.
const NAME: &str = "deletions";
/// The number of days for which an entry is kept. It suffices for monthly backups, and is no longer because a line filter
/// can quote the deleted text.
const RETENTION_DAYS: i64 = 35;
/// Maximum number of entries per read.
const PAGE_ENTRIES: u32 = 1_000;

fn open(engine: &Engine) -> Result<Journal<'_>, Error> {
    Journal::new(engine, &engine.context(Tenant::self_monitoring().into(), now_ms()), NAME)
}

/// Records a deletion durably.
///
/// # Errors
/// [`Error::Unavailable`] if the journal's shard is missing.
#[tricord_runtime::boxed_future]
pub async fn record(engine: &Engine, tenant: &Tenant, target: &DeletionTarget) -> Result<(), Error> {
    let journal = open(engine)?;
    let RecordedDeletion { time_ms, tenant, spec } = RecordedDeletion::new(now_ms(), tenant, target);
    let mut entry = JournalEntry { time_ms, body: format!("{tenant} {spec}").into() };

    // A journal returns one entry per millisecond, so the loser of a concurrent append takes a later one.
    loop {
        journal.append(NAME, &entry).await?;
        let stored = journal.read(NAME, entry.time_ms..entry.time_ms + 1, 1).await?;
        if stored.iter().all(|stored| *stored == entry) {
            return Ok(());
        }
        entry.time_ms = now_ms().max(entry.time_ms + 1);
    }
}

/// Removes the entries that have expired at `time_ms`.
#[tricord_runtime::boxed_future]
pub(crate) async fn remove_expired(engine: &Engine, time_ms: i64) -> Result<(), Error> {
    let journal = open(engine)?;

    // The cutoff is a whole day, so this uses at most one tombstone per day.
    let cutoff_ms = (time_ms / DAY_MS - RETENTION_DAYS) * DAY_MS;
    if !journal.read(NAME, 0..cutoff_ms, 1).await?.is_empty() {
        journal.delete_before(cutoff_ms).await?;
    }
    Ok(())
}

/// Returns the recorded deletions of all tenants, oldest first.
///
/// # Errors
/// [`Error::Unavailable`] if the journal's shard is missing.
#[tricord_runtime::boxed_future]
pub async fn read(engine: &Engine) -> Result<Vec<RecordedDeletion>, Error> {
    read_since(engine, 0).await
}

/// Like [`read`], for the deletions from `since_ms` on.
///
/// # Errors
/// Same as [`read`].
#[tricord_runtime::boxed_future]
pub async fn read_since(engine: &Engine, since_ms: i64) -> Result<Vec<RecordedDeletion>, Error> {
    let journal = open(engine)?;
    let mut deletions: Vec<RecordedDeletion> = Vec::new();
    loop {
        let start_ms = deletions.last().map_or(since_ms, |last| last.time_ms + 1);
        let page = journal.read(NAME, start_ms..i64::MAX, PAGE_ENTRIES).await?;
        if page.is_empty() {
            return Ok(deletions);
        }

        for JournalEntry { time_ms, body } in page {
            let fields = std::str::from_utf8(&body).ok().and_then(|text| text.rsplit_once(' '));
            let (tenant, spec) =
                fields.ok_or_else(|| Error::Internal("corrupt deletion record".to_owned()))?;
            deletions.push(RecordedDeletion { time_ms, tenant: tenant.to_owned(), spec: spec.to_owned() });
        }
    }
}
