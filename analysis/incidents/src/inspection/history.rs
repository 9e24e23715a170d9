//! The daily and weekly history of each service, from one cached summary per day.

use std::collections::BTreeMap;
use std::sync::Arc;

use tricord_correlation::period::DAY_MS;
use tricord_correlation::reader::{
    Operation, OperationOptions, OperationSums, RequestSums, SystemReader, Timeline,
};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::significance::{MIN_FACTOR, quantile};
use tricord_engine::Error;
use tricord_engine::summary_reuse::SummaryKey;
use tricord_model::Signal;

use super::abrupt::{MAX_REMAINING_TRAFFIC, MIN_SLOWDOWN_FACTOR, SLOT_MS};
use super::context::{HistoryKind, InspectedResources, InspectionContext};
use super::indicator::{Indicator, median};

const SLOTS_PER_DAY: usize = 144;
/// Jobs and peaks move, so "the same time" extends by this many slots in both directions.
const MARGIN_SLOTS: usize = 6;
/// The baseline of an abrupt change starts this many slots earlier.
const BASELINE_SLOTS: usize = 9;
/// The share of failures and the latency of fewer requests say little.
pub(super) const MIN_SAMPLES: f64 = 20.0;
const WEEK_DAYS: usize = 7;
const WEEK_MS: i64 = WEEK_DAYS as i64 * DAY_MS;
const HISTORY_DAYS: usize = 14;
const MIN_DAYS: usize = 2;
/// The history ends at this many consecutive days without requests.
const MAX_EMPTY_DAYS: usize = 3;
/// The days of a service are alike if none has exceeded the usual value by this factor.
const STEADY_FACTOR: f64 = 1.15;
/// A value is abnormal if it is this much worse than ever at this time of the week, even if other hours are worse.
const UNPRECEDENTED_FACTOR: f64 = 3.0;
/// Low rates vary too much for a smaller loss of traffic to be a problem.
const MIN_LOST_REQUESTS_PER_SECOND: f64 = 10.0 / 60.0;

/// The indicators of one service in each slot of one day.
struct ServiceDay {
    service: ServiceId,
    slots: [[f32; SLOTS_PER_DAY]; Indicator::ALL.len()],
    /// The first slot with requests.
    first_slot: usize,
}

impl ServiceDay {
    fn new(service: ServiceId, steps: &[RequestSums]) -> Self {
        // One failed request at night is not the worst moment of the day, so a quiet slot includes its neighbors.
        let value = |indicator: Indicator, slot: usize| {
            let widened = (0..=MARGIN_SLOTS)
                .map(|margin| &steps[slot.saturating_sub(margin)..steps.len().min(slot + margin + 1)]);
            let sums = widened
                .map(RequestSums::from_steps)
                .find(|sums| sums.samples >= MIN_SAMPLES || indicator == Indicator::Traffic);
            indicator.value(sums.unwrap_or_default(), SLOT_MS) as f32
        };

        let slots = Indicator::ALL.map(|indicator| std::array::from_fn(|slot| value(indicator, slot)));
        Self { service, slots, first_slot: steps.iter().take_while(|step| step.count == 0.0).count() }
    }
}

/// Reads requests from counters, which are exact at a low cost, unless some spans have none.
pub(super) async fn read_requests(
    context: &InspectionContext<'_>,
    session: &CorrelationSession<'_>,
    resources: &InspectedResources,
    timeline: &Timeline,
) -> Result<Vec<Operation>, Error> {
    let reader =
        SystemReader::new(session, &context.request.definitions, &resources.directory, timeline).await?;
    if resources.has_uncounted_spans() {
        Ok(reader.read_operations(OperationOptions::default()).await?.operations)
    } else {
        reader.read_counted_operations().await
    }
}

/// Returns the services of the day that ends at `end_ms`, in order.
async fn load_day(context: &InspectionContext<'_>, end_ms: i64) -> Result<Arc<[ServiceDay]>, Error> {
    let fork = context.fork_for_history(HistoryKind::Requests);
    let read = async {
        let timeline = Timeline::until(end_ms, SLOT_MS, SLOTS_PER_DAY as i64);
        let resources = InspectedResources::for_timeline(&fork, timeline).await?;
        read_requests(context, &fork, &resources, &resources.timeline).await
    };
    let compute = async {
        let operations = fork.skip_failed("a day of the history", read.await);
        let services = OperationSums::by_service(&operations, SLOTS_PER_DAY);
        Ok(services
            .into_iter()
            .filter_map(|(service, sums)| Some(ServiceDay::new(service, sums.requests()?)))
            .collect())
    };

    let mut signals = vec![Signal::Metrics];
    signals.extend(context.resources.has_uncounted_spans().then_some(Signal::Traces));
    let key = SummaryKey { name: "requests of a day".to_owned(), signals, end_ms };
    context.session.load_summary(key, size_of::<ServiceId>(), &fork, Box::pin(compute)).await
}

/// The complete days before the inspected time.
pub(super) struct RequestHistory {
    /// Yesterday is first.
    days: Vec<Arc<[ServiceDay]>>,
    /// For a service with an incident, the same weekdays from before the problem. They replace the first of `days`.
    substitutes: BTreeMap<ServiceId, Vec<Arc<[ServiceDay]>>>,
    /// The slot of the day at which the window ends.
    slot: usize,
}

impl RequestHistory {
    pub(super) async fn load(context: &InspectionContext<'_>) -> Result<Self, Error> {
        let midnight_ms = context.settled_time_ms(DAY_MS);
        let horizon_ms = context.session.horizon_ms()?.max(0);

        let mut days: Vec<Arc<[ServiceDay]>> = Vec::new();
        for age in 0..HISTORY_DAYS as i64 {
            let end_ms = midnight_ms - age * DAY_MS;
            if end_ms - DAY_MS < horizon_ms
                || days.iter().rev().take_while(|day| day.is_empty()).count() == MAX_EMPTY_DAYS
            {
                break;
            }
            days.push(load_day(context, end_ms).await?);
        }

        let mut substitutes = BTreeMap::new();
        for (service, baseline) in &context.frozen.of_services {
            let mut earlier: Vec<Arc<[ServiceDay]>> = Vec::new();
            for age in 0..days.len() as i64 {
                let end_ms = midnight_ms - age * DAY_MS;
                if end_ms <= baseline.end_ms {
                    break;
                }

                let end_ms = baseline.end_ms - (baseline.end_ms - end_ms).rem_euclid(WEEK_MS);
                let has_expired = end_ms - DAY_MS < horizon_ms;
                earlier.push(if has_expired { Arc::default() } else { load_day(context, end_ms).await? });
            }
            substitutes.insert(service.clone(), earlier);
        }

        let slot = (context.settled_time_ms(SLOT_MS) - midnight_ms) / SLOT_MS;
        Ok(Self { days, substitutes, slot: slot as usize })
    }

    pub(super) fn is_empty(&self) -> bool {
        self.days.iter().all(|day| day.is_empty())
    }

    pub(super) fn get(&self, service: &ServiceId, indicator: Indicator) -> IndicatorHistory {
        // A substitute may precede the service, which would look like a day without traffic.
        let substitutes = self.substitutes.get(service).filter(|_| indicator != Indicator::Traffic);
        let substitutes = substitutes.map_or(&[][..], Vec::as_slice);

        let mut values = Vec::new();
        for day in substitutes.iter().chain(&self.days[substitutes.len()..]).rev() {
            let own = day.binary_search_by(|one| one.service.cmp(service)).ok().map(|index| &day[index]);
            match own {
                // The service did not exist before its first slot, which is incomplete.
                Some(own) if values.is_empty() => {
                    values.extend(own.slots[indicator as usize].iter().skip(own.first_slot + 1))
                }
                Some(own) => values.extend(own.slots[indicator as usize]),
                None if values.is_empty() => {}
                None if day.is_empty() => values.extend([f32::NAN; SLOTS_PER_DAY]),
                None => {
                    values.extend([indicator.value(RequestSums::default(), SLOT_MS) as f32; SLOTS_PER_DAY])
                }
            }
        }
        IndicatorHistory { indicator, values, slot: self.slot }
    }
}

/// The values that are normal for one indicator of a service at the inspected time.
#[derive(Clone, Copy, Debug)]
pub(super) struct NormalRange {
    /// The median at this time of the day.
    pub(super) usual: f64,
    /// A worse value is a warning.
    pub(super) limit: f64,
    pub(super) critical_limit: f64,
}

/// One indicator of a service in each slot until the last midnight.
pub(super) struct IndicatorHistory {
    indicator: Indicator,
    values: Vec<f32>,
    slot: usize,
}

impl IndicatorHistory {
    /// Returns the values around this time, `age` days ago.
    fn same_time(&self, age: usize) -> impl Iterator<Item = f64> + Clone {
        self.values_from(age, MARGIN_SLOTS)
    }

    /// Like [`Self::same_time`], but starts `earlier_slots` before this time.
    fn values_from(&self, age: usize, earlier_slots: usize) -> impl Iterator<Item = f64> + Clone {
        let center = (self.values.len() + self.slot).checked_sub(age * SLOTS_PER_DAY);
        let slots = center.map_or(0..0, |center| {
            center.saturating_sub(earlier_slots)..self.values.len().min(center + MARGIN_SLOTS + 1)
        });
        self.values[slots].iter().map(|value| f64::from(*value))
    }

    /// Returns the worst value around this time, `age` days ago, or NaN.
    pub(super) fn worst_at(&self, age: usize) -> f64 {
        self.indicator.worst(self.same_time(age))
    }

    /// Returns whether the traffic had just fallen below `ratio` times its level around this time, `age` days ago.
    pub(super) fn has_dropped(&self, age: usize, ratio: f64) -> bool {
        let mut peak = 0.0;
        self.values_from(age, MARGIN_SLOTS + BASELINE_SLOTS).any(|rate| {
            peak = rate.max(peak);
            rate < ratio * peak && self.worst_at(age) < ratio * peak
        })
    }

    /// Returns the worst value of each day of which at least half is known.
    fn daily_worst(&self) -> Vec<f64> {
        let days = self.values.rchunks(SLOTS_PER_DAY).filter(|day| 2 * day.len() >= SLOTS_PER_DAY);
        days.map(|day| self.indicator.worst(day.iter().map(|value| f64::from(*value)))).collect()
    }

    fn has_enough_days(&self) -> bool {
        self.same_time(MIN_DAYS).next().is_some()
    }

    /// Returns the worst value of a typical day.
    pub(super) fn typical_worst(&self) -> Option<f64> {
        self.has_enough_days().then(|| median(self.daily_worst().into_iter()))
    }

    /// Returns the highest value that most days, or both of the last weeks, have reached around this time.
    pub(super) fn recurring_peak(&self) -> Option<f64> {
        let daily = quantile((1..=WEEK_DAYS).map(|age| self.worst_at(age)), 0.5)
            .filter(|_| self.has_enough_days())?;
        let [last_week, week_before] = [WEEK_DAYS, HISTORY_DAYS].map(|age| self.worst_at(age).max(0.0));
        Some(daily.max(last_week.min(week_before)))
    }

    /// Returns the failures or the latency up to which a peak like those of two earlier days is normal, and up to which it
    /// is not critical. Both are 0 without such peaks.
    pub(super) fn familiar_limits(&self, usual: f64) -> [f64; 2] {
        let mut peaks = self.daily_worst();
        peaks.retain(|peak| *peak > MIN_SLOWDOWN_FACTOR * usual);
        peaks.sort_by(|a, b| b.total_cmp(a));

        let limit = peaks.get(1).map_or(0.0, |peak| MIN_FACTOR * peak);
        let [max_rise, max_critical_rise] = self.indicator.max_familiar_rises();
        [limit.min(usual + max_rise), (2.0 * limit).min(usual + max_critical_rise)]
    }

    /// Returns whether a latency or a rate like `value` has lasted since this time yesterday, so that it counts as normal.
    pub(super) fn is_established(&self, range: NormalRange, value: f64) -> bool {
        let since =
            &self.values[(self.values.len() + self.slot).saturating_sub(SLOTS_PER_DAY + MARGIN_SLOTS)..];
        let known = since.iter().map(|value| f64::from(*value));
        self.indicator != Indicator::Failures
            && self.indicator.is_worse(median(known), range.limit)
            && self.indicator.is_worse(median(self.same_time(1)), range.usual.midpoint(value))
    }

    pub(super) fn normal_range(&self) -> Option<NormalRange> {
        let indicator = self.indicator;
        let typical_worst = self.typical_worst()?;
        let week = (1..=WEEK_DAYS).flat_map(|age| self.same_time(age));
        let usual = median(week.clone());
        if usual.is_nan() {
            return None;
        }

        // Without a whole week, the other days say nothing about a weekend.
        let [last_week, week_before] = [WEEK_DAYS, HISTORY_DAYS].map(|age| median(self.same_time(age)));
        let worst_of_week = if last_week.is_nan() { f64::NAN } else { indicator.worst(week) };

        if indicator == Indicator::Traffic {
            let usual = usual.min(last_week.max(week_before));
            let limit = (MAX_REMAINING_TRAFFIC * usual)
                .min(typical_worst / MIN_FACTOR)
                .max(worst_of_week / UNPRECEDENTED_FACTOR)
                .min(usual - MIN_LOST_REQUESTS_PER_SECOND);

            let critical_limit = limit.min(typical_worst / UNPRECEDENTED_FACTOR);
            return (usual >= MIN_LOST_REQUESTS_PER_SECOND).then_some(NormalRange {
                usual,
                limit,
                critical_limit,
            });
        }

        let usual = usual.max(last_week.min(week_before));
        let is_steady = indicator.worst(self.daily_worst()) <= STEADY_FACTOR * usual;
        let factor = if is_steady { MIN_SLOWDOWN_FACTOR } else { MIN_FACTOR };
        let critical_level = usual + indicator.critical_rise();

        let mut limit =
            (factor * typical_worst.max(usual).max(self.recurring_peak()?)).max(usual + indicator.min_rise());
        let weekly_job = if indicator == Indicator::Latency { self.worst_at(WEEK_DAYS) } else { 0.0 };
        let critical_limit = (2.0 * limit).max(critical_level).max(MIN_FACTOR * weekly_job);
        if !worst_of_week.is_nan() {
            limit = limit.min((UNPRECEDENTED_FACTOR * worst_of_week).max(critical_level));
        }

        let [familiar_limit, familiar_critical_limit] = self.familiar_limits(usual);
        Some(NormalRange {
            usual,
            limit: limit.max(familiar_limit),
            critical_limit: critical_limit.max(familiar_critical_limit),
        })
    }
}
