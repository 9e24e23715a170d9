//! Process-level building blocks for every role: the wall clock, shutdown, the metrics registry, blocking
//! pools, per-tenant CPU fairness, the memory budget and rate limits.
//!
//! The query engine depends on this crate, so it must stay free of HTTP, gRPC and TLS.

mod aligned_timer;
mod backoff;
mod budget;
mod clock;
pub mod fair_scheduler;
mod gauge_guard;
mod log_limiter;
mod metrics;
mod pool;
mod process;
mod redact;
mod shutdown;
mod tenant_semaphore;
mod throttle;
mod token_bucket;

pub use aligned_timer::{next_aligned_instant, sleep_aligned};
/// Makes an `async fn` return a boxed future. Use it on large functions that other crates call.
///
/// Like a generic function, an `async fn` is compiled in every crate that awaits it, together with all the
/// async functions that it awaits. A boxed future is compiled once, and costs one allocation per call.
pub use async_recursion::async_recursion as boxed_future;
pub use backoff::Backoff;
pub use budget::{
    MemoryBudget, MemoryReservation, MeteredFuture, QueryGuard, QueryMemory, QueryMemoryError,
    machine_memory_bytes,
};
pub use clock::{
    ClockJumpDetector, MAX_CLOCK_OFFSET_MS, monotonic_ms, now_ms, set_reference_clock, since_epoch,
    system_time_ms,
};
pub use fair_scheduler::FairScheduler;
pub use gauge_guard::GaugeGuard;
pub use log_limiter::LogLimiter;
pub use metrics::{LATENCY_BUCKETS, Metrics, SIZE_BUCKETS, latency_histogram, size_histogram};
pub use pool::{BlockingPool, blocking, blocking_when};
pub use process::register_process_metrics;
pub use redact::redact_url;
pub use shutdown::Shutdown;
pub use tenant_semaphore::{TenantPermit, TenantSemaphore};
pub use throttle::ByteThrottle;
pub use token_bucket::{TokenBuckets, TokenRate};
