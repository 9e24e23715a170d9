//! Per-tenant ingestion limits: rate limits and label limits. The caller passes in the current time.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tricord_model::{ByteSize, LimitOverrides, METRIC_NAME, Tenant, TenantOverrides};
use tricord_routing::ShardMap;
use tricord_runtime::{TokenBuckets, TokenRate};

use crate::config::{LimitsConfig, TenantLimits};
use crate::decode::labels::truncate_for_message;
use crate::error::Error;

/// The label limit for `target_info`, unless the tenant's `max_labels` is higher. Every resource attribute
/// becomes a label, and Kubernetes adds about 40.
const MAX_TARGET_INFO_LABELS: usize = 256;
/// Maximum retry delay reported to a client.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(30);
/// Maximum duration of a throttle. It is short because the rate limit may be raised at any time.
const MAX_THROTTLE_DURATION: Duration = Duration::from_secs(1);

/// Resolves each tenant's limits and holds the local rate limiting state.
pub struct TenantLimiter {
    limits: LimitsConfig,
    overrides: RwLock<VersionedOverrides>,
    buckets: TokenBuckets,
    /// Tenants whose last request exceeded the total rate limit.
    throttles: Mutex<HashMap<Tenant, TenantThrottle>>,
}

/// A period during which a tenant's requests are rejected without being decoded.
struct TenantThrottle {
    until: Duration,
    /// When the token bucket will have enough tokens again.
    retry_at: Duration,
    charge: RateCharge,
}

/// Per-tenant limit overrides from the metadata service, with the version of their shard map.
#[derive(Default)]
struct VersionedOverrides {
    version: u64,
    tenants: TenantOverrides,
}

impl TenantLimiter {
    /// Creates a limiter with full token buckets.
    #[must_use]
    pub fn new(limits: LimitsConfig) -> Self {
        Self {
            limits,
            overrides: RwLock::default(),
            buckets: TokenBuckets::default(),
            throttles: Mutex::default(),
        }
    }

    /// Applies the limit overrides in `map`, unless a map of the same or a newer version was already applied.
    pub fn update_overrides(&self, map: &ShardMap) {
        if self.overrides.read().version >= map.version {
            return;
        }
        let mut overrides = self.overrides.write();
        if overrides.version < map.version {
            overrides.version = map.version;
            if overrides.tenants != map.limits {
                overrides.tenants.clone_from(&map.limits);
            }
        }
    }

    /// Returns a tenant's effective limits: the configured limits with the metadata service's overrides
    /// applied.
    #[must_use]
    pub fn limits_for(&self, tenant: &Tenant) -> TenantLimits {
        let limits = self.limits.for_tenant(tenant).clone();
        match self.overrides.read().tenants.get(tenant.as_str()) {
            Some(overrides) => apply_overrides(limits, overrides),
            None => limits,
        }
    }

    /// Briefly rejects a tenant's requests before decoding, after `charge` exceeded its limit.
    ///
    /// Only the total rate limit causes a throttle, because a tenant that sends too many log records may
    /// still send samples.
    pub fn throttle(&self, tenant: &Tenant, charge: &RateCharge, wait: Duration, now: Duration) {
        if charge.setting == TOTAL_RATE_SETTING {
            let throttle = TenantThrottle {
                until: now + wait.min(MAX_THROTTLE_DURATION),
                retry_at: now + wait,
                charge: charge.clone(),
            };
            self.throttles.lock().insert(tenant.clone(), throttle);
        }
    }

    /// Checks whether a tenant is throttled. `now` must use the same clock as in [`TenantLimiter::throttle`].
    ///
    /// # Errors
    /// [`Error::RateLimited`], with the retry delay, if the tenant is throttled.
    pub fn check_throttle(&self, tenant: &Tenant, now: Duration) -> Result<(), Error> {
        let mut throttles = self.throttles.lock();
        let Some(throttle) = throttles.get(tenant) else { return Ok(()) };
        let TenantLimits { rate, burst, .. } = self.limits_for(tenant);
        if throttle.until > now && throttle.charge.limit == (TokenRate { rate, burst }) {
            return Err(throttle.charge.rate_limit_error(tenant, throttle.retry_at - now));
        }
        throttles.remove(tenant);
        Ok(())
    }

    /// Charges this ingester's local token bucket instead of the cluster-wide bucket. `now` is a monotonic
    /// time.
    ///
    /// # Errors
    /// [`Error::RateLimited`], with the time until the bucket has enough tokens.
    pub fn charge_locally(&self, tenant: &Tenant, charge: &RateCharge, now: Duration) -> Result<(), Error> {
        self.buckets
            .take(&charge.bucket, charge.items, charge.limit, now)
            .map_err(|wait| charge.rate_limit_error(tenant, wait))
    }
}

/// Returns the cluster-wide token buckets to charge for a request. The bucket for the total rate is named
/// after the tenant. It is last, so that it is not charged for a request that another bucket rejects.
#[must_use]
pub fn rate_charges(tenant: &Tenant, limits: &TenantLimits, counts: &RequestCounts) -> Vec<RateCharge> {
    let TenantLimits { rate, burst, span_rate, log_rate, profile_rate, .. } = *limits;
    let name = tenant.as_str();
    if rate <= 0.0 && span_rate <= 0.0 && log_rate <= 0.0 && profile_rate <= 0.0 {
        return Vec::new();
    }

    let signal_charge = |signal: &str, rate, items, item_description, setting| RateCharge {
        bucket: format!("{name}#{signal}"),
        limit: TokenRate::with_burst_seconds(rate, 10.0),
        items,
        item_description,
        setting,
    };

    let candidates = [
        signal_charge("spans", span_rate, counts.spans, "spans", "span_rate"),
        signal_charge("logs", log_rate, counts.records, "log records", "log_rate"),
        signal_charge("profiles", profile_rate, counts.profiles, "profiles", "profile_rate"),
        RateCharge {
            bucket: name.to_owned(),
            limit: TokenRate { rate, burst },
            items: counts.items,
            item_description: if counts.profiles > 0 {
                "samples, spans, log records and profiles"
            } else {
                "samples, spans and log records"
            },
            setting: TOTAL_RATE_SETTING,
        },
    ];
    candidates.into_iter().filter(|charge| charge.limit.rate > 0.0 && charge.items > 0).collect()
}

/// Name of the setting that limits the combined rate of all signals.
const TOTAL_RATE_SETTING: &str = "rate";

/// The item counts of a request, for rate limiting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestCounts {
    /// Total number of samples, spans, log records and profiles.
    pub items: u64,
    /// Number of spans.
    pub spans: u64,
    /// Number of log records.
    pub records: u64,
    /// Number of profiles.
    pub profiles: u64,
}

/// The items of one request to charge to one token bucket.
#[derive(Clone, Debug, PartialEq)]
pub struct RateCharge {
    /// Name of the token bucket.
    pub bucket: String,
    /// The bucket's rate and burst.
    pub limit: TokenRate,
    /// Number of items to charge.
    pub items: u64,
    item_description: &'static str,
    setting: &'static str,
}

impl RateCharge {
    /// Returns the error for a tenant that exceeded this limit.
    pub fn rate_limit_error(&self, tenant: &Tenant, wait: Duration) -> Error {
        let Self { limit, item_description, setting, .. } = self;
        let flag = setting.replace('_', "-");
        let message = format!(
            "tenant {tenant} exceeded its rate limit of {} {item_description} per second (burst {}); \
             send less data or raise the limit (tricord tenant limits {tenant} --{flag}, or the setting \
             ingester.limits.tenants.{tenant}.{setting})",
            limit.rate, limit.burst
        );
        Error::RateLimited { message, retry_after: wait.clamp(Duration::from_millis(1), MAX_RETRY_AFTER) }
    }
}

fn apply_overrides(limits: TenantLimits, overrides: &LimitOverrides) -> TenantLimits {
    let size = |value: Option<u64>, default| value.map_or(default, ByteSize::new);
    let max_labels = overrides.max_labels.map(|value| usize::try_from(value).unwrap_or(usize::MAX));
    TenantLimits {
        rate: overrides.rate.map_or(limits.rate, |rate| rate as f64),
        burst: overrides.burst.map_or(limits.burst, |burst| burst as f64),
        max_labels: max_labels.unwrap_or(limits.max_labels),
        max_label_name_bytes: size(overrides.max_label_name_bytes, limits.max_label_name_bytes),
        max_label_value_bytes: size(overrides.max_label_value_bytes, limits.max_label_value_bytes),
        max_series: overrides.max_series.unwrap_or(limits.max_series),
        span_rate: overrides.span_rate.map_or(limits.span_rate, |rate| rate as f64),
        log_rate: overrides.log_rate.map_or(limits.log_rate, |rate| rate as f64),
        profile_rate: overrides.profile_rate.map_or(limits.profile_rate, |rate| rate as f64),
        retention_class: limits.retention_class,
    }
}

/// Returns the rejection reason if a series' labels exceed a limit.
pub(crate) fn check_series_limits(labels: &[(&str, &str)], limits: &TenantLimits) -> Option<String> {
    let name = || labels.iter().find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, value)| value);
    let metric = || truncate_for_message(name()).to_owned();
    if labels.len() > limits.max_labels {
        let is_info = name() == "target_info";
        let limit = if is_info { limits.max_labels.max(MAX_TARGET_INFO_LABELS) } else { limits.max_labels };
        if labels.len() > limit {
            let metric = metric();
            let count = labels.len();
            return Some(format!(
                "series of {metric:?} has {count} labels, which exceeds the limit of {limit}; remove \
                 labels or raise max_labels with `tricord tenant limits`"
            ));
        }
    }
    check_label_lengths(labels, limits, || format!("a series of {:?}", metric()))
}

/// Returns the rejection reason if the labels of a log stream or profile exceed a limit. `owner` describes the
/// stream or profile for the message.
pub(crate) fn check_label_limits(
    labels: &[(&str, &str)],
    limits: &TenantLimits,
    owner: impl Fn() -> String,
) -> Option<String> {
    if labels.len() > limits.max_labels {
        let owner = owner();
        let count = labels.len();
        let limit = limits.max_labels;
        return Some(format!(
            "{owner} has {count} labels, which exceeds the limit of {limit}; remove labels or raise \
             max_labels with `tricord tenant limits`"
        ));
    }
    check_label_lengths(labels, limits, owner)
}

/// Returns the rejection reason if a label name or value is too long. `owner` describes the series or stream
/// for the message.
pub(crate) fn check_label_lengths(
    labels: &[(&str, &str)],
    limits: &TenantLimits,
    owner: impl Fn() -> String,
) -> Option<String> {
    let max_name = limits.max_label_name_bytes.as_usize();
    let max_value = limits.max_label_value_bytes.as_usize();

    labels.iter().find_map(|(name, value)| {
        if name.len() > max_name {
            let len = name.len();
            let owner = owner();
            Some(format!(
                "label name in {owner} has {len} bytes, which exceeds the limit of {max_name}; shorten \
                 it or raise max_label_name_bytes with `tricord tenant limits`"
            ))
        } else if value.len() > max_value {
            let name = truncate_for_message(name);
            let len = value.len();
            let owner = owner();
            Some(format!(
                "value of label {name:?} in {owner} has {len} bytes, which exceeds the limit of \
                 {max_value}; shorten it or raise max_label_value_bytes with `tricord tenant limits`"
            ))
        } else {
            None
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(seconds: f64) -> Duration {
        Duration::from_secs_f64(seconds)
    }

    fn charge_samples(
        limiter: &TenantLimiter,
        tenant: &Tenant,
        items: u64,
        now: Duration,
    ) -> Result<(), Error> {
        let counts = RequestCounts { items, ..RequestCounts::default() };
        rate_charges(tenant, &limiter.limits_for(tenant), &counts)
            .iter()
            .try_for_each(|charge| limiter.charge_locally(tenant, charge, now))
    }

    fn limits_with_rate_10k() -> LimitsConfig {
        let named = TenantLimits { rate: 10_000.0, ..TenantLimits::default() };
        LimitsConfig { named, ..LimitsConfig::default() }
    }

    #[test]
    fn token_bucket_refills_over_time() {
        let limiter = TenantLimiter::new(limits_with_rate_10k());
        let tenant = Tenant::new("shop").unwrap();
        assert!(charge_samples(&limiter, &tenant, 200_000, seconds(5.0)).is_ok());
        let error = charge_samples(&limiter, &tenant, 10_000, seconds(5.5)).unwrap_err();
        assert_eq!(error.retry_after(), Some(seconds(0.5)));
        assert!(charge_samples(&limiter, &tenant, 10_000, seconds(6.0)).is_ok());
        assert!(charge_samples(&limiter, &tenant, 1, seconds(6.0)).is_err());
        assert!(charge_samples(&limiter, &Tenant::new("other").unwrap(), 1, seconds(6.0)).is_ok());
    }

    #[test]
    fn request_above_burst_passes_and_delays_later_requests() {
        let limiter = TenantLimiter::new(limits_with_rate_10k());
        let tenant = Tenant::new("shop").unwrap();
        assert!(charge_samples(&limiter, &tenant, 400_000, seconds(0.0)).is_ok());
        assert!(charge_samples(&limiter, &tenant, 1, seconds(19.0)).is_err());
        assert!(charge_samples(&limiter, &tenant, 1, seconds(20.1)).is_ok());
    }

    #[test]
    fn spans_and_log_records_have_separate_rate_limits() {
        let named = TenantLimits { log_rate: 5.0, ..TenantLimits::default() };
        let limiter = TenantLimiter::new(LimitsConfig { named, ..LimitsConfig::default() });
        let shop = Tenant::new("shop").unwrap();
        let charge = |counts| {
            let charge = rate_charges(&shop, &limiter.limits_for(&shop), &counts).pop()?;
            Some(limiter.charge_locally(&shop, &charge, seconds(0.0)).map_err(|error| error.to_string()))
        };
        assert_eq!(charge(RequestCounts { items: 1_000, spans: 1_000, records: 0, profiles: 0 }), None);
        assert_eq!(charge(RequestCounts { items: 50, spans: 0, records: 50, profiles: 0 }), Some(Ok(())));
        let error =
            charge(RequestCounts { items: 1, spans: 0, records: 1, profiles: 0 }).unwrap().unwrap_err();
        assert!(error.contains("5 log records per second") && error.contains("--log-rate"), "{error}");
    }

    #[test]
    fn exceeding_total_rate_throttles_tenant_briefly() {
        let named = TenantLimits { rate: 10.0, burst: 10.0, log_rate: 5.0, ..TenantLimits::default() };
        let limiter = TenantLimiter::new(LimitsConfig { named, ..LimitsConfig::default() });
        let shop = Tenant::new("shop").unwrap();
        let charges = rate_charges(
            &shop,
            &limiter.limits_for(&shop),
            &RequestCounts { items: 1, spans: 0, records: 1, profiles: 0 },
        );
        let [logs, total] = charges.as_slice() else { panic!("{charges:?}") };
        limiter.throttle(&shop, logs, seconds(20.0), seconds(0.0));
        assert!(
            limiter.check_throttle(&shop, seconds(0.5)).is_ok(),
            "the log rate limit must not throttle other signals"
        );
        limiter.throttle(&shop, total, seconds(20.0), seconds(0.0));
        let error = limiter.check_throttle(&shop, seconds(0.5)).unwrap_err();
        assert_eq!(error.retry_after(), Some(seconds(19.5)));
        assert!(limiter.check_throttle(&shop, seconds(1.0)).is_ok());
        limiter.throttle(&shop, total, seconds(20.0), seconds(2.0));
        let raised = LimitOverrides { rate: Some(1000), ..LimitOverrides::default() };
        limiter.update_overrides(&ShardMap {
            version: 1,
            limits: [("shop".to_owned(), raised)].into(),
            ..ShardMap::default()
        });
        assert!(
            limiter.check_throttle(&shop, seconds(2.1)).is_ok(),
            "changing the rate limit ends the throttle"
        );
    }

    #[test]
    fn no_rate_limit_by_default() {
        let limiter = TenantLimiter::new(LimitsConfig::default());
        for tenant in [Tenant::default(), Tenant::self_monitoring(), Tenant::new("shop").unwrap()] {
            assert!(charge_samples(&limiter, &tenant, u64::MAX, seconds(0.0)).is_ok());
        }
    }

    #[test]
    fn overrides_take_precedence_over_settings() {
        let shop_limits = TenantLimits { rate: 1.0, burst: 1.0, max_labels: 7, ..TenantLimits::default() };
        let limiter = TenantLimiter::new(LimitsConfig {
            tenants: [("shop".to_owned(), shop_limits)].into(),
            ..LimitsConfig::default()
        });
        let shop = Tenant::new("shop").unwrap();
        let limits = LimitOverrides { rate: Some(50), burst: Some(500), ..LimitOverrides::default() };
        let map = |version, limits| ShardMap { version, limits, ..ShardMap::default() };
        limiter.update_overrides(&map(3, [("shop".to_owned(), limits)].into()));
        assert!(charge_samples(&limiter, &shop, 500, seconds(0.0)).is_ok());
        assert!(charge_samples(&limiter, &shop, 51, seconds(1.0)).is_err());
        assert_eq!(
            limiter.limits_for(&shop).max_labels,
            7,
            "a limit without an override keeps its configured value"
        );
        assert_eq!(limiter.limits_for(&Tenant::new("other").unwrap()), TenantLimits::default());
        // An older map is ignored. A newer map without overrides removes them.
        limiter.update_overrides(&map(2, TenantOverrides::new()));
        assert_eq!(limiter.limits_for(&shop).rate, 50.0);
        limiter.update_overrides(&map(4, TenantOverrides::new()));
        assert_eq!(limiter.limits_for(&shop).rate, 1.0);
    }

    #[test]
    fn target_info_has_higher_label_limit() {
        let limits = TenantLimits { max_labels: 3, ..TenantLimits::default() };
        let attributes: Vec<String> = (0..255).map(|index| format!("k8s_part{index:03}")).collect();
        let series = |name, count| {
            let labels = attributes.iter().take(count).map(|attribute| (attribute.as_str(), "v"));
            check_series_limits(&labels.chain([(METRIC_NAME, name)]).collect::<Vec<_>>(), &limits)
        };
        assert_eq!((series("up", 2), series("target_info", 255)), (None, None));
        assert!(series("up", 3).unwrap().contains("exceeds the limit of 3;"));
    }

    #[test]
    fn applies_per_tenant_settings() {
        let shop_limits = TenantLimits { rate: 1.0, burst: 1.0, ..TenantLimits::default() };
        let limiter = TenantLimiter::new(LimitsConfig {
            tenants: [("shop".to_owned(), shop_limits)].into(),
            ..LimitsConfig::default()
        });
        assert!(charge_samples(&limiter, &Tenant::new("shop").unwrap(), 1, seconds(0.0)).is_ok());
        assert!(charge_samples(&limiter, &Tenant::new("shop").unwrap(), 1, seconds(0.0)).is_err());
    }
}
