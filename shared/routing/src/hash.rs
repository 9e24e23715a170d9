//! The sharding rule, version 1. Changing the hashed bytes is a breaking format change.
//!
//! The hash is xxh3-64 (seed 0) over a kind byte and a list of fields. Each field is written as its length (4
//! bytes, little-endian) followed by its bytes:
//!
//! - A series with non-empty `job` and `instance`: the byte `1`, the tenant, the job and the instance.
//! - Any other series: the byte `2`, the tenant, and the name and value of every label except `__name__`, `le`
//!   and `otel_collision`, sorted by name.
//! - A span: the byte `3`, the tenant and the 16 bytes of the trace ID.
//! - A profile: the byte `4`, the tenant and `service_name`. [`profile_shard`] adds an offset to the shard.
//!
//! The shard is the hash modulo the number of shards. A target's series are therefore stored together, and
//! two series that differ only in the three excepted labels are always on the same shard. The query planner
//! relies on this, and so does the separation of colliding OTLP inputs.

use tricord_model::{COLLISION_LABEL, Labels, METRIC_NAME, ShardId, Tenant, TraceId};
use xxhash_rust::xxh3::Xxh3;

/// The number of adjacent shards that store the profiles of one service.
const SHARDS_PER_PROFILED_SERVICE: u32 = 4;

struct ShardHasher(Xxh3);

impl ShardHasher {
    fn new(kind: u8, tenant: &Tenant) -> Self {
        let mut hasher = Self(Xxh3::new());
        hasher.0.update(&[kind]);
        hasher.write_field(tenant.as_str().as_bytes());
        hasher
    }

    fn write_field(&mut self, bytes: &[u8]) {
        self.0.update(&(bytes.len() as u32).to_le_bytes());
        self.0.update(bytes);
    }

    fn shard(&self, shards: u32) -> ShardId {
        ShardId((self.0.digest() % u64::from(shards.max(1))) as u32)
    }
}

/// Returns the shard of a series.
#[must_use]
pub fn series_shard(tenant: &Tenant, labels: &Labels, shards: u32) -> ShardId {
    let pairs: Vec<_> = labels.iter().collect();
    shard_of_pairs(tenant, &pairs, find_target(&pairs), shards)
}

/// Returns the shard of all series of a target. `job` and `instance` must not be empty.
#[must_use]
pub fn target_shard(tenant: &Tenant, job: &str, instance: &str, shards: u32) -> ShardId {
    let mut hasher = ShardHasher::new(1, tenant);
    hasher.write_field(job.as_bytes());
    hasher.write_field(instance.as_bytes());
    hasher.shard(shards)
}

/// Returns the shard whose primary coordinates an HA cluster.
#[must_use]
pub fn ha_cluster_shard(tenant: &Tenant, cluster: &str, shards: u32) -> ShardId {
    shard_of_pairs(tenant, &[("cluster", cluster)], None, shards)
}

/// Returns the `job` and `instance` values if both are non-empty.
fn find_target<'a>(pairs: &[(&'a str, &'a str)]) -> Option<(&'a str, &'a str)> {
    let (mut job, mut instance) = ("", "");
    for (name, value) in pairs {
        match *name {
            "job" => job = value,
            "instance" => instance = value,
            _ => {}
        }
    }
    (!job.is_empty() && !instance.is_empty()).then_some((job, instance))
}

fn shard_of_pairs(
    tenant: &Tenant,
    pairs: &[(&str, &str)],
    target: Option<(&str, &str)>,
    shards: u32,
) -> ShardId {
    if let Some((job, instance)) = target {
        return target_shard(tenant, job, instance, shards);
    }
    let mut hasher = ShardHasher::new(2, tenant);
    for (name, value) in pairs.iter().filter(|(name, _)| ![METRIC_NAME, "le", COLLISION_LABEL].contains(name))
    {
        hasher.write_field(name.as_bytes());
        hasher.write_field(value.as_bytes());
    }
    hasher.shard(shards)
}

/// Computes shards for many series of one tenant. Caches the last target, because clients send a target's
/// series consecutively.
#[derive(Clone, Debug)]
pub struct ShardResolver {
    tenant: Tenant,
    shards: u32,
    job: String,
    instance: String,
    shard: ShardId,
}

impl ShardResolver {
    /// Creates a resolver for `tenant` in a cluster with `shards` shards.
    #[must_use]
    pub fn new(tenant: Tenant, shards: u32) -> Self {
        // No target has an empty job, so the cache starts out matching nothing.
        Self { tenant, shards, job: String::new(), instance: String::new(), shard: ShardId(0) }
    }

    /// Returns the same shard as [`series_shard`] for label pairs that are sorted by name.
    pub fn series(&mut self, pairs: &[(&str, &str)]) -> ShardId {
        let target = find_target(pairs);
        let Some((job, instance)) = target else {
            return shard_of_pairs(&self.tenant, pairs, None, self.shards);
        };
        if self.job != job || self.instance != instance {
            self.shard = shard_of_pairs(&self.tenant, pairs, target, self.shards);
            job.clone_into(&mut self.job);
            instance.clone_into(&mut self.instance);
        }
        self.shard
    }

    /// Returns the shard of one of the tenant's traces.
    #[must_use]
    pub fn trace(&self, trace: &TraceId) -> ShardId {
        trace_shard(&self.tenant, trace, self.shards)
    }
}

/// Returns the shard of a trace.
#[must_use]
pub fn trace_shard(tenant: &Tenant, trace: &TraceId, shards: u32) -> ShardId {
    let mut hasher = ShardHasher::new(3, tenant);
    hasher.write_field(&trace.0);
    hasher.shard(shards)
}

/// Returns the shard of the profiles that a client uploads with `labels`.
///
/// Each shard stores its own copy of a service's symbols, so a service uses only a few adjacent shards. The
/// hash of the byte `5`, the tenant and the labels without a `__` prefix selects one of them. The choice does
/// not depend on load, so a retry reaches the shard that can recognize it.
#[must_use]
pub fn profile_shard(tenant: &Tenant, labels: &Labels, shards: u32) -> ShardId {
    let mut service = ShardHasher::new(4, tenant);
    service.write_field(labels.get("service_name").unwrap_or_default().as_bytes());
    let mut source = ShardHasher::new(5, tenant);
    for (name, value) in labels.iter().filter(|(name, _)| !name.starts_with("__")) {
        source.write_field(name.as_bytes());
        source.write_field(value.as_bytes());
    }
    ShardId((service.shard(shards).0 + source.shard(SHARDS_PER_PROFILED_SERVICE).0) % shards.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(pairs: &[(&str, &str)], expected: u32) {
        let labels = Labels::from_pairs(pairs.iter().copied());
        assert_eq!(series_shard(&Tenant::default(), &labels, 64), ShardId(expected));
    }

    /// The test vectors come from an independent xxh3 implementation. If a result changes, existing data can
    /// no longer be found.
    #[test]
    fn matches_test_vectors() {
        check(&[("__name__", "up"), ("job", "node"), ("instance", "host-1:9100")], 11);
        check(&[("__name__", "up"), ("job", "node")], 14);
        check(&[("__name__", "up")], 46);
        assert_eq!(trace_shard(&Tenant::default(), &TraceId([7; 16]), 64), ShardId(59));
    }

    #[test]
    fn cached_target_gives_same_shard() {
        let mut resolver = ShardResolver::new(Tenant::default(), 64);
        let sets: [&[(&str, &str)]; 7] = [
            &[],
            &[("instance", "a"), ("job", "j")],
            &[("__name__", "up"), ("instance", "a"), ("job", "j")],
            &[("instance", "b"), ("job", "j")],
            &[("job", "j")],
            &[("instance", "b"), ("job", "i")],
            &[("instance", "b"), ("job", "j")],
        ];
        for pairs in sets {
            let labels = Labels::from_pairs(pairs.iter().copied());
            assert_eq!(resolver.series(pairs), series_shard(&Tenant::default(), &labels, 64), "{labels}");
        }
    }

    #[test]
    fn name_le_and_collision_label_do_not_affect_shard() {
        let shard_for = |pairs: &[(&str, &str)]| {
            series_shard(&Tenant::default(), &Labels::from_pairs(pairs.iter().copied()), 64)
        };
        assert_eq!(
            shard_for(&[("__name__", "a_bucket"), ("le", "1"), ("x", "y")]),
            shard_for(&[("__name__", "a_sum"), (COLLISION_LABEL, "1"), ("x", "y")])
        );
        let target = [("job", "j"), ("instance", "i")];
        assert_eq!(
            shard_for(&[("__name__", "up"), target[0], target[1]]),
            shard_for(&[("cpu", "7"), target[0], target[1]])
        );
    }

    #[test]
    fn profiles_of_a_service_use_four_shards_and_those_of_a_pod_use_one() {
        let shard_for = |name: &str, pod: u32| {
            let pod = pod.to_string();
            let labels =
                Labels::from_pairs([("__name__", name), ("pod", pod.as_str()), ("service_name", "a")]);
            profile_shard(&Tenant::default(), &labels, 64)
        };
        let used: std::collections::BTreeSet<_> = (0..100).map(|pod| shard_for("memory", pod)).collect();
        assert_eq!(used.len(), 4);
        assert!((0..100).all(|pod| shard_for("memory", pod) == shard_for("process_cpu", pod)));
    }

    #[test]
    fn field_boundaries_affect_hash() {
        let shard_for = |pairs: &[(&str, &str)]| {
            series_shard(&Tenant::default(), &Labels::from_pairs(pairs.iter().copied()), 1 << 31)
        };
        assert_ne!(
            shard_for(&[("job", "ab"), ("instance", "c")]),
            shard_for(&[("job", "a"), ("instance", "bc")])
        );
    }
}
