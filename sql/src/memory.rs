//! Charges the memory of DataFusion's operators to the process's query budget.

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use datafusion::common::runtime::{JoinSetTracer, set_join_set_tracer};
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::memory_pool::{
    FairSpillPool, MemoryConsumer, MemoryLimit, MemoryPool, MemoryReservation,
};
use datafusion::execution::runtime_env::RuntimeEnv;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tricord_model::allocation;
use tricord_runtime::{MemoryBudget, MeteredFuture};

/// The operators of one query may use the budget divided by this value, so that other queries can still run.
const QUERY_SHARE_DIVISOR: u64 = 2;
/// The sorts of a query spill when they hold its limit divided by this value. Before it spills, a sort needs up to
/// three times as much memory again to merge its batches, because tie-breakers make every column a sort key.
const SORT_SHARE_DIVISOR: usize = 4;

/// Returns a copy of `environment` for a query with `partitions` partitions, whose memory is charged to `budget`.
#[must_use]
pub fn with_memory_budget(
    environment: &RuntimeEnv,
    budget: &MemoryBudget,
    partitions: usize,
) -> Arc<RuntimeEnv> {
    let limit_bytes = (budget.limit() / QUERY_SHARE_DIVISOR) as usize;
    let pool = BudgetPool {
        shares: FairSpillPool::new(limit_bytes),
        limit_bytes,
        max_sort_bytes: limit_bytes / SORT_SHARE_DIVISOR / partitions.max(1),
        reservation: Mutex::new(budget.empty_reservation()),
    };
    Arc::new(RuntimeEnv { memory_pool: Arc::new(pool), ..environment.clone() })
}

/// Charges `bytes` that the query is about to allocate. Fails instead of unwinding, which would poison the futures
/// that the partitions of a join share. The query's entry point replaces the error with one that has the sizes.
pub(crate) fn charge(bytes: f64) -> Result<()> {
    check_abandoned()?;
    if allocation::try_charge(bytes as usize) {
        return Ok(());
    }
    Err(DataFusionError::ResourcesExhausted("the query memory budget is exhausted".to_owned()))
}

/// Stops a long computation, which would not notice that its task was aborted.
///
/// # Errors
/// Fails if the query has ended, such as by a timeout.
pub fn check_abandoned() -> Result<()> {
    if allocation::is_abandoned() {
        Err(DataFusionError::Execution("the query was cancelled".to_owned()))
    } else {
        Ok(())
    }
}

/// Charges the allocations of each task that DataFusion spawns in this process to the query that spawns it.
pub fn meter_spawned_tasks() {
    // This fails only if an earlier call has set the tracer.
    let _ = set_join_set_tracer(&AccountPropagator);
}

type TaskOutput = Box<dyn Any + Send>;
type BlockingTask = Box<dyn FnOnce() -> TaskOutput + Send>;

struct AccountPropagator;

impl JoinSetTracer for AccountPropagator {
    fn trace_future(&self, task: BoxFuture<'static, TaskOutput>) -> BoxFuture<'static, TaskOutput> {
        Box::pin(MeteredFuture::new(task))
    }

    fn trace_block(&self, task: BlockingTask) -> BlockingTask {
        let account = allocation::current_account();
        Box::new(move || allocation::with_account(account, task))
    }
}

/// The memory pool of one query.
#[derive(Debug)]
struct BudgetPool {
    /// Divides the query's limit between the operators that can spill.
    shares: FairSpillPool,
    limit_bytes: usize,
    /// The limit for the batches that one partition of a sort buffers.
    max_sort_bytes: usize,
    /// This can be smaller than the memory that operators hold, because `grow` cannot fail.
    reservation: Mutex<tricord_runtime::MemoryReservation>,
}

impl BudgetPool {
    /// Makes the reservation as large as the memory that operators hold, if the budget allows it.
    fn try_reserve(&self) -> bool {
        self.reservation.lock().try_resize(self.shares.reserved() as u64)
    }
}

impl fmt::Display for BudgetPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl MemoryPool for BudgetPool {
    fn name(&self) -> &str {
        "query budget"
    }

    fn register(&self, consumer: &MemoryConsumer) {
        self.shares.register(consumer);
    }

    fn unregister(&self, consumer: &MemoryConsumer) {
        self.shares.unregister(consumer);
    }

    fn grow(&self, reservation: &MemoryReservation, additional: usize) {
        self.shares.grow(reservation, additional);
        self.try_reserve();
    }

    fn shrink(&self, reservation: &MemoryReservation, shrink: usize) {
        self.shares.shrink(reservation, shrink);
        self.try_reserve();
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        // Operators call this for each batch that they keep, often with less than they have allocated.
        charge(0.0)?;

        let must_spill = reservation.consumer().name().starts_with("ExternalSorter[")
            && reservation.size() > 0
            && reservation.size() + additional > self.max_sort_bytes;
        let reason = if must_spill || self.shares.try_grow(reservation, additional).is_err() {
            format!("the query needs more than its {} MiB of memory", self.limit_bytes >> 20)
        } else if self.try_reserve() {
            return Ok(());
        } else {
            self.shares.shrink(reservation, additional);
            "the memory budget of all queries is exhausted".to_owned()
        };
        Err(DataFusionError::ResourcesExhausted(format!(
            "{reason} (in {}); select fewer rows or columns, or raise the setting memory_limit",
            reservation.consumer().name()
        )))
    }

    fn reserved(&self) -> usize {
        self.shares.reserved()
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.limit_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_limited_by_its_share_and_by_the_budget() {
        let budget = MemoryBudget::new(1000);
        let environment = with_memory_budget(&RuntimeEnv::default(), &budget, 1);
        let sort = MemoryConsumer::new("sort").register(&environment.memory_pool);
        sort.try_grow(400).unwrap();
        assert_eq!(budget.usage(), 400);
        assert!(sort.try_grow(101).unwrap_err().to_string().contains("memory_limit"));
        let other_query = budget.try_reserve(550).unwrap();
        assert!(sort.try_grow(100).unwrap_err().to_string().contains("exhausted"));
        drop((sort, other_query));
        assert_eq!(budget.usage(), 0);
    }
}
