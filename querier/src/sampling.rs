//! Sampling of stored traces. All traces are kept for a configured time, after which rules decide which ones
//! to keep.
//!
//! A shard's primary evaluates the traces of one time range together, and appends the decision to the WAL.
//! Applying that entry requires no rules, so the replicas agree even if their rule files differ.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::sync::watch;
use tricord_model::time_units::MINUTE_MS;
use tricord_model::{Seq, ShardId, Tenant};
use tricord_querier_execution::sample::{RuleStats, SamplingResult, evaluate_rules};
use tricord_replication::ReplicaRole;
use tricord_runtime::{Shutdown, blocking, now_ms};
use tricord_storage::traces::{EmptyRangeCache, SAMPLING_REACH_MS, SamplingRange};
use tricord_storage::{self as storage, ExpiryTarget};
use tricord_traceql::sampling::SamplingRules;

use crate::replica::ReplicaHandle;
use crate::service::QuerierService;
use crate::trace_rules::TraceRules;

/// Interval between checks for traces that are due for sampling.
const SAMPLING_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum age of a range that is sampled. By then its traces have ended, and their last spans have arrived.
const MIN_SAMPLING_AGE_MS: i64 = SAMPLING_REACH_MS + 10 * MINUTE_MS;

/// State from earlier sampling passes. It is reset when the rules change.
#[derive(Default)]
struct SamplingHistory {
    scan_cache: EmptyRangeCache,
    /// The time ranges that a dry run has evaluated. A dry run writes no WAL entry that would record this.
    dry_run_ranges: HashSet<(ShardId, Tenant, SamplingRange)>,
}

/// Samples the shards for which this node is primary, until shutdown.
pub(crate) async fn run(
    service: Arc<QuerierService>,
    mut rules: watch::Receiver<Arc<TraceRules>>,
    sample_after_ms: i64,
    shutdown: Shutdown,
) {
    let mut history = SamplingHistory::default();
    loop {
        let current_rules = rules.borrow_and_update().clone();
        if !current_rules.rules.is_empty() {
            for handle in service.replicas.handles() {
                if shutdown.is_triggered() {
                    return;
                }
                sample_shard(&service, &handle, &current_rules, sample_after_ms, &mut history).await;
            }
        }

        tokio::select! {
            () = shutdown.cancelled() => return,
            changed = rules.changed() => match changed {
                Ok(()) => history = SamplingHistory::default(),
                Err(_) => return,
            },
            () = tokio::time::sleep(SAMPLING_INTERVAL) => {}
        }
    }
}

/// Samples each tenant's earliest due time range in a shard. Later ranges are left for the next pass.
async fn sample_shard(
    service: &Arc<QuerierService>,
    handle: &Arc<ReplicaHandle>,
    rules: &Arc<TraceRules>,
    sample_after_ms: i64,
    history: &mut SamplingHistory,
) {
    let store = &service.replicas.store;
    let shard = handle.id;
    let is_primary = || {
        handle
            .inspect_machine(|machine| machine.status(service.replicas.now_ms()).role == ReplicaRole::Primary)
    };
    if !is_primary() {
        return;
    }

    let scan_store = Arc::clone(store);
    let scan_rules = Arc::clone(rules);
    let mut scan_cache = std::mem::take(&mut history.scan_cache);
    let (due_ranges, scan_cache) = blocking(move || {
        let mut before_ms = now_ms().saturating_sub(sample_after_ms.max(MIN_SAMPLING_AGE_MS));
        if let Some(decision) = scan_store.last_expiry(shard).filter(|_| !scan_rules.dry_run) {
            let is_permitted = decision.permits_sampling_rules(&scan_rules.digest());
            let cutoff_ms = if is_permitted { decision.before_ms(&ExpiryTarget::TraceSampling) } else { 0 };
            before_ms = before_ms.min(cutoff_ms.max(0));
        }

        let has_rules = |tenant: &Tenant| !tenant.is_archive() && !scan_rules.for_tenant(tenant).is_empty();
        (scan_store.ranges_to_sample(shard, before_ms, &has_rules, &mut scan_cache), scan_cache)
    })
    .await;
    history.scan_cache = scan_cache;

    let due_ranges = match due_ranges {
        Ok(due_ranges) => due_ranges,
        Err(error) => {
            return tracing::warn!(shard = shard.0, %error, "cannot find the traces that are due for sampling");
        }
    };

    for (tenant, range) in due_ranges {
        let was_evaluated = rules.dry_run && !history.dry_run_ranges.insert((shard, tenant.clone(), range));
        if !was_evaluated && store.has_sampling_capacity() {
            sample_range(service, handle, rules, &tenant, range).await;
        }
    }
}

/// Samples a time range, in several parts if one decision would list too many trace IDs. The next pass retries
/// the parts that fail.
async fn sample_range(
    service: &Arc<QuerierService>,
    handle: &Arc<ReplicaHandle>,
    rules: &TraceRules,
    tenant: &Tenant,
    range: SamplingRange,
) {
    let store = &service.replicas.store;
    let shard = handle.id;

    // A part is evaluated only after the decision of the previous part, which it repeats for shared traces.
    let mut pending = vec![range];
    while let Some(range) = pending.pop() {
        let owned_store = Arc::clone(store);
        let owned_tenant = tenant.clone();
        let tenant_rules = rules.for_tenant(tenant);
        let evaluate = move || evaluate_range(&owned_store, shard, &owned_tenant, tenant_rules, range);
        let (change_seq, SamplingResult { decision, mut rule_stats }) = match blocking(evaluate).await {
            Ok(evaluated) => evaluated,
            Err(error) => {
                return tracing::warn!(shard = shard.0, %tenant, %error, "cannot evaluate sampling rules");
            }
        };

        if decision.is_none() {
            let (first_ms, last_ms) = range;
            if let Some(middle_ms) = store.middle_window_start(first_ms, last_ms) {
                pending.extend([(middle_ms, last_ms), (first_ms, middle_ms - 1)]);
                continue;
            }
            tracing::warn!(shard = shard.0, %tenant, "a window has too many traces to sample; keeping all of them");
            rule_stats.clear();
        }

        if !rules.dry_run {
            let decision = decision.unwrap_or_default();
            let appended = service
                .writer
                .append_sampling(Arc::clone(handle), tenant.clone(), (range, change_seq), decision)
                .await;
            if let Err(error) = appended {
                return tracing::debug!(shard = shard.0, %tenant, %error, "cannot append the sampling decision; will retry");
            }
        }

        for (rule, RuleStats { traces, kept_traces, bytes, kept_bytes }) in rule_stats {
            service.metrics.record_sampling(&rule, (traces, kept_traces), (bytes, kept_bytes));
        }
    }
}

/// Evaluates the rules and pins for a time range. Also returns the result of [`storage::Store::last_change_seq`]
/// from before the evaluation.
fn evaluate_range(
    store: &Arc<storage::Store>,
    shard: ShardId,
    tenant: &Tenant,
    rules: SamplingRules,
    range: SamplingRange,
) -> Result<(Seq, SamplingResult), storage::Error> {
    let nanos = |ms: i64| u64::try_from(ms).unwrap_or(0).saturating_mul(1_000_000);
    let to_ns_range = |(first_ms, last_ms): SamplingRange| {
        (nanos(first_ms), nanos(last_ms.saturating_add(1)).saturating_sub(1))
    };

    let change_seq = store.last_change_seq(shard, range)?;
    let reader = store.reader(&[shard], tenant, i64::MIN);
    let pins = store.pins(shard, tenant, range)?;
    let rules = rules.with_pins(pins.iter().map(|(pin_range, query)| (to_ns_range(*pin_range), &**query)));

    let result = evaluate_rules(&reader, &rules, to_ns_range(range), &AtomicBool::new(false))?;
    Ok((change_seq, result))
}
