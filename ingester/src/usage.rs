//! Tracks the data that this process accepts and rejects for each tenant, so that operators can see how close
//! a tenant is to its limits.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::AddAssign;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tricord_metadata_client::{RefusedItems, TenantUse};
use tricord_model::Tenant;
use tricord_runtime::{Metrics, now_ms};

use crate::outcome::{Rejections, WrittenCounts};

/// Number of past minutes to keep, in addition to the current minute.
const HISTORY_MINUTES: usize = 5;
/// Maximum number of tenants with a history.
const MAX_TENANTS: usize = 10_000;
/// Maximum number of tenants with their own `tenant` label value. Further tenants share
/// [`OVERFLOW_TENANT_LABEL`].
const MAX_LABELED_TENANTS: usize = 1_000;
/// Maximum number of error messages to keep, over all tenants and reasons. It limits the size of a heartbeat.
const MAX_MESSAGES: usize = 500;
/// Not a valid tenant name, so it cannot collide with one.
const OVERFLOW_TENANT_LABEL: &str = "~others";

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct TenantLabel {
    tenant: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct TenantRejectionLabels {
    tenant: String,
    reason: &'static str,
}

/// A number of items, by signal.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SignalCounts {
    pub(crate) samples: u64,
    pub(crate) spans: u64,
    pub(crate) records: u64,
    pub(crate) profiles: u64,
    /// Requests that were rejected before their items were decoded.
    pub(crate) requests: u64,
}

impl SignalCounts {
    fn total(self) -> u64 {
        self.samples + self.spans + self.records + self.profiles + self.requests
    }
}

impl AddAssign for SignalCounts {
    fn add_assign(&mut self, other: Self) {
        self.samples += other.samples;
        self.spans += other.spans;
        self.records += other.records;
        self.profiles += other.profiles;
        self.requests += other.requests;
    }
}

impl From<&Rejections> for SignalCounts {
    fn from(rejected: &Rejections) -> Self {
        Self {
            samples: rejected.samples,
            spans: rejected.spans,
            records: rejected.records,
            profiles: rejected.profiles,
            requests: 0,
        }
    }
}

/// A tenant's accepted and rejected items in one minute.
#[derive(Debug, Default)]
struct MinuteCounts {
    /// Minutes since the tracker was created.
    index: u64,
    accepted: SignalCounts,
    rejected: BTreeMap<&'static str, SignalCounts>,
}

#[derive(Debug, Default)]
struct TenantHistories {
    minutes: HashMap<Tenant, VecDeque<MinuteCounts>>,
    /// Tenants that have their own `tenant` label value.
    labeled: HashSet<Tenant>,
    /// The latest error message for a tenant and reason, with its Unix time in milliseconds.
    messages: HashMap<(Tenant, &'static str), (i64, String)>,
}

/// The usage history and metrics of all tenants.
#[derive(Debug)]
pub(crate) struct UsageTracker {
    tenants: Mutex<TenantHistories>,
    items: Family<TenantLabel, Counter>,
    rejected: Family<TenantRejectionLabels, Counter>,
    started: Instant,
}

impl UsageTracker {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            tenants: Mutex::default(),
            items: metrics.family(
                "tricord_ingester_tenant_items_total",
                "Samples, spans, log records and profiles acknowledged, by tenant; tenants after the first \
                 1000 are combined as ~others",
            ),
            rejected: metrics.family(
                "tricord_ingester_tenant_refused_total",
                "Samples, spans, log records and profiles rejected, by tenant and reason",
            ),
            started: Instant::now(),
        }
    }

    /// Counts acknowledged items.
    pub(crate) fn record_accepted(&self, tenant: &Tenant, written: WrittenCounts) {
        if written.items() > 0 {
            let samples = written.samples + written.histograms;
            let counts = SignalCounts {
                samples,
                spans: written.spans,
                records: written.records,
                profiles: written.profiles,
                requests: 0,
            };
            let tenant =
                self.update_minute(tenant, self.started.elapsed(), |minute| minute.accepted += counts);
            self.items.get_or_create(&TenantLabel { tenant }).inc_by(written.items());
        }
    }

    /// Counts the items in `rejected`, and keeps its first error message.
    pub(crate) fn record_rejections(&self, tenant: &Tenant, reason: &'static str, rejected: &Rejections) {
        self.record_rejected(tenant, reason, rejected.into(), rejected.reasons.first().map(String::as_str));
    }

    /// Counts the items that shards rejected: `over_series_limit` samples or profiles because of the series
    /// limit, and the other items because of their timestamps.
    pub(crate) fn record_shard_rejections(
        &self,
        tenant: &Tenant,
        rejected: &Rejections,
        over_series_limit: u64,
    ) {
        // A request has either samples or profiles.
        let profiles = over_series_limit.min(rejected.profiles);
        let series =
            SignalCounts { samples: over_series_limit - profiles, profiles, ..SignalCounts::default() };
        let samples = rejected.samples.saturating_sub(series.samples);
        let time =
            SignalCounts { samples, profiles: rejected.profiles - profiles, ..SignalCounts::from(rejected) };
        // Shards do not label their messages, so a message can be attributed only if there is one reason.
        let has_one_reason = series.total() == 0 || time.total() == 0;
        let message = rejected.reasons.first().map(String::as_str).filter(|_| has_one_reason);
        self.record_rejected(tenant, "series", series, message);
        self.record_rejected(tenant, "time", time, message);
    }

    /// Counts rejected items, and keeps the error message that the client received.
    pub(crate) fn record_rejected(
        &self,
        tenant: &Tenant,
        reason: &'static str,
        counts: SignalCounts,
        message: Option<&str>,
    ) {
        if counts.total() == 0 {
            return;
        }
        if let Some(message) = message {
            self.store_message(tenant, reason, message);
        }
        let count = |minute: &mut MinuteCounts| *minute.rejected.entry(reason).or_default() += counts;
        let tenant = self.update_minute(tenant, self.started.elapsed(), count);
        self.rejected.get_or_create(&TenantRejectionLabels { tenant, reason }).inc_by(counts.total());
    }

    /// Stores a message, and evicts the oldest one if there are too many.
    fn store_message(&self, tenant: &Tenant, reason: &'static str, message: &str) {
        let mut tenants = self.tenants.lock();
        let messages = &mut tenants.messages;
        messages.insert((tenant.clone(), reason), (now_ms(), message.to_owned()));
        if messages.len() > MAX_MESSAGES
            && let Some(oldest) = messages.iter().min_by_key(|(_, value)| value.0).map(|(key, _)| key.clone())
        {
            messages.remove(&oldest);
        }
    }

    /// Applies `update` to the tenant's counts for the current minute. Returns the tenant's label value for
    /// metrics.
    fn update_minute(
        &self,
        tenant: &Tenant,
        now: Duration,
        update: impl FnOnce(&mut MinuteCounts),
    ) -> String {
        let current_minute = now.as_secs() / 60;
        let mut tenants = self.tenants.lock();
        let TenantHistories { minutes, labeled, .. } = &mut *tenants;

        if minutes.len() >= MAX_TENANTS && !minutes.contains_key(tenant) {
            minutes.retain(|_, minutes| minutes.back().is_some_and(|last| last.index + 1 >= current_minute));
        }
        if minutes.len() < MAX_TENANTS || minutes.contains_key(tenant) {
            let minutes = minutes.entry(tenant.clone()).or_default();
            if minutes.back().is_none_or(|last| last.index < current_minute) {
                minutes.push_back(MinuteCounts { index: current_minute, ..MinuteCounts::default() });
            }
            while minutes.len() > HISTORY_MINUTES + 1 {
                minutes.pop_front();
            }
            minutes.back_mut().map(update);
        }

        if labeled.len() < MAX_LABELED_TENANTS && !labeled.contains(tenant) {
            labeled.insert(tenant.clone());
        }
        if labeled.contains(tenant) { tenant.as_str() } else { OVERFLOW_TENANT_LABEL }.to_owned()
    }

    /// Returns the current rate and recent rejections of each tenant that has either.
    pub(crate) fn report(&self) -> Vec<TenantUse> {
        self.report_at(self.started.elapsed())
    }

    fn report_at(&self, now: Duration) -> Vec<TenantUse> {
        let current_minute = now.as_secs() / 60;
        // The rate is averaged over the previous minute and the elapsed part of the current minute.
        let window_s = (now.as_secs_f64() - current_minute.saturating_sub(1) as f64 * 60.0).max(1.0);

        let tenants = self.tenants.lock();
        let report = |(tenant, minutes): (&Tenant, &VecDeque<MinuteCounts>)| {
            let mut accepted = SignalCounts::default();
            let mut rejected: BTreeMap<&'static str, SignalCounts> = BTreeMap::new();
            for minute in
                minutes.iter().filter(|minute| minute.index + HISTORY_MINUTES as u64 >= current_minute)
            {
                if minute.index + 1 >= current_minute {
                    accepted += minute.accepted;
                }
                for (reason, counts) in &minute.rejected {
                    *rejected.entry(*reason).or_default() += *counts;
                }
            }

            let to_proto = |(reason, counts): (&'static str, SignalCounts)| {
                let (message_time_ms, message) =
                    tenants.messages.get(&(tenant.clone(), reason)).cloned().unwrap_or_default();
                RefusedItems {
                    reason: reason.to_owned(),
                    items: counts.total(),
                    samples: counts.samples,
                    spans: counts.spans,
                    log_records: counts.records,
                    profiles: counts.profiles,
                    message,
                    message_time_ms,
                }
            };
            let refused: Vec<RefusedItems> = rejected.into_iter().map(to_proto).collect();

            (accepted.total() > 0 || !refused.is_empty()).then(|| TenantUse {
                tenant: tenant.as_str().to_owned(),
                items_per_s: accepted.total() as f64 / window_s,
                samples_per_s: accepted.samples as f64 / window_s,
                spans_per_s: accepted.spans as f64 / window_s,
                log_records_per_s: accepted.records as f64 / window_s,
                profiles_per_s: accepted.profiles as f64 / window_s,
                refused,
                ..TenantUse::default()
            })
        };

        tenants.minutes.iter().filter_map(report).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_current_rate_and_recent_rejections() {
        let usage = UsageTracker::new(&Metrics::new());
        let shop = Tenant::new("shop").unwrap();
        let seconds = Duration::from_secs;
        usage.update_minute(&shop, seconds(30), |minute| {
            minute.rejected.entry("rate").or_default().spans += 7
        });
        usage.update_minute(&shop, seconds(70), |minute| minute.accepted.samples += 600);
        usage.update_minute(&shop, seconds(130), |minute| minute.accepted.records += 300);
        let report_at = |now| usage.report_at(seconds(now)).pop();
        let report = report_at(150).unwrap();
        assert_eq!((report.tenant.as_str(), report.items_per_s, report.refused[0].items), ("shop", 10.0, 7));
        assert_eq!(report_at(299).unwrap().refused[0].items, 7);
        assert_eq!(report_at(360), None);
    }

    #[test]
    fn limits_the_number_of_reported_messages() {
        let usage = UsageTracker::new(&Metrics::new());
        let rejected =
            Rejections { spans: 1, reasons: vec!["no trace ID".to_owned()], ..Rejections::default() };
        for index in 0..MAX_MESSAGES + 10 {
            usage.record_rejections(&Tenant::new(&format!("tenant-{index}")).unwrap(), "invalid", &rejected);
        }
        let report = usage.report();
        let messages = report.iter().filter(|tenant| tenant.refused[0].message == "no trace ID").count();
        assert_eq!((report.len(), messages), (MAX_MESSAGES + 10, MAX_MESSAGES));
    }
}
