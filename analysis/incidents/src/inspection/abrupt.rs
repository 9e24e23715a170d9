//! Selects the services whose last minutes differ from their baseline hour.
//!
//! The tests use only sums, and root cause analysis then decides whether there is a problem. The baseline consists of
//! ten-minute summaries, so each minute reads only the window.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tricord_correlation::period::{MINUTE_MS, Period};
use tricord_correlation::reader::{OperationScope, OperationSums, RequestSums, Timeline};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::significance::{MIN_FACTOR, poisson_surprise, quantile};
use tricord_engine::Error;
use tricord_engine::summary_reuse::SummaryKey;
use tricord_model::Signal;

use super::context::{InspectedResources, InspectionContext, OPERATION_OPTIONS, WINDOW_MS, round_down};
use super::indicator::{Indicator, median};

/// The length of a summarized period.
pub(super) const SLOT_MS: i64 = 10 * MINUTE_MS;
const MIN_SURPRISE: f64 = 3.0;
const MIN_SAMPLES: f64 = 2.5;
/// The failures in a window that are assumed if the baseline has none.
const MIN_EXPECTED_FAILURES: f64 = 0.1;
/// The smallest slowdown that the means of counters reveal. Spans also show that only a few requests are slow.
pub(super) const MIN_SLOWDOWN_FACTOR: f64 = 1.25;
const MIN_TRACED_SLOWDOWN_FACTOR: f64 = 1.1;
/// A slowdown must exceed this multiple of the usual deviation.
const MIN_DEVIATIONS: f64 = 6.0;
/// A change by this factor counts however much the steps vary.
const CLEAR_FACTOR: f64 = 3.0;
/// Traffic is bursty if this share of the steps has less than half of the mean rate.
const QUIET_QUANTILE: f64 = 0.3;
pub(super) const MAX_REMAINING_TRAFFIC: f64 = 0.5;
const MIN_MISSING_REQUESTS: f64 = 10.0;

/// Returns the smaller of the middle values, or NaN. A short baseline has few values, so half of them may be of one fault.
fn lower_median(values: impl Iterator<Item = f64>) -> f64 {
    quantile(values, 0.5).unwrap_or(f64::NAN)
}

/// The typical values of some operations, which a fault in up to half of the time does not affect.
#[derive(Clone, Copy, Default)]
pub(super) struct OperationLevel {
    indicators: [f32; Indicator::ALL.len()],
    rejected_share: f32,
    /// The median absolute deviation of the latency of a step.
    latency_deviation: f32,
    /// The rate of a quiet step.
    quiet_rate: f32,
}

impl OperationLevel {
    fn from_steps(steps: &[RequestSums], step_ms: i64) -> Self {
        let values = |indicator: Indicator| steps.iter().map(move |step| indicator.value(*step, step_ms));
        let latency = lower_median(values(Indicator::Latency));
        let rate = values(Indicator::Traffic).sum::<f64>() / steps.len() as f64;

        // The median of rare events is 0, so their mean counts up to one per step.
        let total = RequestSums::from_steps(steps);
        let typical_share = |events: fn(&RequestSums) -> f64| {
            let rare_share = (events(&total) / total.count).min(steps.len() as f64 / total.samples);
            lower_median(steps.iter().map(|step| events(step) / step.count)).max(rare_share)
        };

        Self {
            indicators: [typical_share(|step| step.failures), latency, rate].map(|value| value as f32),
            rejected_share: typical_share(|step| step.rejections) as f32,
            latency_deviation: median(values(Indicator::Latency).map(|value| (value - latency).abs())) as f32,
            quiet_rate: quantile(values(Indicator::Traffic), QUIET_QUANTILE).unwrap_or_default() as f32,
        }
    }

    fn from_parts(parts: &[Self]) -> Self {
        let median_of =
            |field: &dyn Fn(&Self) -> f32| median(parts.iter().map(|part| field(part).into())) as f32;
        let typical = |indicator: Indicator| {
            let values = parts.iter().map(|part| part.get(indicator));
            if indicator == Indicator::Traffic { median(values) } else { lower_median(values) }
        };

        Self {
            indicators: Indicator::ALL.map(|indicator| typical(indicator) as f32),
            rejected_share: lower_median(parts.iter().map(|part| part.rejected_share.into())) as f32,
            latency_deviation: median_of(&|part| part.latency_deviation),
            quiet_rate: median_of(&|part| part.quiet_rate),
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

    fn has_more_failures(self, sums: RequestSums) -> bool {
        let outcomes =
            [(sums.failures, self.get(Indicator::Failures)), (sums.rejections, self.rejected_share.into())];
        outcomes.into_iter().any(|(count, usual_share)| {
            let observed = count * sums.samples / sums.count;
            let expected = (sums.samples * MIN_FACTOR * usual_share).max(MIN_EXPECTED_FAILURES);
            observed >= MIN_SAMPLES && poisson_surprise(observed, expected) >= MIN_SURPRISE
        })
    }

    fn is_slow(self, sums: RequestSums, duration_ms: i64, is_traced: bool) -> bool {
        let usual = self.get(Indicator::Latency);
        let noise = MIN_DEVIATIONS
            * f64::from(self.latency_deviation)
            * (WINDOW_MS as f64 / duration_ms as f64).sqrt();
        let factor = if is_traced { MIN_TRACED_SLOWDOWN_FACTOR } else { MIN_SLOWDOWN_FACTOR };

        let limit = (usual + noise)
            .min(CLEAR_FACTOR * usual)
            .max(factor * usual)
            .max(usual + Indicator::Latency.min_rise());
        usual > 0.0 && sums.samples >= MIN_SAMPLES && sums.seconds > limit * sums.count
    }

    fn is_missing(self, sums: RequestSums, duration_ms: i64) -> bool {
        let expected = self.get(Indicator::Traffic) * duration_ms as f64 / 1000.0;
        let limit = (MAX_REMAINING_TRAFFIC * expected).min(expected - MIN_MISSING_REQUESTS);
        sums.count <= limit || (sums.count == 0.0 && expected >= 1.0)
    }

    /// Returns whether a consumer that keeps its rate would miss many of these messages.
    fn has_surged(self, sums: RequestSums, duration_ms: i64) -> bool {
        let limit = MIN_FACTOR * self.get(Indicator::Traffic) * duration_ms as f64 / 1000.0;
        sums.count >= limit + MIN_MISSING_REQUESTS
    }

    /// Returns whether a window without requests is nothing special.
    fn is_bursty(self) -> bool {
        let min_rate = MIN_MISSING_REQUESTS * 1000.0 / WINDOW_MS as f64;
        f64::from(self.quiet_rate) < min_rate.max(MAX_REMAINING_TRAFFIC * self.get(Indicator::Traffic))
    }
}

/// The level of one scope of a service in one slot.
struct SlotLevel {
    service: Arc<ServiceId>,
    scope: OperationScope,
    level: OperationLevel,
}

fn slot_until(end_ms: i64) -> Timeline {
    Timeline::until(end_ms, WINDOW_MS, SLOT_MS / WINDOW_MS)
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
    ends.map(slot_until).collect()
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
                let first = steps.iter().take_while(|step| step.count == 0.0).count();
                let level = OperationLevel::from_steps(&steps[first..], periods[0].duration_ms());
                levels.push(SlotLevel { service: Arc::clone(&service), scope, level });
            }
        }
        Ok(levels)
    };

    let key = SummaryKey { name: format!("operations from {start_ms}"), signals, end_ms };
    context.session.load_summary(key, size_of::<ServiceId>(), &fork, Box::pin(compute)).await
}

/// Returns a rate of a service in the last complete slot, or `offset_ms` before it.
pub(super) async fn read_rate(
    context: &InspectionContext<'_>,
    service: &ServiceId,
    scope: OperationScope,
    offset_ms: i64,
) -> Result<f64, Error> {
    let slot = load_slot(context, slot_until(context.settled_time_ms(SLOT_MS) - offset_ms)).await?;
    let index = slot.binary_search_by(|one| (&*one.service, one.scope).cmp(&(service, scope)));
    Ok(index.map_or(0.0, |index| slot[index].level.get(Indicator::Traffic)))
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

    /// Returns whether a service has changed in the whole window or in its last minute.
    async fn has_changed(&self, context: &InspectionContext<'_>, service: &ServiceId) -> Result<bool, Error> {
        let idle = OperationSums::default();
        let current = context.services.get(service).unwrap_or(&idle);
        let mut scopes = BTreeSet::from_iter(current.scopes.keys().copied());
        scopes.extend(self.0.get(service).into_iter().flat_map(BTreeMap::keys));

        for scope in scopes {
            let level = self.get(service, scope).unwrap_or_default();
            let steps = current.scopes.get(&scope).map_or(&[][..], Vec::as_slice);

            let last_minute = RequestSums::from_steps(&steps[steps.len() / 2..]);
            for (sums, duration_ms) in [(RequestSums::from_steps(steps), WINDOW_MS), (last_minute, MINUTE_MS)]
            {
                let mut is_missing =
                    matches!(scope, OperationScope::Role(_)) && level.is_missing(sums, duration_ms);
                // Rare samples look like bursts in the baseline, but the window has their mean rate.
                if is_missing && level.is_bursty() && current.spread_ms == 0 {
                    is_missing = read_rate(context, service, scope, 0).await?
                        < level.get(Indicator::Traffic) / CLEAR_FACTOR;
                }

                if is_missing
                    || (scope == OperationScope::SentMessages && level.has_surged(sums, duration_ms))
                    || level.has_more_failures(sums)
                    || level.is_slow(sums, duration_ms, current.is_traced)
                {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    pub(super) async fn find_changed(
        &self,
        context: &InspectionContext<'_>,
    ) -> Result<Vec<ServiceId>, Error> {
        let mut changed = Vec::new();
        for service in BTreeSet::from_iter(context.services.keys().chain(self.0.keys().map(Arc::as_ref))) {
            if self.has_changed(context, service).await? {
                changed.push(service.clone());
            }
        }
        Ok(changed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_in_half_of_the_baseline_does_not_hide_the_next_one() {
        let healthy = RequestSums { count: 500.0, samples: 500.0, seconds: 2.0, ..RequestSums::default() };
        let faulty = RequestSums { failures: 200.0, rejections: 200.0, seconds: 400.0, ..healthy };
        let current = RequestSums { failures: 50.0, seconds: 100.0, ..healthy };

        let of_steps = OperationLevel::from_steps(&[healthy, healthy, faulty, faulty], WINDOW_MS);
        let slots = [healthy, faulty].map(|sums| OperationLevel::from_steps(&[sums; 5], WINDOW_MS));
        for level in [of_steps, OperationLevel::from_parts(&slots)] {
            assert!(level.is_slow(current, WINDOW_MS, true) && level.has_more_failures(current));
            assert!(level.has_more_failures(RequestSums { rejections: 50.0, ..healthy }));
            assert!(!level.is_slow(healthy, WINDOW_MS, true) && !level.has_more_failures(healthy));
        }
    }
}
