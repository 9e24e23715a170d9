//! Connects scheduled SQL rules to the SQL engine and to the location of Parquet files.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use tricord_engine::scheduled_jobs::JobStore;
use tricord_model::{ByteSize, Tenant};
use tricord_object_storage::StorageLocation;
use tricord_ruler::{Config, PeriodOutput};
use tricord_rules::{ScheduledRule, SqlSink};
use tricord_sql_planner::{ScheduledJob, SqlEngine};

const NO_LOCATION: &str = "the server has no location for Parquet files; set rules.parquet_location";

/// Runs SQL rules in the proxy's SQL engine.
pub struct SqlRuleRunner {
    sql: Arc<SqlEngine>,
    files: Option<StorageLocation>,
    max_table_bytes: ByteSize,
}

impl SqlRuleRunner {
    /// Creates a runner. Fails if `rules.parquet_location` cannot be opened.
    pub fn new(sql: Arc<SqlEngine>, config: &Config) -> anyhow::Result<Self> {
        let location = Some(config.parquet_location.as_str()).filter(|location| !location.is_empty());
        let files = location.map(|location| StorageLocation::open(Path::new(location), std::env::vars_os()));
        Ok(Self {
            sql,
            files: files.transpose().context("rules.parquet_location")?,
            max_table_bytes: config.max_table_bytes,
        })
    }

    pub(crate) fn job<'a>(&'a self, store: JobStore<'a>, rule: &'a ScheduledRule) -> ScheduledJob<'a> {
        ScheduledJob { sql: &self.sql, store, query: &rule.query }
    }

    /// Implements [`run_period`](tricord_ruler::ScheduledBackend::run_period) for a SQL rule.
    pub(crate) async fn run_period(
        &self,
        store: JobStore<'_>,
        rule: &ScheduledRule,
        sink: SqlSink,
        period: Range<i64>,
        interval_ms: i64,
    ) -> Result<PeriodOutput, String> {
        let job = self.job(store, rule);
        let result = match sink {
            SqlSink::Metrics => job.compute_samples(period, interval_ms, &rule.name, &rule.labels).await,
            SqlSink::Table { retention_ms } => {
                let written = job.write_table(period, interval_ms, retention_ms, self.max_table_bytes).await;
                written.map(|end_ms| (end_ms, Vec::new()))
            }
            SqlSink::Parquet => {
                let files = self.files.as_ref().ok_or(NO_LOCATION)?;
                let name = file_name(job.store.tenant, &rule.name, period.start)?;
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

        result
            .map(|(end_ms, samples)| PeriodOutput { end_ms, samples, warnings: Vec::new() })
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
