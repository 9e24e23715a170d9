//! Inspects the tenants that send data, and notifies about their incidents.
//!
//! Each tenant is inspected by one of the live query proxies, chosen by rendezvous hashing. No lease is needed. Incidents
//! change under the edit lock, so two proxies that briefly disagree only repeat work.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::{StreamExt, stream};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval_at};
use tricord_cluster_status::ClusterView;
use tricord_correlation::snapshots::SnapshotQuota;
use tricord_correlation::{CorrelationSession, EntityDefinitions};
use tricord_engine::federation::{Federation, MemberKind};
use tricord_engine::scheduled_jobs::read_expiry_clock;
use tricord_engine::{Engine, Error, stored_tenants};
use tricord_incidents::deletion;
use tricord_incidents::incidents::{self, Incident};
use tricord_incidents::inspection::{IngestionState, InspectionRequest};
use tricord_model::Tenant;
use tricord_ruler::{IncidentAlerts, Ruler};
use tricord_runtime::{Metrics, now_ms};
use xxhash_rust::xxh3::xxh3_64;

const STATUS_TIMEOUT: Duration = Duration::from_secs(3);
const MAX_CONCURRENT_INSPECTIONS: usize = 2;
/// A tenant is inspected for this long after its last data, because the silence of a sparse source takes 30 minutes to find.
const IDLE_GRACE_PERIOD: Duration = Duration::from_secs(35 * 60);
/// The interval at which expired quotes and snapshots are deleted.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60 * 60);
const MAX_SNAPSHOT_ATTEMPTS: u8 = 3;
/// A tenant that starts to send old data has this many rounds to reach the present.
const CATCH_UP_ROUNDS: u32 = 10;

/// The state of a tenant that has sent data or may have open incidents.
#[derive(Default)]
struct InspectedTenant {
    last_active: Option<Instant>,
    /// The consecutive rounds, up to the current one, in which the tenant has sent data.
    active_rounds: u32,
    /// Whether the tenant is idle and has no open incidents, so that it is no longer inspected.
    is_dormant: bool,
    ingestion: IngestionState,
    open: Vec<Incident>,
    /// The firing alerts, or `None` until this process has taken over the tenant.
    alerts: Option<IncidentAlerts>,
    /// The number of copies that were started for each open incident.
    snapshot_attempts: BTreeMap<String, u8>,
    last_expiry: Option<Instant>,
    has_failed: bool,
    has_warnings: bool,
}

impl InspectedTenant {
    fn was_active_within(&self, period: Duration) -> bool {
        self.last_active.is_some_and(|last_active| last_active.elapsed() < period)
    }

    /// Returns an incident whose evidence must be copied, and counts the attempt.
    fn take_snapshot_turn(&mut self) -> Option<Incident> {
        self.snapshot_attempts.retain(|id, _| self.open.iter().any(|incident| incident.id == *id));

        let mut due = self.open.iter().filter(|incident| incidents::needs_snapshot(incident, now_ms()));
        let next = due.find(|incident| {
            let attempts = self.snapshot_attempts.entry(incident.id.clone()).or_default();
            *attempts = attempts.saturating_add(1);
            *attempts <= MAX_SNAPSHOT_ATTEMPTS
        });
        next.cloned()
    }
}

/// Returns the addresses of the live processes that run a ruler.
fn list_inspectors(view: &ClusterView) -> Vec<&str> {
    let nodes = view.nodes.iter().filter(|node| node.alive && node.role == "all").map(|node| &node.http);
    let proxies =
        view.processes.iter().filter(|process| process.role == "proxy").map(|process| &process.http);
    nodes.chain(proxies).map(String::as_str).collect()
}

/// The continuous inspection of one process.
pub struct Inspector {
    engine: Arc<Engine>,
    definitions: Arc<EntityDefinitions>,
    ruler: Ruler,
    /// The HTTP address of this process.
    address: String,
    snapshot_quota: SnapshotQuota,
    duration_seconds: Histogram,
    failures: Counter,
}

impl Inspector {
    /// Creates the inspector of the proxy at the HTTP address `address`, and registers its metrics.
    pub fn new(
        engine: Arc<Engine>,
        definitions: Arc<EntityDefinitions>,
        ruler: Ruler,
        address: String,
        snapshot_quota: SnapshotQuota,
        metrics: &Metrics,
    ) -> Self {
        let duration_seconds = metrics.register(
            "tricord_inspection_duration_seconds",
            "Duration of the inspection of one tenant",
            tricord_runtime::latency_histogram,
        );
        let failures =
            metrics.counter("tricord_inspection_failures_total", "Inspections of a tenant that failed");
        Self { engine, definitions, ruler, address, snapshot_quota, duration_seconds, failures }
    }

    /// Inspects at every interval, and never returns. The `initial` tenants apply while the cluster status is unavailable.
    pub async fn run(self, interval: Duration, initial: Vec<Tenant>) {
        let mut tenants = BTreeMap::new();
        let mut inspectors = Vec::new();
        let mut ingestion = IngestionState::Unknown;
        let mut snapshot = JoinSet::new();
        let mut expiry = JoinSet::new();
        let started = Instant::now();

        let mut ticks = interval_at((Instant::now() + interval).into(), interval);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        loop {
            ticks.tick().await;

            // Without a metadata quorum, the previous tenants and proxies still apply.
            if let Ok(status) = self.engine.scatter().cluster().status(STATUS_TIMEOUT).await {
                let view = ClusterView::new(&status);
                inspectors = list_inspectors(&view).into_iter().map(str::to_owned).collect();
                inspectors.retain(|address| !status.without_inspection.contains(address));
                let mut stored = self.list_stored_tenants(&view, &tenants).await;
                // Only live data nodes report tenants, but the alerts of their incidents must not expire.
                if !view.nodes.is_empty() && view.nodes.iter().all(|node| !node.alive) {
                    stored.extend(self.ruler.notified_tenants());
                }
                track_active_tenants(&mut tenants, stored, &view, &self.engine.federation(), ingestion);

                // A tenant that appears after all data nodes have reported has just received its first data.
                if view.nodes.iter().all(|node| node.alive) && !view.tenants.is_empty() {
                    ingestion = IngestionState::Receiving;
                }
            } else {
                // Any of them may be sending data.
                for tenant in &initial {
                    tenants.entry(tenant.clone()).or_default();
                }
                for state in tenants.values_mut() {
                    state.is_dormant = false;
                    state.active_rounds = 0;
                }
            }

            let map = self.engine.scatter().cluster().map();
            tenants.retain(|tenant, _| map.check_not_deleted(tenant).is_ok());

            let mut inspections = Vec::new();
            for (tenant, state) in &mut tenants {
                if !self.is_responsible(tenant, &inspectors) {
                    *state = InspectedTenant { last_active: state.last_active, ..InspectedTenant::default() };
                } else if !state.is_dormant {
                    inspections.push(self.inspect(tenant, state));
                }
            }
            stream::iter(inspections).buffer_unordered(MAX_CONCURRENT_INSPECTIONS).count().await;

            while snapshot.try_join_next().is_some() {}
            if snapshot.is_empty() {
                self.start_snapshot(&mut tenants, &mut snapshot);
            }

            while expiry.try_join_next().is_some() {}
            if expiry.is_empty() {
                expiry.spawn(remove_expired(
                    Arc::clone(&self.engine),
                    self.take_expiry_turns(&mut tenants, &inspectors),
                    started.elapsed(),
                ));
            }
        }
    }

    /// Returns the tenants with stored data. While a data node cannot list them, the `known` ones remain.
    async fn list_stored_tenants(
        &self,
        view: &ClusterView,
        known: &BTreeMap<Tenant, InspectedTenant>,
    ) -> BTreeSet<Tenant> {
        let mut stored: BTreeSet<Tenant> =
            view.tenants.iter().filter_map(|usage| Tenant::new(&usage.tenant).ok()).collect();
        if view.tenants.len() < Tenant::MAX_REPORTED {
            return stored;
        }

        match stored_tenants::list(&self.engine).await {
            Ok(all) => stored.extend(all),
            Err(error) => {
                self.failures.inc();
                tracing::warn!(%error, "cannot list the tenants to inspect");
                stored.extend(known.keys().cloned());
            }
        }
        stored
    }

    fn is_responsible(&self, tenant: &Tenant, inspectors: &[String]) -> bool {
        let weight = |address: &String| xxh3_64(format!("{address} {tenant}").as_bytes());
        let own_weight = weight(&self.address);
        inspectors.iter().all(|address| weight(address) <= own_weight)
            || self.ruler.is_detached_notifier(tenant)
    }

    /// Returns the open incidents. The warnings of the first in a series of inspections with warnings are logged.
    async fn update_incidents(
        &self,
        tenant: &Tenant,
        state: &mut InspectedTenant,
    ) -> Result<Vec<Incident>, Error> {
        let now_ms = now_ms();
        let session =
            CorrelationSession::for_all_clusters(&self.engine, tenant.clone(), now_ms).in_background();

        // The previous inspector has sent alerts for the open incidents, and this update may already resolve them.
        let known = incidents::load(&session).await?;
        state.alerts.get_or_insert_with(|| self.ruler.build_incident_alerts(tenant, &known));

        let definitions = Arc::clone(&self.definitions);
        let request = InspectionRequest {
            time_ms: now_ms,
            now_ms,
            wants_minor_findings: false,
            ingestion: state.ingestion,
            may_be_catching_up: (1..=CATCH_UP_ROUNDS).contains(&state.active_rounds),
            definitions,
        };
        let open = incidents::update(&session, &request, known).await?;

        let warnings = session.finish().warnings;
        let had_warnings = std::mem::replace(&mut state.has_warnings, !warnings.is_empty());
        if state.has_warnings && !had_warnings {
            tracing::warn!(%tenant, ?warnings, "inspection is incomplete");
        }
        Ok(open)
    }

    #[tricord_runtime::boxed_future]
    async fn inspect(&self, tenant: &Tenant, state: &mut InspectedTenant) {
        let started = Instant::now();
        let result = self.update_incidents(tenant, state).await;
        self.duration_seconds.observe(started.elapsed().as_secs_f64());

        if let (Ok(open), Some(alerts)) = (&result, &mut state.alerts) {
            self.ruler.send_incident_alerts(tenant, open, alerts, now_ms());
        } else {
            self.ruler.extend_incident_alerts(tenant, state.alerts.as_ref()).await;
        }

        let had_failed = std::mem::replace(&mut state.has_failed, result.is_err());
        state.ingestion = if result.is_ok() { IngestionState::Monitored } else { IngestionState::Unknown };
        match result {
            Ok(open) => {
                state.is_dormant = open.is_empty() && !state.was_active_within(IDLE_GRACE_PERIOD);
                state.open = open;
            }
            Err(error) => {
                self.failures.inc();
                if !had_failed {
                    tracing::warn!(%tenant, %error, "inspection failed; incidents are not updated until it succeeds");
                }
            }
        }
    }

    /// Returns the tenants for which [`remove_expired`] is due, and records the time.
    fn take_expiry_turns(
        &self,
        tenants: &mut BTreeMap<Tenant, InspectedTenant>,
        inspectors: &[String],
    ) -> Vec<Tenant> {
        let mut due = Vec::new();
        for (tenant, state) in tenants {
            let is_due = state.last_expiry.is_none_or(|last| last.elapsed() >= EXPIRY_INTERVAL);
            if is_due && self.is_responsible(tenant, inspectors) {
                state.last_expiry = Some(Instant::now());
                due.push(tenant.clone());
            }
        }
        due
    }

    /// Starts copying the evidence of one incident, if any is due. Inspections do not wait for the copy.
    fn start_snapshot(&self, tenants: &mut BTreeMap<Tenant, InspectedTenant>, tasks: &mut JoinSet<()>) {
        let due = tenants
            .iter_mut()
            .find_map(|(tenant, state)| Some((state.take_snapshot_turn()?, tenant.clone())));
        let Some((incident, tenant)) = due else { return };

        let engine = Arc::clone(&self.engine);
        let quota = self.snapshot_quota;
        tasks.spawn(async move {
            if let Err(error) = incidents::preserve_evidence(&engine, &tenant, &incident, quota).await {
                tracing::warn!(%tenant, incident = incident.id, %error, "cannot create the snapshot of an incident");
            }
        });
    }
}

/// Deletes expired quotes and snapshots. The grace period of the retention settings starts with this process.
async fn remove_expired(engine: Arc<Engine>, tenants: Vec<Tenant>, uptime: Duration) {
    let Some(first) = tenants.first() else { return };
    let context = engine.context(first.clone().into(), now_ms());
    // Inspections report an unavailable shard.
    let Ok((time_ms, grace_ms)) = read_expiry_clock(&engine, &context).await else { return };
    let is_past_grace = uptime >= Duration::from_millis(grace_ms.unsigned_abs());

    for tenant in tenants {
        if let Err(error) = deletion::remove_expired(&engine, &tenant, time_ms, is_past_grace).await {
            tracing::warn!(%tenant, %error, "cannot delete the expired quotes and snapshots of incidents");
        }
    }
}

/// Marks the tenants that send data as active. The other tenants with stored data are inspected once, because their data
/// may have stopped before this process started. New tenants get the state `ingestion`.
fn track_active_tenants(
    tenants: &mut BTreeMap<Tenant, InspectedTenant>,
    stored: BTreeSet<Tenant>,
    view: &ClusterView,
    federation: &Federation,
    ingestion: IngestionState,
) {
    tenants.retain(|tenant, state| {
        stored.contains(tenant) || state.was_active_within(IDLE_GRACE_PERIOD) || !state.open.is_empty()
    });
    for tenant in &stored {
        tenants
            .entry(tenant.clone())
            .or_insert_with(|| InspectedTenant { ingestion, ..InspectedTenant::default() });
    }

    let active = view.tenants.iter().filter(|usage| usage.items_per_s > 0.0);
    let active: BTreeSet<Tenant> = active.filter_map(|usage| Tenant::new(&usage.tenant).ok()).collect();
    // The entry point of a federation does not know when its members receive data.
    let remote = federation
        .members
        .iter()
        .filter(|member| member.client.is_some() && member.kind == MemberKind::Tricord);
    let federated = remote.flat_map(|member| member.tenants.keys().cloned());
    // The status omits idle tenants first. If it is full without any, every tenant may be sending data.
    let is_usage_incomplete = view.tenants.len() >= Tenant::MAX_REPORTED
        && view.tenants.iter().all(|usage| usage.series > 0 || usage.items_per_s > 0.0);
    let untracked = stored.into_iter().filter(|_| is_usage_incomplete);
    for tenant in active.iter().cloned().chain(federated).chain(untracked) {
        let state = tenants.entry(tenant).or_default();
        state.last_active = Some(Instant::now());
        state.is_dormant = false;
        state.ingestion = state.ingestion.max(IngestionState::Receiving);
    }
    for (tenant, state) in tenants {
        state.active_rounds = if active.contains(tenant) { state.active_rounds.saturating_add(1) } else { 0 };
    }
}
