//! Per-tenant CPU fairness. Throttles a tenant that recently used more CPU than all others combined: its
//! blocking work gets few threads and pauses while other tenants work. A lone tenant is never throttled.
//!
//! Throttling is cooperative: work pauses itself at points where it holds no lock. Lowering thread
//! priorities instead would make other tenants wait for locks held by a descheduled thread.
//!
//! A process creates one [`FairScheduler`] and shares it between its roles. A role wraps each request in
//! [`with_tenant`]. The pools pass that [`TenantContext`] on to their threads, so code deep inside a query
//! calls [`yield_if_throttled`] and [`sort_by`] without a handle.

mod accounting;
mod context;
mod gate;
mod thread_task;
mod writes;

use std::sync::Arc;
use std::thread::available_parallelism;

use parking_lot::Mutex;

use accounting::CpuAccounting;
pub(crate) use context::current_tenant;
pub use context::{TenantContext, with_tenant};
use gate::PriorityGate;
pub(crate) use thread_task::{run_on_thread, run_short};
pub use thread_task::{should_deprioritize, sort_by, yield_if_throttled};
pub use writes::{WriteGuard, maybe_yield};

/// Tracks the CPU use of all tenants in a process. Clones share their state.
#[derive(Clone, Debug)]
pub struct FairScheduler(Arc<SchedulerState>);

#[derive(Debug)]
struct SchedulerState {
    accounting: Mutex<CpuAccounting>,
    gate: PriorityGate,
}

impl FairScheduler {
    /// Creates a scheduler that always keeps one of the machine's CPUs free of throttled work.
    #[must_use]
    pub fn new() -> Self {
        let low_priority_threads = available_parallelism().map_or(1, usize::from).saturating_sub(1).max(1);
        Self(Arc::new(SchedulerState {
            accounting: Mutex::new(CpuAccounting::new(low_priority_threads)),
            gate: PriorityGate::new(low_priority_threads),
        }))
    }
}

impl Default for FairScheduler {
    fn default() -> Self {
        Self::new()
    }
}
