//! Sampling of stored traces. All traces are kept for a configured time, after which rules decide which ones
//! to keep.
//!
//! A shard's primary evaluates the traces of one time range together, and appends the decision to the WAL.
//! Applying that entry requires no rules, so the replicas agree even if their rule files differ.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tokio::sync::watch;
use tricord_model::{Seq, ShardId, Tenant};
use tricord_replication::RoleName;
use tricord_runtime::{Shutdown, blocking, now_ms};
use tricord_storage as storage;
use tricord_storage::traces::{NothingDue, Sampled, SampledTime};
pub use tricord_traceql::sampling::RuleText as TraceRule;
use tricord_traceql::sampling::{Rule, Rules};

use crate::execution::sample::{RuleStats, SamplingResult, judge};
use crate::replica::ReplicaHandle;
use crate::service::Service;

/// Interval between checks for traces that are due for sampling.
const EVERY: Duration = Duration::from_secs(10);

/// The trace sampling rules and their options.
#[derive(Clone, Debug, Default)]
pub struct TraceRules {
    /// The rules, in evaluation order.
    pub rules: Vec<Rule>,
    /// If set, no traces are dropped, but the metrics report what would be dropped.
    pub dry_run: bool,
    /// Whether clients sample at the ratio from [`TraceRules::head_sampling_ratio`] without recording it in
    /// the trace state.
    pub sampled_by_senders: bool,
}

impl TraceRules {
    /// Compiles the rules.
    ///
    /// # Errors
    /// Returns the name of the first invalid rule and the reason.
    pub fn new(rules: Vec<TraceRule>) -> Result<Self, String> {
        let rule = |text: TraceRule| {
            let name = text.name.clone();
            Rule::new(text).map_err(|why| format!("rule {name:?}: {why}"))
        };
        Ok(Self { rules: rules.into_iter().map(rule).collect::<Result<_, _>>()?, ..Self::default() })
    }

    fn of(&self, tenant: &Tenant) -> Rules {
        Rules::of(&self.rules, tenant).sampled_by_senders(self.sampled_by_senders)
    }

    /// Returns the fraction of traces starting at `service` that clients must send, so that the rules receive
    /// every trace that they would keep.
    #[must_use]
    pub fn at_head(&self, tenant: &Tenant, service: &str) -> f64 {
        if self.dry_run { 1.0 } else { self.of(tenant).at_head(service) }
    }
}

/// State from earlier sampling passes. It is reset when the rules change.
#[derive(Default)]
struct Past {
    looked: NothingDue,
    /// The time ranges that a dry run has evaluated. A dry run writes no WAL entry that would record this.
    tried: HashSet<(ShardId, Tenant, SampledTime)>,
}

/// Samples the shards for which this node is primary, until shutdown.
pub(crate) async fn run(
    service: Arc<Service>,
    mut rules: watch::Receiver<Arc<TraceRules>>,
    full_ms: i64,
    shutdown: Shutdown,
) {
    let mut past = Past::default();
    loop {
        let current = rules.borrow_and_update().clone();
        if !current.rules.is_empty() {
            for handle in service.replicas.all() {
                if shutdown.is_triggered() {
                    return;
                }
                sample(&service, &handle, &current, full_ms, &mut past).await;
            }
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            changed = rules.changed() => match changed {
                Ok(()) => past = Past::default(),
                Err(_) => return,
            },
            () = tokio::time::sleep(EVERY) => {}
        }
    }
}

/// Samples each tenant's earliest due time range in a shard. Later ranges are left for the next pass.
async fn sample(
    service: &Arc<Service>,
    handle: &Arc<ReplicaHandle>,
    rules: &Arc<TraceRules>,
    full_ms: i64,
    past: &mut Past,
) {
    let (store, shard) = (&service.replicas.store, handle.id);
    let leads = || handle.peek(|machine| machine.status(service.replicas.now_ms()).role == RoleName::Primary);
    if !leads() {
        return;
    }
    let (asked, asking, mut looked) =
        (Arc::clone(store), Arc::clone(rules), std::mem::take(&mut past.looked));
    let (due, looked) = blocking(move || {
        let before_ms = now_ms().saturating_sub(full_ms);
        let has_rules = |tenant: &Tenant| !asking.of(tenant).is_empty();
        (asked.to_sample(shard, before_ms, &has_rules, &mut looked), looked)
    })
    .await;
    past.looked = looked;
    let due = match due {
        Ok(due) => due,
        Err(error) => {
            return tracing::warn!(shard = shard.0, %error, "traces cannot be looked at to sample them");
        }
    };
    for (tenant, time) in due {
        let is_tried = rules.dry_run && !past.tried.insert((shard, tenant.clone(), time));
        if is_tried || !store.has_room_to_sample() {
            continue;
        }
        let (store, name, rules_of) = (Arc::clone(store), tenant.clone(), rules.of(&tenant));
        let judged = blocking(move || judge_all(&store, shard, &name, &rules_of, time)).await;
        let outcome = match judged {
            Ok(judged) => judged,
            Err(error) => {
                tracing::warn!(shard = shard.0, %tenant, %error, "traces could not be judged to sample them");
                continue;
            }
        };
        for (time, sampled, tallies) in outcome {
            if !rules.dry_run {
                let appended = service.writer.sample(Arc::clone(handle), tenant.clone(), time, sampled).await;
                if let Err(error) = appended {
                    // The next pass retries this range.
                    tracing::debug!(shard = shard.0, %tenant, %error, "traces are not sampled yet");
                    break;
                }
            }
            for (rule, RuleStats { traces, kept_traces, bytes, kept_bytes }) in tallies {
                service.metrics.sampled(&rule, (traces, kept_traces), (bytes, kept_bytes));
            }
        }
    }
}

/// A time range with its sampling decision and statistics by rule. The `Seq` is the result of
/// [`storage::Store::written_through`] before the evaluation.
type Outcome = ((SampledTime, Seq), Sampled, BTreeMap<String, RuleStats>);

/// Evaluates the rules for a time range. Splits the range if a decision would list too many trace IDs.
fn judge_all(
    store: &Arc<storage::Store>,
    shard: ShardId,
    tenant: &Tenant,
    rules: &Rules,
    time: SampledTime,
) -> Result<Vec<Outcome>, storage::Error> {
    let (mut left, mut found) = (vec![time], Vec::new());
    let nanos = |ms: i64| u64::try_from(ms).unwrap_or(0).saturating_mul(1_000_000);
    let range = |(first_ms, last_ms): SampledTime| {
        (nanos(first_ms), nanos(last_ms.saturating_add(1)).saturating_sub(1))
    };
    while let Some((first_ms, last_ms)) = left.pop() {
        let time = ((first_ms, last_ms), store.written_through(shard, (first_ms, last_ms))?);
        let reader = store.reader(&[shard], tenant, i64::MIN);
        let pins = store.pins(shard, tenant, time.0)?;
        let rules = rules.clone().pinned(pins.iter().map(|(time, query)| (range(*time), &**query)));
        let SamplingResult { sampled, tallies } =
            judge(&reader, &rules, range(time.0), &AtomicBool::new(false))?;
        match (sampled, store.middle(first_ms, last_ms)) {
            (Some(sampled), _) => found.push((time, sampled, tallies)),
            (None, Some(middle_ms)) => left.extend([(middle_ms, last_ms), (first_ms, middle_ms - 1)]),
            (None, None) => {
                tracing::warn!(shard = shard.0, %tenant, "a window has too many traces to sample them: all stay");
                found.push((time, Sampled::default(), BTreeMap::new()));
            }
        }
    }
    Ok(found)
}
