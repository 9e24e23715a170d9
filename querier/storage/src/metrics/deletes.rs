//! Delete entries in the WAL, and the tombstones that hide deleted data on disk.
//!
//! Applying a delete entry immediately removes the matching data from memory. Generations on disk are not
//! modified. Instead, a *tombstone* with the entry's sequence number hides the data that was written before
//! the entry. Each generation records the entry up to which deletes have been applied to it
//! ([`crate::shard::ManifestEntry::deleted`]), and compaction and purging apply the later ones. A tombstone
//! is removed when it no longer hides anything.
//!
//! Trace sampling uses the same mechanism: its entry specifies which traces in a time range are dropped.

mod ranges;
pub(crate) mod retire;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;
use tricord_model::codec::{CodecError, Reader, Writer};
use tricord_model::{Deletion, Labels, Seq, Tenant};

use super::registry::FastMap;
use crate::Error;
use crate::traces::{Sampled, Sampling};
pub(crate) use ranges::Ranges;

/// The first payload byte of a delete entry.
const DELETE: u8 = 2;
/// The deletion version that denotes trace sampling. [`Deletion`] defines the other versions.
const OF_TRACES: u8 = 3;
/// Maximum number of tombstones per shard. Every query checks all tombstones of its tenant.
pub(crate) const MAX_TOMBSTONES: usize = 1000;
/// Maximum total encoded size of a shard's delete tombstones. The same limit applies separately to pins.
pub(crate) const MAX_TOMBSTONE_BYTES: usize = 4 << 20;
/// Maximum number of pins per shard.
const MAX_PINS: usize = 1000;
/// Maximum total encoded size of a shard's sampling tombstones. The next purge frees them.
const MAX_SAMPLED_BYTES: usize = 16 << 20;

/// A delete or sampling decision that may still hide data on disk, or a pin. A pin hides nothing; it exempts
/// traces from sampling.
#[derive(Debug)]
pub(crate) struct Tombstone {
    /// Sequence number of the WAL entry. Data from later entries is not affected.
    pub(crate) seq: Seq,
    pub(crate) tenant: Tenant,
    pub(crate) deletion: Deletion,
    /// For a sampling tombstone, the traces that are kept in its time range.
    pub(crate) sampled: Option<Sampled>,
    /// Encoded size in bytes.
    bytes: usize,
}

impl Tombstone {
    /// Creates the tombstone for a log retention rule. It has no WAL entry, and hides expired records
    /// regardless of when they were written.
    pub(crate) fn of_rule(tenant: Tenant, deletion: Deletion) -> Self {
        Self { seq: Seq(u64::MAX), tenant, deletion, sampled: None, bytes: 0 }
    }

    /// Returns a copy that hides nothing and only records how far traces have been sampled.
    pub(crate) fn of_nothing(&self) -> Self {
        let Self { seq, ref tenant, ref deletion, .. } = *self;
        Self {
            seq,
            tenant: tenant.clone(),
            deletion: deletion.clone(),
            sampled: Some(Sampled::default()),
            bytes: 0,
        }
    }

    /// Returns whether this is a sampling tombstone that may drop traces.
    pub(crate) fn hides_traces(&self) -> bool {
        self.sampled.as_ref().is_some_and(|sampled| *sampled != Sampled::default())
    }

    fn hides_anything(&self) -> bool {
        !self.is_pin() && (self.sampled.is_none() || self.hides_traces())
    }

    /// Returns whether this is a pin, which exempts traces from sampling.
    pub(crate) fn is_pin(&self) -> bool {
        self.deletion.pins.is_some()
    }

    /// Returns whether this tombstone represents a log retention rule.
    pub(crate) fn is_of_rule(&self) -> bool {
        self.seq == Seq(u64::MAX)
    }

    /// Returns whether the tombstone may hide data in `[from_ms, until_ms]`, in a generation that already has
    /// the deletes up to `applied_through` applied.
    pub(crate) fn hides(&self, after: Seq, from_ms: i64, until_ms: i64) -> bool {
        !self.is_pin() && self.seq > after && self.overlaps(from_ms, until_ms)
    }

    fn overlaps(&self, from_ms: i64, until_ms: i64) -> bool {
        self.deletion.start_ms <= until_ms && self.deletion.end_ms >= from_ms
    }
}

/// Returns whether a WAL payload is a delete entry.
pub(crate) fn is_delete(payload: &[u8]) -> bool {
    payload.first() == Some(&DELETE)
}

/// Encodes the WAL payload of a delete entry.
pub(crate) fn payload(tenant: &Tenant, deletion: &Deletion) -> Bytes {
    payload_of(tenant, deletion, None)
}

/// Encodes the WAL payload that samples the traces starting in `[start_ms, end_ms]`.
pub(crate) fn sampling(tenant: &Tenant, (start_ms, end_ms): (i64, i64), sampled: &Sampled) -> Bytes {
    payload_of(tenant, &Deletion { start_ms, end_ms, ..Deletion::default() }, Some(sampled))
}

fn payload_of(tenant: &Tenant, deletion: &Deletion, sampled: Option<&Sampled>) -> Bytes {
    let mut bytes = vec![DELETE];
    encode(tenant, deletion, sampled, &mut Writer::new(&mut bytes));
    Bytes::from(bytes)
}

/// Decodes a delete or sampling payload into the tombstone for entry `seq`.
pub(crate) fn read_payload(payload: &[u8], seq: Seq) -> Result<Tombstone, Error> {
    match payload.split_first() {
        Some((&DELETE, rest)) => decode(rest, seq),
        _ => Err(Error::corrupt("an entry does not delete anything")),
    }
}

/// Encodes the tenant, followed by the deletion or the sampling decision.
pub(crate) fn encode(tenant: &Tenant, deletion: &Deletion, sampled: Option<&Sampled>, out: &mut Writer<'_>) {
    out.str(tenant.as_str());
    match sampled {
        None => deletion.encode(out),
        Some(sampled) => {
            out.u8(OF_TRACES);
            out.i64(deletion.start_ms);
            out.i64(deletion.end_ms);
            sampled.encode(out);
        }
    }
}

/// Decodes the output of [`encode`].
pub(crate) fn decode(bytes: &[u8], seq: Seq) -> Result<Tombstone, Error> {
    let mut input = Reader::new(bytes);
    let tenant = Tenant::new(input.str()?).map_err(|error| Error::corrupt(error.to_string()))?;
    let (deletion, sampled) = if input.rest().first() == Some(&OF_TRACES) {
        input.u8()?;
        let deletion = Deletion { start_ms: input.i64()?, end_ms: input.i64()?, ..Deletion::default() };
        (deletion, Some(Sampled::decode(&mut input)?))
    } else {
        (Deletion::decode(&mut input)?, None)
    };
    if !input.is_empty() {
        return Err(CodecError::Invalid("bytes follow the end of a deletion").into());
    }
    Ok(Tombstone { seq, tenant, deletion, sampled, bytes: bytes.len() })
}

/// The tombstones of a shard.
#[derive(Default)]
pub(crate) struct Tombstones {
    all: BTreeMap<Seq, Arc<Tombstone>>,
    /// For each tenant, the time up to which traces are sampled and the tombstone that records it.
    sampled: BTreeMap<Tenant, (i64, Seq)>,
}

impl Tombstones {
    pub(crate) fn insert(&mut self, tombstone: Arc<Tombstone>) {
        if tombstone.sampled.is_some() {
            let place = (tombstone.deletion.end_ms, tombstone.seq);
            let last = self.sampled.entry(tombstone.tenant.clone()).or_insert(place);
            *last = place.max(*last);
        }
        self.all.insert(tombstone.seq, tombstone);
    }

    /// Returns whether another delete with a payload of `bytes` fits within the limits.
    pub(crate) fn have_room(&self, bytes: usize) -> bool {
        let (count, held) = self.held(false);
        count < MAX_TOMBSTONES && held + bytes <= MAX_TOMBSTONE_BYTES
    }

    /// Returns whether another sampling entry with a payload of `bytes` fits within the limits.
    pub(crate) fn have_room_to_sample(&self, bytes: usize) -> bool {
        let (count, held) = self.held(true);
        count < MAX_TOMBSTONES && held + bytes <= MAX_SAMPLED_BYTES
    }

    /// Returns whether another pin with a payload of `bytes` fits within the limits.
    pub(crate) fn have_room_to_pin(&self, bytes: usize) -> bool {
        let pins = self.iter().filter(|one| one.is_pin());
        let (count, held) = pins.fold((0, 0), |(count, held), one| (count + 1, held + one.bytes));
        count < MAX_PINS && held + bytes <= MAX_TOMBSTONE_BYTES
    }

    /// Returns the pins that overlap `[from_ms, until_ms]`.
    pub(crate) fn pins(&self, from_ms: i64, until_ms: i64) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.iter().filter(move |one| one.is_pin() && one.overlaps(from_ms, until_ms))
    }

    /// Returns the total encoded size of the sampling tombstones that still hide traces.
    pub(crate) fn sampled_bytes(&self) -> usize {
        self.held(true).1
    }

    /// Returns the count and total encoded size of either the sampling tombstones or the delete tombstones.
    fn held(&self, samples: bool) -> (usize, usize) {
        // Skip the sampling marker that each tenant keeps. Its size is negligible.
        let held = self.iter().filter(|one| one.sampled.is_some() == samples && one.hides_anything());
        held.fold((0, 0), |(count, bytes), one| (count + 1, bytes + one.bytes))
    }

    /// Returns the sampling filter for a tenant's traces in a generation. The generation covers
    /// `[from_ms, until_ms]` and already has the deletes up to `applied_through` applied.
    pub(crate) fn of_traces(&self, tenant: &Tenant, after: Seq, from_ms: i64, until_ms: i64) -> Sampling {
        Sampling::new(self.iter(), tenant, after, from_ms, until_ms)
    }

    /// Returns whether this is the sampling tombstone with the latest end time of its tenant.
    pub(crate) fn is_last_sample(&self, one: &Tombstone) -> bool {
        one.sampled.is_some() && self.sampled.get(&one.tenant).is_some_and(|(_, seq)| *seq == one.seq)
    }

    /// Returns the time in milliseconds up to which a tenant's traces are sampled, or `None` if they never
    /// were.
    pub(crate) fn sampled_until(&self, tenant: &Tenant) -> Option<i64> {
        self.sampled.get(tenant).map(|(end_ms, _)| *end_ms)
    }

    /// Returns the sequence numbers of the sampling tombstones that hide traces in `[from_ms, until_ms]`, in
    /// ascending order.
    pub(crate) fn sampled_in(&self, from_ms: i64, until_ms: i64) -> impl Iterator<Item = Seq> {
        let hides = move |one: &&Arc<Tombstone>| one.hides_traces() && one.hides(Seq(0), from_ms, until_ms);
        self.iter().filter(hides).map(|one| one.seq)
    }

    pub(crate) fn get(&self, seq: Seq) -> Option<&Tombstone> {
        self.all.get(&seq).map(|tombstone| &**tombstone)
    }

    pub(crate) fn remove(&mut self, seq: Seq) {
        if let Some(one) = self.all.remove(&seq)
            && self.is_last_sample(&one)
        {
            self.sampled.remove(&one.tenant);
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Counts the tombstones up to entry `seq` that may hide data.
    pub(crate) fn hiding(&self, seq: Seq) -> u64 {
        self.all.range(..=seq).filter(|(_, one)| one.hides_anything()).count() as u64
    }

    /// Iterates over all tombstones in WAL order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.all.values()
    }

    /// Returns a matcher for the tombstones that may hide a tenant's samples in `[from_ms, until_ms]`.
    pub(crate) fn of(&self, tenant: &Tenant, from_ms: i64, until_ms: i64) -> Deletes {
        let hides = |one: &&Arc<Tombstone>| one.tenant == *tenant && one.hides(Seq(0), from_ms, until_ms);
        Deletes::new(self.iter().filter(hides).cloned().collect())
    }

    /// Returns the tombstones that may hide a tenant's log records in `[from_ms, until_ms]`.
    pub(crate) fn of_logs(&self, tenant: &Tenant, from_ms: i64, until_ms: i64) -> Vec<Arc<Tombstone>> {
        let hides = |one: &&Arc<Tombstone>| {
            one.deletion.logs.is_some() && one.tenant == *tenant && one.hides(Seq(0), from_ms, until_ms)
        };
        self.iter().filter(hides).cloned().collect()
    }

    /// Returns the tombstones up to and including entry `seq`.
    pub(crate) fn through(&self, seq: Seq) -> Vec<Arc<Tombstone>> {
        self.all.range(..=seq).map(|(_, one)| Arc::clone(one)).collect()
    }
}

/// Matches series on disk against the sample tombstones of one tenant in one shard.
#[derive(Default)]
pub(crate) struct Deletes {
    all: Vec<Arc<Tombstone>>,
    /// Indexes of the matching tombstones by series fingerprint. They are cached because a series appears in
    /// many windows.
    matching: FastMap<u128, SmallVec<[u32; 4]>>,
}

impl Deletes {
    /// Creates a matcher from the tombstones that delete samples, ignoring all other kinds.
    pub(crate) fn new(mut all: Vec<Arc<Tombstone>>) -> Self {
        all.retain(|one| one.deletion.logs.is_none() && one.sampled.is_none() && !one.is_pin());
        Self { all, matching: FastMap::default() }
    }

    /// Returns the tombstones that may hide data in a generation. The generation covers `[from_ms, until_ms]`
    /// and already has the deletes up to `applied_through` applied.
    pub(crate) fn hiding(
        &self,
        after: Seq,
        from_ms: i64,
        until_ms: i64,
    ) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.all.iter().filter(move |one| one.hides(after, from_ms, until_ms))
    }

    /// Returns the deleted time ranges of a series, considering only the tombstones after `applied_through`.
    pub(crate) fn ranges(&mut self, fingerprint: u128, labels: &Labels, after: Seq) -> Ranges {
        let Self { all, matching } = self;
        let matching = matching.entry(fingerprint).or_insert_with(|| {
            let matches = |(_, one): &(usize, &Arc<Tombstone>)| one.deletion.matches(labels);
            all.iter().enumerate().filter(matches).map(|(at, _)| at as u32).collect()
        });
        let found = matching.iter().filter_map(|at| all.get(*at as usize)).filter(|one| one.seq > after);
        Ranges::new(found.map(|one| (one.deletion.start_ms, one.deletion.end_ms)))
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::Matcher;

    use super::*;

    fn tombstone(seq: u64, job: &str, start_ms: i64, end_ms: i64) -> Arc<Tombstone> {
        let deletion = Deletion {
            selectors: vec![vec![Matcher::equal("job", job)]],
            start_ms,
            end_ms,
            ..Deletion::default()
        };
        Arc::new(Tombstone { seq: Seq(seq), tenant: Tenant::default(), deletion, sampled: None, bytes: 100 })
    }

    #[test]
    fn an_entry_comes_back_as_it_was() {
        let one = tombstone(7, "a", -3, 9);
        let bytes = payload(&one.tenant, &one.deletion);
        let back = read_payload(&bytes, Seq(7)).unwrap();
        assert_eq!((back.seq, back.tenant, back.deletion.end_ms), (Seq(7), Tenant::default(), 9));
        for at in 0..bytes.len() {
            assert!(read_payload(&bytes[..at], Seq(7)).is_err(), "cut at {at}");
        }
        assert!(read_payload(&[&bytes[..], &[0]].concat(), Seq(7)).is_err());
        assert!(is_delete(&bytes) && !is_delete(&[]) && !is_delete(&[1, 2]));
    }

    #[test]
    fn what_was_carried_out_hides_nothing() {
        let mut tombstones = Tombstones::default();
        [tombstone(2, "a", 0, 10), tombstone(5, "a", 8, 20), tombstone(6, "b", 0, 99)]
            .into_iter()
            .for_each(|one| tombstones.insert(one));
        let mut deletes = tombstones.of(&Tenant::default(), 0, 50);
        let a = Labels::from_pairs([("job", "a")]);
        let mut ranges = |after| deletes.ranges(a.fingerprint(), &a, Seq(after));
        assert_eq!(ranges(1), Ranges::new([(0, 20)]));
        assert_eq!(ranges(2), Ranges::new([(8, 20)]));
        assert!(ranges(5).is_empty());
        assert_eq!(deletes.hiding(Seq(2), 0, 7).count(), 1);
        assert_eq!(deletes.hiding(Seq(6), 0, 99).count(), 0);
        assert_eq!(tombstones.of(&Tenant::own(), 0, 50).hiding(Seq(0), 0, 99).count(), 0);
    }
}
