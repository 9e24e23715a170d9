//! Query limits: the engine's settings with the tenants' overrides from the shard map.

use std::time::Duration;

use tricord_fragment::QueryLimits;
use tricord_model::{LimitOverrides, Tenant};
use tricord_routing::ShardMap;

use crate::settings::EngineSettings;
use crate::tenants::TenantSet;

/// The query limits that apply to a tenant or a set of tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TenantQueryLimits {
    /// Limits on the samples, series and bytes of one query.
    pub(crate) limits: QueryLimits,
    /// Maximum duration of one query.
    pub(crate) timeout: Duration,
    /// Maximum number of concurrent queries.
    pub(crate) max_concurrent: usize,
}

impl TenantQueryLimits {
    /// Returns the limits of a query over `tenants`. With several tenants, the lowest value of each limit
    /// applies.
    pub(crate) fn new(settings: &EngineSettings, map: &ShardMap, tenants: &TenantSet) -> Self {
        let defaults = Self {
            limits: settings.limits,
            timeout: settings.query_timeout,
            max_concurrent: settings.max_concurrent_queries,
        };
        let tenant_limits = |tenant: &Tenant| {
            map.limits
                .get(tenant.owner_name())
                .map_or(defaults, |overrides| defaults.with_overrides(overrides))
        };
        tenants.all().iter().map(tenant_limits).reduce(Self::strictest).unwrap_or(defaults)
    }

    /// Applies a tenant's overrides. An override of 0 is ignored.
    fn with_overrides(self, overrides: &LimitOverrides) -> Self {
        let nonzero = |limit: Option<u64>| limit.filter(|limit| *limit > 0);
        let max_samples = nonzero(overrides.max_query_samples);
        let limits = QueryLimits {
            max_samples: max_samples.unwrap_or(self.limits.max_samples),
            exempts_pushdown: self.limits.exempts_pushdown && max_samples.is_none(),
            max_bytes: nonzero(overrides.max_query_bytes).unwrap_or(self.limits.max_bytes),
            ..self.limits
        };
        let max_concurrent =
            nonzero(overrides.max_concurrent_queries).and_then(|count| usize::try_from(count).ok());
        Self {
            limits,
            timeout: nonzero(overrides.max_query_ms).map_or(self.timeout, Duration::from_millis),
            max_concurrent: max_concurrent.unwrap_or(self.max_concurrent).max(1),
        }
    }

    /// Returns the lower value of each limit.
    fn strictest(self, other: Self) -> Self {
        let limits = QueryLimits {
            max_samples: self.limits.max_samples.min(other.limits.max_samples),
            max_series: self.limits.max_series.min(other.limits.max_series),
            max_bytes: self.limits.max_bytes.min(other.limits.max_bytes),
            exempts_pushdown: self.limits.exempts_pushdown && other.limits.exempts_pushdown,
            ..self.limits
        };
        Self {
            limits,
            timeout: self.timeout.min(other.timeout),
            max_concurrent: self.max_concurrent.min(other.max_concurrent),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn applies_overrides_and_uses_lowest_limit_of_several_tenants() {
        let limits = QueryLimits {
            max_samples: 10,
            max_series: 20,
            max_bytes: 30,
            exempts_pushdown: true,
            is_background: false,
        };
        let defaults = TenantQueryLimits { limits, timeout: Duration::from_secs(9), max_concurrent: 5 };
        let raised =
            defaults.with_overrides(&LimitOverrides { max_query_samples: Some(50), ..Default::default() });
        let lowered = defaults.with_overrides(&LimitOverrides {
            max_query_ms: Some(7),
            max_concurrent_queries: Some(1),
            ..Default::default()
        });
        assert_eq!((raised.limits.max_samples, raised.timeout), (50, defaults.timeout));
        assert_eq!(
            (lowered.limits, lowered.timeout, lowered.max_concurrent),
            (defaults.limits, Duration::from_millis(7), 1)
        );
        assert!(!raised.limits.exempts_pushdown);
        let limits = QueryLimits { exempts_pushdown: false, ..limits };
        assert_eq!(raised.strictest(lowered), TenantQueryLimits { limits, ..lowered });
        let zero_overrides =
            LimitOverrides { max_query_samples: Some(0), max_query_ms: Some(0), ..Default::default() };
        assert_eq!(defaults.with_overrides(&zero_overrides), defaults);
    }
}
