//! Tracks recent CPU use per tenant and decides which tenant to throttle. The caller passes the time.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::Semaphore;

/// Half-life of recorded CPU time.
const HALF_LIFE_S: f64 = 10.0;
/// How long a tenant counts as active after its last work.
const ACTIVE_TTL: Duration = Duration::from_secs(60);
/// Decayed CPU time below which no tenant is throttled. Equals continuous use of a quarter of a CPU.
const THROTTLE_THRESHOLD_CPU_S: f64 = 0.25 * HALF_LIFE_S / std::f64::consts::LN_2;
/// CPU time of one task beyond this duration is multiplied by [`LONG_WORK_WEIGHT`] when tenants are compared.
/// A throttled tenant uses little CPU, so without the weight the throttling would soon shift to a tenant that
/// runs many short queries.
pub(super) const LONG_WORK_THRESHOLD: Duration = Duration::from_millis(50);
const LONG_WORK_WEIGHT: f64 = 20.0;
/// Inactive tenants are evicted when this many are tracked.
const MAX_TRACKED_TENANTS: usize = 10_000;

/// A tenant's decayed CPU time as of `updated_at`.
#[derive(Debug)]
pub(super) struct CpuUsage {
    pub(super) cpu_s: f64,
    /// Like `cpu_s`, but CPU time beyond [`LONG_WORK_THRESHOLD`] is multiplied by [`LONG_WORK_WEIGHT`].
    weighted_s: f64,
    updated_at: Instant,
    /// Thread permits for this tenant's work while it is throttled. They are per tenant, so that the backlog
    /// of a previously throttled tenant does not delay this one.
    pub(super) permits: Arc<Semaphore>,
}

impl CpuUsage {
    fn decay(&self, now: Instant) -> f64 {
        (-now.saturating_duration_since(self.updated_at).as_secs_f64() / HALF_LIFE_S).exp2()
    }

    fn is_active(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.updated_at) < ACTIVE_TTL
    }
}

#[derive(Debug)]
pub(super) struct CpuAccounting {
    pub(super) tenants: HashMap<Arc<str>, CpuUsage>,
    low_priority_threads: usize,
}

impl CpuAccounting {
    pub(super) fn new(low_priority_threads: usize) -> Self {
        Self { tenants: HashMap::new(), low_priority_threads }
    }

    /// Charges `cpu` to a tenant. `long_cpu` is the part of `cpu` that exceeded [`LONG_WORK_THRESHOLD`].
    pub(super) fn add(&mut self, tenant: &Arc<str>, cpu: Duration, long_cpu: Duration, now: Instant) {
        if self.tenants.len() >= MAX_TRACKED_TENANTS && !self.tenants.contains_key(tenant) {
            self.tenants.retain(|_, usage| usage.is_active(now));
        }
        let usage = self.tenants.entry(Arc::clone(tenant)).or_insert_with(|| CpuUsage {
            cpu_s: 0.0,
            weighted_s: 0.0,
            updated_at: now,
            permits: Arc::new(Semaphore::new(self.low_priority_threads)),
        });
        let (decay, cpu_s) = (usage.decay(now), cpu.as_secs_f64());
        usage.cpu_s = usage.cpu_s * decay + cpu_s;
        usage.weighted_s =
            usage.weighted_s * decay + cpu_s + long_cpu.as_secs_f64() * (LONG_WORK_WEIGHT - 1.0);
        usage.updated_at = now;
    }

    /// Returns the tenant's usage if the tenant is throttled: its usage reaches [`THROTTLE_THRESHOLD_CPU_S`],
    /// other tenants are active, and its weighted usage exceeds theirs combined.
    pub(super) fn throttled_usage(&self, tenant: &str, now: Instant) -> Option<&CpuUsage> {
        if self.tenants.len() < 2 {
            return None;
        }
        let tenant_usage = self.tenants.get(tenant).filter(|tenant_usage| {
            tenant_usage.cpu_s * tenant_usage.decay(now) >= THROTTLE_THRESHOLD_CPU_S
        })?;
        let weighted = |usage: &CpuUsage| usage.weighted_s * usage.decay(now);
        let others = self.tenants.iter().filter(|(name, usage)| &***name != tenant && usage.is_active(now));
        let others = others.map(|(_, usage)| weighted(usage)).reduce(|sum, cpu_s| sum + cpu_s)?;
        (weighted(tenant_usage) > others).then_some(tenant_usage)
    }

    pub(super) fn is_throttled(&self, tenant: &str, now: Instant) -> bool {
        self.throttled_usage(tenant, now).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn throttles_dominant_tenant_while_others_are_active() {
        let (mut accounting, start) = (CpuAccounting::new(1), Instant::now());
        let [heavy, other]: [Arc<str>; 2] = ["greedy".into(), "other".into()];
        let later = |seconds| start + Duration::from_secs(seconds);
        accounting.add(&heavy, Duration::from_secs(20), Duration::ZERO, start);
        assert!(!accounting.is_throttled("greedy", start), "no other tenant is active");
        accounting.add(&other, Duration::from_millis(5), Duration::ZERO, later(1));
        assert!(accounting.is_throttled("greedy", later(1)) && !accounting.is_throttled("other", later(1)));
        assert!(!accounting.is_throttled("greedy", later(40)), "the usage has decayed");
        accounting.add(&heavy, Duration::from_secs(20), Duration::ZERO, later(70));
        assert!(!accounting.is_throttled("greedy", later(70)), "the other tenant is no longer active");
    }

    #[test]
    fn many_short_queries_do_not_get_a_tenant_throttled() {
        let (mut accounting, start) = (CpuAccounting::new(1), Instant::now());
        let [flood, panels]: [Arc<str>; 2] = ["flood".into(), "panels".into()];
        for second in 0..60 {
            let now = start + Duration::from_secs(second);
            accounting.add(&flood, Duration::from_millis(400), Duration::from_millis(350), now);
            accounting.add(&panels, Duration::from_millis(1_500), Duration::ZERO, now);
            assert!(!accounting.is_throttled("panels", now), "after {second} s");
        }
        assert!(accounting.is_throttled("flood", start + Duration::from_secs(59)));
        assert!(!Arc::ptr_eq(&accounting.tenants[&flood].permits, &accounting.tenants[&panels].permits));
    }
}
