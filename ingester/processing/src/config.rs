//! The settings for the ingestion limits of tenants.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tricord_model::{ByteSize, LimitOverrides, Tenant};

/// Per-tenant ingestion limits. There is no rate limit by default, because total request memory is already
/// limited and clients can lose data when they reach a rate limit.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct LimitsConfig {
    /// Limits for the built-in tenants `default` and `tricord`.
    pub unnamed: TenantLimits,
    /// Limits for every other tenant that has no entry in `tenants`.
    pub named: TenantLimits,
    /// Limits for individual tenants, by tenant name.
    pub tenants: BTreeMap<String, TenantLimits>,
}

impl LimitsConfig {
    /// Returns the limits that apply to `tenant` unless the metadata service overrides them.
    #[must_use]
    pub fn for_tenant(&self, tenant: &Tenant) -> &TenantLimits {
        let defaults = if tenant.is_unnamed() { &self.unnamed } else { &self.named };
        self.tenants.get(tenant.as_str()).unwrap_or(defaults)
    }
}

/// Ingestion limits for one tenant.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TenantLimits {
    /// Sustained rate limit for samples, spans, log records and profiles combined, per second. 0 means
    /// unlimited.
    pub rate: f64,
    /// Number of samples, spans, log records and profiles that a tenant may send in a burst above `rate`.
    pub burst: f64,
    /// Maximum number of labels in a series (including the metric name), a log stream or a profile. The limit
    /// for `target_info` is at least 256.
    pub max_labels: usize,
    /// Maximum length of a label name.
    pub max_label_name_bytes: ByteSize,
    /// Maximum length of a label value.
    pub max_label_value_bytes: ByteSize,
    /// Maximum number of active series in the cluster. At the limit, new series are rejected and existing
    /// series still accept samples. 0 means unlimited.
    pub max_series: u64,
    /// Sustained rate limit for spans per second, with a burst of ten times this value. If 0, only `rate`
    /// applies.
    pub span_rate: f64,
    /// Sustained rate limit for log records per second, with a burst of ten times this value. If 0, only
    /// `rate` applies.
    pub log_rate: f64,
    /// Sustained rate limit for profiles per second, with a burst of ten times this value. An upload has one
    /// profile per sample type and set of sample labels. If 0, only `rate` applies.
    pub profile_rate: f64,
    /// Name of the tenant's retention class in `retention_classes`. If empty, `retention` applies.
    pub retention_class: String,
}

impl TenantLimits {
    /// Returns these limits in the format of overrides, for usage reports. Rates are rounded up.
    #[must_use]
    pub fn to_overrides(&self) -> LimitOverrides {
        let round_up = |rate: f64| Some(rate.ceil() as u64);
        LimitOverrides {
            rate: round_up(self.rate),
            burst: round_up(self.burst),
            max_labels: Some(self.max_labels as u64),
            max_label_name_bytes: Some(self.max_label_name_bytes.as_u64()),
            max_label_value_bytes: Some(self.max_label_value_bytes.as_u64()),
            max_series: Some(self.max_series),
            span_rate: round_up(self.span_rate),
            log_rate: round_up(self.log_rate),
            profile_rate: round_up(self.profile_rate),
            ..LimitOverrides::default()
        }
    }
}

impl Default for TenantLimits {
    fn default() -> Self {
        Self {
            rate: 0.0,
            burst: 200_000.0,
            // High enough for labels derived from Kubernetes annotations and command lines, but low enough
            // that one series cannot fill a block.
            max_labels: 256,
            max_label_name_bytes: ByteSize::kib(1),
            max_label_value_bytes: ByteSize::kib(64),
            max_series: 0,
            span_rate: 0.0,
            log_rate: 0.0,
            profile_rate: 0.0,
            retention_class: String::new(),
        }
    }
}
