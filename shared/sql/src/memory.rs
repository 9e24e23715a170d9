//! Charges the memory of DataFusion's operators to the process's query budget.

use std::fmt;
use std::sync::Arc;

use datafusion::error::{DataFusionError, Result};
use datafusion::execution::memory_pool::{MemoryLimit, MemoryPool, MemoryReservation};
use datafusion::execution::runtime_env::RuntimeEnv;
use parking_lot::Mutex;
use tricord_runtime::MemoryBudget;

/// The operators of one query may use the budget divided by this value, so that other queries can still run.
const QUERY_SHARE_DIVISOR: u64 = 2;

/// Returns a copy of `environment` for one query, whose memory is charged to `budget`.
#[must_use]
pub fn with_memory_budget(environment: &RuntimeEnv, budget: &MemoryBudget) -> Arc<RuntimeEnv> {
    let pool = BudgetPool {
        limit_bytes: (budget.limit() / QUERY_SHARE_DIVISOR) as usize,
        usage: Mutex::new(PoolUsage { bytes: 0, reservation: budget.empty_reservation() }),
    };
    Arc::new(RuntimeEnv { memory_pool: Arc::new(pool), ..environment.clone() })
}

/// The memory pool of one query.
#[derive(Debug)]
struct BudgetPool {
    limit_bytes: usize,
    usage: Mutex<PoolUsage>,
}

#[derive(Debug)]
struct PoolUsage {
    /// The bytes that operators hold. This can exceed the reservation, because `grow` cannot fail.
    bytes: usize,
    reservation: tricord_runtime::MemoryReservation,
}

impl PoolUsage {
    /// Records memory that is already allocated or freed.
    fn set(&mut self, bytes: usize) {
        self.bytes = bytes;
        let _ = self.reservation.try_resize(bytes as u64);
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

    fn grow(&self, _: &MemoryReservation, additional: usize) {
        let mut usage = self.usage.lock();
        let bytes = usage.bytes.saturating_add(additional);
        usage.set(bytes);
    }

    fn shrink(&self, _: &MemoryReservation, shrink: usize) {
        let mut usage = self.usage.lock();
        let bytes = usage.bytes.saturating_sub(shrink);
        usage.set(bytes);
    }

    fn try_grow(&self, reservation: &MemoryReservation, additional: usize) -> Result<()> {
        let mut usage = self.usage.lock();
        let bytes = usage.bytes.saturating_add(additional);
        let reason = if bytes > self.limit_bytes {
            format!("the query needs more than {} MiB of memory", self.limit_bytes >> 20)
        } else if usage.reservation.try_resize(bytes as u64) {
            usage.bytes = bytes;
            return Ok(());
        } else {
            "the memory budget of all queries is exhausted".to_owned()
        };
        Err(DataFusionError::ResourcesExhausted(format!(
            "{reason} (in {}); select fewer rows or columns, or raise the setting memory_limit",
            reservation.consumer().name()
        )))
    }

    fn reserved(&self) -> usize {
        self.usage.lock().bytes
    }

    fn memory_limit(&self) -> MemoryLimit {
        MemoryLimit::Finite(self.limit_bytes)
    }
}

#[cfg(test)]
mod tests {
    use datafusion::execution::memory_pool::MemoryConsumer;

    use super::*;

    #[test]
    fn a_query_is_limited_by_its_share_and_by_the_budget() {
        let budget = MemoryBudget::new(1000);
        let environment = with_memory_budget(&RuntimeEnv::default(), &budget);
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
