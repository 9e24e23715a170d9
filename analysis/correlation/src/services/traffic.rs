//! Request rate, error ratio and latency of services, by the spans' own times.
//!
//! The figures come from the data nodes' summaries of requests. If there are too many requests, or sampling has removed
//! some, roll-ups count them instead. Roll-ups have coarse durations and know only the name of a service, so they cannot
//! serve a name that several services or DeepFlow's captures have.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tricord_api::types::catalog::{LatencyQuantiles, RequestStats, ServiceTraffic};
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_fragment::operation_stats::{OperationOutcome, OperationStatsQuery, service_labels};
use tricord_model::duration_buckets::{BUCKETS_PER_DOUBLING, bucket_index, midpoint_ns};
use tricord_model::text::quote;
use tricord_model::{Labels, Signal};

use crate::definitions::EntityDefinitions;
use crate::period::Period;
use crate::reader::{EntityDirectory, Operation, SystemReader, Timeline};
use crate::resource::{REQUEST_SPAN, ServiceId};
use crate::session::{CorrelationSession, SpanGroup};
use crate::significance::{Proportion, bucket_quantile};

/// With more requests in the window, building their summaries would make the first response slow.
const MAX_SUMMARIZED_REQUESTS: f64 = 2e6;
const COARSE_LATENCY_WARNING: &str = "some latency quantiles are estimated from power-of-two buckets and can be \
     off by up to a factor of two; for precise quantiles, select a service or a shorter, recent window";

/// The requests or calls that a service or another entity received.
#[derive(Default)]
pub(crate) struct RequestTotals {
    pub(crate) failures: Proportion,
    /// The number of spans in each duration bucket.
    buckets: BTreeMap<u16, f64>,
}

impl RequestTotals {
    /// Adds requests. Those in bucket 0 have no duration.
    fn add(&mut self, count: f64, is_failed: bool, bucket: u16) {
        self.failures.add(count, is_failed);
        if bucket > 0 {
            *self.buckets.entry(bucket).or_default() += count;
        }
    }

    pub(crate) fn add_operation(&mut self, operation: &Operation) {
        for cell in &operation.cells {
            self.add(cell.count, operation.is_failed(), cell.bucket);
        }
    }

    /// Adds the requests of a roll-up, and spreads each of its buckets evenly over the finer ones.
    fn add_rollup(&mut self, group: &SpanGroup) {
        self.failures.add(group.spans as f64, group.is_error());
        for (bucket, spans) in &group.buckets {
            let last = bucket_index(bucket.upper_bound() as u64);
            for index in (1..=last).rev().take(BUCKETS_PER_DOUBLING.into()) {
                *self.buckets.entry(index).or_default() += *spans as f64 / f64::from(BUCKETS_PER_DOUBLING);
            }
        }
    }

    pub(crate) fn to_traffic(&self, period: Period) -> ServiceTraffic {
        let seconds = |share: f64| Some(midpoint_ns(bucket_quantile(&self.buckets, share)?) / 1e9);
        let latency =
            || Some(LatencyQuantiles { p50: seconds(0.5)?, p95: seconds(0.95)?, p99: seconds(0.99)? });
        ServiceTraffic {
            stats: RequestStats::new(self.failures.total, self.failures.hits, period),
            latency_seconds: latency(),
        }
    }
}

type TotalsByService<'a> = BTreeMap<&'a ServiceId, RequestTotals>;

/// Reads the requests of the services that have spans other than captures.
struct TrafficReader<'a> {
    session: &'a CorrelationSession<'a>,
    window: Period,
    /// The services by their [`service_labels`].
    by_labels: HashMap<Labels, &'a ServiceId>,
    /// The services that roll-ups can count.
    by_name: BTreeMap<&'a str, &'a ServiceId>,
}

/// Returns the name that all services have.
fn only_name<'a>(mut services: impl Iterator<Item = &'a ServiceId>) -> Option<&'a str> {
    let name = &services.next()?.name;
    services.all(|service| service.name == *name).then_some(name)
}

impl<'a> TrafficReader<'a> {
    fn new(
        session: &'a CorrelationSession<'a>,
        window: Period,
        entries: &[CatalogEntry],
        listed: &'a BTreeSet<ServiceId>,
    ) -> Self {
        let mut by_labels = HashMap::new();
        let mut namesakes: BTreeMap<&str, BTreeSet<Option<&ServiceId>>> = BTreeMap::new();
        for entry in entries.iter().filter(|entry| entry.signal == Signal::Traces) {
            let service = listed.get(&ServiceId::from(&entry.resource)).filter(|_| !entry.is_capture());
            namesakes.entry(&entry.resource.service).or_default().insert(service);
            if let Some(service) = service {
                by_labels.entry(service_labels(&entry.labels)).or_insert(service);
            }
        }

        let unique = namesakes.into_values().filter(|services| services.len() == 1).flatten().flatten();
        let by_name = unique.map(|service| (service.name.as_str(), service)).collect();
        Self { session, window, by_labels, by_name }
    }

    fn condition(&self) -> String {
        let name = only_name(self.by_labels.values().copied())
            .map(|name| format!("resource.service.name = {} && ", quote(name)));
        name.unwrap_or_default() + REQUEST_SPAN
    }

    /// Returns the totals, and whether they may be extrapolated from the traces that sampling has kept.
    async fn read_summaries(&self, services: &[&'a ServiceId]) -> Result<(TotalsByService<'a>, bool), Error> {
        let query = OperationStatsQuery {
            start_ns: self.window.start_ns().unsigned_abs(),
            step_ns: self.window.end_ns().abs_diff(self.window.start_ns()),
            steps: 1,
            service: only_name(services.iter().copied()).map(str::to_owned),
            is_summary: true,
            ..OperationStatsQuery::default()
        };
        let clusters = self.session.read_operations(query, u64::MAX).await?;

        let mut totals: TotalsByService<'a> =
            services.iter().map(|service| (*service, RequestTotals::default())).collect();
        let operations = clusters.iter().flat_map(|cluster| &cluster.stats.operations);
        for (key, operation) in operations.filter(|(key, _)| key.role.is_inbound()) {
            let service = self.by_labels.get(&service_labels(&key.resource));
            let Some(own) = service.and_then(|service| totals.get_mut(service)) else { continue };
            for cell in &operation.cells {
                own.add(cell.count as f64, key.outcome != OperationOutcome::Success, cell.bucket);
            }
        }

        Ok((totals, clusters.iter().any(|cluster| cluster.stats.has_sampled_storage)))
    }

    async fn read_rollups(&self) -> Result<TotalsByService<'a>, Error> {
        let mut totals: TotalsByService<'a> =
            self.by_name.values().map(|service| (*service, RequestTotals::default())).collect();
        for group in
            self.session.count_spans(&self.condition(), "resource.service.name, status", self.window).await?
        {
            if let Some(service) =
                group.key.first().and_then(|name| self.by_name.get(name.to_unquoted_string().as_str()))
            {
                totals.entry(service).or_default().add_rollup(&group);
            }
        }
        Ok(totals)
    }

    async fn read(&self) -> Result<TotalsByService<'a>, Error> {
        let session = self.session;
        let has_shared_name = |service: &&ServiceId| !self.by_name.contains_key(service.name.as_str());
        let is_small = self.by_name.is_empty()
            || session.estimate_spans(&self.condition(), self.window).await? <= MAX_SUMMARIZED_REQUESTS;
        let summarized = Vec::from_iter(
            self.by_labels.values().copied().filter(|service| is_small || has_shared_name(service)),
        );

        let mut totals = TotalsByService::new();
        if !summarized.is_empty()
            && let Some((found, is_sampled)) = session
                .skip_over_limit("the summaries of requests", self.read_summaries(&summarized).await)?
        {
            if is_small && !is_sampled {
                return Ok(found);
            }
            if is_sampled && summarized.iter().any(has_shared_name) {
                session.warn("the requests of services with equal names may be estimated from the traces that sampling kept".to_owned());
            }
            totals = found;
        }

        if self.by_name.is_empty() {
            return Ok(totals);
        }

        for (service, counted) in self.read_rollups().await? {
            if totals.get(service).is_none_or(|known| known.failures != counted.failures) {
                session.warn(COARSE_LATENCY_WARNING.to_owned());
                totals.insert(service, counted);
            }
        }
        Ok(totals)
    }
}

/// Returns the traffic of the `listed` services that have spans other than captures. `entries` must be the whole catalog.
pub(super) async fn measure(
    session: &CorrelationSession<'_>,
    window: Period,
    entries: &[CatalogEntry],
    listed: &BTreeSet<ServiceId>,
) -> Result<BTreeMap<ServiceId, ServiceTraffic>, Error> {
    let reader = TrafficReader::new(session, window, entries, listed);
    if reader.by_labels.is_empty() {
        return Ok(BTreeMap::new());
    }

    let totals = session.skip_over_limit("request rates", reader.read().await)?.unwrap_or_default();
    Ok(ActivePeriods::new(window, entries).to_traffic(totals))
}

/// Returns the traffic of the services that have request metrics but no spans.
#[tricord_runtime::boxed_future]
pub(super) async fn measure_untraced(
    session: &CorrelationSession<'_>,
    window: Period,
    entries: &[CatalogEntry],
    definitions: &EntityDefinitions,
) -> Result<BTreeMap<ServiceId, ServiceTraffic>, Error> {
    let with_spans = entries.iter().filter(|entry| entry.signal == Signal::Traces);
    let traced = with_spans.map(|entry| ServiceId::from(&entry.resource)).collect();
    let directory = EntityDirectory::new(entries.to_vec());
    let timeline = Timeline::for_totals(window);
    let reader = SystemReader::new(session, definitions, &directory, &timeline).await?;
    let operations = reader.read_untraced_operations(&traced).await?;

    let mut totals = TotalsByService::new();
    for request in operations.iter().filter(|one| one.role.is_inbound() && !traced.contains(one.service())) {
        totals.entry(request.service()).or_default().add_operation(request);
    }
    Ok(ActivePeriods::new(window, entries).to_traffic(totals))
}

/// The part of a window since each service's first span, or else its first sample. Over the whole window, the rate of a service that has
/// just started would be far too low.
pub(crate) struct ActivePeriods {
    window: Period,
    first_seen_ms: BTreeMap<ServiceId, i64>,
}

impl ActivePeriods {
    /// The shortest period, so that a first request does not appear as a high rate.
    const MIN_DURATION_MS: i64 = 10_000;

    pub(crate) fn new(window: Period, entries: &[CatalogEntry]) -> Self {
        let mut measuring = Vec::from_iter(
            entries.iter().filter(|entry| matches!(entry.signal, Signal::Traces | Signal::Metrics)),
        );
        measuring.sort_unstable_by_key(|entry| (entry.signal != Signal::Traces, entry.first_seen_ms));

        let mut first_seen_ms = BTreeMap::new();
        for entry in measuring {
            first_seen_ms.entry(ServiceId::from(&entry.resource)).or_insert(entry.first_seen_ms);
        }
        Self { window, first_seen_ms }
    }

    fn to_traffic(&self, totals: TotalsByService<'_>) -> BTreeMap<ServiceId, ServiceTraffic> {
        totals
            .into_iter()
            .map(|(service, totals)| (service.clone(), totals.to_traffic(self.get(service))))
            .collect()
    }

    /// Returns the whole window for an unknown service.
    pub(crate) fn get(&self, service: &ServiceId) -> Period {
        let first_ms = self.first_seen_ms.get(service).copied().unwrap_or(0);
        let start_ms = first_ms.min(self.window.end_ms - Self::MIN_DURATION_MS).max(self.window.start_ms);
        Period { start_ms, ..self.window }
    }
}

#[cfg(test)]
mod tests {
    use tricord_traceql::metric::{Bucket, estimate_quantile};
    use tricord_traceql::value::Value;

    use super::*;

    #[test]
    fn quantiles_of_rollups_are_those_of_traceql() {
        let bucket = |ms: i64| Bucket::from_value(&Value::Duration(ms * 1_000_000), false).unwrap();
        let buckets = [(bucket(100), 60), (bucket(530), 40)];
        let mut totals = RequestTotals::default();
        totals.add_rollup(&SpanGroup { key: Vec::new(), spans: 100, buckets: buckets.into() });

        let latency = totals.to_traffic(Period::new("window", 0, 50_000).unwrap()).latency_seconds.unwrap();
        for (quantile, seconds) in [(0.5, latency.p50), (0.99, latency.p99)] {
            let expected_ns = estimate_quantile(quantile, buckets.into_iter()).unwrap();
            assert!((seconds * 1e9 / expected_ns - 1.0).abs() < 0.03, "{seconds} s, but {expected_ns} ns");
        }
    }
}
