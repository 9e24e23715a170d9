//! Opening a store: the directory's format, the shards' rows, the windows on disk, and the log.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::num::NonZeroU64;
use std::sync::{Arc, OnceLock};

use rustix::fs::Advice::WillNeed;
use tricord_model::{Seq, ShardId};
use tricord_rocks::Rocks;

use crate::locks::MaintenanceLocks;
use crate::recovery::damage::Damages;
use crate::recovery::guard;
use crate::recovery::ledger_writer::Bookkeeping;
use crate::recovery::lost_files::{self, LostFiles};
use crate::recovery::manifest_copy::{self, Account, ManifestCopy};
use crate::recovery::repair::RowsHealth;
use crate::shard::Shard;
use crate::shard::handle::{ShardHandle, Shards, Unread};
use crate::shard::state::{Meta, StoredShard, stored_shards};
use crate::store::{Applier, Inner};
use crate::wal::files::{Files, RealFiles};
use crate::wal::{self, Checked, LogConfig, Opened};
use crate::window::cache::ReadCache;
use crate::window::classes::Classes;
use crate::window::compact::{Merges, ObsoleteGenerations};
use crate::window::flush::MAX_WINDOWS;
use crate::window::generations::Generations;
use crate::window::keys::{self, Generation};
use crate::window::manifest::{Manifest, Next, generations_of, walk};
use crate::{Error, Progress, Store, StoreConfig, format};

/// So many bytes are read ahead when the store is opened.
const READ_AHEAD_BYTES: u64 = 256 << 20;

impl Store {
    /// Opens or creates a store: replays the log, cuts a torn tail, and reports any other damage. `progress` is called
    /// as the log is read.
    ///
    /// # Errors
    /// [`Error`] when another process holds the directory, when it is of a newer build, when it is damaged (the text
    /// names the place and what to do), or when the disk fails.
    pub fn open(config: StoreConfig, progress: &dyn Fn(Progress)) -> Result<Arc<Self>, Error> {
        Self::open_with(config, Arc::new(RealFiles), progress)
    }

    /// As [`Store::open`], but it returns once it is known what the log has, before the shards are back in memory. All calls
    /// answer as they would after that, and those that need a shard's data wait for it. [`Store::replay`] reads the others.
    /// Damage in a closed segment may show only then, and fences the shard that it hits.
    ///
    /// # Errors
    /// As [`Store::open`].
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

    /// `replay` is called once the log is open, before the directory says anything new.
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
        let cache = ReadCache::new(config.read_cache_bytes, config.hash_seed);
        let classes = Classes::open(&config.dir, &config.retention, || uses_classes(&rocks, &manifest_copy))?;
        let inner = Arc::new(Inner {
            config,
            rocks,
            cache,
            classes,
            shards: Shards::default(),
            locks: MaintenanceLocks::default(),
            merges: Merges::default(),
            retired: ObsoleteGenerations::default(),
            generations: Generations::default(),
            counters: crate::store::Counters::default(),
            bookkeeping: Bookkeeping::default(),
            rows_health: RowsHealth::default(),
            damages: Damages::default(),
            writes_dense: false.into(),
            log: OnceLock::new(),
        });
        inner.clear_staging()?;
        let log_config = LogConfig {
            dir: wal::directory(&inner.config.dir),
            fsync: inner.config.fsync,
            segment_bytes: inner.config.segment_bytes,
        };
        let mut opened = Opened::open_checking(log_config, files, checked)?;
        opened.check_end(manifest_copy.log_end)?;
        if !is_known {
            inner.damages.count();
        }
        let void = inner.restore(&mut opened, &manifest_copy, &lost)?;
        let log = Arc::new(opened.start(Box::new(Applier(Arc::clone(&inner))))?);
        // Nobody else has seen the store yet.
        let _ = inner.log.set(log);
        // From here on a failure closes the log, and lets go of the directory.
        let store = Arc::new(Self { inner });
        let inner = &store.inner;
        replay(&store)?;
        inner.write_manifest_copy()?;
        inner.settle(&lost)?;
        // Only now: as long as the manifest copy names a shard it must be void, and not without rows.
        void.into_iter().try_for_each(|shard| inner.erase(shard))?;
        format::raise(&inner.config, format)?;
        inner.read_ahead();
        Ok(store)
    }
}

/// Why a store is not opened of which a shard's rows cannot be read, and nothing else says what it has answered.
fn unknown(shard: ShardId, error: &Error) -> Error {
    Error::corrupt(format!(
        "the rows of shard {shard} cannot be read, and the manifest copy does not say what they were ({error}): restore the \
         directory, or give this node a new data directory so that its shards are copied again"
    ))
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

/// Whether there is, or must be, data of any retention class but the default one.
fn uses_classes(rocks: &Rocks, manifest_copy: &ManifestCopy) -> Result<bool, Error> {
    let mut manifest = manifest_copy.shards.values().flat_map(|account| &account.manifest);
    if manifest.any(|(_, listed)| listed.class > 0) {
        return Ok(true);
    }
    let cursor = rocks.cursor(keys::DATA, &keys::window(1, i64::MIN), &keys::windows_end())?;
    match cursor.status() {
        // What cannot be read is there.
        Err(error) if error.is_corruption() => Ok(true),
        status => Ok(status.map(|()| cursor.item().is_some())?),
    }
}

/// The manifest copy, and whether it says everything. A store can do without: then what is missing goes unnoticed this
/// once.
fn read_manifest_copy(config: &StoreConfig, format: u32) -> Result<(ManifestCopy, bool), Error> {
    let path = config.dir.join(manifest_copy::FILE);
    if format < format::MANIFEST_COPY_SINCE {
        // One that is there nevertheless is of other days.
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

impl Inner {
    /// Removes files that a crash left before they became part of the database.
    fn clear_staging(&self) -> Result<(), Error> {
        let dir = self.staging();
        match std::fs::remove_dir_all(&dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(Error::io("clear", &dir, &error))
            }
            _ => Ok(()),
        }
    }

    /// Lets the kernel read the newest indexes, and then the newest data, while nobody asks yet: every query begins with
    /// the ones, and most are about the others.
    fn read_ahead(&self) {
        let mut left = READ_AHEAD_BYTES.min(self.config.block_cache_bytes as u64);
        for family in [keys::INDEX, keys::DATA] {
            for (path, bytes) in self.rocks.paths(family).unwrap_or_default() {
                // The highest keys, and so the newest windows, are at a file's end.
                let ahead = bytes.min(left);
                let advise =
                    |file| rustix::fs::fadvise(file, bytes - ahead, NonZeroU64::new(ahead), WillNeed);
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

    /// Brings the shards back as rows and manifest entries say, and tells the log where each begins. What the manifest
    /// copy expects and is not there is fenced. Answers the shards that are to be erased.
    fn restore(
        &self,
        opened: &mut Opened,
        manifest_copy: &ManifestCopy,
        lost: &LostFiles,
    ) -> Result<Vec<ShardId>, Error> {
        let known = manifest_copy.generations();
        let mut manifest = self.read_manifest_with_doubts(&known, &|shard, window_ms, listed| {
            lost.doubts(&keys::manifest_entry(listed.generation(window_ms), shard))
                && !manifest_copy.lists(shard, window_ms, listed)
        })?;
        let stored = stored_shards(&self.rocks, manifest_copy.shards.keys().copied(), &self.rows_health)?;
        let is_void: HashSet<ShardId> =
            stored.iter().filter(|shard| shard.is_void).map(|shard| shard.id).collect();
        let mut used: HashSet<Generation> = manifest.live.values().flat_map(generations_of).collect();
        let (doubtful, strange): (Vec<_>, Vec<_>) = std::mem::take(&mut manifest.doubtful)
            .into_iter()
            .partition(|(shard, ..)| stored.iter().any(|stored| stored.id == *shard));
        // A shard that was removed, and of which a manifest entry is seen again.
        let mut void: BTreeSet<ShardId> = strange.into_iter().map(|(shard, ..)| shard).collect();
        for (shard, window_ms, listed) in manifest_copy.missing(&manifest).into_iter().chain(doubtful) {
            if !is_void.contains(&shard) {
                let span_ms = self.config.window_ms.saturating_mul(i64::from(listed.windows));
                self.damages.lose(shard, window_ms, listed, span_ms);
                used.insert(listed.generation(window_ms));
                // Its number stays its own.
                self.generations.note(window_ms, listed.number);
            }
        }
        let Manifest { live: mut manifest, replaced, .. } = manifest;
        let classes: BTreeSet<u8> =
            manifest.values().flat_map(BTreeMap::values).flatten().map(|listed| listed.class).collect();
        classes.into_iter().try_for_each(|class| self.classes.check(class))?;
        self.remove_parts(&replaced, &used)?;
        let bare = self.remove_orphans(&used, &known)?;
        let mut room = lost_files::MOST_READ;
        for (shard, of_shard) in manifest.iter_mut().filter(|(shard, _)| !is_void.contains(shard)) {
            // A manifest entry without an index answers nothing at all, which must not be taken for what it had.
            self.lose(*shard, of_shard, |shard, of, listed| {
                bare.contains(&of) || self.went_along(lost, shard, (of.window_ms, *listed), &mut room)
            });
        }
        let mut handles = BTreeMap::new();
        for stored in stored {
            let (id, account) = (stored.id, manifest_copy.shards.get(&stored.id));
            let of_shard = manifest.remove(&id).unwrap_or_default();
            if stored.is_void {
                tracing::warn!(shard = id.0, "a copy of the shard was not complete: it is removed");
                void.insert(id);
                continue;
            }
            let (mut shard, has_rows) = self.revive(stored, account, opened)?;
            let through = of_shard.values().flatten().map(|listed| listed.through).max().unwrap_or(Seq(0));
            shard.manifest = of_shard;
            // Only committed entries are written out.
            shard.committed = shard.committed.max(through);
            opened.set_base(id, shard.base)?;
            let account = account.filter(|account| account.last > opened.last(id));
            if let Some(Account { last, .. }) = account {
                return Err(Error::corrupt(format!(
                    "the log of shard {id} ends at entry {}, and entry {last} had been stored: restore the log, or give \
                     this node a new data directory so that its shards are copied again",
                    opened.last(id)
                )));
            }
            let (through, bytes) = opened.unread(id, shard.base.seq);
            handles.insert(id, ShardHandle::unread(shard, Unread { has_rows, through, bytes }));
        }
        for shard in opened.shards() {
            if !handles.contains_key(&shard) {
                opened.forget(shard);
            }
        }
        void.extend(manifest.into_keys());
        self.shards.replace(handles);
        Ok(void.into_iter().collect())
    }

    /// A shard as its rows say, without its windows; fenced as a whole where they cannot be read, or are older ones than
    /// the manifest copy knows and the log does not make up for it. Also answers whether all rows but its own are still to be
    /// read: they can wait where their damage would change nothing that is decided here.
    fn revive(
        &self,
        stored: StoredShard,
        account: Option<&Account>,
        opened: &Opened,
    ) -> Result<(Shard, bool), Error> {
        let id = stored.id;
        let read = self.rows_health.note(stored.meta);
        // Whatever says under which epoch it may have answered, and where its log begins.
        let row = read.as_ref().copied().unwrap_or_default();
        let known = account.cloned().unwrap_or_default();
        let epoch = row.epoch.max(known.epoch).max(opened.last_epoch(id));
        let base = if row.base.seq < known.base.seq { known.base } else { row.base };
        let loaded = read.and_then(|meta| {
            let meta = Meta { epoch, ..meta };
            if meta.base.seq < known.base.seq && !opened.reaches_back_to(id, meta.base.seq) {
                let (found, base) = (meta.base.seq, known.base.seq);
                let why = format!(
                    "the rows of shard {id} are those of entry {found}, and had been of entry {base}"
                );
                return Err(Error::corrupt(why));
            }
            match account.is_some() && meta.base == base {
                true => Ok((self.without_rows(id, meta), true)),
                false => Ok((self.load(id, meta)?, false)),
            }
        });
        match loaded {
            Err(error) if error.is_damage() && account.is_none() => Err(unknown(id, &error)),
            Err(error) if error.is_damage() => {
                let mut shard = Shard::new(id, base, epoch, self.config.window_ms);
                self.fence_rows(&mut shard, error);
                Ok((shard, false))
            }
            loaded => loaded,
        }
    }

    /// Removes indexes whose data never went in. Answers the generations that are used and have no index.
    fn remove_orphans(
        &self,
        used: &HashSet<Generation>,
        known: &BTreeSet<Vec<u8>>,
    ) -> Result<HashSet<Generation>, Error> {
        let (mut orphans, mut bare) = (Vec::new(), used.clone());
        walk(&self.rocks, keys::INDEX, known, &mut |of, _, _| {
            bare.remove(&of);
            if !used.contains(&of) {
                orphans.push(of);
            }
            Ok(Next::Generation)
        })?;
        for of in orphans {
            let prefix = keys::generation(of);
            self.rocks.delete_range(keys::INDEX, &prefix, &keys::after(&prefix))?;
        }
        // What is there and cannot be read says so by itself.
        let is_there = |of: &Generation| -> Result<bool, Error> {
            let prefix = keys::generation(*of);
            let cursor = self.rocks.cursor(keys::INDEX, &prefix, &keys::after(&prefix))?;
            Ok(cursor.item().is_some() || cursor.status().is_err())
        };
        let mut without = HashSet::new();
        for of in bare {
            if !is_there(&of)? {
                without.insert(of);
            }
        }
        Ok(without)
    }

    /// Removes a shard's rows and windows. The rows go last, so that a crash in between is found and finished.
    pub(crate) fn erase(&self, shard: ShardId) -> Result<(), Error> {
        self.make_void(shard)?;
        self.erase_windows(shard)?;
        let mut rows = self.rocks.batch();
        let prefix = keys::state(shard);
        rows.delete_range(keys::STATE, &prefix, &keys::after(&prefix));
        Ok(self.rocks.write(rows, true)?)
    }

    /// Removes a shard's windows from the disk, with what merges have replaced of them.
    fn erase_windows(&self, shard: ShardId) -> Result<(), Error> {
        self.give_up_broken(shard)?;
        let mut batch = self.rocks.batch();
        for of in self.possible_generations() {
            let prefix = keys::shard(of, shard);
            batch.delete(keys::DATA, &keys::manifest_entry(of, shard));
            batch.delete_range(keys::DATA, &prefix, &keys::after(&prefix));
            batch.delete_range(keys::INDEX, &prefix, &keys::after(&prefix));
        }
        Ok(self.rocks.write(batch, true)?)
    }
}
