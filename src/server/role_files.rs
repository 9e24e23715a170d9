//! The configuration files that only some roles read.

use anyhow::Result;
use tricord_routing::NodeRole;

use crate::config::{
    DashboardDirectory, FederationFile, KafkaConfigFile, LogRulesFile, ScrapeConfigFile, Settings,
    TraceRulesFile, open_prometheus_file,
};
use crate::server::ruler::{self, RulerFiles};

/// The validated files of a process. A field is `None` if the role does not use it or its setting is empty.
#[derive(Default)]
pub(super) struct RoleFiles {
    pub(super) log_rules: Option<LogRulesFile>,
    pub(super) kafka: Option<KafkaConfigFile>,
    pub(super) trace_rules: Option<TraceRulesFile>,
    pub(super) scrape_config: Option<ScrapeConfigFile>,
    pub(super) federation: Option<FederationFile>,
    pub(super) dashboards: Option<DashboardDirectory>,
    pub(super) ruler: Option<RulerFiles>,
}

impl RoleFiles {
    pub(super) fn load(role: NodeRole, settings: &Settings) -> Result<Self> {
        let mut files = Self::default();
        if role.has_ingester() {
            files.log_rules = LogRulesFile::open(&settings.log_rules)?;
            files.kafka = KafkaConfigFile::open(&settings.kafka_config)?;
            files.scrape_config = open_prometheus_file(&settings.scrape_config)?;
            if let Some(file) = &files.scrape_config {
                file.content.check_settings(settings)?;
            }
        }
        if matches!(role, NodeRole::All | NodeRole::Querier | NodeRole::Proxy) {
            files.trace_rules = TraceRulesFile::open(&settings.trace_rules)?;
        }
        if matches!(role, NodeRole::All | NodeRole::Proxy) {
            files.federation = FederationFile::open(&settings.federation)?;
            files.dashboards = DashboardDirectory::open(&settings.dashboards)?;
            files.ruler = Some(ruler::load_files(settings)?);
        }
        Ok(files)
    }
}
