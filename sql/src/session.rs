//! The DataFusion settings and runtime environment of all queries.

use std::sync::Arc;

use datafusion::config::Dialect;
use datafusion::error::Result;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::object_store::ObjectStoreUrl;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::prelude::SessionConfig;

use crate::schema::TIME_ZONE;

/// The name of the only catalog.
pub const CATALOG: &str = "tricord";

/// Returns the settings for queries that run in `partitions` partitions.
#[must_use]
pub fn session_config(partitions: usize) -> SessionConfig {
    let mut config = SessionConfig::new()
        .with_default_catalog_and_schema(CATALOG, "public")
        .with_information_schema(true)
        // With a single partition, the planner would not split aggregations into two phases.
        .with_target_partitions(partitions.max(2))
        // Only scans are partitioned. Every hash join then reads its whole build side before it reads the
        // other side, which can use the keys of the build side as a filter.
        .with_round_robin_repartition(false)
        .with_repartition_file_scans(false)
        .with_repartition_joins(false);
    let options = config.options_mut();
    options.sql_parser.dialect = Dialect::PostgreSQL;
    options.sql_parser.enable_subquery_sort_elimination = false;
    options.execution.time_zone = TIME_ZONE.parse().ok();
    // A rewrite can mark a column as nullable, and DataFusion does not update the schema of a union above it.
    options.execution.skip_physical_aggregate_schema_check = true;
    // Dynamic filters are shared state within one process, so they cannot reach a scan on another node.
    options.optimizer.enable_dynamic_filter_pushdown = false;
    options.optimizer.enable_topk_dynamic_filter_pushdown = false;
    options.optimizer.enable_join_dynamic_filter_pushdown = false;
    options.optimizer.enable_aggregate_dynamic_filter_pushdown = false;
    // The proxy enables this for the plans in which it is correct.
    options.optimizer.enable_topk_aggregation = false;
    options.explain.physical_plan_only = true;
    config
}

/// Returns an environment without object stores, so that no plan can access files or the network.
///
/// # Errors
/// Fails if a spill directory cannot be created.
pub fn runtime_environment(spill: DiskManagerMode) -> Result<Arc<RuntimeEnv>> {
    let disk = DiskManagerBuilder::default().with_mode(spill);
    let environment = RuntimeEnvBuilder::new().with_disk_manager_builder(disk).build_arc()?;
    environment.deregister_object_store(ObjectStoreUrl::local_filesystem().as_ref())?;
    Ok(environment)
}
