//! Which fragments were quick the last time. Dashboards and rules ask the same again and again, at later times; for a small
//! one, handing it to another thread and back takes longer than the work.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use foldhash::fast::RandomState;
use tricord_fragment::{Fragment, FragmentBody, LabelQuery};
use tricord_model::Tenant;

/// What takes no longer, and needs no files, is quick.
const QUICK: Duration = Duration::from_millis(2);
/// How many are remembered at most; of two with the same place the later one.
const PLACES: usize = 1 << 15;
const HOUR_MS: i64 = 3_600_000;

/// Hashes of quick fragments.
#[derive(Debug)]
pub(crate) struct Quick {
    known: Box<[AtomicU64]>,
    hasher: RandomState,
}

/// A fragment but for its exact time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape(u64);

impl Default for Quick {
    fn default() -> Self {
        Self { known: (0..PLACES).map(|_| AtomicU64::new(0)).collect(), hasher: RandomState::default() }
    }
}

impl Quick {
    /// The shape of a fragment over so many shards; `None` for kinds whose cost says little about the next time.
    pub(crate) fn shape(&self, tenant: &Tenant, shards: usize, fragment: &Fragment) -> Option<Shape> {
        // By powers of two: clients round the ends of a time, and what is older is mostly on disk or not there at all.
        let about = |start_ms: i64, end_ms: i64| {
            let hours_ago = fragment.now_ms.saturating_sub(end_ms).max(0) / HOUR_MS;
            (end_ms.abs_diff(start_ms).leading_zeros(), hours_ago.leading_zeros())
        };
        let of_list = |kind: u8, name: &str, query: &LabelQuery| {
            let matchers = query.matchers.iter().flatten();
            let matchers = matchers.fold(0, |before: u64, matcher| {
                self.hasher.hash_one((before, &matcher.name, matcher.op.as_str(), &matcher.value))
            });
            self.hasher.hash_one((kind, name, matchers, about(query.start_ms, query.end_ms), query.limit))
        };
        let what = match &fragment.body {
            FragmentBody::Promql(promql) => {
                let grid = promql.grid;
                let group = promql.aggregate.as_ref().map(|spec| (spec.op as u8, &spec.grouping.labels));
                self.hasher.hash_one((&promql.expr, group, about(grid.start_ms, grid.end_ms), grid.step_ms))
            }
            FragmentBody::LabelNames(query) => of_list(0, "", query),
            FragmentBody::LabelValues { name, query } => of_list(1, name, query),
            FragmentBody::Series(query) => of_list(2, "", query),
            _ => return None,
        };
        // No shape is that of an empty place.
        Some(Shape(self.hasher.hash_one((tenant.as_str(), shards, what)) | 1 << 63))
    }

    fn place(&self, Shape(hash): Shape) -> &AtomicU64 {
        &self.known[hash as usize % PLACES]
    }

    /// Whether it was quick the last time.
    fn has(&self, shape: Shape) -> bool {
        self.place(shape).load(Ordering::Relaxed) == shape.0
    }

    /// Forgets a fragment that begins: one that fails or is given up was not quick. Answers whether it was the last time.
    pub(crate) fn begin(&self, shape: Shape) -> bool {
        self.has(shape) && self.place(shape).swap(0, Ordering::Relaxed) == shape.0
    }

    /// Notes how long a fragment has taken.
    pub(crate) fn end(&self, shape: Shape, took: Duration) {
        if took <= QUICK {
            self.place(shape).store(shape.0, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_has_ended_quickly_counts_as_quick() {
        let quick = Quick::default();
        let shape = |tenant: &str, start_ms: i64, length_ms: i64| {
            let query = LabelQuery { matchers: vec![], start_ms, end_ms: start_ms + length_ms, limit: 0 };
            let (body, limits) = (FragmentBody::LabelNames(query), Default::default());
            let fragment =
                Fragment { now_ms: HOUR_MS + 16_000, horizon_ms: 0, past_logs: vec![], limits, body };
            quick.shape(&Tenant::new(tenant).unwrap(), 64, &fragment).unwrap()
        };
        let hour = shape("shop", 0, 3_600_000);
        assert!(!quick.begin(hour));
        quick.end(hour, QUICK / 2);
        assert!(!quick.has(shape("bank", 0, 3_600_000)) && !quick.has(shape("shop", 0, 86_400_000)));
        assert!(!quick.has(shape("shop", -86_400_000, 3_600_000)), "yesterday may be another matter");
        assert!(quick.begin(shape("shop", 15_000, 3_601_000)), "it is the same a little later");
        assert!(!quick.begin(hour), "that one has not ended");
        quick.end(hour, QUICK * 2);
        assert!(!quick.begin(hour));
    }
}
