//! Decides how urgent a cause is, from the figures and the history of only the services that it harms.

use tricord_api::types::causes::{AffectedEndpoint, EvidenceKind};
use tricord_api::types::inspection::{Finding, Severity};
use tricord_correlation::causes::WORST_ENTRY_WEIGHT;
use tricord_correlation::period::{DAY_MS, MAX_SCRAPE_INTERVAL_MS};
use tricord_correlation::reader::{OperationScope, RequestSums};
use tricord_correlation::resource::ServiceId;
use tricord_correlation::significance::MIN_FACTOR;

use super::abrupt::{BaselineLevels, MIN_SLOWDOWN_FACTOR, OperationLevel, SLOT_MS};
use super::context::{InspectionContext, MIN_DEAD_MS, WINDOW_MS};
use super::indicator::Indicator;
use super::lower_severity;
use super::seasonal::SeasonalComparison;

/// The loss of this share of a service's requests is critical after [`LASTING_S`].
const LASTING_CRITICAL_SHARE: f64 = 0.01;
const LASTING_S: i64 = 120;
/// A rise by [`Indicator::critical_rise`] is critical after this time.
const SEVERE_S: i64 = 60;
/// An endpoint is down if this share of its requests fails.
const DOWN_SHARE: f64 = 0.5;
const MIN_DOWN_SAMPLES: f64 = 3.0;
/// The earlier days on which a slowdown or a lack of traffic is usual.
const SEASONS: [(usize, &str); 2] = [(1, "yesterday"), (7, "a week ago")];
/// A drop of the traffic is usual if it fell to this part on an earlier day, plus the part that
/// remains now, up to a limit.
const USUAL_DROP_RATIO: f64 = 0.25;
const MAX_REMAINING_RATIO: f64 = 0.3;

/// A lower severity, and the sentence that explains it.
type Discount = (Severity, String);

/// The figures that decide the severity of causes.
pub(super) struct SeverityRater<'a> {
    pub(super) context: &'a InspectionContext<'a>,
    pub(super) levels: &'a BaselineLevels,
    pub(super) seasonal: SeasonalComparison,
}

impl SeverityRater<'_> {
    fn level(&self, service: &ServiceId) -> OperationLevel {
        self.levels.get(service, OperationScope::Requests).unwrap_or_default()
    }

    fn is_critical(&self, endpoint: &AffectedEndpoint, duration_s: i64) -> bool {
        let level = self.level(&endpoint.service);
        let sums = self.context.requests_of(&endpoint.service);
        let spread_ms = self.context.services.get(&endpoint.service).map_or(0, |own| own.spread_ms);
        let duration_s = duration_s - spread_ms / 1000;

        let lost_share =
            level.lost_share(sums).min(endpoint.failed_share).max(WORST_ENTRY_WEIGHT * endpoint.failed_share);
        let usual_seconds = level.get(Indicator::Latency);
        let added_seconds =
            endpoint.added_seconds.min(Indicator::Latency.value(sums, WINDOW_MS) - usual_seconds);

        let is_severe = lost_share >= Indicator::Failures.critical_rise()
            || added_seconds >= usual_seconds.max(Indicator::Latency.critical_rise());
        let is_lasting = lost_share >= LASTING_CRITICAL_SHARE.max(level.get(Indicator::Failures))
            && duration_s >= LASTING_S;
        (is_severe && duration_s >= SEVERE_S) || is_lasting
    }

    /// Returns whether most requests of an endpoint fail, although it has too few for the service's history to show that.
    fn is_endpoint_down(&self, service: &ServiceId) -> bool {
        let failed_share = |sums| Indicator::Failures.value(sums, WINDOW_MS);
        let scopes = self.context.services.get(service).into_iter().flat_map(|sums| &sums.scopes);
        let mut endpoints = scopes.filter(|(scope, _)| matches!(scope, OperationScope::Endpoint(_)));

        failed_share(self.context.requests_of(service)) < Indicator::Failures.critical_rise()
            && endpoints.any(|(scope, steps)| {
                let sums = RequestSums::from_steps(steps);
                let usual = self.levels.get(service, *scope).unwrap_or_default().get(Indicator::Failures);
                sums.samples >= MIN_DOWN_SAMPLES && failed_share(sums) - usual >= DOWN_SHARE
            })
    }

    /// Discounts failures or a slowdown if the service's history has such peaks.
    fn discount_peak(
        &self,
        service: &ServiceId,
        indicator: Indicator,
        severity: Severity,
    ) -> Option<Discount> {
        let history = self.seasonal.history.get(service, indicator);
        let value = self.seasonal.current_value(service, indicator, SLOT_MS)?;
        let level = self.level(service).get(indicator);

        // The ten-minute value of a fault that has just started is still low.
        let sums = self.context.requests_of(service);
        let value = value.max(indicator.value(sums, WINDOW_MS) / MIN_FACTOR);
        let is_alike =
            |peak: f64| peak > MIN_SLOWDOWN_FACTOR * level && value > level && value <= MIN_FACTOR * peak;

        let lower = if severity == Severity::Critical { Severity::Warning } else { Severity::Info };
        if history.recurring_peak().is_some_and(is_alike) {
            let severity = if indicator == Indicator::Latency { Severity::Info } else { lower };
            return Some((severity, "The same usually happens at this time.".to_owned()));
        }
        if history.typical_worst().is_some_and(is_alike) {
            return Some((lower, "The same happens on most days.".to_owned()));
        }

        let (_, name) = SEASONS
            .into_iter()
            .find(|(age, _)| indicator == Indicator::Latency && is_alike(history.worst_at(*age)))?;
        Some((lower, format!("The same happened at this time {name}.")))
    }

    /// Discounts moderate harm if the service had such peaks on several days, at any time. It uses the figures of the
    /// endpoint, so that healthy endpoints do not hide its outage.
    fn discount_familiar(&self, endpoint: &AffectedEndpoint, duration_s: i64) -> Option<Discount> {
        // A fault that has just started fills only a part of the window.
        let filled_share = (duration_s * 1000).clamp(SEVERE_S * 1000, WINDOW_MS) as f64 / WINDOW_MS as f64;
        let rate = |indicator: Indicator, rise: f64| {
            let history = self.seasonal.history.get(&endpoint.service, indicator);
            let limits = history.normal_range().map(|range| history.familiar_limits(range.usual));
            let value = self.level(&endpoint.service).get(indicator) + rise / filled_share;
            match limits {
                Some([limit, _]) if value <= limit => Severity::Info,
                Some([_, critical_limit]) if value <= critical_limit => Severity::Warning,
                _ => Severity::Critical,
            }
        };

        let is_slow = endpoint.added_seconds >= Indicator::Latency.min_rise();
        let of_latency = is_slow.then(|| rate(Indicator::Latency, endpoint.added_seconds));
        let of_failures =
            (endpoint.failed_share > 0.0).then(|| rate(Indicator::Failures, endpoint.failed_share));
        Some((of_latency.max(of_failures)?, "Several earlier days had similar peaks.".to_owned()))
    }

    /// Discounts missing requests if the traffic was as low at about this time a day or a week earlier. Without that
    /// history, they are critical only if the service has stopped sending data too.
    fn discount_silence(&self, endpoint: &AffectedEndpoint, duration_s: i64) -> Option<Discount> {
        let service = &endpoint.service;
        let history = self.seasonal.history.get(service, Indicator::Traffic);
        let remaining = (1.0 - endpoint.failed_share).clamp(0.0, MAX_REMAINING_RATIO);
        let rate = self.seasonal.current_value(service, Indicator::Traffic, WINDOW_MS).unwrap_or(0.0);

        // At the end of a peak, the traffic returns to the level of earlier days.
        let is_usual = |age: usize| {
            history.has_dropped(age, USUAL_DROP_RATIO + remaining)
                || (history.worst_at(age) > 0.0 && history.worst_at(age) < MIN_FACTOR * rate)
        };
        if let Some((_, name)) = SEASONS.into_iter().find(|(age, _)| is_usual(*age)) {
            return Some((Severity::Info, format!("The traffic was also low at about this time {name}.")));
        }

        // A service with rare samples is alive if it has sent one long after the onset.
        let max_pause_ms = (duration_s * 1000 - MIN_DEAD_MS).clamp(MIN_DEAD_MS, MAX_SCRAPE_INTERVAL_MS);
        let is_alive =
            self.context.list_running(max_pause_ms).any(|entry| ServiceId::from(&entry.resource) == *service);
        (is_alive && history.worst_at(1).is_nan()).then(|| (Severity::Warning, String::new()))
    }

    /// Sets the severity of a cause.
    pub(super) fn rate(&self, finding: &mut Finding) {
        let window = self.context.window;
        let duration_s = finding.recovered_s.unwrap_or(window.end_ms / 1000)
            - finding.onset_s.unwrap_or(window.start_ms / 1000);

        // Failures that callers handle, and lasting errors that only logs show, may still harm users.
        let severity = match finding.evidence.first().map(|evidence| evidence.kind) {
            _ if finding.affected.iter().any(|endpoint| self.is_critical(endpoint, duration_s)) => {
                Severity::Critical
            }
            _ if finding.harm.is_some() => Severity::Warning,
            Some(EvidenceKind::Errors) => Severity::Warning,
            Some(EvidenceKind::ErrorLogs) if duration_s >= LASTING_S => Severity::Warning,
            _ => Severity::Info,
        };
        finding.severity = severity;

        // After a day, the history shows the problem itself.
        let incident = self.context.find_incident(finding);
        if incident.is_some_and(|incident| window.end_ms - incident.onset_s * 1000 > DAY_MS) {
            return;
        }

        let discounts =
            finding.affected.iter().map(|endpoint| match Indicator::from_symptom(&finding.symptom) {
                _ if finding.change.is_some() => None,
                Some(Indicator::Traffic) => self.discount_silence(endpoint, duration_s),
                _ if endpoint.failed_share > 0.0 && self.is_endpoint_down(&endpoint.service) => None,
                _ => {
                    let indicator =
                        if endpoint.failed_share > 0.0 { Indicator::Failures } else { Indicator::Latency };
                    let peak = self.discount_peak(&endpoint.service, indicator, severity);
                    let familiar = self.discount_familiar(endpoint, duration_s);
                    peak.into_iter().chain(familiar).min_by_key(|(lower, _)| *lower)
                }
            });
        let discounts: Option<Vec<Discount>> = discounts.collect();
        if let Some((severity, reason)) = discounts.into_iter().flatten().max() {
            lower_severity(finding, severity, &reason);
        }
    }
}
