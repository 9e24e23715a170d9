//! Tests for inserting, evicting and removing series.

use std::collections::HashMap;

use proptest::prelude::*;

use super::*;

fn labels(n: u32) -> Labels {
    Labels::from_pairs([
        ("__name__", "m"),
        ("n", &n.to_string()),
        ("odd", if n % 2 == 1 { "yes" } else { "" }),
    ])
}

#[test]
fn evicted_series_returns_only_in_later_epoch() {
    let mut registry = SeriesRegistry::default();
    let tenant = registry.intern_tenant(&Tenant::default());
    let fingerprint = labels(1).fingerprint();
    let mut encoded = Vec::new();
    labels(1).encode(&mut tricord_model::codec::Writer::new(&mut encoded));
    registry.insert(5, tenant, &labels(1), fingerprint, Epoch(3));
    // The primary validates three entries: they introduce the series, evict it, and introduce it under a new
    // ID.
    registry.begin_eviction(5, Epoch(3));
    assert_eq!(registry.find(tenant, fingerprint, 0), None);
    let slot = registry.insert(6, tenant, &labels(1), fingerprint, Epoch(3));
    // The entries are then applied.
    assert!(registry.insert_encoded(5, tenant, &encoded, Epoch(3), 0).unwrap().is_some());
    assert_eq!(registry.find(tenant, fingerprint, u32::MAX), slot);
    let first = registry.slot_of(5, 0).unwrap();
    registry.series_mut(first).unwrap().acquire();
    registry.evict(5, Epoch(3));
    assert_eq!(registry.find(tenant, fingerprint, u32::MAX), slot);
    assert!(registry.get(5).is_some());
    registry.release(5, 0);
    assert!(registry.get(5).is_none());
    // The entry that evicts series 6 is truncated.
    registry.begin_eviction(6, Epoch(3));
    assert_eq!(registry.insert_encoded(6, tenant, &encoded, Epoch(4), 0).unwrap(), slot);
    assert_eq!(registry.find(tenant, fingerprint, u32::MAX), slot);
}

proptest! {
    /// Compares the registry with plain maps over random operations.
    #[test]
    fn registry_matches_naive_model(steps in prop::collection::vec((0u32..12, 0u8..5), 0..120)) {
        let mut registry = SeriesRegistry::default();
        let tenant = registry.intern_tenant(&Tenant::default());
        // `active` maps each series that is not evicted to its ID. `in_memory` maps IDs to the series, its
        // memtable count and whether it is evicted.
        let mut active: HashMap<u32, u32> = HashMap::new();
        let mut in_memory: HashMap<u32, (u32, u32, bool)> = HashMap::new();
        let mut guess = 0;
        for (n, operation) in steps {
            let fingerprint = labels(n).fingerprint();
            let found = registry.find(tenant, fingerprint, guess);
            let id = found.and_then(|slot| registry.series_mut(slot)).map(|series| series.id);
            prop_assert_eq!(id, active.get(&n).copied());
            guess = found.map_or(guess, |slot| slot + 1);
            match (operation, id) {
                (0 | 1, None) => {
                    let id = registry.next_id();
                    registry.insert(id, tenant, &labels(n), fingerprint, Epoch(1));
                    active.insert(n, id);
                    in_memory.insert(id, (n, 0, false));
                }
                (0 | 1, Some(id)) => {
                    let slot = registry.slot_of(id, 0).unwrap();
                    registry.series_mut(slot).unwrap().acquire();
                    in_memory.get_mut(&id).unwrap().1 += 1;
                }
                (2, Some(id)) => {
                    registry.evict(id, Epoch(1));
                    active.remove(&n);
                    in_memory.get_mut(&id).unwrap().2 = true;
                }
                (3, _) => {
                    let is_in_memtable = |id: &u32| in_memory.get(id).is_some_and(|(number, count, _)| *number == n && *count > 0);
                    if let Some(id) = in_memory.keys().copied().filter(is_in_memtable).min() {
                        registry.release(id, 0);
                        in_memory.get_mut(&id).unwrap().1 -= 1;
                    }
                }
                (_, Some(id)) => {
                    let mut encoded = Vec::new();
                    labels(n).encode(&mut tricord_model::codec::Writer::new(&mut encoded));
                    prop_assert!(registry.insert_encoded(id, tenant, &encoded, Epoch(2), 0).unwrap().is_some());
                }
                (_, None) => {}
            }
            if n % 3 == 0 {
                registry.compact();
            }
            in_memory.retain(|_, (_, memtables, evicted)| *memtables > 0 || !*evicted);
            prop_assert_eq!(registry.len(), in_memory.len());
            for (id, (n, memtables, _)) in &in_memory {
                let series = registry.get(*id).unwrap();
                prop_assert_eq!((registry.labels(series), series.memtable_count()), (labels(*n), *memtables));
            }
            let odd = in_memory.iter().filter(|(_, (n, ..))| n % 2 == 1).map(|(id, _)| *id);
            let matcher = Matcher::new("odd", tricord_model::MatchOp::Equal, "yes").unwrap();
            prop_assert_eq!(registry.select(tenant, &[matcher]), odd.collect::<RoaringBitmap>());
        }
    }
}

/// With a linear search, this test would take many minutes.
#[test]
fn tenant_lookup_scales_to_many_tenants() {
    let mut registry = SeriesRegistry::default();
    let tenants: Vec<Tenant> = (0..500_000).map(|n| Tenant::new(&format!("tenant-{n}")).unwrap()).collect();
    for _ in 0..2 {
        assert!(tenants.iter().zip(0..).all(|(tenant, number)| registry.intern_tenant(tenant) == number));
    }
    assert!(tenants.iter().zip(0..).all(|(tenant, number)| registry.find_tenant(tenant) == Some(number)));
    assert_eq!(registry.find_tenant(&Tenant::default()), None);
    assert_eq!(registry.tenant_name(7), Some(&tenants[7]));
}

#[test]
fn reuses_id_of_truncated_entry() {
    let mut registry = SeriesRegistry::default();
    let tenant = registry.intern_tenant(&Tenant::default());
    registry.insert(5, tenant, &labels(1), labels(1).fingerprint(), Epoch(1));
    registry.insert(5, tenant, &labels(2), labels(2).fingerprint(), Epoch(2));
    assert_eq!((registry.len(), registry.find(tenant, labels(1).fingerprint(), 0)), (1, None));
    assert_eq!(registry.get(5).map(|series| registry.labels(series)), Some(labels(2)));
    assert!(registry.find(tenant, labels(2).fingerprint(), 9).is_some());
}
