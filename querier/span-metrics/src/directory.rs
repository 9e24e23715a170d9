//! The services that calls reach, as seen by all shards of a node.
//!
//! A shard has only a part of a tenant's traces, so it may never have seen a response of a service that is now down.
//! The shards exchange this knowledge when they end a period, so it costs nothing per span. A period end also
//! records the services that did not respond, so that they stay known after a failover or a restart.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use foldhash::{HashMap, HashSet};
use tricord_model::Tenant;
use tricord_model::codec::{Reader, Writer};

use super::edge_key::GraphNode;
use super::labels::{KeyBuffer, LabelKey, key_values};
use super::peers::{PeerAddress, PeerName};

/// Maximum number of addresses, and of services, per tenant.
const MAX_ENTRIES: usize = 4_000;
/// Number of intervals after which an unused entry is removed.
const MAX_IDLE_INTERVALS: u32 = 240;
/// Sizes at which a period end records no further services of a tenant, and of any tenant.
const MAX_TENANT_BYTES: usize = 64 << 10;
const MAX_ENCODED_BYTES: usize = 1 << 20;

/// The known services of each tenant.
#[derive(Debug, Default)]
pub struct ServiceDirectory(HashMap<Tenant, KnownServices>);

impl ServiceDirectory {
    pub(super) fn tenant(&mut self, tenant: &Tenant) -> &mut KnownServices {
        self.0.entry(tenant.clone()).or_default()
    }

    /// Appends the known services of a tenant's calls to `encoded`.
    pub(super) fn encode_callees<'a>(
        &mut self,
        tenant: &Tenant,
        calls: impl Iterator<Item = (&'a GraphNode, &'a PeerName)>,
        encoded: &mut Vec<u8>,
    ) {
        let known = self.tenant(tenant);
        let max_len = MAX_ENCODED_BYTES.min(encoded.len() + MAX_TENANT_BYTES);
        let mut seen = HashSet::default();

        for (client, peer) in calls {
            let (address, name) = match peer {
                PeerName::Address(address) => (&*address.key, ""),
                PeerName::Service(name) => (&[][..], &**name),
            };
            let environment = &*client.environment;
            if encoded.len() >= max_len || !seen.insert((address, name, environment)) {
                continue;
            }

            let service = if let PeerName::Address(address) = peer {
                known.share_address(address);
                address.service().map(|service| service.values())
            } else {
                known.find_namespace(name, environment).map(|namespace| [name, namespace, environment])
            };
            if let Some(service) = service {
                let mut out = Writer::new(encoded);
                out.str(tenant.as_str());
                out.bytes(address);
                service.into_iter().for_each(|value| out.str(value));
            }
        }
    }

    /// Returns the services that a period end has recorded.
    pub fn decode(encoded: &[u8]) -> Self {
        let mut directory = Self::default();
        let mut input = Reader::new(encoded);
        while directory.decode_callee(&mut input).is_some() {}
        directory
    }

    fn decode_callee(&mut self, input: &mut Reader<'_>) -> Option<()> {
        let known = self.tenant(&Tenant::from_internal_name(input.str().ok()?).ok()?);
        let address = input.bytes().ok()?;
        let service = [input.str().ok()?, input.str().ok()?, input.str().ok()?];

        if address.is_empty() {
            known.record_service(service);
        } else {
            let [name, namespace, environment] = service.map(Box::from);
            let address = Arc::new(PeerAddress::new(address));
            address.record_service(&Arc::new(GraphNode { name, namespace, environment }));
            known.share_address(&address);
        }
        Some(())
    }

    /// Adds the services of another directory.
    pub fn merge(&mut self, other: Self) {
        for (tenant, other) in other.0 {
            let known = self.0.entry(tenant).or_default();
            for (key, (address, _)) in &other.addresses {
                // A shard that still recounts may hold `address`, and must not learn what this directory knows.
                let copy = Arc::new(PeerAddress::new(key));
                copy.merge(address);
                known.share_address(&copy);
            }

            let free_entries = MAX_ENTRIES.saturating_sub(known.services.len());
            known.services.extend(other.services.into_iter().take(free_entries));
        }
    }

    /// Removes the entries that no shard has used for [`MAX_IDLE_INTERVALS`].
    pub fn end_interval(&mut self) {
        let is_recent = |idle_intervals: &mut u32| {
            *idle_intervals += 1;
            *idle_intervals <= MAX_IDLE_INTERVALS
        };
        self.0.retain(|_, known| {
            known.addresses.retain(|_, (_, idle_intervals)| is_recent(idle_intervals));
            known.services.retain(|_, idle_intervals| is_recent(idle_intervals));
            !known.addresses.is_empty() || !known.services.is_empty()
        });
    }
}

/// A tenant's services and their addresses, each with the number of intervals since its last use.
#[derive(Debug, Default)]
pub(super) struct KnownServices {
    addresses: HashMap<LabelKey, (Arc<PeerAddress>, u32)>,
    /// Keyed by name, environment and namespace.
    services: BTreeMap<LabelKey, u32>,
    key: KeyBuffer,
}

impl KnownServices {
    /// Exchanges the services that have responded at an address with a shard's copy of that address.
    pub(super) fn share_address(&mut self, address: &Arc<PeerAddress>) {
        if let Some((shared, idle_intervals)) = self.addresses.get_mut(&address.key) {
            shared.merge(address);
            address.merge(shared);
            *idle_intervals = 0;
        } else if address.has_responded() && self.addresses.len() < MAX_ENTRIES {
            self.addresses.insert(address.key.clone(), (Arc::clone(address), 0));
        }
    }

    /// Records that a service sends spans for the requests that it serves.
    pub(super) fn record_service(&mut self, [name, namespace, environment]: [&str; 3]) {
        let key =
            self.key.begin(name.as_bytes()).push(environment.as_bytes()).push(namespace.as_bytes()).key();
        if let Some(idle_intervals) = self.services.get_mut(key) {
            *idle_intervals = 0;
        } else if self.services.len() < MAX_ENTRIES {
            self.services.insert(key.into(), 0);
        }
    }

    /// Returns the namespace of the only service that has this name and environment.
    pub(super) fn find_namespace(&mut self, name: &str, environment: &str) -> Option<&str> {
        let prefix = self.key.begin(name.as_bytes()).push(environment.as_bytes()).push(b"").key();
        let following = self.services.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded));
        let mut keys = following.map(|(key, _)| key).take_while(|key| key.starts_with(prefix));

        let only = keys.next().filter(|_| keys.next().is_none())?;
        key_values(only).nth(2)
    }
}
