//! Validates expiry entries on the primary, counts the data that they would delete, and finds the cutoff
//! of a size limit.

use std::collections::BTreeSet;
use std::sync::Arc;

use tricord_model::codec::Writer;
use tricord_model::{ShardId, Tenant};

use crate::compactor::ShardSources;
use crate::compactor::purge::generation_end_ms;
use crate::expiry::{ExpiryDecision, ExpiryTarget, encode};
use crate::manifest::{ManifestEntry, day_len_ms, day_start};
use crate::signal::Signal;
use crate::{Error, Store, ValidatedBatch, keys};

impl Store {
    /// Returns a shard's latest decision, which may be uncommitted.
    #[must_use]
    pub fn last_expiry(&self, shard: ShardId) -> Option<Arc<ExpiryDecision>> {
        let handle = self.core.find(shard)?;
        let state = handle.state.read();
        state.expiry.as_ref().map(|entry| Arc::clone(&entry.decision))
    }

    /// Returns whether a shard was created empty after the store was opened.
    #[must_use]
    pub fn is_new_shard(&self, shard: ShardId) -> bool {
        self.core.find(shard).is_some_and(|handle| handle.state.read().is_new)
    }

    /// Returns a tenant that has recently moved to a longer retention class, and has stored data in the shorter one.
    ///
    /// # Errors
    /// [`Error`] if an index cannot be read.
    pub fn find_tenant_moved_to_longer_class(&self) -> Result<Option<Tenant>, Error> {
        let core = &self.core;
        for handle in core.handles() {
            let manifest = handle.state.read().manifest.clone();
            for (window_ms, entries) in manifest {
                for entry in entries {
                    let class = core.classes.name(entry.class).unwrap_or_default();
                    if !core.config.retention.has_moves_to_longer_class(class) {
                        continue;
                    }

                    let sources = vec![(window_ms, entry)];
                    let input = ShardSources { handle: Arc::clone(&handle), sources, tombstones: Vec::new() };
                    let has_moved =
                        |tenant: &Tenant| core.config.retention.has_moved_to_longer_class(tenant, class);
                    if let Some(tenant) = input.tenants(core)?.into_iter().find(has_moved) {
                        return Ok(Some(tenant));
                    }
                }
            }
        }
        Ok(None)
    }

    /// Counts the records that `target` may affect in the generations that end in `(after_ms, before_ms]`. It
    /// does not evaluate selectors, so the result is an upper bound for rules.
    #[must_use]
    pub fn count_expiring(
        &self,
        shard: ShardId,
        target: &ExpiryTarget,
        after_ms: i64,
        before_ms: i64,
    ) -> u64 {
        let core = &self.core;
        let Some(handle) = core.find(shard) else { return 0 };
        let count_records = |entry: &ManifestEntry| match target {
            ExpiryTarget::Class(name) if core.classes.number(name) == Some(entry.class) => {
                entry.records.total()
            }
            ExpiryTarget::Class(_) | ExpiryTarget::Clock => 0,
            ExpiryTarget::Size(_) => entry.records.total(),
            ExpiryTarget::TraceSampling => entry.records[Signal::Traces],
            ExpiryTarget::LogRule(_) => entry.records[Signal::Logs],
            ExpiryTarget::DownsamplingRule(_) => entry.records[Signal::Metrics],
        };

        let state = handle.state.read();
        let mut records = 0;
        for (window_ms, manifest) in state.manifest.range(..before_ms) {
            for entry in manifest.iter().filter(|entry| entry.is_tierable()) {
                let end_ms = generation_end_ms(core, *window_ms, entry);
                if after_ms < end_ms && end_ms <= before_ms {
                    records += count_records(entry);
                }
            }
        }
        records
    }

    /// Returns the start of the oldest day that fits into `limit_bytes` together with all later days, or `i64::MIN`
    /// if all days fit. The result always retains the newest day with data and the day before it. Only flushed data
    /// counts, without archives.
    ///
    /// # Errors
    /// [`Error`] if RocksDB cannot report a size.
    pub fn find_size_cutoff_ms(&self, limit_bytes: u64, now_ms: i64) -> Result<i64, Error> {
        let core = &self.core;
        let window_ms = core.config.window_ms;
        let day_ms = day_len_ms(window_ms);

        let mut days: BTreeSet<(i64, u8)> = BTreeSet::new();
        for handle in core.shards.all() {
            let state = handle.state.read();
            for (start_ms, manifest) in &state.manifest {
                let entries = manifest.iter().filter(|entry| entry.is_tierable());
                days.extend(entries.map(|entry| (day_start(*start_ms, window_ms), entry.class)));
            }
        }

        // Use the earlier of the two times, so that neither future timestamps nor a wrong clock expose recent data.
        let Some(&(newest_ms, _)) = days.last() else { return Ok(i64::MIN) };
        let max_cutoff_ms = newest_ms.min(day_start(now_ms, window_ms)).saturating_sub(day_ms);

        let mut total_bytes = 0;
        for (start_ms, class) in days.into_iter().rev() {
            let end_ms = start_ms.saturating_add(day_ms);
            let from = keys::window(class, start_ms);
            let to = keys::window(class, end_ms);
            for family in [keys::DATA, keys::INDEX] {
                total_bytes += core.rocks.range_bytes(family, &from, &to)?;
            }

            if total_bytes > limit_bytes {
                return Ok(end_ms.min(max_cutoff_ms));
            }
        }
        Ok(i64::MIN)
    }

    /// Validates an expiry entry on the primary. All earlier entries must have been applied.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if `previous` is no longer the latest decision; [`Error::Closed`] after an earlier
    /// failure; [`Error::UnknownShard`].
    pub fn validate_expiry(
        &self,
        shard: ShardId,
        previous: Option<&ExpiryDecision>,
        decision: &ExpiryDecision,
    ) -> Result<ValidatedBatch, Error> {
        if let Some(error) = self.core.wal()?.failure() {
            return Err(error);
        }
        self.core.handle(shard)?.state.read().check_not_fenced()?;
        if self.last_expiry(shard).as_deref() != previous {
            return Err(Error::Cancelled);
        }

        let mut payload = Vec::new();
        encode(decision, &mut Writer::new(&mut payload));
        Ok(ValidatedBatch { payload: payload.into(), ..ValidatedBatch::default() })
    }
}
