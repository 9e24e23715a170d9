//! Tracks the data that this process accepts and rejects for each tenant, so that operators can see how close
//! a tenant is to its limits.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use tricord_metadata_client::{RefusedItems, TenantUse};
use tricord_model::Tenant;
use tricord_runtime::Metrics;

/// Number of past minutes to keep, in addition to the current minute.
const HISTORY_MINUTES: usize = 5;
/// Maximum number of tenants with a history.
const MAX_TENANTS: usize = 10_000;
/// Maximum number of tenants with their own `tenant` label value. Further tenants share
/// [`OVERFLOW_TENANT_LABEL`].
const MAX_LABELED_TENANTS: usize = 1_000;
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

/// A tenant's accepted and rejected items in one minute.
#[derive(Debug, Default)]
struct MinuteCounts {
    /// Minutes since the tracker was created.
    index: u64,
    items: u64,
    rejected: BTreeMap<&'static str, u64>,
}

#[derive(Debug, Default)]
struct TenantHistories {
    minutes: HashMap<Tenant, VecDeque<MinuteCounts>>,
    /// Tenants that have their own `tenant` label value.
    labeled: HashSet<Tenant>,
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
                "Samples, spans and log records acknowledged, by tenant; tenants after the first 1000 \
                 are combined as ~others",
            ),
            rejected: metrics.family(
                "tricord_ingester_tenant_refused_total",
                "Samples, spans and log records rejected, by tenant and reason",
            ),
            started: Instant::now(),
        }
    }

    /// Counts acknowledged items.
    pub(crate) fn record_accepted(&self, tenant: &Tenant, items: u64) {
        if items > 0 {
            let tenant = self.update_minute(tenant, self.started.elapsed(), |minute| minute.items += items);
            self.items.get_or_create(&TenantLabel { tenant }).inc_by(items);
        }
    }

    /// Counts rejected items.
    pub(crate) fn record_rejected(&self, tenant: &Tenant, reason: &'static str, items: u64) {
        if items > 0 {
            let count = |minute: &mut MinuteCounts| *minute.rejected.entry(reason).or_default() += items;
            let tenant = self.update_minute(tenant, self.started.elapsed(), count);
            self.rejected.get_or_create(&TenantRejectionLabels { tenant, reason }).inc_by(items);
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
        let TenantHistories { minutes, labeled } = &mut *tenants;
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
        let report = |(tenant, minutes): (&Tenant, &VecDeque<MinuteCounts>)| {
            let recent =
                || minutes.iter().filter(|minute| minute.index + HISTORY_MINUTES as u64 >= current_minute);
            let items: u64 =
                recent().filter(|minute| minute.index + 1 >= current_minute).map(|minute| minute.items).sum();
            let mut rejected = BTreeMap::new();
            for (reason, items) in recent().flat_map(|minute| &minute.rejected) {
                *rejected.entry(*reason).or_insert(0) += items;
            }
            let rejected = rejected.into_iter();
            let rejected: Vec<RefusedItems> =
                rejected.map(|(reason, items)| RefusedItems { reason: reason.to_owned(), items }).collect();
            (items > 0 || !rejected.is_empty()).then(|| TenantUse {
                tenant: tenant.as_str().to_owned(),
                series: 0,
                items_per_s: items as f64 / window_s,
                refused: rejected,
            })
        };
        self.tenants.lock().minutes.iter().filter_map(report).collect()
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
        usage.update_minute(&shop, seconds(30), |minute| *minute.rejected.entry("rate").or_default() += 7);
        usage.update_minute(&shop, seconds(70), |minute| minute.items += 600);
        usage.update_minute(&shop, seconds(130), |minute| minute.items += 300);
        let report_at = |now| usage.report_at(seconds(now)).pop();
        let report = report_at(150).unwrap();
        assert_eq!((report.tenant.as_str(), report.items_per_s, report.refused[0].items), ("shop", 10.0, 7));
        assert_eq!(report_at(299).unwrap().refused[0].items, 7);
        assert_eq!(report_at(360), None);
    }
}
