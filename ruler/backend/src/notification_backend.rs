//! Gives the notifier access to a tenant's telemetry: the history stream, incident context and snapshots.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use tricord_correlation::Period;
use tricord_correlation::snapshots::{self, SnapshotQuota, SnapshotRequest, SnapshotState};
use tricord_engine::logql::LogQueryExecutor;
use tricord_engine::plan::logql::{LogRange, build_lines_query};
use tricord_engine::write::{LogRecord, write_logs};
use tricord_engine::{Engine, Error as EngineError, TenantSet};
use tricord_logql::ast::Expr;
use tricord_model::time_units::NANOS_PER_MS;
use tricord_model::{Labels, Tenant};
use tricord_notifications::{
    Error, HISTORY_LABEL, HistoryLine, IncidentContext, NotificationBackend, NotifiedAlert,
};
use tricord_ruler::{IncidentLookup, ServiceId};

/// The suffixes of the names that are tried for one snapshot. A copy that was interrupted by a crash keeps its
/// name, and cannot be told apart from a running copy for several minutes.
const SNAPSHOT_SUFFIXES: [&str; 3] = ["", "-2", "-3"];

/// Runs the notifier's queries and writes in the proxy of this process.
pub struct ProxyNotificationBackend {
    /// The query engine of this process.
    pub engine: Arc<Engine>,
    /// Provides the incident context of alerts.
    pub incidents: IncidentLookup,
    /// The limits on each tenant's snapshots.
    pub snapshot_quota: SnapshotQuota,
}

#[async_trait::async_trait]
impl NotificationBackend for ProxyNotificationBackend {
    async fn write_history(&self, tenant: &Tenant, lines: Vec<HistoryLine>) -> Result<(), Error> {
        let labels = Labels::from_pairs([HISTORY_LABEL]);
        let records: Vec<LogRecord> = lines
            .into_iter()
            .map(|HistoryLine { time_ns, line }| LogRecord {
                labels: labels.clone(),
                time_ns,
                line,
                metadata: Vec::new(),
            })
            .collect();
        write_logs(&self.engine, tenant, &records).await.map_err(to_error)
    }

    async fn read_history(
        &self,
        tenant: &Tenant,
        query: &str,
        range_ms: Range<i64>,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        let Expr::Log(log) = tricord_logql::parse(query).map_err(|error| to_error(error.into()))? else {
            return Err(Error::Invalid("expected a log query".to_owned()));
        };
        let [start_ns, end_ns] = [range_ms.start, range_ms.end].map(|ms| ms.saturating_mul(NANOS_PER_MS));
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        let query = build_lines_query(&log, LogRange { start_ns, end_ns }, limit, false);
        let engine = &self.engine;
        let context = engine.context(TenantSet::from(tenant.clone()), tricord_runtime::now_ms());
        let executor = LogQueryExecutor::start(engine, context).await.map_err(to_error)?;
        let found = executor.query_lines(query).await.map_err(to_error)?;
        Ok(found.lines.into_iter().map(|line| line.text).collect())
    }

    fn prefetch_incident(&self, tenant: &Tenant, alerts: Vec<NotifiedAlert>) {
        self.incidents.prefetch(tenant, &alerts);
    }

    async fn describe_incident(&self, tenant: &Tenant, alerts: &[NotifiedAlert]) -> IncidentContext {
        self.incidents.describe(tenant, alerts).await
    }

    async fn create_snapshot(
        &self,
        tenant: &Tenant,
        name: &str,
        alerts: &[NotifiedAlert],
        range_ms: Range<i64>,
    ) -> Result<String, Error> {
        let mut names = SNAPSHOT_SUFFIXES.map(|suffix| format!("{name}{suffix}")).to_vec();
        for existing in snapshots::list(&self.engine, tenant).await.map_err(to_error)? {
            if existing.state == SnapshotState::Ready && names.contains(&existing.name) {
                return Ok(existing.name);
            }
            names.retain(|name| *name != existing.name);
        }
        let Some(name) = names.into_iter().next() else {
            return Err(Error::Unavailable(format!("earlier copies of snapshot {name:?} have not finished")));
        };

        let services = self.incidents.find_services(tenant, alerts).await;
        let request = snapshot_request(name, &services, range_ms)?;

        let engine = Arc::clone(&self.engine);
        let tenant = tenant.clone();
        let quota = self.snapshot_quota;
        // The copy continues if the caller times out, because a canceled copy would stay incomplete.
        let copy = tokio::spawn(async move { snapshots::create(&engine, &tenant, request, quota).await });
        let result = copy.await.map_err(|error| Error::Unavailable(format!("the copy failed: {error}")))?;
        Ok(result.map_err(to_error)?.name)
    }
}

/// Returns the request for a snapshot of `services`. It has a namespace or an environment only if all of them
/// share it.
fn snapshot_request(
    name: String,
    services: &BTreeSet<ServiceId>,
    range_ms: Range<i64>,
) -> Result<SnapshotRequest, Error> {
    let Some(first) = services.first() else {
        return Err(Error::Invalid(
            "the alerts name no service; add a label such as service_name or job to them".to_owned(),
        ));
    };

    let shared = |field: fn(&ServiceId) -> &String| {
        let is_shared = services.iter().all(|service| field(service) == field(first));
        if is_shared { field(first).clone() } else { String::new() }
    };
    Ok(SnapshotRequest {
        name,
        is_automatic: true,
        services: services.iter().map(|service| service.name.clone()).collect(),
        namespace: shared(|service| &service.namespace),
        environment: shared(|service| &service.environment),
        period: Period::new("time range", range_ms.start.max(0), range_ms.end)
            .map_err(|error| to_error(error.into()))?,
    })
}

fn to_error(error: EngineError) -> Error {
    match error {
        EngineError::BadData(message) | EngineError::TenantDeleted(message) => Error::Invalid(message),
        EngineError::Execution(message) => Error::Limit(message),
        error => Error::Unavailable(error.to_string()),
    }
}
