//! The leader's registry of running processes, including those that store no shards, with the tenant and
//! token usage that they report. It is not replicated, because live processes report again within seconds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use tricord_metadata_client::ABSENT_FILE_DIGEST;
use tricord_model::Tenant;
use tricord_wire::proto::metadata as pb;

/// Time after which a process without a new heartbeat is removed.
const HEARTBEAT_TTL: Duration = Duration::from_secs(20);
/// Maximum number of tracked processes.
const MAX_PROCESSES: usize = 4096;
/// Maximum length of a string in a heartbeat.
const MAX_STRING_BYTES: usize = 256;
/// Maximum number of secrets whose last use is tracked.
const MAX_TRACKED_SECRETS: usize = 100_000;
/// Maximum number of warnings in the cluster status.
pub(crate) const MAX_WARNINGS: usize = 100;
const MAX_LISTED_ADDRESSES: usize = 5;

/// The latest heartbeat of each process, and the last use of each token.
#[derive(Debug, Default)]
pub(crate) struct ProcessRegistry {
    /// Keyed by session ID, because several processes may advertise the same address.
    sessions: BTreeMap<u64, (Instant, pb::HeartbeatRequest)>,
    /// The last use of each token name and secret that was reported to this leader, in Unix seconds.
    last_used: BTreeMap<(String, String), i64>,
}

impl ProcessRegistry {
    /// Records a heartbeat. A process whose address fields exceed the length limit is not tracked.
    pub(crate) fn on_heartbeat(&mut self, mut heartbeat: pb::HeartbeatRequest, now: Instant) {
        let Some(pb::NodeAddress { role, rpc, http, zone, version }) = &heartbeat.address else { return };
        if heartbeat.leaving {
            self.sessions.remove(&heartbeat.session);
            return;
        }

        let is_within_length_limit =
            [role, rpc, http, zone, version].iter().all(|text| text.len() <= MAX_STRING_BYTES);

        for pb::CredentialUse { name, secret, last_used_s } in std::mem::take(&mut heartbeat.credentials) {
            let can_add_secret = self.last_used.len() < MAX_TRACKED_SECRETS
                && name.len().max(secret.len()) <= MAX_STRING_BYTES;
            let key = (name, secret);
            if can_add_secret || self.last_used.contains_key(&key) {
                let last = self.last_used.entry(key).or_default();
                *last = last_used_s.max(*last);
            }
        }

        let has_capacity =
            self.sessions.len() < MAX_PROCESSES || self.sessions.contains_key(&heartbeat.session);
        if is_within_length_limit && has_capacity {
            self.sessions.insert(heartbeat.session, (now, heartbeat));
        }
    }

    /// Removes the processes whose last heartbeat has expired.
    pub(crate) fn expire(&mut self, now: Instant) {
        self.sessions.retain(|_, (received_at, _)| now.duration_since(*received_at) < HEARTBEAT_TTL);
    }

    /// Called when this member stops being the leader.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Returns when each token secret was last used on any process.
    pub(crate) fn credential_usage(&self) -> Vec<pb::CredentialUse> {
        let to_proto = |((name, secret), last_used_s): (&(String, String), &i64)| pb::CredentialUse {
            name: name.clone(),
            secret: secret.clone(),
            last_used_s: *last_used_s,
        };
        self.last_used.iter().map(to_proto).collect()
    }

    /// Returns the processes that are neither data nodes nor metadata members, sorted by role and address.
    pub(crate) fn processes(&self, now: Instant) -> Vec<pb::ProcessReport> {
        let report = |(received_at, heartbeat): &(Instant, pb::HeartbeatRequest)| pb::ProcessReport {
            address: heartbeat.address.clone(),
            heartbeat_age_ms: now.duration_since(*received_at).as_millis() as u64,
        };
        let is_listed = |report: &pb::ProcessReport| report.address.as_ref().is_some_and(is_stateless);
        let mut reports: Vec<_> = self.sessions.values().map(report).filter(is_listed).collect();
        let sort_key =
            |report: &pb::ProcessReport| report.address.clone().map(|address| (address.role, address.http));
        reports.sort_by_cached_key(sort_key);
        reports
    }

    /// Returns the display name and the highest supported format level of each ingester and proxy.
    pub(crate) fn format_levels(&self) -> impl Iterator<Item = (String, u32)> {
        self.heartbeats().filter_map(|heartbeat| {
            let address = heartbeat.address.as_ref().filter(|address| is_stateless(address))?;
            Some((format!("{} {}", address.role, address.http), heartbeat.format_level))
        })
    }

    /// Returns the HTTP addresses of the processes that have disabled continuous inspection.
    pub(crate) fn without_inspection(&self) -> Vec<String> {
        let skipping = self.heartbeats().filter(|heartbeat| heartbeat.skips_inspection);
        skipping.filter_map(|heartbeat| Some(heartbeat.address.as_ref()?.http.clone())).collect()
    }

    /// Returns a warning for each setting that differs between processes. Versions are not compared with each other,
    /// because their defaults may differ. An unreleased build has the last release's version, but a higher format level.
    pub(crate) fn setting_conflicts(&self) -> Vec<String> {
        let mut settings: BTreeMap<_, BTreeMap<u64, Vec<&str>>> = BTreeMap::new();
        for heartbeat in self.heartbeats() {
            let Some(address) = &heartbeat.address else { continue };
            for (name, digest) in &heartbeat.setting_digests {
                settings
                    .entry((name, &address.version, heartbeat.format_level))
                    .or_default()
                    .entry(*digest)
                    .or_default()
                    .push(&address.http);
            }
        }

        let conflicts = settings.into_iter().filter(|(_, values)| values.len() > 1).take(MAX_WARNINGS);
        conflicts
            .map(|((name, ..), mut values)| {
                if let Some(mut absent) = values.remove(&ABSENT_FILE_DIGEST) {
                    absent.truncate(MAX_LISTED_ADDRESSES);
                    let present = values.into_values().flatten().next().unwrap_or_default();
                    return format!(
                        "`{name}` is absent on {} but present on {present}; it must be equal on all processes",
                        absent.join(", ")
                    );
                }

                let mut groups: Vec<Vec<&str>> = values.into_values().collect();
                groups.sort_by_key(Vec::len);
                let majority = groups.pop().unwrap_or_default();
                let outliers: Vec<&str> = groups.into_iter().flatten().take(MAX_LISTED_ADDRESSES).collect();
                format!(
                    "`{name}` on {} differs from that on {}; it must be equal on all processes",
                    outliers.join(", "),
                    majority[0]
                )
            })
            .collect()
    }

    /// Returns the latest heartbeat of each process.
    pub(crate) fn heartbeats(&self) -> impl Iterator<Item = &pb::HeartbeatRequest> {
        self.sessions.values().map(|(_, heartbeat)| heartbeat)
    }
}

/// Returns whether a process is neither a data node nor a metadata member.
fn is_stateless(address: &pb::NodeAddress) -> bool {
    !matches!(address.role.as_str(), "all" | "querier" | "metadata")
}

/// Returns the distinct warnings of all heartbeats.
pub(crate) fn collect_warnings<'a>(
    heartbeats: impl Iterator<Item = &'a pb::HeartbeatRequest>,
) -> Vec<String> {
    let distinct: BTreeSet<&String> = heartbeats.flat_map(|heartbeat| &heartbeat.warnings).collect();
    distinct.into_iter().take(MAX_WARNINGS).cloned().collect()
}

/// Sums the per-tenant usage over all heartbeats. If there are too many tenants, returns those with the most
/// series and ingested items.
pub(crate) fn aggregate_tenant_usage<'a>(
    heartbeats: impl Iterator<Item = &'a pb::HeartbeatRequest>,
) -> Vec<pb::TenantUse> {
    let mut totals: BTreeMap<&str, pb::TenantUse> = BTreeMap::new();
    for usage in heartbeats.flat_map(|heartbeat| &heartbeat.tenants) {
        add_usage(totals.entry(&usage.tenant).or_default(), usage);
    }
    let with_name = |(tenant, sum): (&str, pb::TenantUse)| pb::TenantUse { tenant: tenant.to_owned(), ..sum };
    let mut totals: Vec<pb::TenantUse> = totals.into_iter().map(with_name).collect();
    if totals.len() > Tenant::MAX_REPORTED {
        let weight = |usage: &pb::TenantUse| usage.series as f64 + usage.items_per_s;
        totals.sort_by(|a, b| weight(b).total_cmp(&weight(a)));
        totals.truncate(Tenant::MAX_REPORTED);
        totals.sort_by(|a, b| a.tenant.cmp(&b.tenant));
    }
    totals
}

/// Adds the usage that one process reports. Keeps the rejections sorted by reason.
fn add_usage(sum: &mut pb::TenantUse, usage: &pb::TenantUse) {
    sum.series += usage.series;
    sum.items_per_s += usage.items_per_s;
    sum.samples_per_s += usage.samples_per_s;
    sum.spans_per_s += usage.spans_per_s;
    sum.log_records_per_s += usage.log_records_per_s;
    sum.profiles_per_s += usage.profiles_per_s;
    if sum.configured_limits.is_none() {
        sum.configured_limits.clone_from(&usage.configured_limits);
    }
    for rejected in &usage.refused {
        match sum.refused.binary_search_by(|total| total.reason.cmp(&rejected.reason)) {
            Ok(index) => add_rejected(&mut sum.refused[index], rejected),
            Err(index) => sum.refused.insert(index, rejected.clone()),
        }
    }
}

fn add_rejected(sum: &mut pb::RefusedItems, rejected: &pb::RefusedItems) {
    sum.items += rejected.items;
    sum.samples += rejected.samples;
    sum.spans += rejected.spans;
    sum.log_records += rejected.log_records;
    sum.profiles += rejected.profiles;
    if rejected.message_time_ms > sum.message_time_ms {
        sum.message.clone_from(&rejected.message);
        sum.message_time_ms = rejected.message_time_ms;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn heartbeat(role: &str, session: u64, items_per_s: f64, rejected: u64) -> pb::HeartbeatRequest {
        let rejected = vec![pb::RefusedItems {
            reason: "rate".into(),
            items: rejected,
            message: format!("session {session}"),
            message_time_ms: session as i64,
            ..Default::default()
        }];
        pb::HeartbeatRequest {
            address: Some(pb::NodeAddress { role: role.into(), http: "all:1".into(), ..Default::default() }),
            session,
            tenants: vec![pb::TenantUse {
                tenant: "shop".into(),
                series: 2,
                items_per_s,
                refused: rejected,
                ..Default::default()
            }],
            credentials: vec![pb::CredentialUse {
                name: "ci".into(),
                secret: "ab".into(),
                last_used_s: items_per_s as i64,
            }],
            ..Default::default()
        }
    }

    #[test]
    fn settings_are_compared_only_within_a_format_level() {
        let mut registry = ProcessRegistry::default();
        for (session, format_level, conflicts) in [(1, 7, 0), (2, 8, 0), (3, 8, 1)] {
            let mut request = pb::HeartbeatRequest { format_level, ..heartbeat("proxy", session, 0.0, 0) };
            request.setting_digests.insert("rules.incident_notifications".into(), 100 + session);
            registry.on_heartbeat(request, Instant::now());
            assert_eq!(registry.setting_conflicts().len(), conflicts, "session {session}");
        }
    }

    #[test]
    fn aggregates_reports_until_they_expire() {
        let (mut registry, now) = (ProcessRegistry::default(), Instant::now());
        registry.on_heartbeat(heartbeat("ingester", 1, 3.0, 1), now);
        registry.on_heartbeat(heartbeat("ingester", 1, 4.0, 1), now);
        registry.on_heartbeat(heartbeat("all", 2, 5.0, 2), now + HEARTBEAT_TTL / 2);
        assert_eq!(registry.processes(now + HEARTBEAT_TTL / 2).len(), 1, "data nodes are listed separately");
        let sum = aggregate_tenant_usage(registry.heartbeats());
        assert_eq!((sum.len(), sum[0].series, sum[0].items_per_s, sum[0].refused[0].items), (1, 4, 9.0, 3));
        assert_eq!(sum[0].refused[0].message, "session 2", "the latest message is kept");
        registry.expire(now + HEARTBEAT_TTL);
        assert_eq!(registry.heartbeats().count(), 1);
        registry.on_heartbeat(
            pb::HeartbeatRequest { leaving: true, ..heartbeat("all", 2, 0.0, 0) },
            now + HEARTBEAT_TTL,
        );
        assert_eq!(registry.heartbeats().count(), 0);
        assert_eq!(registry.credential_usage()[0].last_used_s, 5, "token usage outlives the process");
    }
}
