//! Connects scheduled SQL rules to the SQL engine and to the location of Parquet files.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use tricord_model::Tenant;
use tricord_object_storage::StorageLocation;
use tricord_proxy::Proxy;
use tricord_proxy_sql::SqlEngine;
use tricord_proxy_sql::{ScheduledJob, scheduled};
use tricord_ruler::{Config, PeriodOutput, SqlBackend};
use tricord_rules::{SqlRule, SqlSink};

const NO_LOCATION: &str = "the server has no location for Parquet files; set rules.parquet_location";

/// Runs SQL rules in the proxy's SQL engine.
pub(super) struct ProxySqlBackend {
    sql: Arc<SqlEngine>,
    files: Option<StorageLocation>,
}

impl ProxySqlBackend {
    pub(super) fn new(proxy: &Proxy, config: &Config) -> anyhow::Result<Self> {
        let location = Some(config.parquet_location.as_str()).filter(|location| !location.is_empty());
        let files = location.map(|location| StorageLocation::open(Path::new(location), std::env::vars_os()));
        Ok(Self { sql: Arc::clone(proxy.sql()), files: files.transpose().context("rules.parquet_location")? })
    }

    fn job<'a>(&'a self, tenant: &'a Tenant, rule: &'a SqlRule) -> ScheduledJob<'a> {
        ScheduledJob { sql: &self.sql, tenant, id: rule.id(), query: &rule.query }
    }
}

#[async_trait::async_trait]
impl SqlBackend for ProxySqlBackend {
    async fn load_progress(&self, tenant: &Tenant, rule: &SqlRule) -> Result<Option<i64>, String> {
        self.job(tenant, rule).load_progress().await.map_err(|error| error.to_string())
    }

    async fn save_progress(&self, tenant: &Tenant, rule: &SqlRule, time_ms: i64) -> Result<(), String> {
        self.job(tenant, rule).save_progress(time_ms).await.map_err(|error| error.to_string())
    }

    async fn run_period(
        &self,
        tenant: &Tenant,
        rule: &SqlRule,
        period: Range<i64>,
        interval_ms: i64,
    ) -> Result<PeriodOutput, String> {
        let job = self.job(tenant, rule);
        let result = match rule.sink {
            SqlSink::Metrics => job.compute_samples(period, interval_ms, &rule.name, &rule.labels).await,
            SqlSink::Table { retention_ms } => {
                job.write_table(period, interval_ms, retention_ms).await.map(|end_ms| (end_ms, Vec::new()))
            }
            SqlSink::Parquet => {
                let files = self.files.as_ref().ok_or(NO_LOCATION)?;
                let name = file_name(tenant, &rule.name, period.start)?;
                let file =
                    job.compute_file(period.clone(), interval_ms).await.map_err(|error| error.to_string())?;
                files.write(&name, file).await.map_err(|error| {
                    // The rule's status is visible to the tenant, who need not know the operator's storage.
                    tracing::warn!(
                        error = format!("{error:#}"),
                        "failed to write a Parquet file of scheduled SQL"
                    );
                    format!("cannot write {name}; the server's log has the reason")
                })?;
                Ok((period.end, Vec::new()))
            }
        };
        result.map(|(end_ms, samples)| PeriodOutput { end_ms, samples }).map_err(|error| error.to_string())
    }

    async fn remove_expired(&self, tenant: &Tenant, active_ids: &BTreeSet<String>) -> Result<(), String> {
        scheduled::remove_expired(self.sql.engine(), tenant, active_ids)
            .await
            .map_err(|error| error.to_string())
    }
}

/// Returns the name of a period's file. It stays below the tenant's directory, because the names of tenants
/// and rules contain no `/` and cannot be `.` or `..`.
fn file_name(tenant: &Tenant, rule_name: &str, start_ms: i64) -> Result<String, String> {
    let start = jiff::Timestamp::from_millisecond(start_ms).map_err(|error| error.to_string())?;
    Ok(format!("{tenant}/{rule_name}/{}.parquet", start.strftime("%Y-%m-%d/%Y%m%dT%H%M%S%.3fZ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_name_depends_on_tenant_rule_and_start() {
        let name = file_name(&Tenant::default(), "usage", 1_767_225_601_000).unwrap();
        assert_eq!(name, "default/usage/2026-01-01/20260101T000001.000Z.parquet");
    }
}
