//! Connects the loader of Prometheus Operator objects to the parsers of scrape jobs and rule groups.

use std::sync::Arc;

use tokio::sync::watch::Receiver;
use tricord_ingester::{ScrapeConfig, ScrapeJob};
use tricord_model::Tenant;
use tricord_operator::{DocumentParser, LoadedObjects, ObjectKind, watch_objects};
use tricord_ruler::{GroupKey, parse_rule_object};
use tricord_rules::RuleGroup;

use crate::config::RuleDefaults;
use crate::server::process::ProcessContext;

/// Parses the jobs of monitors.
#[derive(Clone, Default)]
pub(super) struct MonitorParser {
    /// The content of `--scrape-config`, whose `global` section applies.
    pub(super) file: ScrapeConfig,
}

impl DocumentParser for MonitorParser {
    type Item = Arc<ScrapeJob>;
    const KINDS: &'static [ObjectKind] = &[ObjectKind::ServiceMonitor, ObjectKind::PodMonitor];

    fn parse(&self, _object_id: &str, document: &str) -> Result<Vec<Self::Item>, String> {
        let job = self.file.parse_job(document).map_err(|error| error.0)?;
        Ok(vec![Arc::new(job)])
    }
}

/// Parses the groups of PrometheusRules.
#[derive(Clone)]
pub(super) struct RuleObjectParser {
    pub(super) tenant: Tenant,
    pub(super) defaults: RuleDefaults,
}

impl DocumentParser for RuleObjectParser {
    type Item = (GroupKey, Arc<RuleGroup>);
    const KINDS: &'static [ObjectKind] = &[ObjectKind::PrometheusRule];

    fn parse(&self, object_id: &str, document: &str) -> Result<Vec<Self::Item>, String> {
        let mut groups = Vec::new();
        for mut group in parse_rule_object(document, &self.tenant).map_err(|error| error.0)? {
            self.defaults.apply(&mut group);
            let key = GroupKey {
                tenant: self.tenant.clone(),
                namespace: object_id.to_owned(),
                name: group.name.clone(),
            };
            groups.push((key, Arc::new(group)));
        }
        Ok(groups)
    }
}

/// Calls `apply` now with an incomplete result, and then after each change of the objects or the parser, until
/// shutdown.
pub(super) fn watch<P: DocumentParser>(
    process: &mut ProcessContext,
    parsers: Receiver<P>,
    mut apply: impl FnMut(&P, LoadedObjects<P::Item>) + Send + 'static,
) {
    apply(&parsers.borrow(), LoadedObjects { items: Vec::new(), warnings: Vec::new(), is_complete: false });

    let watching = watch_objects(process.settings.operator.clone(), process.metrics.clone(), parsers, apply);
    let shutdown = process.frontend_shutdown.clone();
    process.spawn_frontend(async move {
        tokio::select! {
            () = watching => {}
            () = shutdown.cancelled() => {}
        }
        Ok(())
    });
}
