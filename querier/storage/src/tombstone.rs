//! Delete entries in the WAL, and the tombstones that hide deleted data on disk.
//!
//! Applying a delete entry immediately removes the matching data from memory. Generations on disk are not
//! modified. Instead, a *tombstone* with the entry's sequence number hides the data that was written before
//! the entry. Each generation records the entry up to which deletes have been applied to it
//! ([`crate::manifest::ManifestEntry::deletes_applied_through`]), and compaction and cleanup apply the later
//! ones. A tombstone is removed when it no longer hides anything.
//!
//! Trace sampling uses the same mechanism: its entry specifies which traces in a time range are dropped.
//! So does an erasure, whose entry lists trace IDs. Its tombstone stays until no file has their spans.

mod ranges;
pub(crate) mod sampling;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use smallvec::SmallVec;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{DeletionSpec, Labels, Seq, ShardId, Tenant};

use crate::Error;
use crate::config::QUOTAS_PER_SHARD;
use crate::fast_map::FastMap;
pub(crate) use ranges::DeletedRanges;
pub(crate) use sampling::PendingSampling;
use sampling::SamplingDecision;

/// The first payload byte of a delete entry.
const DELETE_ENTRY_TAG: u8 = 2;
/// The version byte, after the tenant, that marks a delete entry as a trace sampling decision. Any other
/// value starts an encoded [`DeletionSpec`].
const SAMPLING_VERSION: u8 = 3;
/// The deletion of the archive with this reserved name deletes its owner, and all of the owner's archives.
pub(crate) const WHOLE_TENANT_ARCHIVE: &str = "*";
/// Maximum number of a tenant's tombstones of one kind in a shard. Every query checks all tombstones of its
/// tenant.
pub(crate) const MAX_TOMBSTONES: usize = 1000;
/// Maximum encoded size of a tenant's deletes in a shard. The same limit applies separately to pins.
const MAX_TOMBSTONE_BYTES: usize = 4 << 20;
/// Maximum encoded size of a tenant's sampling tombstones in a shard. The next cleanup frees them.
const MAX_SAMPLING_BYTES: usize = 16 << 20;

/// The kinds of tombstones that have separate quotas.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TombstoneKind {
    Delete,
    Pin,
    Sampling,
}

/// How far a replica has removed erased traces or a deleted tenant. After a restart, the stages are checked again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ScrubStage {
    /// Memtables, the WAL, RocksDB's files or live cold objects may still have the data.
    #[default]
    Hidden,
    /// Only replaced objects in the bucket may still have the data.
    Scrubbed,
    Complete,
}

/// A delete or sampling decision that may still hide data on disk, or a pin. A pin hides nothing; it exempts
/// traces from sampling.
#[derive(Debug)]
pub(crate) struct Tombstone {
    /// Sequence number of the WAL entry. Data from later entries is not affected.
    pub(crate) seq: Seq,
    pub(crate) tenant: Tenant,
    pub(crate) deletion: DeletionSpec,
    /// For a sampling tombstone, the traces that are kept in its time range.
    pub(crate) sampling: Option<SamplingDecision>,
    /// The progress of this replica, if the tombstone requires a scrub.
    pub(crate) scrub_stage: Mutex<ScrubStage>,
    /// Encoded size in bytes.
    bytes: usize,
}

impl Tombstone {
    /// Creates the tombstone for a log retention rule. It has no WAL entry, and hides expired records
    /// regardless of when they were written.
    pub(crate) fn from_retention_rule(tenant: Tenant, deletion: DeletionSpec) -> Self {
        Self { seq: Seq(u64::MAX), tenant, deletion, sampling: None, scrub_stage: Mutex::default(), bytes: 0 }
    }

    /// Returns a copy that hides nothing and only records how far traces have been sampled.
    pub(crate) fn to_sampling_marker(&self) -> Self {
        let Self { seq, ref tenant, ref deletion, .. } = *self;
        Self {
            seq,
            tenant: tenant.clone(),
            deletion: deletion.clone(),
            sampling: Some(SamplingDecision::default()),
            scrub_stage: Mutex::default(),
            bytes: 0,
        }
    }

    /// Returns whether this is a sampling tombstone that may drop traces.
    pub(crate) fn hides_traces(&self) -> bool {
        self.sampling.as_ref().is_some_and(|sampling| *sampling != SamplingDecision::default())
    }

    /// Returns `None` for the sampling marker that each tenant keeps, whose size is negligible.
    fn kind(&self) -> Option<TombstoneKind> {
        match self.sampling {
            Some(_) => self.hides_traces().then_some(TombstoneKind::Sampling),
            None if self.is_pin() => Some(TombstoneKind::Pin),
            None => Some(TombstoneKind::Delete),
        }
    }

    fn hides_anything(&self) -> bool {
        !self.is_pin() && !self.requires_scrub() && (self.sampling.is_none() || self.hides_traces())
    }

    /// Returns whether this tombstone stays until no file has the bytes of its data.
    pub(crate) fn requires_scrub(&self) -> bool {
        self.is_erasure() || self.deletes_tenant()
    }

    pub(crate) fn stage(&self) -> ScrubStage {
        *self.scrub_stage.lock()
    }

    /// Returns whether this tombstone affects no other signal than traces.
    pub(crate) fn is_about_traces(&self) -> bool {
        self.sampling.is_some() || self.is_pin() || self.is_erasure()
    }

    /// Returns whether this tombstone erases traces.
    pub(crate) fn is_erasure(&self) -> bool {
        self.deletion.is_erasure()
    }

    /// Returns whether this is a pin, which exempts traces from sampling.
    pub(crate) fn is_pin(&self) -> bool {
        self.deletion.pin_query.is_some()
    }

    /// Returns whether this tombstone deletes an archive. Compaction omits all data of the archive.
    pub(crate) fn deletes_archive(&self) -> bool {
        self.sampling.is_none() && self.deletion.is_whole_archive() && self.tenant.is_archive()
    }

    /// Returns whether this tombstone deletes a tenant with all of its archives.
    pub(crate) fn deletes_tenant(&self) -> bool {
        self.deletes_archive() && is_whole_tenant(&self.tenant)
    }

    /// Returns whether this tombstone deletes all data of `tenant`, which may be an archive.
    pub(crate) fn deletes_all_of(&self, tenant: &Tenant) -> bool {
        self.deletes_archive() && self.tenant == *tenant
            || self.deletes_tenant() && self.tenant.owner_name() == tenant.owner_name()
    }

    /// Returns whether this tombstone represents a log retention rule.
    pub(crate) fn is_retention_rule(&self) -> bool {
        self.seq == Seq(u64::MAX)
    }

    /// Returns whether the tombstone may hide data in `[from_ms, until_ms]`, in a generation that already has
    /// the deletes up to `applied_through` applied.
    pub(crate) fn may_hide(&self, applied_through: Seq, from_ms: i64, until_ms: i64) -> bool {
        !self.is_pin() && self.seq > applied_through && self.overlaps(from_ms, until_ms)
    }

    fn overlaps(&self, from_ms: i64, until_ms: i64) -> bool {
        self.deletion.start_ms <= until_ms && self.deletion.end_ms >= from_ms
    }
}

/// Returns whether `archive` is a [`WHOLE_TENANT_ARCHIVE`].
pub(crate) fn is_whole_tenant(archive: &Tenant) -> bool {
    archive.as_str().split_once('/').is_some_and(|(_, name)| name == WHOLE_TENANT_ARCHIVE)
}

/// Returns whether a WAL payload is a delete entry.
pub(crate) fn is_delete(payload: &[u8]) -> bool {
    payload.first() == Some(&DELETE_ENTRY_TAG)
}

/// Encodes the WAL payload of a delete entry.
pub(crate) fn delete_payload(tenant: &Tenant, deletion: &DeletionSpec) -> Bytes {
    encode_payload(tenant, deletion, None)
}

/// Encodes the WAL payload that samples the traces starting in `[start_ms, end_ms]`.
pub(crate) fn sampling_payload(
    tenant: &Tenant,
    (start_ms, end_ms): (i64, i64),
    sampling: &SamplingDecision,
) -> Bytes {
    encode_payload(tenant, &DeletionSpec { start_ms, end_ms, ..DeletionSpec::default() }, Some(sampling))
}

fn encode_payload(tenant: &Tenant, deletion: &DeletionSpec, sampling: Option<&SamplingDecision>) -> Bytes {
    let mut bytes = vec![DELETE_ENTRY_TAG];
    encode(tenant, deletion, sampling, &mut Writer::new(&mut bytes));
    Bytes::from(bytes)
}

/// Decodes a delete or sampling payload into the tombstone for entry `seq`.
pub(crate) fn decode_payload(payload: &[u8], seq: Seq) -> Result<Tombstone, Error> {
    match payload.split_first() {
        Some((&DELETE_ENTRY_TAG, rest)) => decode(rest, seq),
        _ => Err(Error::corrupt("WAL entry is not a delete")),
    }
}

/// Encodes the tenant, followed by the deletion or the sampling decision.
pub(crate) fn encode(
    tenant: &Tenant,
    deletion: &DeletionSpec,
    sampling: Option<&SamplingDecision>,
    out: &mut Writer<'_>,
) {
    out.str(tenant.as_str());
    match sampling {
        None => deletion.encode(out),
        Some(sampling) => {
            out.u8(SAMPLING_VERSION);
            out.i64(deletion.start_ms);
            out.i64(deletion.end_ms);
            sampling.encode(out);
        }
    }
}

/// Decodes the output of [`encode`].
pub(crate) fn decode(bytes: &[u8], seq: Seq) -> Result<Tombstone, Error> {
    let mut input = Reader::new(bytes);
    let tenant =
        Tenant::from_internal_name(input.str()?).map_err(|error| Error::corrupt(error.to_string()))?;
    let (deletion, sampling) = if input.rest().first() == Some(&SAMPLING_VERSION) {
        input.u8()?;
        let deletion =
            DeletionSpec { start_ms: input.i64()?, end_ms: input.i64()?, ..DeletionSpec::default() };
        (deletion, Some(SamplingDecision::decode(&mut input)?))
    } else {
        (DeletionSpec::decode(&mut input)?, None)
    };
    if !input.is_empty() {
        return Err(CodecError::Invalid("trailing bytes after deletion").into());
    }
    Ok(Tombstone { seq, tenant, deletion, sampling, scrub_stage: Mutex::default(), bytes: bytes.len() })
}

/// The tombstones of a shard.
#[derive(Default)]
pub(crate) struct TombstoneSet {
    by_seq: BTreeMap<Seq, Arc<Tombstone>>,
    /// The same tombstones by tenant, so that the cost of a query does not depend on the other tenants.
    by_tenant: foldhash::HashMap<Tenant, BTreeMap<Seq, Arc<Tombstone>>>,
    /// For each tenant, the time up to which traces are sampled and the tombstone that records it.
    last_sampling: BTreeMap<Tenant, (i64, Seq)>,
}

impl TombstoneSet {
    pub(crate) fn insert(&mut self, tombstone: Arc<Tombstone>) {
        if tombstone.sampling.is_some() {
            let progress = (tombstone.deletion.end_ms, tombstone.seq);
            let last = self.last_sampling.entry(tombstone.tenant.clone()).or_insert(progress);
            *last = progress.max(*last);
        }
        self.by_tenant
            .entry(tombstone.tenant.clone())
            .or_default()
            .insert(tombstone.seq, Arc::clone(&tombstone));
        self.by_seq.insert(tombstone.seq, tombstone);
    }

    /// Checks that a tenant may add a tombstone with a payload of `bytes`. Only the primary checks this, so
    /// replicas with other limits apply the same entries.
    ///
    /// A tenant's archives share a second quota, so that its deletes do not block edits of its documents.
    pub(crate) fn check_quota(
        &self,
        shard: ShardId,
        tenant: &Tenant,
        kind: TombstoneKind,
        bytes: usize,
    ) -> Result<(), Error> {
        let max_bytes =
            if kind == TombstoneKind::Sampling { MAX_SAMPLING_BYTES } else { MAX_TOMBSTONE_BYTES };
        let shares_quota = |other: &Tenant| {
            other.owner_name() == tenant.owner_name() && other.is_archive() == tenant.is_archive()
        };

        let (tenant_count, tenant_bytes) = self.usage(kind, shares_quota);
        if tenant_count >= MAX_TOMBSTONES || tenant_bytes + bytes > max_bytes {
            return Err(match kind {
                TombstoneKind::Pin => Error::TooManyPins { shard },
                _ => Error::TooManyDeletes { shard, deletes: tenant_count },
            });
        }

        let (total_count, total_bytes) = self.usage(kind, |_| true);
        if total_count >= QUOTAS_PER_SHARD * MAX_TOMBSTONES
            || total_bytes + bytes > QUOTAS_PER_SHARD * max_bytes
        {
            return Err(Error::TooManyTombstones { shard });
        }
        Ok(())
    }

    /// Returns the pins that overlap `[from_ms, until_ms]`.
    pub(crate) fn pins(&self, from_ms: i64, until_ms: i64) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.iter().filter(move |tombstone| tombstone.is_pin() && tombstone.overlaps(from_ms, until_ms))
    }

    /// Returns the total encoded size of the sampling tombstones that still hide traces.
    pub(crate) fn sampled_bytes(&self) -> usize {
        self.usage(TombstoneKind::Sampling, |_| true).1
    }

    /// Returns the count and total encoded size of the selected tenants' tombstones of one kind.
    fn usage(&self, kind: TombstoneKind, is_selected: impl Fn(&Tenant) -> bool) -> (usize, usize) {
        let charged =
            self.iter().filter(|tombstone| tombstone.kind() == Some(kind) && is_selected(&tombstone.tenant));
        charged.fold((0, 0), |(count, bytes), tombstone| (count + 1, bytes + tombstone.bytes))
    }

    /// Returns the sampling filter for a tenant's traces in a generation. The generation covers
    /// `[from_ms, until_ms]` and already has the deletes up to `applied_through` applied.
    pub(crate) fn for_traces(
        &self,
        tenant: &Tenant,
        applied_through: Seq,
        from_ms: i64,
        until_ms: i64,
    ) -> PendingSampling {
        PendingSampling::new(self.for_tenant(tenant), tenant, applied_through, from_ms, until_ms)
    }

    /// Returns whether this is the sampling tombstone with the latest end time of its tenant.
    pub(crate) fn is_last_sampling(&self, tombstone: &Tombstone) -> bool {
        tombstone.sampling.is_some()
            && self.last_sampling.get(&tombstone.tenant).is_some_and(|(_, seq)| *seq == tombstone.seq)
    }

    /// Returns the time in milliseconds up to which a tenant's traces are sampled, or `None` if they never
    /// were.
    pub(crate) fn sampled_until(&self, tenant: &Tenant) -> Option<i64> {
        self.last_sampling.get(tenant).map(|(end_ms, _)| *end_ms)
    }

    /// Returns the sequence numbers of the tombstones at which a generation in `[from_ms, until_ms]` must end,
    /// in ascending order. Sampling, erasures and the deletion of an archive leave their data in the memtables,
    /// and a tombstone applies only to generations that end before its entry.
    pub(crate) fn generation_boundaries(&self, from_ms: i64, until_ms: i64) -> impl Iterator<Item = Seq> {
        let is_applicable = move |tombstone: &&Arc<Tombstone>| {
            (tombstone.hides_traces() || tombstone.is_erasure() || tombstone.deletes_archive())
                && tombstone.may_hide(Seq(0), from_ms, until_ms)
        };
        self.iter().filter(is_applicable).map(|tombstone| tombstone.seq)
    }

    pub(crate) fn get(&self, seq: Seq) -> Option<&Tombstone> {
        self.by_seq.get(&seq).map(|tombstone| &**tombstone)
    }

    pub(crate) fn remove(&mut self, seq: Seq) {
        let Some(tombstone) = self.by_seq.remove(&seq) else { return };
        if self.is_last_sampling(&tombstone) {
            self.last_sampling.remove(&tombstone.tenant);
        }

        let own = self.by_tenant.entry(tombstone.tenant.clone()).or_default();
        own.remove(&seq);
        if own.is_empty() {
            self.by_tenant.remove(&tombstone.tenant);
        }
    }

    /// Iterates over the tombstones of a tenant in WAL order.
    pub(crate) fn for_tenant(&self, tenant: &Tenant) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.by_tenant.get(tenant).into_iter().flat_map(BTreeMap::values)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_seq.len()
    }

    /// Counts the tombstones up to entry `seq` that may hide data, except for those that require a scrub.
    pub(crate) fn count_active(&self, seq: Seq) -> u64 {
        self.by_seq.range(..=seq).filter(|(_, tombstone)| tombstone.hides_anything()).count() as u64
    }

    /// Iterates over all tombstones in WAL order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.by_seq.values()
    }

    /// Returns a matcher for the tombstones that may hide a tenant's samples in `[from_ms, until_ms]`.
    pub(crate) fn for_samples(&self, tenant: &Tenant, from_ms: i64, until_ms: i64) -> TombstoneMatcher {
        let is_applicable = |tombstone: &&Arc<Tombstone>| tombstone.may_hide(Seq(0), from_ms, until_ms);
        TombstoneMatcher::new(self.for_tenant(tenant).filter(is_applicable).cloned().collect())
    }

    /// Returns the tombstones that may hide a tenant's log records in `[from_ms, until_ms]`.
    pub(crate) fn for_logs(&self, tenant: &Tenant, from_ms: i64, until_ms: i64) -> Vec<Arc<Tombstone>> {
        let is_applicable = |tombstone: &&Arc<Tombstone>| {
            tombstone.deletion.log_query.is_some() && tombstone.may_hide(Seq(0), from_ms, until_ms)
        };
        self.for_tenant(tenant).filter(is_applicable).cloned().collect()
    }

    /// Returns the tombstones up to and including entry `seq`.
    pub(crate) fn up_to(&self, seq: Seq) -> Vec<Arc<Tombstone>> {
        self.by_seq.range(..=seq).map(|(_, tombstone)| Arc::clone(tombstone)).collect()
    }
}

/// Matches series on disk against the sample tombstones of one tenant in one shard.
#[derive(Default)]
pub(crate) struct TombstoneMatcher {
    tombstones: Vec<Arc<Tombstone>>,
    /// Indexes of the matching tombstones by series fingerprint. They are cached because a series appears in
    /// many windows.
    matching: FastMap<u128, SmallVec<[u32; 4]>>,
}

impl TombstoneMatcher {
    /// Creates a matcher from the tombstones that delete samples, ignoring all other kinds.
    pub(crate) fn new(mut tombstones: Vec<Arc<Tombstone>>) -> Self {
        tombstones.retain(|tombstone| {
            tombstone.deletion.log_query.is_none()
                && !tombstone.deletion.deletes_profiles
                && !tombstone.is_about_traces()
        });
        Self { tombstones, matching: FastMap::default() }
    }

    /// Returns the tombstones that may hide data in a generation. The generation covers `[from_ms, until_ms]`
    /// and already has the deletes up to `applied_through` applied.
    pub(crate) fn applicable(
        &self,
        applied_through: Seq,
        from_ms: i64,
        until_ms: i64,
    ) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.tombstones.iter().filter(move |tombstone| tombstone.may_hide(applied_through, from_ms, until_ms))
    }

    /// Returns the deleted time ranges of a series, considering only the tombstones after `applied_through`.
    pub(crate) fn deleted_ranges(
        &mut self,
        fingerprint: u128,
        labels: &Labels,
        applied_through: Seq,
    ) -> DeletedRanges {
        let Self { tombstones, matching } = self;
        let matching = matching.entry(fingerprint).or_insert_with(|| {
            let matches = |(_, tombstone): &(usize, &Arc<Tombstone>)| tombstone.deletion.matches(labels);
            tombstones.iter().enumerate().filter(matches).map(|(index, _)| index as u32).collect()
        });
        let unapplied = matching
            .iter()
            .filter_map(|index| tombstones.get(*index as usize))
            .filter(|tombstone| tombstone.seq > applied_through);
        DeletedRanges::new(
            unapplied.map(|tombstone| (tombstone.deletion.start_ms, tombstone.deletion.end_ms)),
        )
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::Matcher;

    use super::*;

    fn new_tombstone(seq: u64, job: &str, start_ms: i64, end_ms: i64) -> Arc<Tombstone> {
        let deletion = DeletionSpec {
            selectors: vec![vec![Matcher::equal("job", job)]],
            start_ms,
            end_ms,
            ..DeletionSpec::default()
        };
        Arc::new(Tombstone {
            seq: Seq(seq),
            tenant: Tenant::default(),
            deletion,
            sampling: None,
            scrub_stage: Mutex::default(),
            bytes: 100,
        })
    }

    #[test]
    fn delete_entry_round_trips() {
        let tombstone = new_tombstone(7, "a", -3, 9);
        let bytes = delete_payload(&tombstone.tenant, &tombstone.deletion);
        let decoded = decode_payload(&bytes, Seq(7)).unwrap();
        assert_eq!((decoded.seq, decoded.tenant, decoded.deletion.end_ms), (Seq(7), Tenant::default(), 9));
        for len in 0..bytes.len() {
            assert!(decode_payload(&bytes[..len], Seq(7)).is_err(), "truncated to {len} bytes");
        }
        assert!(decode_payload(&[&bytes[..], &[0]].concat(), Seq(7)).is_err());
        assert!(is_delete(&bytes) && !is_delete(&[]) && !is_delete(&[1, 2]));
    }

    #[test]
    fn quotas_apply_per_tenant_within_a_total() {
        for (kind, pin_query) in [(TombstoneKind::Delete, None), (TombstoneKind::Pin, Some("{}"))] {
            let mut tombstones = TombstoneSet::default();
            for index in 0..QUOTAS_PER_SHARD {
                let tenant = Tenant::new(&index.to_string()).unwrap();
                tombstones.check_quota(ShardId(0), &tenant, kind, 1).unwrap();

                for _ in 0..MAX_TOMBSTONES {
                    let seq = Seq(tombstones.len() as u64);
                    let deletion =
                        DeletionSpec { pin_query: pin_query.map(Into::into), ..DeletionSpec::default() };
                    tombstones.insert(Arc::new(Tombstone {
                        seq,
                        tenant: tenant.clone(),
                        deletion,
                        sampling: None,
                        scrub_stage: Mutex::default(),
                        bytes: 1,
                    }));
                }
                let error = tombstones.check_quota(ShardId(0), &tenant, kind, 1).unwrap_err();
                assert!(matches!(
                    error,
                    Error::TooManyPins { .. } | Error::TooManyDeletes { deletes: MAX_TOMBSTONES, .. }
                ));
            }

            let error = tombstones.check_quota(ShardId(0), &Tenant::default(), kind, 1).unwrap_err();
            assert!(matches!(error, Error::TooManyTombstones { .. }));
        }
    }

    #[test]
    fn applied_tombstones_hide_nothing() {
        let mut tombstones = TombstoneSet::default();
        [new_tombstone(2, "a", 0, 10), new_tombstone(5, "a", 8, 20), new_tombstone(6, "b", 0, 99)]
            .into_iter()
            .for_each(|tombstone| tombstones.insert(tombstone));
        let mut deletes = tombstones.for_samples(&Tenant::default(), 0, 50);
        let a = Labels::from_pairs([("job", "a")]);
        let mut ranges = |applied_through| deletes.deleted_ranges(a.fingerprint(), &a, Seq(applied_through));
        assert_eq!(ranges(1), DeletedRanges::new([(0, 20)]));
        assert_eq!(ranges(2), DeletedRanges::new([(8, 20)]));
        assert!(ranges(5).is_empty());
        assert_eq!(deletes.applicable(Seq(2), 0, 7).count(), 1);
        assert_eq!(deletes.applicable(Seq(6), 0, 99).count(), 0);
        assert_eq!(
            tombstones.for_samples(&Tenant::self_monitoring(), 0, 50).applicable(Seq(0), 0, 99).count(),
            0
        );
    }
}
