//! Limits queries by the memory that they actually allocate.
//!
//! A query uses the larger of its allocated bytes ([`allocation`]) and its reservations, which cover the same
//! memory. If the queries and all other reservations together exceed the budget, the largest query is cancelled.

use std::any::Any;
use std::fmt;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{Either, select};
use tokio::sync::Notify;
use tricord_model::allocation::{self, ChargeRejection, MemoryAccount};

use super::MemoryBudget;

/// Queries up to this size take no lock and are never cancelled. Admission control limits their number.
const MAX_SMALL_QUERY_BYTES: u64 = 2 << 20;
/// While cancelled queries still hold memory, usage may exceed the budget by the budget divided by this value.
/// Beyond that, only queries below the same size may grow.
const OVERDRAFT_DIVISOR: u64 = 8;
/// A cancelled query with more than this share of the budget is too large for a retry to help.
const OVERSIZED_PERCENT: u64 = 75;
const RETRY_AFTER: Duration = Duration::from_secs(2);

/// The error of a query that was cancelled to stay within the memory budget.
#[derive(Clone, Copy, Debug)]
pub struct QueryMemoryError {
    query_bytes: u64,
    limit_bytes: u64,
}

impl QueryMemoryError {
    /// Returns the delay before a retry, or `None` if the query itself is too large.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        (self.query_bytes <= self.limit_bytes / 100 * OVERSIZED_PERCENT).then_some(RETRY_AFTER)
    }
}

impl fmt::Display for QueryMemoryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let query_mib = self.query_bytes.div_ceil(1 << 20);
        let limit_mib = self.limit_bytes >> 20;

        match self.retry_after() {
            Some(_) => write!(
                f,
                "the query memory budget of {limit_mib} MiB is exhausted, and this query was cancelled at \
                 {query_mib} MiB; retry later, run fewer concurrent queries, or raise the setting memory_limit"
            ),
            None => write!(
                f,
                "the query needs at least {query_mib} MiB of memory, and all queries share {limit_mib} MiB; \
                 select less data, fewer groups or a longer step, or raise the setting memory_limit"
            ),
        }
    }
}

/// The memory usage of one query in this process.
#[derive(Debug)]
pub struct QueryMemory {
    budget: MemoryBudget,
    this: Weak<Self>,
    allocated_bytes: AtomicU64,
    /// The total size of the reservations that were created while the query was current.
    pub(super) reserved_bytes: AtomicU64,
    /// Whether the query is in the budget's list of large queries.
    is_listed: AtomicBool,
    error: OnceLock<QueryMemoryError>,
    cancellation: Notify,
    /// Whether a [`QueryGuard`] was created.
    has_owner: AtomicBool,
    is_abandoned: AtomicBool,
}

/// Marks a query as [abandoned](allocation::is_abandoned) when it is dropped.
#[derive(Debug)]
pub struct QueryGuard(Arc<QueryMemory>);

impl Drop for QueryGuard {
    fn drop(&mut self) {
        self.0.is_abandoned.store(true, Ordering::Relaxed);
    }
}

impl MemoryBudget {
    /// Returns the query that the caller is part of, or starts a new one.
    #[must_use]
    pub fn query(&self) -> Arc<QueryMemory> {
        self.current_query().unwrap_or_else(|| {
            Arc::new_cyclic(|this| QueryMemory {
                budget: self.clone(),
                this: this.clone(),
                allocated_bytes: AtomicU64::new(0),
                reserved_bytes: AtomicU64::new(0),
                is_listed: AtomicBool::new(false),
                error: OnceLock::new(),
                cancellation: Notify::new(),
                has_owner: AtomicBool::new(false),
                is_abandoned: AtomicBool::new(false),
            })
        })
    }

    pub(super) fn current_query(&self) -> Option<Arc<QueryMemory>> {
        let account = allocation::current_account()?;
        let account: Arc<dyn Any + Send + Sync> = account;
        account.downcast::<QueryMemory>().ok().filter(|query| Arc::ptr_eq(&query.budget.0, &self.0))
    }
}

impl QueryMemory {
    /// Returns the guard that ends the query, or `None` if an earlier caller has it.
    #[must_use]
    pub fn claim(self: &Arc<Self>) -> Option<QueryGuard> {
        (!self.has_owner.swap(true, Ordering::Relaxed)).then(|| QueryGuard(Arc::clone(self)))
    }

    /// Runs `work` as part of this query, including the work that it submits to blocking pools. Unless the query
    /// has been [claimed](Self::claim), it ends with `work`.
    ///
    /// # Errors
    /// Drops `work` and fails as soon as the query is cancelled.
    pub fn run<F: Future>(
        self: Arc<Self>,
        work: F,
    ) -> impl Future<Output = Result<F::Output, QueryMemoryError>> {
        // An async function would also store the unboxed future.
        let account: Arc<dyn MemoryAccount> = self.clone();
        let work = MeteredFuture { account: Some(account), work: Some(Box::pin(work)) };
        let guard = self.claim();

        async move {
            let _guard = guard;
            let cancelled = pin!(self.cancelled());
            let outcome = match select(AssertUnwindSafe(work).catch_unwind(), cancelled).await {
                Either::Left((outcome, _)) => outcome,
                Either::Right((error, _)) => return Err(error),
            };

            // The output of a cancelled query may be incomplete, or an error that hides the cause.
            match (outcome, self.error.get()) {
                (Ok(output), None) => Ok(output),
                (Ok(_), Some(error)) => Err(*error),
                (Err(payload), Some(error)) if payload.is::<ChargeRejection>() => Err(*error),
                (Err(payload), _) => resume_unwind(payload),
            }
        }
    }

    async fn cancelled(&self) -> QueryMemoryError {
        loop {
            let notified = self.cancellation.notified();
            if let Some(error) = self.error.get() {
                return *error;
            }
            notified.await;
        }
    }

    fn is_cancelled(&self) -> bool {
        self.error.get().is_some()
    }

    fn unreserved_bytes(&self) -> u64 {
        let allocated_bytes = self.allocated_bytes.load(Ordering::Relaxed);
        allocated_bytes.saturating_sub(self.reserved_bytes.load(Ordering::Relaxed))
    }

    fn used_bytes(&self) -> u64 {
        self.allocated_bytes.load(Ordering::Relaxed).max(self.reserved_bytes.load(Ordering::Relaxed))
    }

    fn cancel(&self) {
        let error = QueryMemoryError { query_bytes: self.used_bytes(), limit_bytes: self.budget.limit() };
        if self.error.set(error).is_ok() {
            self.budget.record_rejection();
            self.cancellation.notify_waiters();
        }
    }

    /// Cancels the largest query if the growth of this query has exhausted the budget.
    fn enforce_budget(&self) {
        let mut large_queries = self.budget.0.large_queries.lock();
        if !self.is_listed.swap(true, Ordering::Relaxed) {
            large_queries.retain(|query| query.strong_count() > 0);
            large_queries.push(self.this.clone());
        }

        let queries = || large_queries.iter().filter_map(Weak::upgrade);
        let limit_bytes = self.budget.limit();
        let total_bytes = self.budget.usage() + queries().map(|query| query.unreserved_bytes()).sum::<u64>();
        if total_bytes <= limit_bytes {
            return;
        }

        // Cancelled queries are about to free their memory, so no other query has to make room for it.
        let cancelled_bytes: u64 =
            queries().filter(|query| query.is_cancelled()).map(|query| query.used_bytes()).sum();
        let largest = queries().filter(|query| !query.is_cancelled()).max_by_key(|query| query.used_bytes());
        if total_bytes.saturating_sub(cancelled_bytes) > limit_bytes
            && let Some(largest) = largest
        {
            largest.cancel();
        }

        let overdraft_bytes = limit_bytes / OVERDRAFT_DIVISOR;
        if total_bytes - limit_bytes > overdraft_bytes && self.used_bytes() > overdraft_bytes {
            self.cancel();
        }
    }
}

impl MemoryAccount for QueryMemory {
    fn add(&self, bytes: i64) -> bool {
        // The sum stops at 0, because a query also frees memory that it did not allocate, such as network buffers.
        let add = |allocated: u64| Some(allocated.saturating_add_signed(bytes));
        let _ = self.allocated_bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add);

        let is_large = self.allocated_bytes.load(Ordering::Relaxed) > MAX_SMALL_QUERY_BYTES;
        if bytes > 0 && is_large && !self.is_cancelled() {
            self.enforce_budget();
        }
        !self.is_cancelled()
    }

    fn is_abandoned(&self) -> bool {
        self.is_abandoned.load(Ordering::Relaxed)
    }
}

/// A future that is polled and dropped with the memory account of a query.
pub struct MeteredFuture<F> {
    account: Option<Arc<dyn MemoryAccount>>,
    /// `None` only while the future is dropped.
    work: Option<Pin<Box<F>>>,
}

impl<F> MeteredFuture<F> {
    /// Makes `work` part of the caller's query, if there is one. Use it for the tasks that a query spawns.
    #[must_use]
    pub fn new(work: F) -> Self {
        Self { account: allocation::current_account(), work: Some(Box::pin(work)) }
    }
}

impl<F: Future> Future for MeteredFuture<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.get_mut();
        let Some(work) = &mut this.work else { return Poll::Pending };
        allocation::with_account(this.account.clone(), || work.as_mut().poll(context))
    }
}

impl<F> Drop for MeteredFuture<F> {
    fn drop(&mut self) {
        let work = self.work.take();
        allocation::with_account(self.account.take(), || drop(work));
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;
    use crate::pool::blocking;

    /// Simulates an allocation without a charge. These tests run without the counting allocator.
    fn allocate_mib(mib: i64) {
        allocation::record(mib << 20);
        allocation::checkpoint();
    }

    async fn hold_mib(mib: i64) {
        allocate_mib(mib);
        pending::<()>().await;
    }

    #[tokio::test]
    async fn oversized_charge_stops_only_its_own_query() {
        let budget = MemoryBudget::new(100 << 20);
        let mut other = pin!(budget.query().run(hold_mib(60)));
        assert!(other.as_mut().now_or_never().is_none());

        let error = budget.query().run(blocking(|| allocation::charge(usize::MAX))).await.unwrap_err();
        assert!(error.retry_after().is_none() && error.to_string().contains("memory_limit"), "{error}");
        assert!(other.now_or_never().is_none());
    }

    #[tokio::test]
    async fn largest_query_is_cancelled_for_a_smaller_one() {
        let budget = MemoryBudget::new(100 << 20);
        let mut largest = pin!(budget.query().run(hold_mib(60)));
        let mut medium = pin!(budget.query().run(hold_mib(35)));
        assert!(largest.as_mut().now_or_never().is_none() && medium.as_mut().now_or_never().is_none());

        budget.query().run(blocking(|| (0..10).for_each(|_| allocate_mib(1)))).await.unwrap();
        assert!(largest.await.unwrap_err().retry_after().is_some());
        assert!(medium.now_or_never().is_none());
    }

    #[tokio::test]
    async fn query_is_abandoned_when_its_outermost_run_ends() {
        let budget = MemoryBudget::new(100 << 20);
        let query = budget.query();
        let nested = async {
            budget.query().run(async {}).await.unwrap();
            blocking(allocation::is_abandoned).await
        };

        assert!(!Arc::clone(&query).run(nested).await.unwrap());
        assert!(allocation::with_account(Some(query), allocation::is_abandoned));
    }

    #[tokio::test]
    async fn reserved_memory_is_counted_once() {
        let budget = MemoryBudget::new(100 << 20);
        let reserve_and_allocate = async {
            let reservation = budget.try_reserve(70 << 20).unwrap();
            budget.query().run(async { allocate_mib(80) }).await.unwrap();
            reservation
        };
        let response = budget.query().run(reserve_and_allocate).await.unwrap();

        assert!(budget.query().run(async { allocate_mib(25) }).await.is_ok());
        assert!(budget.query().run(async { allocate_mib(35) }).await.is_err());
        drop(response);
        assert!(budget.query().run(async { allocate_mib(95) }).await.is_ok());
    }
}
