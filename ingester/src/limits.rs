//! Per-tenant ingestion limits: rate limits and label limits. The caller passes in the current time.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tricord_model::{ByteSize, LimitOverrides, METRIC_NAME, Tenant, TenantOverrides};
use tricord_routing::ShardMap;
use tricord_runtime::{Rate, TokenBuckets};

use crate::config::{Limits, TenantLimits};
use crate::decode::labels::short;
use crate::error::Error;

/// The label limit for `target_info`, unless the tenant's `max_labels` is higher. Every resource attribute
/// becomes a label, and Kubernetes adds about 40.
const INFO_LABELS: usize = 256;
/// Maximum retry delay reported to a client.
const MAX_WAIT: Duration = Duration::from_secs(30);
/// Maximum duration of a throttle. It is short because the rate limit may be raised at any time.
const MAX_HOLD: Duration = Duration::from_secs(1);

/// Resolves each tenant's limits and holds the local rate limiting state.
pub struct Limiter {
    limits: Limits,
    overrides: RwLock<Overrides>,
    rates: TokenBuckets,
    /// Tenants whose last request exceeded the total rate limit.
    held_back: Mutex<HashMap<Tenant, HeldBack>>,
}

/// A period during which a tenant's requests are rejected without being decoded.
struct HeldBack {
    until: Duration,
    /// When the token bucket will have enough tokens again.
    free: Duration,
    of: Taken,
}

/// Per-tenant limit overrides from the metadata service, with the version of their shard map.
#[derive(Default)]
struct Overrides {
    version: u64,
    tenants: TenantOverrides,
}

impl Limiter {
    /// Creates a limiter with full token buckets.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            overrides: RwLock::default(),
            rates: TokenBuckets::default(),
            held_back: Mutex::default(),
        }
    }

    /// Applies the limit overrides in `map`, unless a map of the same or a newer version was already applied.
    pub fn adopt(&self, map: &ShardMap) {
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
    pub fn of(&self, tenant: &Tenant) -> TenantLimits {
        let shared = if tenant.is_unnamed() { &self.limits.unnamed } else { &self.limits.named };
        let limits = self.limits.tenants.get(tenant.as_str()).unwrap_or(shared).clone();
        match self.overrides.read().tenants.get(tenant.as_str()) {
            Some(overrides) => overridden(limits, overrides),
            None => limits,
        }
    }

    /// Briefly rejects a tenant's requests before decoding, after `charge` exceeded its limit.
    ///
    /// Only the total rate limit causes a throttle, because a tenant that sends too many log records may
    /// still send samples.
    pub fn hold_back(&self, tenant: &Tenant, of: &Taken, wait: Duration, now: Duration) {
        if of.setting == RATE {
            let held = HeldBack { until: now + wait.min(MAX_HOLD), free: now + wait, of: of.clone() };
            self.held_back.lock().insert(tenant.clone(), held);
        }
    }

    /// Checks whether a tenant is throttled. `now` must use the same clock as in [`TenantLimiter::throttle`].
    ///
    /// # Errors
    /// [`Error::RateLimited`], with the retry delay, if the tenant is throttled.
    pub fn held_back(&self, tenant: &Tenant, now: Duration) -> Result<(), Error> {
        let mut held_back = self.held_back.lock();
        let Some(held) = held_back.get(tenant) else { return Ok(()) };
        let TenantLimits { rate, burst, .. } = self.of(tenant);
        if held.until > now && held.of.allowed == (Rate { rate, burst }) {
            return Err(held.of.too_fast(tenant, held.free - now));
        }
        held_back.remove(tenant);
        Ok(())
    }

    /// Charges this ingester's local token bucket instead of the cluster-wide bucket. `now` is a monotonic
    /// time.
    ///
    /// # Errors
    /// [`Error::RateLimited`], with the time until the bucket has enough tokens.
    pub fn take(&self, tenant: &Tenant, of: &Taken, now: Duration) -> Result<(), Error> {
        self.rates.take(&of.bucket, of.items, of.allowed, now).map_err(|wait| of.too_fast(tenant, wait))
    }
}

/// Returns the cluster-wide token buckets to charge for a request. The bucket for the total rate is named
/// after the tenant, as older data nodes expect. It is last, so that it is not charged for a request that
/// another bucket rejects.
#[must_use]
pub fn rates(tenant: &Tenant, limits: &TenantLimits, sent: &Sent) -> Vec<Taken> {
    let TenantLimits { rate, burst, span_rate, log_rate, .. } = *limits;
    let name = tenant.as_str();
    let rates = [
        (format!("{name}#spans"), Rate::with_seconds(span_rate, 10.0), sent.spans, "spans", "span_rate"),
        (format!("{name}#logs"), Rate::with_seconds(log_rate, 10.0), sent.records, "log records", "log_rate"),
        (name.to_owned(), Rate { rate, burst }, sent.items, "samples, spans and log records", RATE),
    ];
    let is_limited =
        |(_, allowed, items, ..): &(String, Rate, u64, &str, &str)| allowed.rate > 0.0 && *items > 0;
    let taken = |(bucket, allowed, items, what, setting)| Taken { bucket, allowed, items, what, setting };
    rates.into_iter().filter(is_limited).map(taken).collect()
}

/// Name of the setting that limits the combined rate of samples, spans and log records.
const RATE: &str = "rate";

/// The item counts of a request, for rate limiting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sent {
    /// Total number of samples, spans and log records.
    pub items: u64,
    /// Number of spans.
    pub spans: u64,
    /// Number of log records.
    pub records: u64,
}

/// The items of one request to charge to one token bucket.
#[derive(Clone, Debug, PartialEq)]
pub struct Taken {
    /// Name of the token bucket.
    pub bucket: String,
    /// The bucket's rate and burst.
    pub allowed: Rate,
    /// Number of items to charge.
    pub items: u64,
    what: &'static str,
    setting: &'static str,
}

impl Taken {
    /// Returns the error for a tenant that exceeded this limit.
    pub(crate) fn too_fast(&self, tenant: &Tenant, wait: Duration) -> Error {
        let Self { allowed, what, setting, .. } = self;
        let flag = setting.replace('_', "-");
        let message = format!(
            "tenant {tenant} sends more than {} {what} per second (burst {}): send less, or raise the rate (tricord tenant \
             limits {tenant} --{flag}, or the setting ingester.limits.tenants.{tenant}.{setting})",
            allowed.rate, allowed.burst
        );
        Error::RateLimited { message, retry_after: wait.clamp(Duration::from_millis(1), MAX_WAIT) }
    }
}

fn overridden(limits: TenantLimits, by: &LimitOverrides) -> TenantLimits {
    let size = |said: Option<u64>, otherwise| said.map_or(otherwise, ByteSize::new);
    let max_labels = by.max_labels.map(|said| usize::try_from(said).unwrap_or(usize::MAX));
    TenantLimits {
        rate: by.rate.map_or(limits.rate, |rate| rate as f64),
        burst: by.burst.map_or(limits.burst, |burst| burst as f64),
        max_labels: max_labels.unwrap_or(limits.max_labels),
        max_label_name_bytes: size(by.max_label_name_bytes, limits.max_label_name_bytes),
        max_label_value_bytes: size(by.max_label_value_bytes, limits.max_label_value_bytes),
        max_series: by.max_series.unwrap_or(limits.max_series),
        span_rate: by.span_rate.map_or(limits.span_rate, |rate| rate as f64),
        log_rate: by.log_rate.map_or(limits.log_rate, |rate| rate as f64),
        retention_class: limits.retention_class,
    }
}

/// Returns the rejection reason if a series' labels exceed a limit.
pub(crate) fn misshapen(labels: &[(&str, &str)], limits: &TenantLimits) -> Option<String> {
    let name = || labels.iter().find(|(name, _)| *name == METRIC_NAME).map_or("", |(_, value)| value);
    let metric = || short(name()).to_owned();
    if labels.len() > limits.max_labels {
        let is_info = name() == "target_info";
        let allowed = if is_info { limits.max_labels.max(INFO_LABELS) } else { limits.max_labels };
        if labels.len() > allowed {
            let (metric, count) = (metric(), labels.len());
            return Some(format!(
                "series of {metric:?} has {count} labels, {allowed} are allowed (max_labels of `tricord tenant limits`)"
            ));
        }
    }
    misshapen_label(labels, limits, || format!("a series of {:?}", metric()))
}

/// Returns the rejection reason if a label name or value is too long. `owner` describes the series or stream
/// for the message.
pub(crate) fn misshapen_label(
    labels: &[(&str, &str)],
    limits: &TenantLimits,
    whose: impl Fn() -> String,
) -> Option<String> {
    let max_name = limits.max_label_name_bytes.as_usize();
    let max_value = limits.max_label_value_bytes.as_usize();
    labels.iter().find_map(|(name, value)| {
        if name.len() > max_name {
            let (len, whose) = (name.len(), whose());
            Some(format!(
                "label name of {len} bytes in {whose}, {max_name} are allowed (max_label_name_bytes of `tricord tenant limits`)"
            ))
        } else if value.len() > max_value {
            let (name, len, whose) = (short(name), value.len(), whose());
            Some(format!(
                "value of label {name:?} has {len} bytes in {whose}, {max_value} are allowed (max_label_value_bytes of `tricord \
                 tenant limits`)"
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

    fn take(limiter: &Limiter, tenant: &Tenant, items: u64, now: Duration) -> Result<(), Error> {
        let sent = Sent { items, ..Sent::default() };
        rates(tenant, &limiter.of(tenant), &sent).iter().try_for_each(|of| limiter.take(tenant, of, now))
    }

    fn ten_thousand() -> Limits {
        let named = TenantLimits { rate: 10_000.0, ..TenantLimits::default() };
        Limits { named, ..Limits::default() }
    }

    #[test]
    fn a_rate_refills_with_time() {
        let limiter = Limiter::new(ten_thousand());
        let tenant = Tenant::new("shop").unwrap();
        assert!(take(&limiter, &tenant, 200_000, seconds(5.0)).is_ok());
        let error = take(&limiter, &tenant, 10_000, seconds(5.5)).unwrap_err();
        assert_eq!(error.retry_after(), Some(seconds(0.5)));
        assert!(take(&limiter, &tenant, 10_000, seconds(6.0)).is_ok());
        assert!(take(&limiter, &tenant, 1, seconds(6.0)).is_err());
        assert!(take(&limiter, &Tenant::new("other").unwrap(), 1, seconds(6.0)).is_ok());
    }

    #[test]
    fn a_request_above_the_burst_passes_once_and_is_paid_back() {
        let limiter = Limiter::new(ten_thousand());
        let tenant = Tenant::new("shop").unwrap();
        assert!(take(&limiter, &tenant, 400_000, seconds(0.0)).is_ok());
        assert!(take(&limiter, &tenant, 1, seconds(19.0)).is_err());
        assert!(take(&limiter, &tenant, 1, seconds(20.1)).is_ok());
    }

    #[test]
    fn spans_and_log_records_have_rates_of_their_own() {
        let named = TenantLimits { log_rate: 5.0, ..TenantLimits::default() };
        let limiter = Limiter::new(Limits { named, ..Limits::default() });
        let shop = Tenant::new("shop").unwrap();
        let taken = |sent| {
            let of = rates(&shop, &limiter.of(&shop), &sent).pop()?;
            Some(limiter.take(&shop, &of, seconds(0.0)).map_err(|error| error.to_string()))
        };
        assert_eq!(taken(Sent { items: 1_000, spans: 1_000, records: 0 }), None);
        assert_eq!(taken(Sent { items: 50, spans: 0, records: 50 }), Some(Ok(())));
        let refused = taken(Sent { items: 1, spans: 0, records: 1 }).unwrap().unwrap_err();
        assert!(refused.contains("5 log records per second") && refused.contains("--log-rate"), "{refused}");
    }

    #[test]
    fn who_came_too_soon_is_refused_unread_for_a_moment() {
        let named = TenantLimits { rate: 10.0, burst: 10.0, log_rate: 5.0, ..TenantLimits::default() };
        let limiter = Limiter::new(Limits { named, ..Limits::default() });
        let shop = Tenant::new("shop").unwrap();
        let rates = rates(&shop, &limiter.of(&shop), &Sent { items: 1, spans: 0, records: 1 });
        let [logs, all] = rates.as_slice() else { panic!("{rates:?}") };
        limiter.hold_back(&shop, logs, seconds(20.0), seconds(0.0));
        assert!(
            limiter.held_back(&shop, seconds(0.5)).is_ok(),
            "too many log records hold back nothing else"
        );
        limiter.hold_back(&shop, all, seconds(20.0), seconds(0.0));
        let refused = limiter.held_back(&shop, seconds(0.5)).unwrap_err();
        assert_eq!(refused.retry_after(), Some(seconds(19.5)));
        assert!(limiter.held_back(&shop, seconds(1.0)).is_ok());
        limiter.hold_back(&shop, all, seconds(20.0), seconds(2.0));
        let raised = LimitOverrides { rate: Some(1000), ..LimitOverrides::default() };
        limiter.adopt(&ShardMap {
            version: 1,
            limits: [("shop".to_owned(), raised)].into(),
            ..ShardMap::default()
        });
        assert!(limiter.held_back(&shop, seconds(2.1)).is_ok(), "another rate holds now");
    }

    #[test]
    fn nobody_has_a_rate_by_default() {
        let limiter = Limiter::new(Limits::default());
        for tenant in [Tenant::default(), Tenant::own(), Tenant::new("shop").unwrap()] {
            assert!(take(&limiter, &tenant, u64::MAX, seconds(0.0)).is_ok());
        }
    }

    #[test]
    fn what_metadata_says_of_a_tenant_holds_over_the_settings() {
        let own = TenantLimits { rate: 1.0, burst: 1.0, max_labels: 7, ..TenantLimits::default() };
        let limiter =
            Limiter::new(Limits { tenants: [("shop".to_owned(), own)].into(), ..Limits::default() });
        let shop = Tenant::new("shop").unwrap();
        let limits = LimitOverrides { rate: Some(50), burst: Some(500), ..LimitOverrides::default() };
        let map = |version, limits| ShardMap { version, limits, ..ShardMap::default() };
        limiter.adopt(&map(3, [("shop".to_owned(), limits)].into()));
        assert!(take(&limiter, &shop, 500, seconds(0.0)).is_ok());
        assert!(take(&limiter, &shop, 51, seconds(1.0)).is_err());
        assert_eq!(limiter.of(&shop).max_labels, 7, "what is not said is as the settings say");
        assert_eq!(limiter.of(&Tenant::new("other").unwrap()), TenantLimits::default());
        // An older map is ignored. A newer map without overrides removes them.
        limiter.adopt(&map(2, TenantOverrides::new()));
        assert_eq!(limiter.of(&shop).rate, 50.0);
        limiter.adopt(&map(4, TenantOverrides::new()));
        assert_eq!(limiter.of(&shop).rate, 1.0);
    }

    #[test]
    fn a_target_may_be_described_whole() {
        let limits = TenantLimits { max_labels: 3, ..TenantLimits::default() };
        let attributes: Vec<String> = (0..255).map(|at| format!("k8s_part{at:03}")).collect();
        let series = |name, count| {
            let labels = attributes.iter().take(count).map(|attribute| (attribute.as_str(), "v"));
            misshapen(&labels.chain([(METRIC_NAME, name)]).collect::<Vec<_>>(), &limits)
        };
        assert_eq!((series("up", 2), series("target_info", 255)), (None, None));
        assert!(series("up", 3).unwrap().contains("3 are allowed"));
    }

    #[test]
    fn a_tenant_may_have_limits_of_its_own() {
        let own = TenantLimits { rate: 1.0, burst: 1.0, ..TenantLimits::default() };
        let limiter =
            Limiter::new(Limits { tenants: [("shop".to_owned(), own)].into(), ..Limits::default() });
        assert!(take(&limiter, &Tenant::new("shop").unwrap(), 1, seconds(0.0)).is_ok());
        assert!(take(&limiter, &Tenant::new("shop").unwrap(), 1, seconds(0.0)).is_err());
    }
}
