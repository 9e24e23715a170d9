//! Decides which services are unhealthy, for the service list, the map and MCP.

use std::collections::BTreeMap;

use tricord_api::types::catalog::{RequestStats, ServiceDetails, ServiceSymptom, ServiceTraffic};

use crate::period::HOUR_MS;
use crate::resource::ServiceId;
use crate::significance::{MIN_FACTOR, MIN_SHARE_INCREASE};

/// Fewer requests say nothing about latency or silence.
const MIN_REQUESTS: u64 = 20;
/// A smaller increase in the number of errors, which has a Poisson distribution, counts as noise.
const MIN_STANDARD_DEVIATIONS: f64 = 3.0;
/// A service that had no requests in the previous hour is failing from this ratio.
const NEW_SERVICE_ERROR_RATIO: f64 = 0.02;

/// Returns whether the error ratio has risen.
fn has_more_errors(now: RequestStats, before: RequestStats) -> bool {
    // A few earlier requests without an error do not show that errors are unusual.
    let undetectable_ratio =
        (RequestStats::MIN_ERRORS as f64 / before.requests as f64).min(NEW_SERVICE_ERROR_RATIO / 2.0);
    let expected = before.error_ratio.max(undetectable_ratio) * now.requests as f64;

    let min_increase = if before.requests > 0 { MIN_SHARE_INCREASE } else { NEW_SERVICE_ERROR_RATIO };
    now.errors >= RequestStats::MIN_ERRORS
        && now.errors as f64 - expected >= MIN_STANDARD_DEVIATIONS * expected.sqrt()
        && now.error_ratio >= (before.error_ratio * MIN_FACTOR).max(before.error_ratio + min_increase)
}

fn is_slower(now: ServiceTraffic, before: ServiceTraffic) -> bool {
    let latencies = now.latency_seconds.zip(before.latency_seconds);
    now.stats.requests.min(before.stats.requests) >= MIN_REQUESTS
        && latencies.is_some_and(|(now, before)| now.p95 >= (before.p95 * 2.0).max(before.p95 + 0.01))
}

fn rate(details: &mut ServiceDetails, has_incident: bool, observed_ms: i64) {
    let before = details.previous_hour.unwrap_or_default();
    if let Some(ServiceTraffic { stats, .. }) = &mut details.traffic {
        stats.is_failing |= has_more_errors(*stats, before.stats);
    }

    let now = details.traffic.unwrap_or_default();
    let expected_requests = before.stats.requests as f64 * observed_ms as f64 / HOUR_MS as f64;
    let symptoms = [
        (ServiceSymptom::Down, details.activity.is_down),
        (ServiceSymptom::Errors, now.stats.is_failing),
        (ServiceSymptom::Latency, is_slower(now, before)),
        (
            ServiceSymptom::NoRequests,
            now.stats.requests == 0 && before.stats.requests.min(expected_requests as u64) >= MIN_REQUESTS,
        ),
        (ServiceSymptom::Incident, has_incident),
    ];
    details.symptoms =
        symptoms.into_iter().filter_map(|(symptom, is_present)| is_present.then_some(symptom)).collect();
}

/// Compares `services` with those of the previous hour, and adds the ones whose absence is a symptom.
/// `observed_ms` is the time for which all requests are known.
pub(super) fn add_symptoms(
    services: &mut BTreeMap<ServiceId, ServiceDetails>,
    mut earlier: BTreeMap<ServiceId, ServiceDetails>,
    incident_services: &[ServiceId],
    observed_ms: i64,
) {
    let has_incident =
        |service: &ServiceId| incident_services.iter().any(|other| other.is_compatible_with(service));
    for (service, details) in services.iter_mut() {
        details.previous_hour = earlier.remove(service).and_then(|before| before.traffic);
        rate(details, has_incident(service), observed_ms);
    }

    for (service, mut absent) in earlier {
        absent.previous_hour = absent.traffic.take();
        absent.instances = 0;
        absent.activity.is_down = false;
        rate(&mut absent, has_incident(&service), observed_ms);
        if !absent.symptoms.is_empty() {
            services.insert(service, absent);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tricord_api::types::catalog::LatencyQuantiles;

    use super::*;
    use crate::period::Period;

    const WINDOW: Period = Period { start_ms: HOUR_MS, end_ms: 2 * HOUR_MS };

    /// Returns services with 1,000 requests, given their errors and their p95. A p95 of 0 means no traffic.
    fn services(rows: &[(&str, f64, f64)]) -> BTreeMap<ServiceId, ServiceDetails> {
        let service = |&(name, errors, p95): &(&str, f64, f64)| {
            let fields = json!({ "signals": [], "first_seen": 0, "last_seen": 0, "instances": 1, "versions": [], "is_down": name == "host" });
            let latency_seconds = Some(LatencyQuantiles { p50: p95, p95, p99: p95 });
            let traffic = (p95 > 0.0).then(|| ServiceTraffic {
                stats: RequestStats::new(1000.0, errors, WINDOW),
                latency_seconds,
            });
            let details = ServiceDetails { traffic, ..serde_json::from_value(fields).unwrap() };
            (ServiceId { name: name.to_owned(), ..ServiceId::default() }, details)
        };
        rows.iter().map(service).collect()
    }

    #[test]
    fn rates_services_against_the_previous_hour() {
        let earlier = services(&[
            ("broken", 500.0, 0.1),
            ("failing", 1.0, 0.1),
            ("flaky", 5.0, 0.1),
            ("gone", 0.0, 0.1),
            ("job", 0.0, 0.0),
            ("noisy", 30.0, 0.1),
            ("slow", 0.0, 0.1),
        ]);
        let mut current = services(&[
            ("broken", 510.0, 0.1),
            ("failing", 40.0, 0.1),
            ("flaky", 11.0, 0.1),
            ("host", 0.0, 0.0),
            ("logs", 0.0, 0.0),
            ("new", 25.0, 0.1),
            ("noisy", 35.0, 0.1),
            ("slow", 0.0, 0.3),
        ]);
        add_symptoms(&mut current, earlier, &[], HOUR_MS);

        let symptoms = BTreeMap::from_iter(
            current.into_iter().map(|(service, details)| (service.name, details.symptoms)),
        );
        let expected = json!({
            "broken": ["errors"], "failing": ["errors"], "flaky": [], "gone": ["no_requests"], "host": ["down"], "logs": [],
            "new": ["errors"], "noisy": [], "slow": ["latency"],
        });
        assert_eq!(json!(symptoms), expected);
    }
}
