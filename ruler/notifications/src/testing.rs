//! An in-memory store and backend for unit tests. The end-to-end tests use the real ones.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tricord_model::Tenant;
use tricord_runtime::{Metrics, Shutdown};

use crate::{
    CommitOutcome, ConfigSource, Error, HistoryLine, IncidentContext, NotificationBackend, NotifiedAlert,
    Notifier, NotifierDeps, RecordChange, RecordUpdate, StateStore, TenantConfig,
};

/// Parses a configuration. An empty `on_call` text means no on-call file.
pub(crate) fn parse_config(alertmanager: &str, on_call: &str) -> TenantConfig {
    let source = |text: &str| ConfigSource { text: text.to_owned(), dir: ".".into() };
    TenantConfig::parse(&source(alertmanager), &[], (!on_call.is_empty()).then(|| source(on_call)).as_ref())
        .unwrap()
}

/// The data that the processes of a test share.
#[derive(Default)]
pub(crate) struct SharedData {
    /// The commits of each tenant. The revision is their number.
    commits: Mutex<BTreeMap<Tenant, Vec<Vec<RecordChange>>>>,
    history: Mutex<BTreeMap<Tenant, Vec<HistoryLine>>>,
    pub(crate) is_unavailable: AtomicBool,
}

/// One process's access to the shared data.
pub(crate) struct TestProcess {
    pub(crate) data: Arc<SharedData>,
    pub(crate) has_lease: AtomicBool,
    pub(crate) shutdown: Shutdown,
}

impl TestProcess {
    /// Starts a notifier with a configuration for the default tenant.
    pub(crate) fn start(
        data: &Arc<SharedData>,
        has_lease: bool,
        config: TenantConfig,
    ) -> (Notifier, Arc<Self>) {
        let process =
            Arc::new(Self { data: Arc::clone(data), has_lease: has_lease.into(), shutdown: Shutdown::new() });
        let notifier = Notifier::new(NotifierDeps {
            store: process.clone(),
            backend: process.clone(),
            external_url: "http://tricord.example.com".to_owned(),
            metrics: Metrics::new(),
        });
        notifier.set_config(&Tenant::default(), config);
        let (running, shutdown) = (notifier.clone(), process.shutdown.clone());
        tokio::spawn(async move { running.run(shutdown).await });
        (notifier, process)
    }

    fn check_available(&self) -> Result<(), Error> {
        if self.data.is_unavailable.load(Ordering::SeqCst) {
            Err(Error::Unavailable("no quorum".to_owned()))
        } else {
            Ok(())
        }
    }
}

fn changes_since(commits: &[Vec<RecordChange>], revision: u64) -> RecordUpdate {
    let changes: BTreeMap<_, _> = commits[revision as usize..].iter().flatten().cloned().collect();
    RecordUpdate {
        revision: commits.len() as u64,
        is_complete: revision == 0,
        changes: changes.into_iter().collect(),
    }
}

#[async_trait::async_trait]
impl StateStore for TestProcess {
    async fn read(&self, tenant: &Tenant, revision: u64, _: bool) -> Result<RecordUpdate, Error> {
        self.check_available()?;
        Ok(changes_since(self.data.commits.lock().entry(tenant.clone()).or_default(), revision))
    }

    async fn commit(
        &self,
        tenant: &Tenant,
        base_revision: u64,
        changes: Vec<RecordChange>,
    ) -> Result<CommitOutcome, Error> {
        self.check_available()?;
        let mut all = self.data.commits.lock();
        let commits = all.entry(tenant.clone()).or_default();
        let concurrent = changes_since(commits, base_revision).changes;
        let is_committed = !changes.iter().any(|(key, _)| concurrent.iter().any(|(other, _)| key == other));
        if is_committed {
            commits.push(changes);
        }
        Ok(CommitOutcome { is_committed, update: changes_since(commits, base_revision) })
    }

    fn has_lease(&self, _: &Tenant) -> bool {
        self.has_lease.load(Ordering::SeqCst)
    }
}

#[async_trait::async_trait]
impl NotificationBackend for TestProcess {
    async fn write_history(&self, tenant: &Tenant, lines: Vec<HistoryLine>) -> Result<(), Error> {
        self.data.history.lock().entry(tenant.clone()).or_default().extend(lines);
        Ok(())
    }

    /// Ignores the query's line filters, which only save work.
    async fn read_history(
        &self,
        tenant: &Tenant,
        _: &str,
        range_ms: Range<i64>,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        let mut lines = self.data.history.lock().get(tenant).cloned().unwrap_or_default();
        lines.retain(|line| range_ms.contains(&(line.time_ns / 1_000_000)));
        lines.sort_by_key(|line| line.time_ns);
        Ok(lines.into_iter().rev().take(limit).map(|line| line.line).collect())
    }

    fn prefetch_incident(&self, _: &Tenant, _: Vec<NotifiedAlert>) {}

    async fn describe_incident(&self, _: &Tenant, _: &[NotifiedAlert]) -> IncidentContext {
        IncidentContext { cause: "payment".to_owned(), ..IncidentContext::default() }
    }

    async fn create_snapshot(
        &self,
        _: &Tenant,
        name: &str,
        _: &[NotifiedAlert],
        _: Range<i64>,
    ) -> Result<String, Error> {
        Ok(name.to_owned())
    }
}
