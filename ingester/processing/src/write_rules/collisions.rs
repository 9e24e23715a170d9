//! Detects samples of rewritten series that have the same series and timestamp.
//!
//! Shards keep the first sample of a timestamp, but notice duplicates only when they read or compact. The
//! ingester therefore detects collisions itself: exactly within a request, and across requests with a lossy
//! table of recent samples.

use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use foldhash::HashSet;
use tricord_model::{Sample, SampleValue};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

/// Number of slots in [`RecentSamples`], which take 8 MiB.
const RECENT_SAMPLE_SLOTS: usize = 1 << 20;
/// The bits of a slot that hold a hash of the value. The other 48 bits identify the series and timestamp.
const VALUE_MASK: u64 = 0xffff;

/// A direct-mapped table with hashes of recent samples. It is allocated when a rule first rewrites a series.
#[derive(Default)]
pub(super) struct RecentSamples(OnceLock<Vec<AtomicU64>>);

impl fmt::Debug for RecentSamples {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("RecentSamples")
    }
}

/// The collision state of one request.
#[derive(Debug)]
pub(super) struct CollisionDetector {
    recent: Arc<RecentSamples>,
    /// The revision of the rules, which separates tenants in `recent`.
    revision: u64,
    /// The fingerprints and timestamps of this request's rewritten samples.
    seen: HashSet<([u8; 16], i64)>,
}

impl CollisionDetector {
    pub(super) fn new(recent: Arc<RecentSamples>, revision: u64) -> Self {
        Self { recent, revision, seen: HashSet::default() }
    }

    pub(super) fn clear(&mut self) {
        self.seen.clear();
    }

    /// Records a sample and returns whether the request already had one for this series and timestamp.
    pub(super) fn collides_in_request(&mut self, fingerprint: u128, sample: &Sample) -> bool {
        !self.seen.insert((fingerprint.to_le_bytes(), sample.t_ms))
    }

    /// Records a sample and returns whether a recent request had another value for this series and timestamp.
    /// An equal value is not a collision, because it cannot be distinguished from a retry.
    pub(super) fn collides_with_recent(&self, fingerprint: u128, sample: &Sample) -> bool {
        let mut key = [0; 32];
        key[..16].copy_from_slice(&fingerprint.to_le_bytes());
        key[16..24].copy_from_slice(&sample.t_ms.to_le_bytes());
        key[24..].copy_from_slice(&self.revision.to_le_bytes());
        let key = xxh3_128(&key);

        let value_bits = match &sample.value {
            SampleValue::Float(value) => value.to_bits(),
            SampleValue::Histogram(histogram) => {
                histogram.sum.to_bits() ^ histogram.count.to_bits().rotate_left(32)
            }
        };
        let entry = ((key as u64) & !VALUE_MASK) | (xxh3_64(&value_bits.to_le_bytes()) & VALUE_MASK);

        let slots =
            self.recent.0.get_or_init(|| (0..RECENT_SAMPLE_SLOTS).map(|_| AtomicU64::new(0)).collect());
        let slot = &slots[((key >> 64) as usize) % RECENT_SAMPLE_SLOTS];
        let previous = slot.load(Ordering::Relaxed);
        if (previous & !VALUE_MASK) == (entry & !VALUE_MASK) {
            return previous != entry;
        }

        slot.store(entry, Ordering::Relaxed);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_and_other_tenants_do_not_collide() {
        let recent = Arc::new(RecentSamples::default());
        let collides = |revision: u64, t_ms: i64, value: f64| {
            CollisionDetector::new(recent.clone(), revision)
                .collides_with_recent(7, &Sample::float(t_ms, value))
        };
        assert!(!collides(1, 10, 1.0));
        assert!(collides(1, 10, 2.0));
        assert!(!collides(1, 10, 1.0));
        assert!(!collides(1, 11, 2.0));
        assert!(!collides(2, 10, 2.0));
    }
}
