//! Fails rule queries immediately after a query found data unavailable. Otherwise each of them would take
//! seconds to fail, which would delay resending alerts.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tricord_model::Tenant;

const UNAVAILABLE_BACKOFF: Duration = Duration::from_secs(2);
/// If this many tenants are backing off, the outage is assumed to affect all tenants.
const MIN_TENANTS_IN_SHARED_OUTAGE: usize = 3;

/// When and why a query of each tenant last found data unavailable.
#[derive(Default)]
pub(crate) struct OutageBackoff(BTreeMap<Tenant, (Instant, String)>);

impl OutageBackoff {
    pub(crate) fn record(&mut self, tenant: &Tenant, reason: &str, now: Instant) {
        self.0.insert(tenant.clone(), (now, reason.to_owned()));
    }

    /// Returns the error for the queries of `tenant`, or `None` if they may run.
    pub(crate) fn reason(&mut self, tenant: &Tenant, now: Instant) -> Option<String> {
        self.0.retain(|_, (since, _)| now.duration_since(*since) < UNAVAILABLE_BACKOFF);
        if let Some((_, reason)) = self.0.get(tenant) {
            return Some(reason.clone());
        }

        let is_shared = self.0.len() >= MIN_TENANTS_IN_SHARED_OUTAGE;
        is_shared.then(|| "data is temporarily unavailable; the evaluation will be retried".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_of_one_tenant_does_not_stop_other_tenants() {
        let [first, second, third, healthy] = ["a", "b", "c", "d"].map(|name| Tenant::new(name).unwrap());
        let now = Instant::now();
        let mut backoff = OutageBackoff::default();

        backoff.record(&first, "private", now);
        assert_eq!(backoff.reason(&first, now).unwrap(), "private");
        assert_eq!(backoff.reason(&healthy, now), None);

        backoff.record(&second, "private", now);
        backoff.record(&third, "private", now);
        assert!(!backoff.reason(&healthy, now).unwrap().contains("private"));
        assert_eq!(backoff.reason(&first, now + UNAVAILABLE_BACKOFF), None);
    }
}
