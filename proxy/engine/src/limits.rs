//! What queries may take: what the settings say, unless the metadata group says something else of their tenant.

use std::time::{Duration, Instant};

use tricord_fragment::QueryLimits;
use tricord_model::LimitOverrides;

use super::{Engine, Permit};
use crate::error::Error;
use crate::tenants::Tenants;

/// The bounds of one tenant's queries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TenantQueryLimits {
    /// What each may read and hold.
    pub(crate) limits: QueryLimits,
    /// The longest time for one.
    pub(crate) timeout: Duration,
    /// How many run at once.
    pub(crate) at_once: usize,
}

impl TenantQueryLimits {
    /// With what is said of a tenant; 0 says nothing.
    fn overridden(self, by: &LimitOverrides) -> Self {
        let said = |limit: Option<u64>| limit.filter(|limit| *limit > 0);
        let limits = QueryLimits {
            max_samples: said(by.max_query_samples).unwrap_or(self.limits.max_samples),
            max_bytes: said(by.max_query_bytes).unwrap_or(self.limits.max_bytes),
            ..self.limits
        };
        let at_once = said(by.max_concurrent_queries).and_then(|count| usize::try_from(count).ok());
        Self {
            limits,
            timeout: said(by.max_query_ms).map_or(self.timeout, Duration::from_millis),
            at_once: at_once.unwrap_or(self.at_once).max(1),
        }
    }

    /// What both allow.
    fn and(self, other: Self) -> Self {
        let limits = QueryLimits {
            max_samples: self.limits.max_samples.min(other.limits.max_samples),
            max_series: self.limits.max_series.min(other.limits.max_series),
            max_bytes: self.limits.max_bytes.min(other.limits.max_bytes),
        };
        Self { limits, timeout: self.timeout.min(other.timeout), at_once: self.at_once.min(other.at_once) }
    }
}

impl Engine {
    /// What queries over these tenants may take: of several, what each of them allows.
    pub(crate) fn bounds(&self, tenants: &Tenants) -> TenantQueryLimits {
        let by_settings = TenantQueryLimits {
            limits: self.settings.limits(),
            timeout: self.settings.query_timeout,
            at_once: self.settings.config.max_concurrent_queries,
        };
        let map = self.scatter.cluster().map();
        let of = |tenant: &tricord_model::Tenant| {
            map.limits.get(tenant.as_str()).map_or(by_settings, |by| by_settings.overridden(by))
        };
        tenants.all().iter().map(of).reduce(TenantQueryLimits::and).unwrap_or(by_settings)
    }

    /// Waits for a turn of these tenants.
    ///
    /// # Errors
    /// [`Error::Overloaded`] when too many of them wait already, [`Error::Timeout`] at the deadline.
    pub(crate) async fn enter(&self, tenants: &Tenants, deadline: Instant) -> Result<Permit, Error> {
        self.admission.enter(&tenants.to_string(), self.bounds(tenants).at_once, deadline).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenant_has_its_own_bounds_and_several_have_the_least() {
        let limits = QueryLimits { max_samples: 10, max_series: 20, max_bytes: 30 };
        let all = TenantQueryLimits { limits, timeout: Duration::from_secs(9), at_once: 5 };
        let more = all.overridden(&LimitOverrides { max_query_samples: Some(50), ..Default::default() });
        let less = all.overridden(&LimitOverrides {
            max_query_ms: Some(7),
            max_concurrent_queries: Some(1),
            ..Default::default()
        });
        assert_eq!((more.limits.max_samples, more.timeout), (50, all.timeout));
        assert_eq!((less.limits, less.timeout, less.at_once), (all.limits, Duration::from_millis(7), 1));
        assert_eq!(more.and(less), less);
        let nothing =
            LimitOverrides { max_query_samples: Some(0), max_query_ms: Some(0), ..Default::default() };
        assert_eq!(all.overridden(&nothing), all);
    }
}
