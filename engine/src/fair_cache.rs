//! A size-limited cache that tenants share fairly. `quick_cache` does not let its caller choose what to evict.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::Hash;
use std::sync::Arc;

use tricord_model::Tenant;

struct CacheEntry<V> {
    value: V,
    bytes: u64,
    /// The value of [`FairCache::insert_count`] when the entry was stored.
    sequence: u64,
}

/// Cache that evicts the oldest entry of the tenant that uses the most bytes. One tenant can fill the cache,
/// but a tenant that uses at most an equal share never loses an entry.
pub(crate) struct FairCache<K, V> {
    entries: HashMap<Arc<K>, CacheEntry<V>>,
    /// The keys by tenant and sequence number.
    eviction_order: BTreeMap<(Tenant, u64), Arc<K>>,
    tenant_bytes: HashMap<Tenant, u64>,
    /// The content of `tenant_bytes`, sorted by size.
    tenants_by_size: BTreeSet<(u64, Tenant)>,
    insert_count: u64,
    bytes: u64,
    capacity_bytes: u64,
}

impl<K: Eq + Hash + AsRef<Tenant>, V> FairCache<K, V> {
    pub(crate) fn new(capacity_bytes: u64) -> Self {
        Self {
            entries: HashMap::new(),
            eviction_order: BTreeMap::new(),
            tenant_bytes: HashMap::new(),
            tenants_by_size: BTreeSet::new(),
            insert_count: 0,
            bytes: 0,
            capacity_bytes,
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn get(&self, key: &K) -> Option<&V> {
        self.entries.get(key).map(|entry| &entry.value)
    }

    /// Adds or replaces an entry, which becomes its tenant's newest.
    pub(crate) fn insert(&mut self, key: K, value: V, bytes: u64) {
        self.remove(&key);

        let tenant = Tenant::clone(key.as_ref());
        self.update_size(&tenant, |size| size + bytes);
        self.insert_count += 1;

        let key = Arc::new(key);
        self.eviction_order.insert((tenant, self.insert_count), Arc::clone(&key));
        self.entries.insert(key, CacheEntry { value, bytes, sequence: self.insert_count });

        while self.bytes > self.capacity_bytes {
            let Some(victim) = self.next_victim() else { break };
            self.remove(&victim);
        }
    }

    pub(crate) fn tenants(&self) -> Vec<Tenant> {
        self.tenant_bytes.keys().cloned().collect()
    }

    /// Removes the entries of one tenant for which `is_kept` is false.
    pub(crate) fn retain(&mut self, tenant: &Tenant, is_kept: impl Fn(&K, &V) -> bool) {
        let keys =
            self.eviction_order.range((tenant.clone(), 0)..(tenant.clone(), u64::MAX)).map(|(_, key)| key);
        let removed: Vec<Arc<K>> =
            keys.filter(|key| !is_kept(key, &self.entries[*key].value)).cloned().collect();
        removed.iter().for_each(|key| self.remove(key));
    }

    fn next_victim(&self) -> Option<Arc<K>> {
        let (_, largest) = self.tenants_by_size.last()?;
        let (_, oldest) = self.eviction_order.range((largest.clone(), 0u64)..).next()?;
        Some(Arc::clone(oldest))
    }

    fn remove(&mut self, key: &K) {
        let Some(entry) = self.entries.remove(key) else { return };
        let tenant: &Tenant = key.as_ref();
        self.eviction_order.remove(&(tenant.clone(), entry.sequence));
        self.update_size(tenant, |size| size - entry.bytes);
    }

    /// Applies `update` to the size of a tenant, and adjusts the total.
    fn update_size(&mut self, tenant: &Tenant, update: impl FnOnce(u64) -> u64) {
        let old_bytes = self.tenant_bytes.remove(tenant).unwrap_or(0);
        self.tenants_by_size.remove(&(old_bytes, tenant.clone()));

        let new_bytes = update(old_bytes);
        if new_bytes > 0 {
            self.tenant_bytes.insert(tenant.clone(), new_bytes);
            self.tenants_by_size.insert((new_bytes, tenant.clone()));
        }
        self.bytes = self.bytes - old_bytes + new_bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(PartialEq, Eq, Hash)]
    struct TestKey(Tenant, u32);

    impl AsRef<Tenant> for TestKey {
        fn as_ref(&self) -> &Tenant {
            &self.0
        }
    }

    fn key(tenant: &str, number: u32) -> TestKey {
        TestKey(Tenant::new(tenant).unwrap(), number)
    }

    fn cached_numbers(cache: &FairCache<TestKey, u32>, tenant: &str) -> Vec<u32> {
        (0..100).filter_map(|number| cache.get(&key(tenant, number)).copied()).collect()
    }

    #[test]
    fn busy_tenant_evicts_others_only_down_to_an_equal_share() {
        let mut cache = FairCache::new(60);
        for number in [0, 1, 2, 3, 4, 5, 0] {
            cache.insert(key("quiet", number), number, 10);
        }
        assert_eq!(cached_numbers(&cache, "quiet"), [0, 1, 2, 3, 4, 5]);

        for number in 0..100 {
            cache.insert(key("busy", number), number, 10);
        }
        assert_eq!(cached_numbers(&cache, "quiet"), [0, 4, 5]);
        assert_eq!(cached_numbers(&cache, "busy"), [97, 98, 99]);
        assert_eq!(cache.bytes(), 60);
    }
}
