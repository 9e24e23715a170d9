//! Opens a store: checks the directory format, then restores state rows, generations and the WAL.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Sender, channel};

use tricord_rocks::RocksDb;

use crate::config::{ReplayProgress, StoreConfig};
use crate::error::Error;
use crate::ledger::{self, Ledger};
use crate::manifest::{ARCHIVE_CLASS, RetentionClasses, WINDOWS_PER_DAY};
use crate::parallel::parallel_map;
use crate::recovery::restore::restore;
use crate::recovery::{format_file, lost_files, safe_open};
use crate::shard::handle::ShardHandle;
use crate::store::Store;
use crate::store_core::replay::ensure_replayed;
use crate::store_core::{ShardApplier, StoreCore};
use crate::wal::files::{OsFileSystem, WalFileSystem};
use crate::wal::{self, RecoveredWal, VerifyMode, WalConfig};
use crate::{format, keys};

/// Maximum bytes to prefetch at startup.
const READ_AHEAD_BYTES: u64 = 256 << 20;

impl Store {
    /// Opens or creates a store. Replays the WAL, truncates a torn tail and reports any other corruption.
    /// Calls `progress` during the replay. A new or older directory gets [`format::PREVIOUS_FORMAT`].
    ///
    /// # Errors
    /// [`Error`] if another process has locked the directory, a newer build wrote it, it is corrupt, or the
    /// disk fails. For corruption, the message names the location and the remedy.
    pub fn open(config: StoreConfig, progress: &dyn Fn(ReplayProgress)) -> Result<Arc<Self>, Error> {
        Self::open_with(config, Arc::new(OsFileSystem), progress)
    }

    /// Like [`Store::open`], but returns after indexing the WAL, before the shards are replayed. The store is
    /// usable immediately: a method that needs a shard's data waits until that shard is replayed.
    /// [`Store::replay`] replays the remaining shards. Corruption in a closed WAL segment may be detected
    /// only during the replay, and fences the affected shard.
    ///
    /// # Errors
    /// Same as [`Store::open`].
    pub fn open_with_deferred_replay(config: StoreConfig) -> Result<Arc<Self>, Error> {
        Self::open_with_replay(config, Arc::new(OsFileSystem), VerifyMode::OnRead, &|_| Ok(()))
    }

    pub(crate) fn open_with(
        config: StoreConfig,
        files: Arc<dyn WalFileSystem>,
        progress: &dyn Fn(ReplayProgress),
    ) -> Result<Arc<Self>, Error> {
        let report_progress = |current| {
            progress(current);
            true
        };
        Self::open_with_replay(config, files, VerifyMode::OnOpen, &|store| store.replay(&report_progress))
    }

    /// Opens a store and calls `replay` after the WAL is open, before the ledger and the format are updated.
    pub(crate) fn open_with_replay(
        config: StoreConfig,
        files: Arc<dyn WalFileSystem>,
        verify_mode: VerifyMode,
        replay: &dyn Fn(&Self) -> Result<(), Error>,
    ) -> Result<Arc<Self>, Error> {
        validate_config(&config)?;
        std::fs::create_dir_all(&config.dir)
            .map_err(|error| Error::io("create directory", &config.dir, &error))?;
        let format = format_file::check_or_initialize(&config)?;

        let (ledger, is_ledger_intact) = read_ledger(&config)?;
        let (rocks, lost) = safe_open::open(&config, &ledger)?;
        let classes =
            RetentionClasses::open(&config.dir, &config.retention, || uses_classes(&rocks, &ledger))?;
        let core = Arc::new(StoreCore::new(config, rocks, classes));
        clear_staging(&core)?;

        let wal_config = WalConfig {
            dir: wal::directory(&core.config.dir),
            fsync: core.config.fsync,
            segment_bytes: core.config.segment_bytes,
        };
        let mut recovered_wal = RecoveredWal::open_with_verify_mode(wal_config, files, verify_mode)?;
        recovered_wal.check_end(ledger.wal_end)?;
        if !is_ledger_intact {
            core.corruptions.count_corruption();
        }

        let void_shards = restore(&core, &mut recovered_wal, &ledger, &lost)?;
        let wal = Arc::new(recovered_wal.start(Box::new(ShardApplier(Arc::clone(&core))))?);
        // No other thread can have set the WAL, because the store is not shared yet.
        let _ = core.wal.set(wal);

        // From here on, a failure drops the store, which closes the WAL and unlocks the directory.
        let store = Arc::new(Self::new(core, format));
        let core = &store.core;
        replay(&store)?;
        store.ledger.write()?;
        lost_files::finish_unlisting(core, &lost)?;

        // Erase only after writing the ledger: a shard that the ledger still lists must keep its void marker.
        void_shards.into_iter().try_for_each(|shard| store.recovery.erase(shard))?;
        if format < format::SCRUB_MARKER_SINCE {
            // Earlier formats did not record removals.
            core.scrub_marker.set()?;
        }
        store.raise_format(format::PREVIOUS_FORMAT)?;
        read_ahead(core);
        Ok(store)
    }

    /// Returns the format of the directory, which the reader of a snapshot must support. Read it after taking the
    /// snapshot. Waits for a running [`Store::raise_format`].
    #[must_use]
    pub fn format(&self) -> u32 {
        *self.format.lock()
    }

    /// Durably raises the format of the directory to at least `version`. A release with an older format cannot open
    /// the directory afterward.
    ///
    /// # Errors
    /// [`Error::NewerFormat`] if the format is unsupported, or [`Error::Io`] if the disk is full or fails.
    pub fn raise_format(&self, version: u32) -> Result<(), Error> {
        if version > format::CURRENT_FORMAT {
            return Err(Error::NewerFormat { found: version, supported: format::CURRENT_FORMAT });
        }

        let mut stored = self.format.lock();
        if *stored < version {
            format_file::write(&self.core.config, version)?;
            *stored = version;
        }
        Ok(())
    }

    /// Replays all shards in parallel. Calls `should_continue` after each shard and stops if it returns
    /// `false`.
    ///
    /// # Errors
    /// [`Error`] if the disk fails. The affected shard is fenced and the other shards are still replayed.
    pub fn replay(&self, should_continue: &dyn Fn(ReplayProgress) -> bool) -> Result<(), Error> {
        let core = &*self.core;
        let handles = core.shards.all();
        let total_bytes = handles.iter().map(|handle| handle.pending_replay.bytes).sum();
        let is_stopped = AtomicBool::new(false);
        let replay_shard = |handle: &ShardHandle, progress_tx: &Sender<u64>| {
            if is_stopped.load(Ordering::Relaxed) {
                return Ok(());
            }
            let result = ensure_replayed(core, handle).clone();
            // The receiver lives until all shards are done.
            let _ = progress_tx.send(handle.pending_replay.bytes);
            result
        };

        let (progress_tx, progress_rx) = channel();
        let replayed = std::thread::scope(|scope| {
            let workers = scope.spawn(move || {
                parallel_map(&handles, usize::MAX, |handle| replay_shard(handle, &progress_tx))
            });

            let mut done_bytes = 0;
            for bytes in progress_rx {
                done_bytes += bytes;
                is_stopped.fetch_or(
                    !should_continue(ReplayProgress { done_bytes, total_bytes }),
                    Ordering::Relaxed,
                );
            }
            workers.join().map_err(|_| Error::Io("WAL replay thread panicked".to_owned()))
        });
        replayed??.into_iter().collect()
    }

    /// Returns whether all shards are replayed. This is one atomic load, so callers need not cache the
    /// result.
    #[must_use]
    pub fn is_replayed(&self) -> bool {
        self.core.shards.are_replayed()
    }
}

fn validate_config(config: &StoreConfig) -> Result<(), Error> {
    if !(1_000..=7 * 86_400_000).contains(&config.window_ms) {
        return Err(Error::Invalid("window length must be between 1 second and 7 days".to_owned()));
    }
    if config.compaction_windows.iter().any(|windows| !(2..=WINDOWS_PER_DAY).contains(windows)) {
        return Err(Error::Invalid(format!(
            "a compaction must combine between 2 and {WINDOWS_PER_DAY} windows"
        )));
    }
    if config.segment_bytes > 1 << 30 {
        return Err(Error::Invalid("WAL segment size must not exceed 1 GiB".to_owned()));
    }
    Ok(())
}

/// Returns whether RocksDB or the ledger has data of a retention class that is not built in.
fn uses_classes(rocks: &RocksDb, ledger: &Ledger) -> Result<bool, Error> {
    let mut manifest = ledger.shards.values().flat_map(|shard_ledger| &shard_ledger.manifest);
    if manifest.any(|(_, entry)| (1..ARCHIVE_CLASS).contains(&entry.class)) {
        return Ok(true);
    }
    let cursor =
        rocks.cursor(keys::DATA, &keys::window(1, i64::MIN), &keys::window(ARCHIVE_CLASS, i64::MIN))?;
    match cursor.status() {
        // Unreadable data counts as present.
        Err(error) if error.is_corruption() => Ok(true),
        status => Ok(status.map(|()| cursor.item().is_some())?),
    }
}

/// Returns the ledger and whether it is intact. If it is missing or corrupt, the store still opens, but
/// cannot detect missing data during this startup.
fn read_ledger(config: &StoreConfig) -> Result<(Ledger, bool), Error> {
    let path = config.dir.join(ledger::LEDGER_FILE);
    match Ledger::read(&config.dir) {
        Ok(Some(ledger)) => Ok((ledger, true)),
        Ok(None) => {
            tracing::error!(path = %path.display(), "ledger is missing; cannot detect data loss during this startup");
            Ok((Ledger::default(), false))
        }
        Err(error) if error.is_corruption() => {
            tracing::error!(%error, "ledger is corrupt and will be rewritten; cannot detect data loss during this startup");
            Ok((Ledger::default(), false))
        }
        Err(error) => Err(error),
    }
}

/// Removes staged SST files that were not ingested before a crash.
fn clear_staging(core: &StoreCore) -> Result<(), Error> {
    let dir = core.config.staging_dir();
    match std::fs::remove_dir_all(&dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Error::io("clear", &dir, &error)),
        _ => Ok(()),
    }
}

/// Makes the kernel prefetch the newest indexes and then the newest data. Every query starts with an index,
/// and most queries read recent data.
fn read_ahead(core: &StoreCore) {
    let mut budget = READ_AHEAD_BYTES.min(core.config.block_cache_bytes as u64);
    for family in [keys::INDEX, keys::DATA] {
        for (path, bytes) in core.rocks.file_paths(family).unwrap_or_default() {
            // The newest windows have the highest keys, which are at the end of a file.
            let prefetch_bytes = bytes.min(budget);
            match std::fs::File::open(&path) {
                Ok(file) => tricord_platform::prefetch(&file, bytes - prefetch_bytes, prefetch_bytes),
                Err(error) => tracing::debug!(path = %path.display(), %error, "cannot prefetch SST file"),
            }
            budget -= prefetch_bytes;
            if budget == 0 {
                return;
            }
        }
    }
}
