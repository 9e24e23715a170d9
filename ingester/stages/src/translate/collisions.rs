//! Reports services whose processes write to the same series, because `instance` is neither sent nor derived.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tricord_model::{Tenant, protobuf};
use tricord_runtime::LogLimiter;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::TranslationConfig;
use super::instance::is_location_key;

/// Services are assigned to slots by their hash. Two services in one slot only delay a report.
const SLOTS: usize = 1 << 12;
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const WARNING_TTL: Duration = Duration::from_secs(600);
const WARNING: &str = "several processes of a service write to the same metric series, so its rates are wrong; set \
    service.instance.id, or set ingester.otlp.derive_instance to always";

/// The hashes of a service and of two locations from which it has sent metrics.
#[derive(Clone, Copy, Default)]
struct ServiceSlot {
    service: u64,
    /// This changes only once in [`WARNING_TTL`], so that it recurs even among many processes.
    remembered: Option<(u64, Instant)>,
    latest: u64,
}

/// Detects a location that recurs after another one. A single change of location is an ordinary restart.
pub struct CollisionDetector {
    slots: Mutex<Vec<ServiceSlot>>,
    last_collision: Mutex<Option<Instant>>,
    log_limiter: LogLimiter,
}

impl Default for CollisionDetector {
    fn default() -> Self {
        Self {
            slots: Mutex::default(),
            last_collision: Mutex::default(),
            log_limiter: LogLimiter::new(LOG_INTERVAL),
        }
    }
}

impl CollisionDetector {
    /// Returns the warning for the cluster status, which names no tenant.
    pub fn warning(&self) -> Option<&'static str> {
        self.last_collision.lock().filter(|time| time.elapsed() < WARNING_TTL).map(|_| WARNING)
    }

    /// Examines the resources of an OTLP metrics request.
    pub fn observe_request(&self, tenant: &Tenant, request: &[u8], translation: &TranslationConfig) {
        for resource_metrics in protobuf::messages(request, 1) {
            self.observe_resource(tenant, protobuf::bytes(resource_metrics, 1), translation);
        }
    }

    fn observe_resource(&self, tenant: &Tenant, resource: &[u8], translation: &TranslationConfig) {
        let mut name = "";
        let mut service = xxh3_64(tenant.as_str().as_bytes());
        let mut location = 0;

        for attribute in protobuf::messages(resource, 1) {
            let (key, value) = protobuf::key_and_value(attribute);
            let hash = || xxh3_64_with_seed(value, xxh3_64(key));
            let key = std::str::from_utf8(key).unwrap_or_default();
            if key == "service.name" {
                name = protobuf::text(value, 1);
            }

            match key {
                "service.instance.id" => return,
                "service.name" | "service.namespace" => service ^= hash(),
                _ if translation.is_promoted(key) => service ^= hash(),
                _ if is_location_key(key) => location ^= hash(),
                _ => {}
            }
        }

        if !name.is_empty() && self.has_recurred(service, location) {
            *self.last_collision.lock() = Some(Instant::now());
            if let Some(suppressed) = self.log_limiter.should_log() {
                tracing::warn!(%tenant, service = name, suppressed, "{WARNING}");
            }
        }
    }

    fn has_recurred(&self, service: u64, location: u64) -> bool {
        let mut slots = self.slots.lock();
        slots.resize(SLOTS, ServiceSlot::default());
        let slot = &mut slots[service as usize % SLOTS];

        let remembered =
            slot.remembered.filter(|(_, time)| slot.service == service && time.elapsed() < WARNING_TTL);
        let has_recurred =
            remembered.is_some_and(|(remembered, _)| remembered == location && slot.latest != location);

        *slot = ServiceSlot {
            service,
            remembered: remembered.or(Some((location, Instant::now()))),
            latest: location,
        };
        has_recurred
    }
}

#[cfg(test)]
mod tests {
    use tricord_testkit::{METRICS_REQUEST, RawMessage, encode_like_collector};

    use super::*;

    fn request(host: &str) -> Vec<u8> {
        let message = RawMessage::default;
        let attribute = |key: &str, value: &str| message().text(1, key).nested(2, message().text(1, value));
        let resource =
            message().nested(1, attribute("service.name", "shop")).nested(1, attribute("host.name", host));
        message().nested(1, message().nested(1, resource)).0
    }

    #[test]
    fn detects_a_process_that_sends_through_a_collector() {
        let detector = CollisionDetector::default();
        for request in [request("a"), encode_like_collector(&METRICS_REQUEST, &request("b")), request("a")] {
            detector.observe_request(&Tenant::default(), &request, &TranslationConfig::default());
        }
        assert_eq!(detector.warning(), Some(WARNING));
    }
}
