//! Reading head and files as one.
//!
//! Of each shard, what is in memory is copied first, together with the list of what is on disk at that moment; then the
//! disk is read. A window that is written out in between is thus seen exactly once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Instant;

use parking_lot::RwLockReadGuard;
use tricord_model::{ShardId, Tenant};

use crate::Error;
use crate::metrics::deletes::Tombstone;
use crate::shard::handle::ShardHandle;
use crate::shard::{ManifestEntry, Shard};
use crate::store_core::StoreCore;
use crate::window::disk::{DiskReadContext, GenerationReader, IoPolicy};
use crate::window::flush::MAX_WINDOWS;

/// Up to so many series of a generation are looked at themselves, with all their labels, by lists of series, names and
/// values.
pub(crate) const FEW: u64 = 256;

/// A view over some shards of one tenant.
pub struct Reader {
    pub(crate) core: Arc<StoreCore>,
    pub(crate) handles: Arc<[Arc<ShardHandle>]>,
    pub(crate) tenant: Tenant,
    pub(crate) horizon_ms: i64,
    /// What hides log records that are past before that.
    pub(crate) past_logs: Vec<Arc<Tombstone>>,
    cancel: Arc<AtomicBool>,
    pub(crate) between: fn(),
    pub(crate) bytes: AtomicU64,
    skipped: Skipped,
    pub(crate) patience: IoPolicy,
    /// While it is held, no generation is removed that it may have found.
    _guard: Arc<()>,
}

/// What filters have spared.
#[derive(Debug, Default)]
struct Skipped {
    records: AtomicU64,
    bytes: AtomicU64,
}

/// A range of time in milliseconds, both ends included.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Range {
    pub(crate) from_ms: i64,
    pub(crate) until_ms: i64,
}

impl Range {
    /// How many of ascending times lie in the range; none of them may be behind it.
    pub(crate) fn count(self, times: &[i64]) -> usize {
        times.len() - times.partition_point(|t_ms| *t_ms < self.from_ms)
    }
}

impl Reader {
    pub(crate) fn new(
        core: Arc<StoreCore>,
        read_guard: Arc<()>,
        handles: Arc<[Arc<ShardHandle>]>,
        tenant: Tenant,
        horizon_ms: i64,
    ) -> Self {
        let (past_logs, cancel, bytes, skipped, patience) = Default::default();
        let between = || ();
        Self {
            core,
            handles,
            tenant,
            horizon_ms,
            past_logs,
            cancel,
            between,
            bytes,
            skipped,
            patience,
            _guard: read_guard,
        }
    }

    /// Stops with [`Error::Cancelled`] once the flag is set.
    #[must_use]
    pub fn with_cancel(mut self, cancel: Arc<AtomicBool>) -> Self {
        self.cancel = cancel;
        self
    }

    /// Calls `between` often while samples are read, and only where no lock is held: it may pause.
    #[must_use]
    pub fn with_pauses(mut self, between: fn()) -> Self {
        self.between = between;
        self
    }

    /// Reads metrics from memory and caches alone, and only until a moment. Where it would need a file or more time, it stops
    /// with [`Error::Cancelled`].
    #[must_use]
    pub fn without_waiting(mut self, until: Instant) -> Self {
        self.patience.until = Some(until);
        self
    }

    /// Whether metrics were looked for in files, and not in memory and caches alone.
    #[must_use]
    pub fn has_needed_files(&self) -> bool {
        self.patience.has_needed_files()
    }

    /// Sets the flag of [`Reader::with_cancel`] once the time of [`Reader::without_waiting`] is over.
    pub fn look_at_clock(&self) {
        if self.patience.until.is_some_and(|until| Instant::now() >= until) {
            self.cancel.store(true, Ordering::Relaxed);
        }
    }

    /// Stored bytes read and inflated so far.
    #[must_use]
    pub fn bytes_read(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Log records that were not read, as their blocks have none of the texts that are looked for, and the bytes of their
    /// lines and metadata.
    #[must_use]
    pub fn skipped(&self) -> (u64, u64) {
        let Skipped { records, bytes } = &self.skipped;
        (records.load(Ordering::Relaxed), bytes.load(Ordering::Relaxed))
    }

    /// Counts records that need not be read.
    pub(crate) fn skip(&self, records: u64, bytes: u64) {
        self.skipped.records.fetch_add(records, Ordering::Relaxed);
        self.skipped.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn check_cancel(&self) -> Result<(), Error> {
        if self.patience.should_look() {
            self.look_at_clock();
        }
        if self.cancel.load(Ordering::Relaxed) { Err(Error::Cancelled) } else { Ok(()) }
    }

    /// Takes a shard's lock for reading; a damaged shard is an error, never less data.
    pub(crate) fn read<'c>(&self, handle: &'c ShardHandle) -> Result<RwLockReadGuard<'c, Shard>, Error> {
        let shard = match self.patience.until {
            Some(until) => handle.state.try_read_until(until).ok_or(Error::Cancelled)?,
            None => handle.state.read(),
        };
        shard.check()?;
        Ok(shard)
    }

    /// The part of a range that is not past retention; `None` when nothing is left.
    pub(crate) fn range(&self, from_ms: i64, until_ms: i64) -> Option<Range> {
        let from_ms = from_ms.max(self.horizon_ms);
        (from_ms <= until_ms).then_some(Range { from_ms, until_ms })
    }

    /// The windows that overlap a range, out of a map by start.
    pub(crate) fn windows<'a, T>(
        &self,
        map: &'a BTreeMap<i64, T>,
        range: Range,
    ) -> impl Iterator<Item = (i64, &'a T)> + use<'a, T> {
        let first = range.from_ms.saturating_sub(self.core.config.window_ms - 1);
        map.range(first..=range.until_ms).map(|(window_ms, of)| (*window_ms, of))
    }

    /// The generations of a shard that overlap a range and have something of a kind, oldest window first.
    /// What is lost in the range is an error, never less data.
    pub(crate) fn generations(
        &self,
        shard: &Shard,
        range: Range,
        has: impl Fn(&ManifestEntry) -> bool,
    ) -> Result<Vec<(i64, ManifestEntry)>, Error> {
        let mut generations = Vec::new();
        self.add_generations(shard, range, has, &mut generations)?;
        Ok(generations)
    }

    /// As [`Reader::generations`], into a list that is there already.
    pub(crate) fn add_generations(
        &self,
        shard: &Shard,
        range: Range,
        has: impl Fn(&ManifestEntry) -> bool,
        generations: &mut Vec<(i64, ManifestEntry)>,
    ) -> Result<(), Error> {
        self.core.damages.check(shard.id, range.from_ms, range.until_ms)?;
        let first = range.from_ms.saturating_sub(self.longest_ms());
        for (window_ms, manifest) in shard.manifest.range(first..=range.until_ms) {
            for listed in manifest {
                if has(listed) && window_ms.saturating_add(self.span_ms(listed)) > range.from_ms {
                    generations.push((*window_ms, *listed));
                }
            }
        }
        Ok(())
    }

    /// No generation is for more time, in milliseconds.
    pub(crate) fn longest_ms(&self) -> i64 {
        self.core.config.window_ms.saturating_mul(MAX_WINDOWS as i64)
    }

    /// How much time a generation is for, in milliseconds.
    pub(crate) fn span_ms(&self, listed: &ManifestEntry) -> i64 {
        self.core.config.window_ms.saturating_mul(i64::from(listed.windows))
    }

    pub(crate) fn disk(&self, of: (i64, ManifestEntry), shard: ShardId) -> GenerationReader<'_> {
        let on = DiskReadContext { patience: Some(&self.patience), ..self.core.read_context() };
        GenerationReader::new(on, &self.core.cache, of, shard, &self.tenant, &self.bytes)
    }
}
