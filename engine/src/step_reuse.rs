//! Reuses the cached steps of a range query that no change to the data can have affected.
//!
//! [`CacheLookup::start`] probes the data nodes for the oldest timestamp that has changed since the cached
//! result was computed. The caller evaluates only the steps from that time on, prepends the cached steps, and
//! stores the result. The probe precedes the evaluation, so the next probe reports every concurrent write.

use std::any::Any;
use std::ops::Range;
use std::sync::Arc;

use tricord_fragment::changes::{ChangeProbe, ChangeSummary};
use tricord_fragment::{FragmentBody, PartialBody};
use tricord_model::downsampling::READ_MARGIN_MS;
use tricord_model::time_units::{DAY_MS, NANOS_PER_MS};
use tricord_model::{Signal, Tenant};
use tricord_series::StepGrid;

use crate::context::QueryContext;
use crate::engine::Engine;
use crate::result_cache::{CachedResult, LogIdentity, ResultCache, ResultKey, ResultVersion};
use crate::scatter::{ReplicaSelection, ShardSelection};
use crate::tenant_fanout::fetch;

/// The last steps are always evaluated. A single step would have the semantics of an instant query.
const MIN_EVALUATED_STEPS: usize = 2;

/// A range query whose value at a step depends only on the step's time and on the data up to that time.
pub(crate) struct StepLocalQuery {
    pub(crate) signal: Signal,
    /// The expression, and every option that affects its value.
    pub(crate) text: String,
    pub(crate) grid: StepGrid,
    /// The time from which the first step reads data.
    pub(crate) reads_from_ms: i64,
    pub(crate) shards: ShardSelection,
}

/// One query's use of the result cache.
pub(crate) struct CacheLookup<'a> {
    cache: &'a ResultCache,
    key: ResultKey,
    version: ResultVersion,
    /// The cached result, and the indexes of its steps that are the first steps of the query.
    reused: Option<(Arc<CachedResult>, Range<usize>)>,
}

impl<'a> CacheLookup<'a> {
    /// Finds the reusable steps of `query`. Returns `None` if the query must run without the cache.
    pub(crate) async fn start(
        engine: &'a Engine,
        context: &QueryContext,
        query: StepLocalQuery,
    ) -> Option<Self> {
        let StepLocalQuery { signal, text, grid, reads_from_ms, shards } = query;
        let cache = engine.result_cache()?;
        let tenant = context.cached_tenant()?;
        let has_overflowed =
            grid.end_ns == i64::MAX || grid != StepGrid::from_range(grid.start_ns, grid.end_ns, grid.step_ns);
        if has_overflowed
            || grid.points <= MIN_EVALUATED_STEPS
            || reads_from_ms < latest_cutoff_ms(engine, tenant, signal, context.now_ms)
        {
            return None;
        }

        let age_ms = context.now_ms - grid.end_ns / NANOS_PER_MS;
        let key = ResultKey {
            tenant: tenant.clone(),
            signal,
            query: text,
            step_ns: grid.step_ns,
            age_days: (age_ms + DAY_MS / 2) / DAY_MS,
            limits: context.limits,
        };
        let logs = LogIdentity::from_map(&engine.scatter().cluster().map());
        let cached = cache.get(&key).filter(|cached| cached.version.logs == logs);

        let since = cached.as_ref().map(|cached| cached.version.positions.clone()).unwrap_or_default();
        let changes = probe_changes(engine, context, shards, ChangeProbe { signal, since }).await?;
        let has_same_logs = logs == LogIdentity::from_map(&engine.scatter().cluster().map());
        if !has_same_logs || reads_from_ms < changes.cacheable_from_ms {
            return None;
        }

        let reused = cached.and_then(|cached| {
            let steps = find_reusable_steps(cached.version.grid, grid, changes.unchanged_before_ms)?;
            Some((cached, steps))
        });
        let metrics = engine.metrics();
        let outcome = if reused.is_some() { &metrics.cache_hits } else { &metrics.cache_misses };
        outcome.inc();

        let version = ResultVersion { grid, logs, positions: changes.positions };
        Some(Self { cache, key, version, reused })
    }

    /// Returns the steps that the caller must evaluate.
    pub(crate) fn remaining_grid(&self) -> StepGrid {
        let grid = self.version.grid;
        let reused = self.reused.as_ref().map_or(0, |(_, steps)| steps.len());
        StepGrid::from_range(grid.time(reused), grid.end_ns, grid.step_ns)
    }

    /// Returns the cached series, and the indexes of their steps that precede the remaining grid. Each signal
    /// must always use the same `T`.
    pub(crate) fn reused<T: Any>(&self) -> Option<(&T, Range<usize>)> {
        let (cached, steps) = self.reused.as_ref()?;
        Some((cached.series.downcast_ref()?, steps.clone()))
    }

    /// Reuses no steps, because the caller evaluates all of them.
    pub(crate) fn discard_reused(&mut self) {
        self.reused = None;
    }

    /// Caches the series for all steps of the query. They must cover all shards.
    pub(crate) fn store<T: Any + Send + Sync>(self, bytes: u64, copy_series: impl FnOnce() -> T) {
        self.cache.insert(self.key, self.version, bytes, copy_series);
    }
}

/// Returns the time before which retention or downsampling changes a tenant's data as time passes.
fn latest_cutoff_ms(engine: &Engine, tenant: &Tenant, signal: Signal, now_ms: i64) -> i64 {
    let retention = &engine.settings().retention;
    let horizon_ms = engine.settings().horizon_ms(tenant, now_ms);
    match signal {
        Signal::Metrics => {
            let cutoffs = retention.downsampling().cutoffs(tenant, now_ms);
            cutoffs
                .iter()
                .map(|cutoff| cutoff.before_ms.saturating_add(READ_MARGIN_MS))
                .fold(horizon_ms, i64::max)
        }
        Signal::Logs => {
            let rules = retention.expired_logs(tenant, now_ms);
            rules.iter().map(|rule| rule.before_ms).fold(horizon_ms, i64::max)
        }
        Signal::Traces | Signal::Profiles => horizon_ms,
    }
}

/// Returns `None` unless every shard responds. The query itself then waits for the shard or reports the error.
#[tricord_runtime::boxed_future]
pub(crate) async fn probe_changes(
    engine: &Engine,
    context: &QueryContext,
    shards: ShardSelection,
    probe: ChangeProbe,
) -> Option<ChangeSummary> {
    let context = context.clone().without_shard_wait();
    let result = fetch(engine, &context, shards, ReplicaSelection::Few, FragmentBody::Changes(probe)).await;
    let result = result.ok().filter(|result| result.missing.is_empty())?;

    let mut merged = ChangeSummary::default();
    for partial in result.partials {
        let PartialBody::Changes(summary) = partial.body else { return None };
        merged.merge(summary);
    }
    Some(merged)
}

/// Returns the indexes of the unchanged steps of `cached` with which `wanted` starts. Both grids have the same
/// step.
fn find_reusable_steps(cached: StepGrid, wanted: StepGrid, unchanged_before_ms: i64) -> Option<Range<usize>> {
    let first = cached.times().position(|time_ns| time_ns == wanted.start_ns)?;
    let unchanged_before_ns = unchanged_before_ms.saturating_mul(NANOS_PER_MS);
    let unchanged = wanted.times().take_while(|time_ns| *time_ns < unchanged_before_ns).count();

    let count = unchanged.min(cached.points - first).min(wanted.points - MIN_EVALUATED_STEPS);
    (count > 0).then_some(first..first + count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reuses_only_aligned_steps_before_the_oldest_change() {
        let grid = |start_ms: i64| StepGrid::with_points(start_ms * NANOS_PER_MS, 10 * NANOS_PER_MS, 10);
        let find = |start_ms, changed_ms| find_reusable_steps(grid(100), grid(start_ms), changed_ms);

        assert_eq!(find(100, i64::MAX), Some(0..8));
        assert_eq!(find(150, i64::MAX), Some(5..10));
        assert_eq!(find(110, 140), Some(1..4));
        assert_eq!(find(110, 141), Some(1..5));
        assert_eq!(find(110, i64::MIN), None);
        for start_ms in [90, 105, 200] {
            assert_eq!(find(start_ms, i64::MAX), None);
        }
    }
}
