//! Connects the ruler to the query engine, an ingester, the cluster and the configuration files of this
//! process.

mod alerting;
mod backend;
mod files;

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use axum::Router;
use tricord_alertmanager::{Options, Sender};
use tricord_metadata_client::{Cluster, NodeAddress};
use tricord_proxy::{Proxy, RuleRoutes};
use tricord_ruler::{ClusterGroupStore, ConfigurationOf, Deps, Groups, Ruler};

use crate::config::Settings;
use crate::server::process::Process;
use crate::server::self_monitoring::own_ingester;

use alerting::AlertingSources;
use backend::{Answers, Results};
use files::RuleFiles;

/// How long queued alerts are still sent during shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// The ruler's configuration files, read and validated.
pub(crate) struct Opened {
    files: Option<RuleFiles>,
    alerting: AlertingSources,
}

/// Reads the rule files and the alerting configuration.
pub(crate) fn open(settings: &Settings) -> Result<Opened> {
    Ok(Opened { files: files::open(&settings.rule_files)?, alerting: AlertingSources::open(settings)? })
}

/// Starts the ruler and returns the proxy's routes combined with the ruler's.
pub(crate) fn start(
    opened: Opened,
    process: &mut Process,
    cluster: &Cluster,
    address: &NodeAddress,
    proxy: Proxy,
) -> Result<Router> {
    let Opened { files, alerting } = opened;
    let scheme = if process.web.has_tls() { "https" } else { "http" };
    let groups = Arc::new(ClusterGroupStore::new(cluster.clone(), address.http.clone(), scheme));
    let sender = Sender::new(Options { drain: DRAIN_TIMEOUT, ..Options::default() }, &process.metrics);
    let deps = Deps {
        groups: groups.clone(),
        queries: Arc::new(Answers(proxy.clone())),
        store: Arc::new(Results(own_ingester(process, cluster.clone()))),
        sender: sender.clone(),
        metrics: process.metrics.clone(),
    };
    let ruler = Ruler::new(&process.settings.rules, deps).map_err(|why| anyhow!(why)).context("rules")?;
    if let Some(files) = files {
        files::follow(files, process, groups.clone());
    }
    let external_url = match process.settings.external_url.as_str() {
        "" => format!("{scheme}://{}", address.http),
        given => given.to_owned(),
    };
    let has_alertmanagers = alerting.is_configured();
    alerting.follow(process, ruler.clone(), sender, external_url);
    let routes = proxy.router_with(RuleRoutes {
        state: ruler.state_routes(),
        loki: ruler.configuration_routes(ConfigurationOf::Loki),
        can_change: groups.is_writable(),
    });
    let routes = ruler.add_root_routes(routes);
    let shutdown = process.front.clone();
    process.on_front(async move {
        ruler.run_in_cluster(&groups, has_alertmanagers, &shutdown).await;
        Ok(())
    });
    Ok(routes)
}
