//! Cache of fragments whose last run was fast.
//!
//! Dashboards, rules and inspection repeat the same queries with later time ranges. For a small query, the handoff to
//! another thread costs more than the evaluation.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use foldhash::fast::RandomState;
use tricord_fragment::log::StreamDetail;
use tricord_fragment::{Fragment, FragmentBody, LabelQuery};
use tricord_model::time_units::{HOUR_MS, NANOS_PER_MS};
use tricord_model::{Matcher, Tenant};

/// A fragment qualifies for the fast path if it reads no files and finishes within this time.
const FAST_PATH_THRESHOLD: Duration = Duration::from_millis(2);
/// How long a fast-path fragment may occupy the thread that received it.
pub const INLINE_TIME_BUDGET: Duration = Duration::from_millis(5);
/// The same for the first run of a background fragment. Those of small tenants finish in this time, and others lose little.
const FIRST_RUN_TIME_BUDGET: Duration = Duration::from_millis(1);
/// This bit of a slot is inverted until a run has proved fast.
const SLOW_BIT: u64 = 1 << 62;
/// The cache capacity. On a collision, the later fingerprint replaces the earlier one.
const CACHE_SLOTS: usize = 1 << 15;

/// The fingerprints of fragments, with whether their last run was fast.
#[derive(Debug)]
pub struct FastPathCache {
    slots: Box<[AtomicU64]>,
    hasher: RandomState,
}

/// A hash of a fragment that ignores its exact time range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FragmentFingerprint(u64);

impl Default for FastPathCache {
    fn default() -> Self {
        Self { slots: (0..CACHE_SLOTS).map(|_| AtomicU64::new(0)).collect(), hasher: RandomState::default() }
    }
}

impl FastPathCache {
    /// Returns the fingerprint of a fragment, or `None` for kinds whose last run does not predict the next.
    pub fn fingerprint(
        &self,
        tenant: &Tenant,
        shard_count: usize,
        fragment: &Fragment,
    ) -> Option<FragmentFingerprint> {
        // Bucket the range's length and age by powers of two, because clients round the start and end, and
        // older data is usually on disk or absent.
        let range_bucket = |start_ms: i64, end_ms: i64| {
            let hours_ago = fragment.now_ms.saturating_sub(end_ms).max(0) / HOUR_MS;
            (end_ms.abs_diff(start_ms).leading_zeros(), hours_ago.leading_zeros())
        };
        let nanos_bucket =
            |start_ns: i64, end_ns: i64| range_bucket(start_ns / NANOS_PER_MS, end_ns / NANOS_PER_MS);

        let hash_matchers = |selectors: &[Vec<Matcher>]| {
            selectors.iter().flatten().fold(0, |hash: u64, matcher| {
                self.hasher.hash_one((hash, &matcher.name, matcher.op.as_str(), &matcher.value))
            })
        };
        let hash_label_query = |kind: u8, name: &str, query: &LabelQuery| {
            let range = range_bucket(query.start_ms, query.end_ms);
            self.hasher.hash_one((kind, name, hash_matchers(&query.matchers), range, query.limit))
        };

        let body = match &fragment.body {
            FragmentBody::Downsampled { body, .. } => &**body,
            body => body,
        };
        let body_hash = match body {
            FragmentBody::Promql(promql) => {
                let grid = promql.grid;
                let group = promql.aggregate.as_ref().map(|spec| (spec.op as u8, &spec.grouping.labels));
                self.hasher.hash_one((
                    &promql.expr,
                    group,
                    range_bucket(grid.start_ms, grid.end_ms),
                    grid.step_ms,
                ))
            }
            FragmentBody::LabelNames(query) => hash_label_query(0, "", query),
            FragmentBody::LabelValues { name, query } => hash_label_query(1, name, query),
            FragmentBody::Series(query) => hash_label_query(2, "", query),
            FragmentBody::Catalog(query) => self.hasher.hash_one(range_bucket(query.start_ms, query.end_ms)),
            FragmentBody::OperationStats(query) => {
                let length_ns = query.step_ns.saturating_mul(query.steps.into());
                let range =
                    nanos_bucket(query.start_ns as i64, query.start_ns.saturating_add(length_ns) as i64);
                self.hasher.hash_one((range, &query.service, query.is_estimate, query.is_summary))
            }
            FragmentBody::LogSeries(query) => self.hasher.hash_one((
                &query.query,
                &query.groups,
                nanos_bucket(query.start_ns, query.end_ns),
                query.step_ns,
            )),
            FragmentBody::LogStreams(query) if query.detail == StreamDetail::Labels => self
                .hasher
                .hash_one((hash_matchers(&query.matchers), nanos_bucket(query.start_ns, query.end_ns))),
            FragmentBody::LogLines(query) if fragment.limits.is_background => {
                self.hasher.hash_one((&query.query, nanos_bucket(query.start_ns, query.end_ns), query.limit))
            }
            _ => return None,
        };

        // The top bit distinguishes a fingerprint from an empty slot.
        Some(FragmentFingerprint(self.hasher.hash_one((tenant.as_str(), shard_count, body_hash)) | 1 << 63))
    }

    fn slot(&self, FragmentFingerprint(hash): FragmentFingerprint) -> &AtomicU64 {
        &self.slots[hash as usize % CACHE_SLOTS]
    }

    /// Returns how long a run may take inline, or `None` if it belongs in the pool. Until [`Self::end_run`], the fingerprint
    /// counts as slow, so that a failed or cancelled run is not repeated inline.
    pub fn begin_run(&self, fingerprint: FragmentFingerprint, is_background: bool) -> Option<Duration> {
        let slot = self.slot(fingerprint);
        let slow = fingerprint.0 ^ SLOW_BIT;

        let previous = slot.load(Ordering::Relaxed);
        let was_fast = previous == fingerprint.0;
        if !was_fast && (previous == slow || !is_background) {
            return None;
        }

        let budget = if was_fast { INLINE_TIME_BUDGET } else { FIRST_RUN_TIME_BUDGET };
        (slot.swap(slow, Ordering::Relaxed) == previous).then_some(budget)
    }

    /// Caches the fingerprint if the run was fast.
    pub fn end_run(&self, fingerprint: FragmentFingerprint, elapsed: Duration) {
        if elapsed <= FAST_PATH_THRESHOLD {
            self.slot(fingerprint).store(fingerprint.0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn caches_only_completed_fast_runs() {
        let cache = FastPathCache::default();
        let fingerprint = |tenant: &str, start_ms: i64, length_ms: i64| {
            let query = LabelQuery { matchers: vec![], start_ms, end_ms: start_ms + length_ms, limit: 0 };
            let (body, limits) = (FragmentBody::LabelNames(query), Default::default());
            let fragment =
                Fragment { now_ms: HOUR_MS + 16_000, horizon_ms: 0, expired_logs: vec![], limits, body };
            cache.fingerprint(&Tenant::new(tenant).unwrap(), 64, &fragment).unwrap()
        };
        let hour = fingerprint("shop", 0, 3_600_000);
        let is_fast = |fingerprint| cache.begin_run(fingerprint, false).is_some();
        assert!(!is_fast(hour));

        cache.end_run(hour, FAST_PATH_THRESHOLD / 2);
        assert!(!is_fast(fingerprint("bank", 0, 3_600_000)) && !is_fast(fingerprint("shop", 0, 86_400_000)));
        assert!(
            !is_fast(fingerprint("shop", -86_400_000, 3_600_000)),
            "an older range has a different fingerprint"
        );
        assert!(
            is_fast(fingerprint("shop", 15_000, 3_601_000)),
            "a slightly later range has the same fingerprint"
        );
        assert!(!is_fast(hour), "the previous run has not finished");

        cache.end_run(hour, FAST_PATH_THRESHOLD * 2);
        assert!(!is_fast(hour));
    }

    #[test]
    fn tries_a_background_fragment_inline_once() {
        let cache = FastPathCache::default();
        let fingerprint = FragmentFingerprint(1 << 63);
        assert_eq!(cache.begin_run(fingerprint, true), Some(FIRST_RUN_TIME_BUDGET));

        cache.end_run(fingerprint, FAST_PATH_THRESHOLD * 2);
        assert_eq!(cache.begin_run(fingerprint, true), None);

        cache.end_run(fingerprint, FAST_PATH_THRESHOLD);
        assert_eq!(cache.begin_run(fingerprint, true), Some(INLINE_TIME_BUDGET));
    }
}
