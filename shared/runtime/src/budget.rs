//! The process-wide memory limit. In-flight requests reserve bytes before they allocate them, so that an
//! overload rejects single requests instead of getting the process killed.
//!
//! Long-lived stores enforce their own limits and report their usage through
//! [`MemoryBudget::set_store_usage`]. A child budget ([`MemoryBudget::child_budget`]) caps one kind of work
//! so that it cannot starve the others. Queries are also limited by what they allocate ([`QueryMemory`]).

mod query_memory;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::gauge::Gauge;

use crate::metrics::Metrics;
pub use query_memory::{MeteredFuture, QueryGuard, QueryMemory, QueryMemoryError};

#[derive(Debug)]
struct BudgetState {
    /// The enclosing budget, to which every reservation is also charged.
    parent: Option<MemoryBudget>,
    limit_bytes: u64,
    reserved: AtomicU64,
    store_bytes: AtomicU64,
    rejections: Counter,
    gauge: Gauge,
    /// The queries that may be cancelled if the budget is exhausted.
    large_queries: Mutex<Vec<Weak<QueryMemory>>>,
}

/// A limit on memory use, in bytes. Clones share their state.
#[derive(Clone, Debug)]
pub struct MemoryBudget(Arc<BudgetState>);

impl MemoryBudget {
    /// Creates a budget of `limit_bytes` that exports no metrics.
    #[must_use]
    pub fn new(limit_bytes: u64) -> Self {
        Self::build(None, limit_bytes, Counter::default(), Gauge::default())
    }

    /// Creates a child budget. Its reservations also count against this budget, and fail if they would exceed
    /// either limit. `name` is the prefix of its metrics, such as `tricord_proxy`.
    #[must_use]
    pub fn child_budget(&self, limit_bytes: u64, name: &str, metrics: &Metrics) -> Self {
        let rejections = metrics.counter(
            &format!("{name}_memory_refused_total"),
            "Requests rejected because the memory limit for their request type was reached",
        );
        let gauge = metrics
            .gauge(&format!("{name}_memory_bytes"), "Bytes currently reserved by requests of this type");
        Self::build(Some(self.clone()), limit_bytes, rejections, gauge)
    }

    /// Creates a budget that exports its limit, usage and rejections as metrics.
    #[must_use]
    pub fn with_metrics(limit_bytes: u64, metrics: &Metrics) -> Self {
        let limit = metrics
            .gauge("tricord_memory_limit_bytes", "Combined memory limit for requests and stores, in bytes");
        limit.set(i64::try_from(limit_bytes).unwrap_or(i64::MAX));
        Self::build(
            None,
            limit_bytes,
            metrics.counter(
                "tricord_memory_refused_total",
                "Memory reservations rejected because the memory limit was reached",
            ),
            metrics.gauge("tricord_memory_reserved_bytes", "Bytes reserved by requests in flight"),
        )
    }

    fn build(parent: Option<Self>, limit_bytes: u64, rejections: Counter, gauge: Gauge) -> Self {
        let (reserved, store_bytes) = (AtomicU64::new(0), AtomicU64::new(0));
        Self(Arc::new(BudgetState {
            parent,
            limit_bytes,
            reserved,
            store_bytes,
            rejections,
            gauge,
            large_queries: Mutex::default(),
        }))
    }

    /// Reserves `bytes` until the returned guard is dropped. Returns `None` if that would exceed the limit.
    #[must_use]
    pub fn try_reserve(&self, bytes: u64) -> Option<MemoryReservation> {
        let mut reservation = self.empty_reservation();
        reservation.try_grow(bytes).then_some(reservation)
    }

    /// Returns a reservation of zero bytes, for callers that grow it incrementally.
    #[must_use]
    pub fn empty_reservation(&self) -> MemoryReservation {
        let query = self.current_query().as_ref().map(Arc::downgrade).unwrap_or_default();
        MemoryReservation { budget: self.clone(), query, bytes: 0 }
    }

    /// Counts a request that the caller rejects after [`MemoryReservation::try_resize`] failed.
    pub fn record_rejection(&self) {
        self.0.rejections.inc();
    }

    fn try_acquire(&self, bytes: u64) -> bool {
        let capacity = self.0.limit_bytes.saturating_sub(self.0.store_bytes.load(Ordering::Relaxed));
        let result = self.0.reserved.fetch_update(Ordering::AcqRel, Ordering::Acquire, |reserved| {
            reserved.checked_add(bytes).filter(|sum| *sum <= capacity)
        });
        if result.is_err() {
            return false;
        }
        self.0.gauge.inc_by(bytes as i64);
        if self.0.parent.as_ref().is_some_and(|parent| !parent.try_acquire(bytes)) {
            self.release_local(bytes);
            return false;
        }
        true
    }

    fn release(&self, bytes: u64) {
        self.release_local(bytes);
        if let Some(parent) = &self.0.parent {
            parent.release(bytes);
        }
    }

    fn release_local(&self, bytes: u64) {
        self.0.reserved.fetch_sub(bytes, Ordering::AcqRel);
        self.0.gauge.dec_by(bytes as i64);
    }

    /// Sets the number of bytes that long-lived stores use, which reduces the capacity for reservations.
    pub fn set_store_usage(&self, bytes: u64) {
        self.0.store_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns the bytes currently reserved by requests or used by long-lived stores.
    #[must_use]
    pub fn usage(&self) -> u64 {
        self.0.reserved.load(Ordering::Relaxed).saturating_add(self.0.store_bytes.load(Ordering::Relaxed))
    }

    /// Returns the limit in bytes.
    #[must_use]
    pub fn limit(&self) -> u64 {
        self.0.limit_bytes
    }
}

/// Bytes reserved from a [`MemoryBudget`], released on drop.
#[derive(Debug)]
pub struct MemoryReservation {
    budget: MemoryBudget,
    /// The query whose allocations the reservation covers, if any.
    query: Weak<QueryMemory>,
    bytes: u64,
}

impl MemoryReservation {
    /// Grows the reservation by `more_bytes`. If that would exceed the limit, leaves it unchanged, counts a
    /// rejection and returns `false`.
    #[must_use]
    pub fn try_grow(&mut self, more_bytes: u64) -> bool {
        let succeeded = self.try_resize(self.bytes.saturating_add(more_bytes));
        if !succeeded {
            self.budget.record_rejection();
        }
        succeeded
    }

    /// Sets the reservation to `bytes`. If that would exceed the limit, leaves it unchanged and returns
    /// `false`. A failure is not counted as a rejection, because the caller may wait and retry.
    #[must_use]
    pub fn try_resize(&mut self, bytes: u64) -> bool {
        if bytes <= self.bytes {
            self.shrink(self.bytes - bytes);
            return true;
        }

        // The query is updated first, so that its other threads never count the same memory twice.
        let previous_bytes = self.replace_bytes(bytes);
        let succeeded = self.budget.try_acquire(bytes - previous_bytes);
        if !succeeded {
            self.replace_bytes(previous_bytes);
        }
        succeeded
    }

    /// Releases `bytes`, or the entire reservation if it is smaller.
    pub fn shrink(&mut self, bytes: u64) {
        let bytes = bytes.min(self.bytes);
        self.budget.release(bytes);
        self.replace_bytes(self.bytes - bytes);
    }

    /// Sets the size without updating the budget, and returns the previous size.
    fn replace_bytes(&mut self, bytes: u64) -> u64 {
        if let Some(query) = self.query.upgrade() {
            // The addition wraps, so it also subtracts.
            query.reserved_bytes.fetch_add(bytes.wrapping_sub(self.bytes), Ordering::Relaxed);
        }
        std::mem::replace(&mut self.bytes, bytes)
    }

    /// Absorbs another reservation from the same budget.
    pub fn merge(&mut self, mut other: Self) {
        debug_assert!(
            Arc::ptr_eq(&self.budget.0, &other.budget.0),
            "cannot merge reservations of different budgets"
        );

        // A request may keep one reservation for a sequence of queries.
        if self.query.strong_count() == 0 {
            let bytes = self.replace_bytes(0);
            self.query = Weak::clone(&other.query);
            self.replace_bytes(bytes);
        }

        self.replace_bytes(self.bytes + other.bytes);
        other.replace_bytes(0);
    }

    /// Returns the number of reserved bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.bytes
    }
}

impl Drop for MemoryReservation {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}

/// Returns the memory available to this process, in bytes: the lower of the cgroup limit and the machine's
/// memory, or 1 GiB if neither can be read.
#[must_use]
pub fn machine_memory_bytes() -> u64 {
    tricord_platform::total_memory_bytes().unwrap_or(1 << 30)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_over_limit_and_releases_on_drop() {
        let budget = MemoryBudget::new(100);
        let mut first = budget.try_reserve(60).unwrap();
        assert!(budget.try_reserve(41).is_none());
        assert!(first.try_grow(40));
        assert!(!first.try_grow(1));
        assert_eq!((budget.usage(), first.bytes()), (100, 100));
        drop(first);
        assert_eq!(budget.usage(), 0);
        budget.set_store_usage(90);
        assert!(budget.try_reserve(11).is_none());
        assert!(budget.try_reserve(10).is_some());
    }

    #[test]
    fn child_budget_enforces_own_and_parent_limits() {
        let parent = MemoryBudget::new(100);
        let child = parent.child_budget(60, "tricord_test", &Metrics::new());
        let mut reservation = child.try_reserve(50).unwrap();
        assert!(child.try_reserve(11).is_none(), "the child budget is full, the parent is not");
        assert_eq!((child.usage(), parent.usage()), (50, 50));
        let unrelated = parent.try_reserve(45).unwrap();
        assert!(!reservation.try_grow(6), "the parent budget is full, the child is not");
        assert!(!reservation.try_resize(56) && !reservation.try_resize(61));
        assert_eq!(
            (child.0.rejections.get(), parent.0.rejections.get()),
            (2, 0),
            "a failed resize is not counted as a rejection"
        );
        assert_eq!((child.usage(), parent.usage()), (50, 95));
        assert!(reservation.try_resize(20) && reservation.try_resize(25));
        reservation.merge(child.try_reserve(5).unwrap());
        assert_eq!((reservation.bytes(), child.usage(), parent.usage()), (30, 30, 75));
        drop((reservation, unrelated));
        assert_eq!((child.usage(), parent.usage()), (0, 0));
    }
}
