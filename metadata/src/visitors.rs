//! The leader's registry of running processes, including those that store no shards, with the tenant and
//! token usage that they report. It is not replicated, because live processes report again within seconds.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tricord_wire::proto::metadata as pb;

/// Time after which a process without a new heartbeat is removed.
const COUNTS: Duration = Duration::from_secs(20);
/// Maximum number of tracked processes.
const MAX_VISITORS: usize = 4096;
/// Maximum length of a string in a heartbeat.
const MAX_TEXT: usize = 256;
/// Maximum number of secrets whose last use is tracked.
const MAX_USED: usize = 100_000;
/// Maximum number of tenants in the cluster status.
const MAX_TENANTS: usize = 1000;

/// The latest heartbeat of each process, and the last use of each token.
#[derive(Debug, Default)]
pub(crate) struct Visitors {
    /// Keyed by session ID, because several processes may advertise the same address.
    here: BTreeMap<u64, (Instant, pb::HeartbeatRequest)>,
    /// The last use of each token name and secret that was reported to this leader, in Unix seconds.
    used: BTreeMap<(String, String), i64>,
}

impl Visitors {
    /// Records a heartbeat. A process whose address fields exceed the length limit is not tracked.
    pub(crate) fn hear(&mut self, mut said: pb::HeartbeatRequest, now: Instant) {
        let Some(pb::NodeAddress { role, rpc, http, zone, version }) = &said.address else { return };
        if said.leaving {
            self.here.remove(&said.session);
            return;
        }
        let is_short = [role, rpc, http, zone, version].iter().all(|text| text.len() <= MAX_TEXT);
        for pb::CredentialUse { name, secret, last_used_s } in std::mem::take(&mut said.credentials) {
            let key = (name, secret);
            let is_known = self.used.contains_key(&key);
            if is_known || (self.used.len() < MAX_USED && key.0.len().max(key.1.len()) <= MAX_TEXT) {
                let last = self.used.entry(key).or_default();
                *last = last_used_s.max(*last);
            }
        }
        if is_short && (self.here.len() < MAX_VISITORS || self.here.contains_key(&said.session)) {
            self.here.insert(said.session, (now, said));
        }
    }

    /// Removes the processes whose last heartbeat has expired.
    pub(crate) fn forget(&mut self, now: Instant) {
        self.here.retain(|_, (at, _)| now.duration_since(*at) < COUNTS);
    }

    /// Called when this member stops being the leader.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns when each token secret was last used on any process.
    pub(crate) fn credentials(&self) -> Vec<pb::CredentialUse> {
        let whole = |((name, secret), last_used_s): (&(String, String), &i64)| pb::CredentialUse {
            name: name.clone(),
            secret: secret.clone(),
            last_used_s: *last_used_s,
        };
        self.used.iter().map(whole).collect()
    }

    /// Returns the processes that are neither data nodes nor metadata members, sorted by role and address.
    pub(crate) fn processes(&self, now: Instant) -> Vec<pb::ProcessReport> {
        let report = |(at, said): &(Instant, pb::HeartbeatRequest)| pb::ProcessReport {
            address: said.address.clone(),
            heartbeat_age_ms: now.duration_since(*at).as_millis() as u64,
        };
        let is_shown_elsewhere = |report: &pb::ProcessReport| {
            let role = report.address.as_ref().map_or("", |address| &address.role);
            matches!(role, "all" | "querier" | "metadata")
        };
        let mut all: Vec<_> =
            self.here.values().map(report).filter(|report| !is_shown_elsewhere(report)).collect();
        let place = |report: &pb::ProcessReport| report.address.clone().map(|of| (of.role, of.http));
        all.sort_by_cached_key(place);
        all
    }

    /// Returns the latest heartbeat of each process.
    pub(crate) fn said(&self) -> impl Iterator<Item = &pb::HeartbeatRequest> {
        self.here.values().map(|(_, said)| said)
    }
}

/// Sums the per-tenant usage over all heartbeats. If there are too many tenants, returns those with the most
/// series and ingested items.
pub(crate) fn tenants<'a>(said: impl Iterator<Item = &'a pb::HeartbeatRequest>) -> Vec<pb::TenantUse> {
    let mut all: BTreeMap<&str, (pb::TenantUse, BTreeMap<&str, u64>)> = BTreeMap::new();
    for one in said.flat_map(|said| &said.tenants) {
        let (sum, refused) = all.entry(&one.tenant).or_default();
        sum.series += one.series;
        sum.items_per_s += one.items_per_s;
        for of in &one.refused {
            *refused.entry(&of.reason).or_default() += of.items;
        }
    }
    let whole = |(tenant, (sum, refused)): (&str, (pb::TenantUse, BTreeMap<&str, u64>))| pb::TenantUse {
        tenant: tenant.to_owned(),
        refused: refused
            .into_iter()
            .map(|(reason, items)| pb::RefusedItems { reason: reason.to_owned(), items })
            .collect(),
        ..sum
    };
    let mut all: Vec<pb::TenantUse> = all.into_iter().map(whole).collect();
    if all.len() > MAX_TENANTS {
        let weight = |of: &pb::TenantUse| of.series as f64 + of.items_per_s;
        all.sort_by(|one, other| weight(other).total_cmp(&weight(one)));
        all.truncate(MAX_TENANTS);
        all.sort_by(|one, other| one.tenant.cmp(&other.tenant));
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(role: &str, session: u64, items_per_s: f64, refused: u64) -> pb::HeartbeatRequest {
        let refused = vec![pb::RefusedItems { reason: "rate".into(), items: refused }];
        pb::HeartbeatRequest {
            address: Some(pb::NodeAddress { role: role.into(), http: "all:1".into(), ..Default::default() }),
            session,
            tenants: vec![pb::TenantUse { tenant: "shop".into(), series: 2, items_per_s, refused }],
            credentials: vec![pb::CredentialUse {
                name: "ci".into(),
                secret: "ab".into(),
                last_used_s: items_per_s as i64,
            }],
            ..Default::default()
        }
    }

    #[test]
    fn what_processes_tell_is_added_up_until_they_fall_silent() {
        let (mut visitors, now) = (Visitors::default(), Instant::now());
        visitors.hear(said("ingester", 1, 3.0, 1), now);
        visitors.hear(said("ingester", 1, 4.0, 1), now);
        visitors.hear(said("all", 2, 5.0, 2), now + COUNTS / 2);
        assert_eq!(visitors.processes(now + COUNTS / 2).len(), 1, "a data node is shown as one");
        let sum = tenants(visitors.said());
        assert_eq!((sum.len(), sum[0].series, sum[0].items_per_s, sum[0].refused[0].items), (1, 4, 9.0, 3));
        visitors.forget(now + COUNTS);
        assert_eq!(visitors.said().count(), 1);
        visitors.hear(pb::HeartbeatRequest { leaving: true, ..said("all", 2, 0.0, 0) }, now + COUNTS);
        assert_eq!(visitors.said().count(), 0);
        assert_eq!(visitors.credentials()[0].last_used_s, 5, "that is remembered longer");
    }
}
