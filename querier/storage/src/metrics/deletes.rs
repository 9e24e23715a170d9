//! Deleting samples: what the log says about it, and which samples it still hides.
//!
//! A delete is an entry of the shard's log. Applying it removes what is in memory at once. Generations on disk are not
//! touched: a *tombstone* stays, with the entry's place in the log, and hides there what came before it. A generation
//! says up to which entry deletes are carried out in it ([`crate::shard::ManifestEntry::deleted`]); merging and
//! cleaning carry out the others. A tombstone that hides nothing any more is forgotten.
//!
//! An entry that samples traces is of the same kind: it says which traces are left out of some time.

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

/// The first byte of the payload of an entry that deletes.
const DELETE: u8 = 2;
/// The version of a deletion that samples traces; [`Deletion`] has the others.
const OF_TRACES: u8 = 3;
/// Tombstones of a shard, at most: every query looks at those of its tenant.
pub(crate) const MAX_TOMBSTONES: usize = 1000;
/// What they take together, at most, in bytes as they are stored; the same for pins.
pub(crate) const MAX_TOMBSTONE_BYTES: usize = 4 << 20;
/// Pins of a shard, at most.
const MAX_PINS: usize = 1000;
/// The same for those that sample. They go as soon as the disk is cleaned.
const MAX_SAMPLED_BYTES: usize = 16 << 20;

/// A delete that may still hide something on disk, or a pin, which hides nothing and keeps traces from sampling.
#[derive(Debug)]
pub(crate) struct Tombstone {
    /// Its entry in the shard's log: what comes later is not deleted.
    pub(crate) seq: Seq,
    pub(crate) tenant: Tenant,
    pub(crate) deletion: Deletion,
    /// What sampling leaves of the traces of its time, where it is that instead of a delete.
    pub(crate) sampled: Option<Sampled>,
    /// What it takes as it is stored.
    bytes: usize,
}

impl Tombstone {
    /// One that is in no log: a rule for log records hides what is past, whenever it came.
    pub(crate) fn of_rule(tenant: Tenant, deletion: Deletion) -> Self {
        Self { seq: Seq(u64::MAX), tenant, deletion, sampled: None, bytes: 0 }
    }

    /// One that hides nothing any more, and says up to when traces are sampled.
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

    /// Whether it samples, and may leave something out.
    pub(crate) fn hides_traces(&self) -> bool {
        self.sampled.as_ref().is_some_and(|sampled| *sampled != Sampled::default())
    }

    fn hides_anything(&self) -> bool {
        !self.is_pin() && (self.sampled.is_none() || self.hides_traces())
    }

    /// Whether it keeps traces from sampling.
    pub(crate) fn is_pin(&self) -> bool {
        self.deletion.pins.is_some()
    }

    /// Whether it stands for a rule.
    pub(crate) fn is_of_rule(&self) -> bool {
        self.seq == Seq(u64::MAX)
    }

    /// Whether it may hide anything between two times, both included, where deletes are carried out up to an entry.
    pub(crate) fn hides(&self, after: Seq, from_ms: i64, until_ms: i64) -> bool {
        !self.is_pin() && self.seq > after && self.overlaps(from_ms, until_ms)
    }

    fn overlaps(&self, from_ms: i64, until_ms: i64) -> bool {
        self.deletion.start_ms <= until_ms && self.deletion.end_ms >= from_ms
    }
}

/// Whether an entry deletes.
pub(crate) fn is_delete(payload: &[u8]) -> bool {
    payload.first() == Some(&DELETE)
}

/// The payload of an entry that deletes.
pub(crate) fn payload(tenant: &Tenant, deletion: &Deletion) -> Bytes {
    payload_of(tenant, deletion, None)
}

/// The payload of an entry that samples traces which begin between two times, both included.
pub(crate) fn sampling(tenant: &Tenant, (start_ms, end_ms): (i64, i64), sampled: &Sampled) -> Bytes {
    payload_of(tenant, &Deletion { start_ms, end_ms, ..Deletion::default() }, Some(sampled))
}

fn payload_of(tenant: &Tenant, deletion: &Deletion, sampled: Option<&Sampled>) -> Bytes {
    let mut bytes = vec![DELETE];
    encode(tenant, deletion, sampled, &mut Writer::new(&mut bytes));
    Bytes::from(bytes)
}

/// Reads what [`payload`] wrote, of an entry.
pub(crate) fn read_payload(payload: &[u8], seq: Seq) -> Result<Tombstone, Error> {
    match payload.split_first() {
        Some((&DELETE, rest)) => decode(rest, seq),
        _ => Err(Error::corrupt("an entry does not delete anything")),
    }
}

/// Appends tenant and deletion, or what is sampled.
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

/// Reads what [`encode`] wrote.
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
    /// Up to when each tenant's traces are sampled, and which one says so.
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

    /// Whether there is room for another delete whose payload has so many bytes.
    pub(crate) fn have_room(&self, bytes: usize) -> bool {
        let (count, held) = self.held(false);
        count < MAX_TOMBSTONES && held + bytes <= MAX_TOMBSTONE_BYTES
    }

    /// Whether there is room for another entry that samples.
    pub(crate) fn have_room_to_sample(&self, bytes: usize) -> bool {
        let (count, held) = self.held(true);
        count < MAX_TOMBSTONES && held + bytes <= MAX_SAMPLED_BYTES
    }

    /// Whether there is room for another pin whose payload has so many bytes.
    pub(crate) fn have_room_to_pin(&self, bytes: usize) -> bool {
        let pins = self.iter().filter(|one| one.is_pin());
        let (count, held) = pins.fold((0, 0), |(count, held), one| (count + 1, held + one.bytes));
        count < MAX_PINS && held + bytes <= MAX_TOMBSTONE_BYTES
    }

    /// The pins between two times, both included.
    pub(crate) fn pins(&self, from_ms: i64, until_ms: i64) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.iter().filter(move |one| one.is_pin() && one.overlaps(from_ms, until_ms))
    }

    /// What entries that sample take as they are stored.
    pub(crate) fn sampled_bytes(&self) -> usize {
        self.held(true).1
    }

    fn held(&self, samples: bool) -> (usize, usize) {
        // The last one of each tenant stays, and takes next to nothing.
        let held = self.iter().filter(|one| one.sampled.is_some() == samples && one.hides_anything());
        held.fold((0, 0), |(count, bytes), one| (count + 1, bytes + one.bytes))
    }

    /// What sampling hides of a tenant's traces in a generation that goes over some time, both ends included, and where
    /// deletes are carried out up to an entry.
    pub(crate) fn of_traces(&self, tenant: &Tenant, after: Seq, from_ms: i64, until_ms: i64) -> Sampling {
        Sampling::new(self.iter(), tenant, after, from_ms, until_ms)
    }

    /// Whether it samples, and no other one samples later traces of its tenant.
    pub(crate) fn is_last_sample(&self, one: &Tombstone) -> bool {
        one.sampled.is_some() && self.sampled.get(&one.tenant).is_some_and(|(_, seq)| *seq == one.seq)
    }

    /// Up to when a tenant's traces are sampled, in milliseconds; nothing where none ever was.
    pub(crate) fn sampled_until(&self, tenant: &Tenant) -> Option<i64> {
        self.sampled.get(tenant).map(|(end_ms, _)| *end_ms)
    }

    /// The entries that have sampled traces between two times, ascending.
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

    /// How many of those up to an entry may hide something.
    pub(crate) fn hiding(&self, seq: Seq) -> u64 {
        self.all.range(..=seq).filter(|(_, one)| one.hides_anything()).count() as u64
    }

    /// All of them, in the order of the log.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.all.values()
    }

    /// What they hide of a tenant's samples between two times.
    pub(crate) fn of(&self, tenant: &Tenant, from_ms: i64, until_ms: i64) -> Deletes {
        let hides = |one: &&Arc<Tombstone>| one.tenant == *tenant && one.hides(Seq(0), from_ms, until_ms);
        Deletes::new(self.iter().filter(hides).cloned().collect())
    }

    /// Those that may hide log records of a tenant between two times.
    pub(crate) fn of_logs(&self, tenant: &Tenant, from_ms: i64, until_ms: i64) -> Vec<Arc<Tombstone>> {
        let hides = |one: &&Arc<Tombstone>| {
            one.deletion.logs.is_some() && one.tenant == *tenant && one.hides(Seq(0), from_ms, until_ms)
        };
        self.iter().filter(hides).cloned().collect()
    }

    /// Those of entries up to one.
    pub(crate) fn through(&self, seq: Seq) -> Vec<Arc<Tombstone>> {
        self.all.range(..=seq).map(|(_, one)| Arc::clone(one)).collect()
    }
}

/// Deletes of one tenant in one shard, for whoever reads generations.
#[derive(Default)]
pub(crate) struct Deletes {
    all: Vec<Arc<Tombstone>>,
    /// Which of them match a series, by its fingerprint: a series is in many windows.
    matching: FastMap<u128, SmallVec<[u32; 4]>>,
}

impl Deletes {
    /// Those of samples among some deletes.
    pub(crate) fn new(mut all: Vec<Arc<Tombstone>>) -> Self {
        all.retain(|one| one.deletion.logs.is_none() && one.sampled.is_none() && !one.is_pin());
        Self { all, matching: FastMap::default() }
    }

    /// Those that may hide something of a generation, which goes over these times, where deletes are carried out up to
    /// an entry.
    pub(crate) fn hiding(
        &self,
        after: Seq,
        from_ms: i64,
        until_ms: i64,
    ) -> impl Iterator<Item = &Arc<Tombstone>> {
        self.all.iter().filter(move |one| one.hides(after, from_ms, until_ms))
    }

    /// When samples of a series are deleted in a generation where deletes are carried out up to an entry.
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
