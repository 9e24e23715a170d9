//! Selects the tenants whose new series are rejected, by how much their series have grown recently.
//!
//! A tenant may grow by a multiple of the memory that is still free, like a queue under the dynamic threshold of a
//! switch's shared buffer. The tenant that grew most is therefore stopped first, and always leaves memory for the others.

use std::collections::BTreeMap;
use std::time::Duration;

use tricord_wire::proto::datanode::SeriesRejection;

/// A tenant may grow by this multiple of the free memory, so it can take four fifths of what was free.
const FREE_MEMORY_FACTOR: u64 = 4;
/// The percentage of the store's limit above which no memory counts as free. The rest is for memtables.
const STORE_PERCENT: u64 = 90;
/// A tenant may grow by the capacity divided by this value even without free memory, because the writes that are in
/// flight when a flood is stopped can use all of it.
const MIN_GROWTH_DIVISOR: u64 = 64;
/// The time constant with which growth decays.
const GROWTH_PERIOD: Duration = Duration::from_secs(3600);

/// The memory that the series of all tenants use, and its limits, in bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct SeriesMemory {
    pub(super) used_bytes: u64,
    /// All new series are rejected from this usage on.
    pub(super) store_limit: u64,
    /// The usage at which the process's resident memory requires that a flood is stopped.
    pub(super) process_limit: u64,
}

impl SeriesMemory {
    /// Returns the usage above which no memory is free.
    fn capacity_bytes(self) -> u64 {
        let by_process = self.process_limit.saturating_add(self.process_limit / FREE_MEMORY_FACTOR);
        by_process.min(self.store_limit / 100 * STORE_PERCENT)
    }

    /// Returns the growth from which a tenant's new series are rejected.
    fn max_growth_bytes(self) -> u64 {
        let capacity = self.capacity_bytes();
        let free = capacity.saturating_sub(self.used_bytes);
        free.saturating_mul(FREE_MEMORY_FACTOR).max(capacity / MIN_GROWTH_DIVISOR)
    }

    /// Returns the memory that new series may use before the next measurement.
    pub(super) fn headroom_bytes(self) -> u64 {
        let capacity = self.capacity_bytes();
        let unreserved = capacity - capacity / (FREE_MEMORY_FACTOR + 1);
        unreserved.saturating_sub(self.used_bytes).max(capacity / MIN_GROWTH_DIVISOR)
    }
}

/// Tracks the growth of each tenant's series over consecutive measurements.
#[derive(Debug, Default)]
pub(super) struct GrowthTracker {
    /// The memory of each tenant that is not growth, in bytes. It falls immediately and rises slowly.
    baselines: BTreeMap<String, u64>,
}

impl GrowthTracker {
    /// Creates a tracker for which the given series are not growth.
    pub(super) fn with_baselines(bytes_by_tenant: &BTreeMap<String, u64>) -> Self {
        Self { baselines: bytes_by_tenant.clone() }
    }

    /// Returns the decision for a measurement that was taken `elapsed` after the previous one.
    pub(super) fn update(
        &mut self,
        bytes_by_tenant: BTreeMap<String, u64>,
        memory: SeriesMemory,
        elapsed: Duration,
    ) -> Option<SeriesRejection> {
        let max_growth = memory.max_growth_bytes();
        let decay = elapsed.div_duration_f64(GROWTH_PERIOD).min(1.0);

        let previous = std::mem::take(&mut self.baselines);
        let mut rejected = Vec::new();
        for (tenant, bytes) in bytes_by_tenant {
            let mut baseline = previous.get(&tenant).copied().unwrap_or(0).min(bytes);
            let growth = bytes - baseline;
            if growth >= max_growth {
                // If this growth decayed, a lasting flood would gradually take the memory of the others.
                rejected.push((growth, tenant.clone()));
            } else {
                baseline += (growth as f64 * decay) as u64;
            }
            self.baselines.insert(tenant, baseline);
        }

        rejected.sort_unstable();
        let tenants: Vec<String> = rejected.into_iter().rev().map(|(_, tenant)| tenant).collect();
        let all_tenants = memory.used_bytes >= memory.store_limit;
        (all_tenants || !tenants.is_empty()).then_some(SeriesRejection { tenants, all_tenants })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const SECOND: Duration = Duration::from_secs(1);

    /// Takes sizes in MiB, of which 900 are the capacity. Returns the rejected tenants, and `*` for all others.
    fn update(tracker: &mut GrowthTracker, sizes: &[(&str, u64)], elapsed: Duration) -> String {
        let bytes: BTreeMap<String, u64> =
            sizes.iter().map(|(name, mib)| (name.to_string(), mib * MIB)).collect();
        let memory = SeriesMemory {
            used_bytes: bytes.values().sum(),
            store_limit: 1000 * MIB,
            process_limit: u64::MAX,
        };

        let rejection = tracker.update(bytes, memory, elapsed).unwrap_or_default();
        rejection.tenants.join(" ") + if rejection.all_tenants { " *" } else { "" }
    }

    #[test]
    fn tenant_that_grew_most_is_rejected_first() {
        let mut tracker = GrowthTracker::default();
        update(&mut tracker, &[("large", 600)], GROWTH_PERIOD);

        let mut check =
            |large, flood, elapsed| update(&mut tracker, &[("large", large), ("flood", flood)], elapsed);
        assert_eq!(check(600, 230, SECOND), "");
        assert_eq!(check(600, 245, SECOND), "flood");
        assert_eq!(check(600, 245, 100 * GROWTH_PERIOD), "flood", "a lasting flood stays rejected");
        assert_eq!(check(630, 245, SECOND), "flood", "the other tenant has room");
        assert_eq!(check(610, 350, SECOND), "flood", "also if the flood was stopped late");
        assert_eq!(check(650, 245, SECOND), "flood large");
        assert_eq!(check(600, 400, SECOND), "flood *");
        assert_eq!(check(650, 10, SECOND), "", "series were evicted");
    }

    #[test]
    fn single_tenant_that_grows_slowly_gets_the_whole_capacity() {
        assert_eq!(update(&mut GrowthTracker::default(), &[("only", 725)], SECOND), "only");

        let mut tracker = GrowthTracker::default();
        for mib in (0..=900).step_by(10) {
            assert_eq!(update(&mut tracker, &[("only", mib)], GROWTH_PERIOD), "", "{mib} MiB");
        }
        assert_eq!(update(&mut tracker, &[("only", 920)], GROWTH_PERIOD), "only");
    }

    #[test]
    fn process_limit_stops_a_flood_and_leaves_headroom_for_others() {
        let memory = |mib: u64| SeriesMemory {
            used_bytes: mib * MIB,
            store_limit: 1000 * MIB,
            process_limit: 256 * MIB,
        };
        assert_eq!(memory(256).max_growth_bytes(), 256 * MIB);
        assert_eq!((memory(56).headroom_bytes(), memory(400).headroom_bytes()), (200 * MIB, 5 * MIB));
    }
}
