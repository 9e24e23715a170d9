//! Stores the progress of SQL rules and roll-ups in journals, and runs their periods.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tricord_cluster_status::ClusterView;
use tricord_engine::Engine;
use tricord_engine::scheduled_jobs::{self, JobStore};
use tricord_model::Tenant;
use tricord_ruler::{PeriodOutput, ScheduledBackend};
use tricord_rules::{ScheduledRule, ScheduledTask};

use crate::rollup::RollupJob;

const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs scheduled rules in the proxy of this process.
pub struct ProxyScheduledBackend {
    /// The query engine of this process.
    pub engine: Arc<Engine>,
    /// Runs the periods of SQL rules.
    #[cfg(feature = "sql")]
    pub sql: crate::sql::SqlRuleRunner,
}

impl ProxyScheduledBackend {
    fn store<'a>(&'a self, tenant: &'a Tenant, rule: &ScheduledRule) -> JobStore<'a> {
        JobStore { engine: &self.engine, tenant, id: rule.id() }
    }
}

#[async_trait::async_trait]
impl ScheduledBackend for ProxyScheduledBackend {
    async fn load_progress(&self, tenant: &Tenant, rule: &ScheduledRule) -> Result<Option<i64>, String> {
        self.store(tenant, rule).load_progress().await.map_err(|error| error.to_string())
    }

    async fn save_progress(&self, tenant: &Tenant, rule: &ScheduledRule, time_ms: i64) -> Result<(), String> {
        self.store(tenant, rule).save_progress(time_ms).await.map_err(|error| error.to_string())
    }

    async fn run_period(
        &self,
        tenant: &Tenant,
        rule: &ScheduledRule,
        period: Range<i64>,
        interval_ms: i64,
    ) -> Result<PeriodOutput, String> {
        let store = self.store(tenant, rule);
        match &rule.task {
            ScheduledTask::Rollup(rollup) => {
                let job = RollupJob { store, rule, rollup, interval_ms };
                job.run_period(period).await.map_err(|error| error.to_string())
            }
            #[cfg(feature = "sql")]
            ScheduledTask::Sql(sink) => self.sql.run_period(store, rule, *sink, period, interval_ms).await,
            #[cfg(not(feature = "sql"))]
            ScheduledTask::Sql(_) => {
                Err("this build of Tricord has no SQL support; build it with the Cargo feature sql"
                    .to_owned())
            }
        }
    }

    #[cfg(feature = "sql")]
    fn has_sums(&self, rule: &ScheduledRule) -> bool {
        !tricord_sql_planner::additive_columns(&rule.query).is_empty()
    }

    #[cfg(feature = "sql")]
    async fn query_sums(
        &self,
        tenant: &Tenant,
        rule: &ScheduledRule,
        range_ms: Range<i64>,
    ) -> Result<BTreeMap<tricord_model::Labels, f64>, String> {
        let job = self.sql.job(self.store(tenant, rule), rule);
        job.compute_sums(range_ms, &rule.name, &rule.labels).await.map_err(|error| error.to_string())
    }

    #[cfg(feature = "sql")]
    async fn digest_period(
        &self,
        tenant: &Tenant,
        rule: &ScheduledRule,
        period: Range<i64>,
    ) -> Result<u64, String> {
        let job = self.sql.job(self.store(tenant, rule), rule);
        job.compute_digest(period).await.map_err(|error| error.to_string())
    }

    async fn list_tenants(&self) -> Result<Vec<Tenant>, String> {
        let status = self.engine.scatter().cluster().status(STATUS_TIMEOUT).await;
        let view = ClusterView::new(&status.map_err(|error| error.to_string())?);
        Ok(view.tenants.iter().filter_map(|usage| Tenant::new(&usage.tenant).ok()).collect())
    }

    async fn remove_expired(
        &self,
        tenant: &Tenant,
        retentions_ms: &BTreeMap<String, i64>,
    ) -> Result<(), String> {
        scheduled_jobs::remove_expired(&self.engine, tenant, retentions_ms)
            .await
            .map_err(|error| error.to_string())
    }
}
