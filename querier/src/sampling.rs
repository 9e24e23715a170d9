//! Sampling at rest: traces stay whole for some time, and then rules say which of them are kept.
//!
//! The primary of a shard judges the traces of a time together, and appends to the log what becomes of them. Whoever applies
//! that entry needs no rules, so replicas agree whatever files they have.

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

/// How often the shards are looked at.
const EVERY: Duration = Duration::from_secs(10);

/// The rules for traces, and whether they are only tried.
#[derive(Clone, Debug, Default)]
pub struct TraceRules {
    /// In their order.
    pub rules: Vec<Rule>,
    /// Nothing is left out, but metrics tell what would be.
    pub dry_run: bool,
    /// Whether senders ask [`TraceRules::at_head`] and say nothing of that in what they send.
    pub sampled_by_senders: bool,
}

impl TraceRules {
    /// Reads rules.
    ///
    /// # Errors
    /// Which one is none, and why.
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

    /// The share of traces beginning at a service that must be sent, so that nothing is missing that is to be kept.
    #[must_use]
    pub fn at_head(&self, tenant: &Tenant, service: &str) -> f64 {
        if self.dry_run { 1.0 } else { self.of(tenant).at_head(service) }
    }
}

/// What is known of earlier looks, under the same rules.
#[derive(Default)]
struct Past {
    looked: NothingDue,
    /// What has been tried: without an entry in the log nothing else tells.
    tried: HashSet<(ShardId, Tenant, SampledTime)>,
}

/// Samples the shards that this node leads, until shutdown.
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

/// Samples what is old enough in a shard, the earliest time of each tenant; later ones come with the next look.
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
                    // The next look finds them again.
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

/// What becomes of the traces of a part of a time, and what rules have found there. Behind the time is what
/// [`storage::Store::written_through`] said before.
type Outcome = ((SampledTime, Seq), Sampled, BTreeMap<String, RuleStats>);

/// Judges the traces of a time, in parts where there are too many to name.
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
