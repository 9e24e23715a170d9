//! Selects the services whose last minutes differ from their baseline hour.
//!
//! The tests are more sensitive than root cause analysis, which decides whether there is a problem. The baseline consists
//! of ten-minute summaries, so each minute reads only the window.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_correlation::period::{MINUTE_MS, Period};
use tricord_correlation::reader::{OperationScope, OperationSums, RequestSums, Timeline};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::significance::{MIN_FACTOR, poisson_surprise};
use tricord_model::Signal;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::summary_cache::SummaryKey;

use super::context::{InspectedResources, InspectionContext, OPERATION_OPTIONS, WINDOW_MS, round_down};
use super::indicator::{Indicator, median};

/// The length of a summarized period.
pub(super) const SLOT_MS: i64 = 10 * MINUTE_MS;
const MIN_SURPRISE: f64 = 2.0;
const MIN_SAMPLES: f64 = 2.5;
/// The share of failures that is assumed if the baseline has none.
const MIN_EXPECTED_SHARE: f64 = 0.0005;
pub(super) const MIN_SLOWDOWN_FACTOR: f64 = 1.25;
pub(super) const MAX_REMAINING_TRAFFIC: f64 = 0.5;
const MIN_MISSING_REQUESTS: f64 = 10.0;

/// The typical values of some operations, which a fault in a minority of the time does not affect.
#[derive(Clone, Copy, Default)]
pub(super) struct OperationLevel {
    indicators: [f32; Indicator::ALL.len()],
    rejected_share: f32,
}

impl OperationLevel {
    fn from_step(sums: RequestSums, duration_ms: i64) -> Self {
        let indicators = Indicator::ALL.map(|indicator| indicator.value(sums, duration_ms) as f32);
        Self { indicators, rejected_share: (sums.rejections / sums.count) as f32 }
    }

    fn from_parts(parts: &[Self]) -> Self {
        let median_of =
            |field: &dyn Fn(&Self) -> f32| median(parts.iter().map(|part| field(part).into())) as f32;
        Self {
            indicators: std::array::from_fn(|index| median_of(&|part| part.indicators[index])),
            rejected_share: median_of(&|part| part.rejected_share),
        }
    }

    pub(super) fn get(self, indicator: Indicator) -> f64 {
        self.indicators[indicator as usize].into()
    }

    /// Returns the share of the requests that fail or are rejected beyond the usual share.
    pub(super) fn lost_share(self, sums: RequestSums) -> f64 {
        (sums.failures + sums.rejections) / sums.count
            - self.get(Indicator::Failures)
            - f64::from(self.rejected_share)
    }

    fn has_changed(self, scope: OperationScope, steps: &[RequestSums]) -> bool {
        let sums = RequestSums::from_steps(steps);
        let duration_ms = steps.len() as i64 * MINUTE_MS;
        let has_more = |count: f64, usual_share: f64| {
            let observed = count * sums.samples / sums.count;
            let expected = sums.samples * (MIN_FACTOR * usual_share).max(MIN_EXPECTED_SHARE);
            observed >= MIN_SAMPLES && poisson_surprise(observed, expected) >= MIN_SURPRISE
        };

        let usual_seconds = self.get(Indicator::Latency);
        let slow_seconds =
            (MIN_SLOWDOWN_FACTOR * usual_seconds).max(usual_seconds + Indicator::Latency.min_rise());
        let is_slow =
            usual_seconds > 0.0 && sums.samples >= MIN_SAMPLES && sums.seconds > slow_seconds * sums.count;

        let expected = self.get(Indicator::Traffic) * duration_ms as f64 / 1000.0;
        let is_missing = matches!(scope, OperationScope::Role(_))
            && sums.count <= (MAX_REMAINING_TRAFFIC * expected).min(expected - MIN_MISSING_REQUESTS).max(0.0)
            && expected >= MIN_SAMPLES;

        is_slow
            || is_missing
            || has_more(sums.failures, self.get(Indicator::Failures))
            || has_more(sums.rejections, self.rejected_share.into())
    }
}

/// The level of one scope of a service in one slot.
struct SlotLevel {
    service: Arc<ServiceId>,
    scope: OperationScope,
    level: OperationLevel,
}

/// Returns the aligned periods that stand for a baseline, each in steps of about the window's length.
pub(super) fn list_slots(baseline: Period) -> Vec<Timeline> {
    let start_ms = round_down(baseline.start_ms, SLOT_MS);
    let end_ms = round_down(baseline.end_ms, SLOT_MS);
    if end_ms - baseline.start_ms < 2 * WINDOW_MS {
        let steps = (baseline.duration_ms() / WINDOW_MS).max(1);
        return vec![Timeline::until(baseline.end_ms, (baseline.duration_ms() / steps).max(1), steps)];
    }

    let ends = (start_ms + SLOT_MS..=end_ms).step_by(SLOT_MS as usize);
    ends.map(|end_ms| Timeline::until(end_ms, WINDOW_MS, SLOT_MS / WINDOW_MS)).collect()
}

async fn load_slot(context: &InspectionContext<'_>, timeline: Timeline) -> Result<Arc<[SlotLevel]>, Error> {
    let Period { start_ms, end_ms } = timeline.period();
    let has_spans = context.reader.has_signal(Signal::Traces);
    let sources =
        [(Signal::Metrics, context.reader.has_metrics() || !has_spans), (Signal::Traces, has_spans)];
    let signals =
        Vec::from_iter(sources.into_iter().filter_map(|(signal, is_used)| is_used.then_some(signal)));

    let fork = context.session.fork();
    let compute = async {
        let resources = InspectedResources::for_timeline(&fork, timeline).await?;
        let set = resources.reader(&fork, context.request).await?.read_operations(OPERATION_OPTIONS).await?;
        let periods = &resources.timeline.steps;

        let mut levels = Vec::new();
        for (service, sums) in OperationSums::by_service(&set.operations, periods.len()) {
            let service = Arc::new(service);
            for (scope, steps) in sums.scopes {
                let active = steps.into_iter().skip_while(|step| step.count == 0.0);
                let parts = Vec::from_iter(
                    active.map(|step| OperationLevel::from_step(step, periods[0].duration_ms())),
                );
                levels.push(SlotLevel {
                    service: Arc::clone(&service),
                    scope,
                    level: OperationLevel::from_parts(&parts),
                });
            }
        }
        Ok(levels)
    };

    let key = SummaryKey { name: format!("operations from {start_ms}"), signals, end_ms };
    context.session.load_summary(key, size_of::<ServiceId>(), &fork, Box::pin(compute)).await
}

/// The levels of each service in its own baseline.
pub(super) struct BaselineLevels(BTreeMap<Arc<ServiceId>, BTreeMap<OperationScope, Vec<OperationLevel>>>);

impl BaselineLevels {
    pub(super) async fn load(context: &InspectionContext<'_>) -> Result<Self, Error> {
        let mut baselines =
            Vec::from_iter(context.frozen.of_services.values().copied().chain([context.baseline]));
        baselines.sort_by_key(|period| (period.start_ms, period.end_ms));
        baselines.dedup();

        let mut levels = Self(BTreeMap::new());
        for baseline in baselines {
            for timeline in list_slots(baseline) {
                let slot = load_slot(context, timeline).await?;
                let services = slot.chunk_by(|a, b| Arc::ptr_eq(&a.service, &b.service));
                for own in services.filter(|own| context.baseline_of(&own[0].service) == baseline) {
                    let scopes = levels.0.entry(Arc::clone(&own[0].service)).or_default();
                    own.iter().for_each(|one| scopes.entry(one.scope).or_default().push(one.level));
                }
            }
        }
        Ok(levels)
    }

    pub(super) fn get(&self, service: &ServiceId, scope: OperationScope) -> Option<OperationLevel> {
        Some(OperationLevel::from_parts(self.0.get(service)?.get(&scope)?))
    }

    /// Returns the services with a change in the whole window or in its last minute.
    pub(super) fn find_changed(&self, context: &InspectionContext<'_>) -> BTreeSet<ServiceId> {
        let idle = vec![RequestSums::default(); context.resources.timeline.steps.len()];
        let has_changed = |service: &&ServiceId| {
            let current = context.services.get(*service).map(|sums| &sums.scopes);
            let earlier = self.0.get(*service).into_iter().flat_map(BTreeMap::keys);
            let scopes = BTreeSet::from_iter(current.into_iter().flat_map(BTreeMap::keys).chain(earlier));

            scopes.into_iter().any(|scope| {
                let level = self.get(service, *scope).unwrap_or_default();
                let steps = current.and_then(|scopes| scopes.get(scope)).unwrap_or(&idle);
                (0..steps.len()).any(|first| level.has_changed(*scope, &steps[first..]))
            })
        };

        let services = BTreeSet::from_iter(context.services.keys().chain(self.0.keys().map(Arc::as_ref)));
        services.into_iter().filter(has_changed).cloned().collect()
    }
}
