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
const MINUTES: usize = 5;
/// Maximum number of tenants with a history.
const MAX_TENANTS: usize = 10_000;
/// Maximum number of tenants with their own `tenant` label value. Further tenants share
/// [`OVERFLOW_TENANT_LABEL`].
const MAX_COUNTED: usize = 1_000;
/// Not a valid tenant name, so it cannot collide with one.
const OTHERS: &str = "~others";

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct TenantLabel {
    tenant: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct RefusedLabel {
    tenant: String,
    reason: &'static str,
}

/// A tenant's accepted and rejected items in one minute.
#[derive(Debug, Default)]
struct Minute {
    number: u64,
    items: u64,
    refused: BTreeMap<&'static str, u64>,
}

#[derive(Debug, Default)]
struct Tenants {
    minutes: HashMap<Tenant, VecDeque<Minute>>,
    /// Tenants that have their own `tenant` label value.
    counted: HashSet<Tenant>,
}

/// The usage history and metrics of all tenants.
#[derive(Debug)]
pub(crate) struct Usage {
    tenants: Mutex<Tenants>,
    items: Family<TenantLabel, Counter>,
    refused: Family<RefusedLabel, Counter>,
    started: Instant,
}

impl Usage {
    pub(crate) fn new(metrics: &Metrics) -> Self {
        Self {
            tenants: Mutex::default(),
            items: metrics.family(
                "tricord_ingester_tenant_items_total",
                "Samples, spans and log records acknowledged, by tenant; those of tenants beyond a thousand are summed",
            ),
            refused: metrics.family(
                "tricord_ingester_tenant_refused_total",
                "Samples, spans and log records refused, by tenant and reason",
            ),
            started: Instant::now(),
        }
    }

    /// Counts acknowledged items.
    pub(crate) fn took(&self, tenant: &Tenant, items: u64) {
        if items > 0 {
            let tenant = self.note(tenant, self.started.elapsed(), |minute| minute.items += items);
            self.items.get_or_create(&TenantLabel { tenant }).inc_by(items);
        }
    }

    /// Counts rejected items.
    pub(crate) fn refused(&self, tenant: &Tenant, reason: &'static str, items: u64) {
        if items > 0 {
            let count = |minute: &mut Minute| *minute.refused.entry(reason).or_default() += items;
            let tenant = self.note(tenant, self.started.elapsed(), count);
            self.refused.get_or_create(&RefusedLabel { tenant, reason }).inc_by(items);
        }
    }

    /// Applies `update` to the tenant's counts for the current minute. Returns the tenant's label value for
    /// metrics.
    fn note(&self, tenant: &Tenant, now: Duration, note: impl FnOnce(&mut Minute)) -> String {
        let number = now.as_secs() / 60;
        let mut tenants = self.tenants.lock();
        let Tenants { minutes, counted } = &mut *tenants;
        if minutes.len() >= MAX_TENANTS && !minutes.contains_key(tenant) {
            minutes.retain(|_, minutes| minutes.back().is_some_and(|last| last.number + 1 >= number));
        }
        if minutes.len() < MAX_TENANTS || minutes.contains_key(tenant) {
            let minutes = minutes.entry(tenant.clone()).or_default();
            if minutes.back().is_none_or(|last| last.number < number) {
                minutes.push_back(Minute { number, ..Minute::default() });
            }
            while minutes.len() > MINUTES + 1 {
                minutes.pop_front();
            }
            minutes.back_mut().map(note);
        }
        if counted.len() < MAX_COUNTED && !counted.contains(tenant) {
            counted.insert(tenant.clone());
        }
        if counted.contains(tenant) { tenant.as_str() } else { OTHERS }.to_owned()
    }

    /// Returns the current rate and recent rejections of each tenant that has either.
    pub(crate) fn report(&self) -> Vec<TenantUse> {
        self.report_at(self.started.elapsed())
    }

    fn report_at(&self, now: Duration) -> Vec<TenantUse> {
        let number = now.as_secs() / 60;
        // The rate is averaged over the previous minute and the elapsed part of the current minute.
        let counted_s = (now.as_secs_f64() - number.saturating_sub(1) as f64 * 60.0).max(1.0);
        let report = |(tenant, minutes): (&Tenant, &VecDeque<Minute>)| {
            let recent = || minutes.iter().filter(|minute| minute.number + MINUTES as u64 >= number);
            let items: u64 =
                recent().filter(|minute| minute.number + 1 >= number).map(|minute| minute.items).sum();
            let mut refused = BTreeMap::new();
            for (reason, items) in recent().flat_map(|minute| &minute.refused) {
                *refused.entry(*reason).or_insert(0) += items;
            }
            let refused = refused.into_iter();
            let refused: Vec<RefusedItems> =
                refused.map(|(reason, items)| RefusedItems { reason: reason.to_owned(), items }).collect();
            (items > 0 || !refused.is_empty()).then(|| TenantUse {
                tenant: tenant.as_str().to_owned(),
                series: 0,
                items_per_s: items as f64 / counted_s,
                refused,
            })
        };
        self.tenants.lock().minutes.iter().filter_map(report).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_those_of_now_and_refusals_those_of_some_minutes() {
        let usage = Usage::new(&Metrics::new());
        let shop = Tenant::new("shop").unwrap();
        let at = Duration::from_secs;
        usage.note(&shop, at(30), |minute| *minute.refused.entry("rate").or_default() += 7);
        usage.note(&shop, at(70), |minute| minute.items += 600);
        usage.note(&shop, at(130), |minute| minute.items += 300);
        let one = |now| usage.report_at(at(now)).pop();
        let now = one(150).unwrap();
        assert_eq!((now.tenant.as_str(), now.items_per_s, now.refused[0].items), ("shop", 10.0, 7));
        assert_eq!(one(299).unwrap().refused[0].items, 7);
        assert_eq!(one(360), None);
    }
}
