//! Opens a store: checks the directory format, then restores state rows, generations and the WAL.

use std::num::NonZeroU64;
use std::sync::Arc;

use rustix::fs::Advice::WillNeed;
use tricord_rocks::Rocks;

use crate::config::{Progress, StoreConfig};
use crate::error::Error;
use crate::format;
use crate::recovery::manifest_copy::{self, ManifestCopy};
use crate::recovery::restore::restore;
use crate::recovery::{guard, lost_files};
use crate::store::Store;
use crate::store_core::{Applier, StoreCore};
use crate::wal::files::{Files, RealFiles};
use crate::wal::{self, Checked, LogConfig, Opened};
use crate::window::classes::Classes;
use crate::window::flush::MAX_WINDOWS;
use crate::window::keys;

/// Maximum bytes to prefetch at startup.
const READ_AHEAD_BYTES: u64 = 256 << 20;

impl Store {
    /// Opens or creates a store. Replays the WAL, truncates a torn tail and reports any other corruption.
    /// Calls `progress` during the replay.
    ///
    /// # Errors
    /// [`Error`] if another process has locked the directory, a newer build wrote it, it is corrupt, or the
    /// disk fails. For corruption, the message names the location and the remedy.
    pub fn open(config: StoreConfig, progress: &dyn Fn(Progress)) -> Result<Arc<Self>, Error> {
        Self::open_with(config, Arc::new(RealFiles), progress)
    }

    /// Like [`Store::open`], but returns after indexing the WAL, before the shards are replayed. All methods
    /// behave as after the replay: those that need a shard's data wait for it. [`Store::replay`] replays the
    /// remaining shards. Corruption in a closed segment may be found only then, and fences the affected
    /// shard.
    ///
    /// # Errors
    /// Same as [`Store::open`].
    pub fn open_early(config: StoreConfig) -> Result<Arc<Self>, Error> {
        Self::open_around(config, Arc::new(RealFiles), Checked::WhenRead, &|_| Ok(()))
    }

    pub(crate) fn open_with(
        config: StoreConfig,
        files: Arc<dyn Files>,
        progress: &dyn Fn(Progress),
    ) -> Result<Arc<Self>, Error> {
        let go_on = |so_far| {
            progress(so_far);
            true
        };
        Self::open_around(config, files, Checked::Now, &|store| store.replay(&go_on))
    }

    /// Opens a store and calls `replay` after the WAL is open, before the ledger and the format are updated.
    pub(crate) fn open_around(
        config: StoreConfig,
        files: Arc<dyn Files>,
        checked: Checked,
        replay: &dyn Fn(&Self) -> Result<(), Error>,
    ) -> Result<Arc<Self>, Error> {
        check(&config)?;
        std::fs::create_dir_all(&config.dir)
            .map_err(|error| Error::io("make directory", &config.dir, &error))?;
        let format = format::check(&config)?;
        let (manifest_copy, is_known) = read_manifest_copy(&config, format)?;
        let (rocks, lost) = guard::open(&config, &manifest_copy)?;
        let classes = Classes::open(&config.dir, &config.retention, || uses_classes(&rocks, &manifest_copy))?;
        let core = Arc::new(StoreCore::new(config, rocks, classes));
        clear_staging(&core)?;
        let log_config = LogConfig {
            dir: wal::directory(&core.config.dir),
            fsync: core.config.fsync,
            segment_bytes: core.config.segment_bytes,
        };
        let mut opened = Opened::open_checking(log_config, files, checked)?;
        opened.check_end(manifest_copy.log_end)?;
        if !is_known {
            core.damages.count();
        }
        let void = restore(&core, &mut opened, &manifest_copy, &lost)?;
        let log = Arc::new(opened.start(Box::new(Applier(Arc::clone(&core))))?);
        // No other thread can have set the WAL, because the store is not shared yet.
        let _ = core.log.set(log);
        // From here on, a failure drops the store, which closes the WAL and unlocks the directory.
        let store = Arc::new(Self::new(core));
        let core = &store.core;
        replay(&store)?;
        store.ledger.write()?;
        lost_files::settle(core, &lost)?;
        // Erase only after writing the ledger: a shard that the ledger still lists must keep its void marker.
        void.into_iter().try_for_each(|shard| store.recovery.erase(shard))?;
        format::raise(&core.config, format)?;
        read_ahead(core);
        Ok(store)
    }
}

fn check(config: &StoreConfig) -> Result<(), Error> {
    if !(1_000..=7 * 86_400_000).contains(&config.window_ms) {
        return Err(Error::Invalid("a window must be between one second and seven days long".to_owned()));
    }
    if config.merge_windows.iter().any(|windows| !(2..=MAX_WINDOWS).contains(&u64::from(*windows))) {
        return Err(Error::Invalid(format!("2 to {MAX_WINDOWS} windows can be merged")));
    }
    if config.segment_bytes > 1 << 30 {
        return Err(Error::Invalid("a log segment must not be larger than 1 GiB".to_owned()));
    }
    Ok(())
}

/// Returns whether RocksDB or the ledger has data of a retention class other than the default.
fn uses_classes(rocks: &Rocks, manifest_copy: &ManifestCopy) -> Result<bool, Error> {
    let mut manifest = manifest_copy.shards.values().flat_map(|account| &account.manifest);
    if manifest.any(|(_, listed)| listed.class > 0) {
        return Ok(true);
    }
    let cursor = rocks.cursor(keys::DATA, &keys::window(1, i64::MIN), &keys::windows_end())?;
    match cursor.status() {
        // Unreadable data counts as present.
        Err(error) if error.is_corruption() => Ok(true),
        status => Ok(status.map(|()| cursor.item().is_some())?),
    }
}

/// Returns the ledger and whether it is complete. A store can open without it, but cannot detect missing data
/// on that start.
fn read_manifest_copy(config: &StoreConfig, format: u32) -> Result<(ManifestCopy, bool), Error> {
    let path = config.dir.join(manifest_copy::FILE);
    if format < format::MANIFEST_COPY_SINCE {
        // This format has no ledger, so any existing ledger file is stale.
        return Ok((ManifestCopy::default(), true));
    }
    match ManifestCopy::read(&config.dir) {
        Ok(Some(manifest_copy)) => Ok((manifest_copy, true)),
        Ok(None) => {
            tracing::error!(path = %path.display(), "the manifest copy is missing: what else is missing cannot be told");
            Ok((ManifestCopy::default(), false))
        }
        Err(error) if error.is_damage() => {
            tracing::error!(%error, "the manifest copy is damaged: what is missing cannot be told; it is rewritten");
            Ok((ManifestCopy::default(), false))
        }
        Err(error) => Err(error),
    }
}

/// Removes staged SST files that were not ingested before a crash.
fn clear_staging(core: &StoreCore) -> Result<(), Error> {
    let dir = core.staging();
    match std::fs::remove_dir_all(&dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(Error::io("clear", &dir, &error)),
        _ => Ok(()),
    }
}

/// Makes the kernel prefetch the newest indexes and then the newest data. Every query starts with an index,
/// and most queries read recent data.
fn read_ahead(core: &StoreCore) {
    let mut left = READ_AHEAD_BYTES.min(core.config.block_cache_bytes as u64);
    for family in [keys::INDEX, keys::DATA] {
        for (path, bytes) in core.rocks.paths(family).unwrap_or_default() {
            // The newest windows have the highest keys, which are at the end of a file.
            let ahead = bytes.min(left);
            let advise = |file| rustix::fs::fadvise(file, bytes - ahead, NonZeroU64::new(ahead), WillNeed);
            let advised = std::fs::File::open(&path).and_then(|file| Ok(advise(file)?));
            if let Err(error) = advised {
                tracing::debug!(path = %path.display(), %error, "a file is not read ahead");
            }
            left -= ahead;
            if left == 0 {
                return;
            }
        }
    }
}
