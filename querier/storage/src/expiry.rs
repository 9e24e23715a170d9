//! Expiry entries: the WAL entries with which a shard's primary permits the deletion of old data.
//!
//! Retention, log retention rules and downsampling remove only what the shard's latest committed entry permits, so
//! the settings and the clock of one replica cannot delete data. Queries hide expired data independently.

mod decision;

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_model::codec::{Reader, Writer};
use tricord_model::{RetentionClass, Seq, ShardId};

use self::decision::{Cutoff, PendingCutoff};
pub use self::decision::{ExpiryAges, ExpiryDecision, ExpiryTarget};
use crate::shard::{ManifestEntry, PendingRow, Shard};
use crate::signal::Signal;
use crate::store_core::StoreCore;
use crate::window::compact::purge::generation_end_ms;
use crate::{Error, Store, ValidatedBatch, WalEntry};

/// The first payload byte of an expiry entry.
const EXPIRY_ENTRY_TAG: u8 = 8;

/// A decision and the sequence number of its entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ExpiryEntry {
    pub(crate) seq: Seq,
    pub(crate) decision: Arc<ExpiryDecision>,
}

/// Returns whether a WAL payload is an expiry entry.
pub(crate) fn is_expiry_entry(payload: &[u8]) -> bool {
    payload.first() == Some(&EXPIRY_ENTRY_TAG)
}

fn encode(decision: &ExpiryDecision, out: &mut Writer<'_>) {
    out.u8(EXPIRY_ENTRY_TAG);
    out.u64(decision.cutoffs.len() as u64);

    for (target, cutoff) in &decision.cutoffs {
        let (kind, name) = match target {
            ExpiryTarget::Clock => (0, ""),
            ExpiryTarget::TraceSampling => (1, ""),
            ExpiryTarget::Class(name) => (2, name.as_str()),
            ExpiryTarget::LogRule(rule) => (3, rule.as_str()),
            ExpiryTarget::DownsamplingRule(rule) => (4, rule.as_str()),
        };
        out.u8(kind);
        out.str(name);
        out.i64(cutoff.age_ms);
        out.i64(cutoff.before_ms);

        out.u8(u8::from(cutoff.pending.is_some()));
        if let Some(pending) = cutoff.pending {
            out.i64(pending.before_ms);
            out.i64(pending.waited_ms);
        }
    }
}

impl ExpiryEntry {
    /// Decodes the payload of entry `seq`.
    pub(crate) fn decode(payload: &[u8], seq: Seq) -> Result<Self, Error> {
        let input = &mut Reader::new(payload);
        if input.u8()? != EXPIRY_ENTRY_TAG {
            return Err(Error::corrupt("WAL entry is not an expiry entry"));
        }

        let mut cutoffs = BTreeMap::new();
        for _ in 0..input.count(5)? {
            let kind = input.u8()?;
            let name = input.str()?.to_owned();
            let target = match kind {
                0 => ExpiryTarget::Clock,
                1 => ExpiryTarget::TraceSampling,
                2 => ExpiryTarget::Class(name),
                3 => ExpiryTarget::LogRule(name),
                4 => ExpiryTarget::DownsamplingRule(name),
                _ => return Err(Error::corrupt("expiry entry has an unknown target")),
            };

            let age_ms = input.i64()?;
            let before_ms = input.i64()?;
            let pending = match input.u8()? {
                0 => None,
                _ => Some(PendingCutoff { before_ms: input.i64()?, waited_ms: input.i64()? }),
            };
            cutoffs.insert(target, Cutoff { age_ms, before_ms, pending });
        }

        Ok(Self { seq, decision: Arc::new(ExpiryDecision { cutoffs }) })
    }

    /// Encodes the entry's state row, after the version byte.
    pub(crate) fn encode_row(&self, out: &mut Writer<'_>) {
        out.u64(self.seq.0);
        encode(&self.decision, out);
    }

    /// Decodes the output of [`ExpiryEntry::encode_row`].
    pub(crate) fn decode_row(input: &mut Reader<'_>) -> Result<Self, Error> {
        let seq = Seq(input.u64()?);
        Self::decode(input.rest(), seq)
    }
}

impl Shard {
    /// Applies an expiry entry, unless the state row already had it or a later one.
    pub(crate) fn apply_expiry(&mut self, entry: &WalEntry) -> Result<(), Error> {
        if self.expiry.as_ref().is_some_and(|latest| latest.seq >= entry.seq) {
            return Ok(());
        }

        let decoded = ExpiryEntry::decode(&entry.payload, entry.seq)?;
        self.pending_rows.push(entry.seq, PendingRow::Expiry(decoded.clone()));
        self.previous_expiry = self.expiry.replace(decoded);
        Ok(())
    }
}

impl StoreCore {
    /// Returns the retention period of a class in a shard, or `None` if it is unlimited.
    pub(crate) fn retention_ms(&self, shard: &Shard, class: u8) -> Option<i64> {
        let configured_ms = self.classes.retention_ms(class)?;
        if self.config.has_explicit_retention || self.classes.name(class) != Some(RetentionClass::DEFAULT) {
            return Some(configured_ms);
        }

        let target = ExpiryTarget::Class(RetentionClass::DEFAULT.to_owned());
        let stored_ms = shard.expiry.as_ref().and_then(|entry| entry.decision.age_ms(&target)).unwrap_or(0);
        (stored_ms != i64::MAX).then_some(configured_ms.max(stored_ms))
    }

    /// Returns the entry that determines what a shard may delete. Only a standalone store uses `now_ms`.
    pub(crate) fn expiry(&self, shard: &Shard, now_ms: i64) -> ExpiryEntry {
        if !self.config.requires_expiry_entries {
            let decision = ExpiryDecision::new(&ExpiryTarget::ages(&self.config.retention), now_ms);
            return ExpiryEntry { seq: Seq(u64::MAX), decision: Arc::new(decision) };
        }

        let mut entries = shard.expiry.iter().chain(&shard.previous_expiry);
        let committed = entries.find(|entry| entry.seq <= shard.committed);
        committed.cloned().unwrap_or_else(|| ExpiryEntry { seq: Seq(0), decision: Arc::default() })
    }
}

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
