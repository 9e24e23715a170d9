//! Connects the ruler and the notifier to the query engine, an ingester, the cluster and the configuration
//! files of this process.

mod alerting;
mod files;
mod notification_store;
mod result_writer;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use axum::Router;
use tricord_alertmanager::{AlertSender, QueueOptions};
use tricord_correlation::snapshots::SnapshotQuota;
use tricord_metadata_client::{ClusterHandle, NodeAddress};
use tricord_model::Tenant;
use tricord_notifications::{Notifier, NotifierDeps, TenantConfig};
use tricord_proxy::{Proxy, RuleRoutes};
use tricord_ruler::{ClusterGroupStore, Ruler, RulerDeps};
use tricord_ruler_backend::{
    Inspector, ProxyCorrelationBackend, ProxyNotificationBackend, ProxyQueryBackend, ProxyScheduledBackend,
};

use crate::config::Settings;
use crate::config::notifications::{self, NotificationFiles};
use crate::server::process::ProcessContext;
use crate::server::self_monitoring::internal_ingester;
use crate::server::setup::StoredSetup;

use alerting::AlertingSources;
use files::RuleSources;
use notification_store::ClusterStateStore;
use result_writer::IngesterResultWriter;

/// How long queued alerts are still sent during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The ruler's configuration files, read and validated.
pub(crate) struct RulerFiles {
    files: RuleSources,
    alerting: AlertingSources,
    notifications: Option<NotificationFiles>,
}

/// Reads the rule files, and the alerting and notification configurations.
pub(crate) fn load_files(settings: &Settings) -> Result<RulerFiles> {
    Ok(RulerFiles {
        files: RuleSources::open(settings)?,
        alerting: AlertingSources::open(settings)?,
        notifications: notifications::open(settings)?,
    })
}

/// Starts the ruler and returns the proxy's routes combined with the ruler's.
pub(super) fn start(
    ruler_files: RulerFiles,
    process: &mut ProcessContext,
    cluster: &ClusterHandle,
    address: &NodeAddress,
    proxy: Proxy,
    setup: &StoredSetup,
) -> Result<Router> {
    let RulerFiles { files, alerting, notifications } = ruler_files;
    let scheme = if process.client_auth.has_tls() { "https" } else { "http" };
    let groups = Arc::new(ClusterGroupStore::new(
        cluster.clone(),
        address.http.clone(),
        scheme,
        notifications.is_some(),
    ));
    let sender = AlertSender::new(
        QueueOptions { drain_timeout: DRAIN_TIMEOUT, ..QueueOptions::default() },
        &process.metrics,
    );

    let deps = RulerDeps {
        groups: groups.clone(),
        queries: Arc::new(ProxyQueryBackend {
            engine: Arc::clone(proxy.engine()),
            control_plane: Arc::clone(proxy.control_plane()),
        }),
        scheduled: Arc::new(ProxyScheduledBackend {
            engine: Arc::clone(proxy.engine()),
            #[cfg(feature = "sql")]
            sql: tricord_ruler_backend::SqlRuleRunner::new(Arc::clone(proxy.sql()), &process.settings.rules)?,
        }),
        correlation: Arc::new(ProxyCorrelationBackend {
            engine: Arc::clone(proxy.engine()),
            definitions: proxy.entity_definitions(),
        }),
        writer: Arc::new(IngesterResultWriter(internal_ingester(process, cluster.clone()))),
        sender: sender.clone(),
        metrics: process.metrics.clone(),
    };
    let ruler = Ruler::new(&process.settings.rules, deps).context("rules")?;
    files.watch(process, &groups, proxy.clone());

    let external_url = match process.settings.external_url.as_str() {
        "" => format!("{scheme}://{}", address.http),
        configured => configured.to_owned(),
    };
    let store = ClusterStateStore {
        cluster: cluster.clone(),
        groups: groups.clone(),
        are_receivers_loaded: Arc::clone(&setup.are_receivers_loaded),
    };
    let notifier = create_notifier(notifications, process, store, &proxy, &ruler, &external_url);
    let ruler = ruler.with_notifier(notifier.clone());

    let has_alertmanagers = alerting.is_configured();
    alerting.watch(process, ruler.clone(), sender.clone(), external_url);

    start_inspection(process, &proxy, &ruler, &notifier, address);

    let routes = proxy.router(RuleRoutes { router: ruler.routes(), is_editable: true });
    let routes =
        routes.merge(setup.start_api(process, cluster, notifier, sender, groups.unusable_receivers()));

    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        ruler.run_in_cluster(&groups, has_alertmanagers, &shutdown).await;
        Ok(())
    });
    Ok(routes)
}

fn snapshot_quota(settings: &Settings) -> SnapshotQuota {
    SnapshotQuota {
        max_count: settings.proxy.max_snapshots,
        max_bytes: settings.proxy.max_snapshot_bytes.as_u64(),
    }
}

/// Starts continuous inspection, unless it is disabled.
fn start_inspection(
    process: &mut ProcessContext,
    proxy: &Proxy,
    ruler: &Ruler,
    notifier: &Notifier,
    address: &NodeAddress,
) {
    if !process.settings.rules.inspects_tenants() {
        return;
    }

    let interval = Duration::from_millis(process.settings.rules.inspection_interval.as_millis());
    let quota = snapshot_quota(&process.settings);
    let inspector = Inspector::new(
        Arc::clone(proxy.engine()),
        proxy.entity_definitions(),
        ruler.clone(),
        address.http.clone(),
        quota,
        &process.metrics,
    );
    let mut initial = notifier.tenants();
    initial.push(Tenant::default());

    let start = process.inspection_start.clone();
    let inspection = async move {
        if let Some(start) = start {
            start.notified().await;
        }
        inspector.run(interval, initial).await;
    };

    let shutdown = process.frontend_shutdown.clone();
    // A failed startup drops the task below without a shutdown.
    let (running, dropped) = tokio::sync::oneshot::channel::<()>();
    let until_shutdown = async move {
        tokio::select! {
            () = inspection => {}
            _ = dropped => {}
            () = shutdown.cancelled() => {}
        }
    };

    // Small queries finish without yielding, so inspecting many tenants would block a runtime thread for seconds.
    let runtime = tokio::runtime::Handle::current();
    process.spawn_frontend(async move {
        let _running = running;
        tokio::task::spawn_blocking(move || runtime.block_on(until_shutdown)).await?;
        Ok(())
    });
}

/// Fails if changed notification files conflict with the stored state of a tenant.
async fn check_reload(notifier: Notifier, configs: BTreeMap<Tenant, TenantConfig>) -> Result<()> {
    for (tenant, config) in configs {
        notifier.check_reload(&tenant, config).await?;
    }
    Ok(())
}

/// Creates the notifier, and applies its files now and after each change.
fn create_notifier(
    files: Option<NotificationFiles>,
    process: &mut ProcessContext,
    store: ClusterStateStore,
    proxy: &Proxy,
    ruler: &Ruler,
    external_url: &str,
) -> Notifier {
    let backend = ProxyNotificationBackend {
        engine: Arc::clone(proxy.engine()),
        incidents: ruler.incident_lookup(external_url),
        snapshot_quota: snapshot_quota(&process.settings),
    };

    let notifier = Notifier::new(NotifierDeps {
        store: Arc::new(store),
        backend: Arc::new(backend),
        external_url: external_url.trim_end_matches('/').to_owned(),
        metrics: process.metrics.clone(),
    });

    if let Some(files) = files {
        let notifier = notifier.clone();
        let min_incident_severity = process.settings.rules.incident_notifications.min_severity();
        let files = notifications::split_by_tenant(files);
        let checker = notifier.clone();
        NotificationFiles::watch_all(
            files,
            process,
            "tricord_notifications_config_last_reload_successful",
            move |configs| check_reload(checker.clone(), configs.clone()),
            move |configs| {
                for (tenant, mut config) in configs {
                    config.min_incident_severity = min_incident_severity;
                    notifier.set_config(&tenant, config);
                }
            },
        );
    }
    notifier
}
