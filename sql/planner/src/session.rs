//! Creates the DataFusion session of a query, which contains only the caller's tenant.

use std::sync::Arc;

use datafusion::arrow::temporal_conversions::timestamp_ns_to_datetime;
use datafusion::catalog::{
    CatalogProvider, CatalogProviderList, MemoryCatalogProvider, MemoryCatalogProviderList,
    MemorySchemaProvider, SchemaProvider,
};
use datafusion::error::DataFusionError;
use datafusion::execution::{SessionState, SessionStateBuilder};
use datafusion::prelude::SessionContext;
use datafusion::sql::parser::Statement;
use tricord_engine::Error as EngineError;
use tricord_fragment::sql::StoredTable;
use tricord_runtime::MemoryBudget;
use tricord_sql::functions;
use tricord_sql::postgres::zone::set_session_zone;
use tricord_sql::session::{CATALOG, session_config};

use crate::catalog::{self, CatalogUsage};
use crate::error::SqlError;
use crate::physical;
use crate::query::SqlQuery;
use crate::scope::QueryScope;
use crate::stored_table::StoredTableProvider;
use crate::{dialect, scheduled, statement, tables};

/// Each partition of a sort reserves at most the query budget divided by this value for merging spill files.
const SORT_RESERVATION_DIVISOR: usize = 64;

/// Returns a session without tables. It has the permitted functions, and no file formats or table factories.
pub(crate) fn template(partitions: usize, memory: &MemoryBudget) -> SessionState {
    let mut config = session_config(partitions);
    let reservation = &mut config.options_mut().execution.sort_spill_reservation_bytes;
    *reservation = (*reservation).min(memory.limit() as usize / SORT_RESERVATION_DIVISOR);
    SessionStateBuilder::new()
        .with_config(config)
        .with_scalar_functions(functions::scalar_functions())
        .with_aggregate_functions(functions::aggregate_functions())
        .with_window_functions(functions::window_functions())
        .with_table_function_list(functions::table_functions())
        .with_expr_planners(dialect::expr_planners())
        .with_relation_planners(dialect::relation_planners())
        .with_analyzer_rules(dialect::analyzer_rules())
        .with_optimizer_rules(crate::filter_pushdown::optimizer_rules())
        .with_physical_optimizer_rules(physical::optimizer_rules())
        .build()
}

/// Parses a query and adds its tables to `state`, a copy of the template.
pub(crate) async fn open(
    mut state: SessionState,
    scope: &Arc<QueryScope>,
    query: &SqlQuery,
) -> Result<(SessionState, Statement), SqlError> {
    let mut usage = CatalogUsage::default();
    let statement = match &query.session {
        Some(client) => {
            statement::parse_with(&query.text, &mut |tree| usage = catalog::rewrite(tree, &client.database))?
        }
        None => statement::parse(&query.text)?,
    };
    if let Some(time_zone) = &query.time_zone {
        set_session_zone(state.config_mut().options_mut(), time_zone);
    }

    let schema = MemorySchemaProvider::new();
    for &table in StoredTable::ALL {
        schema.register_table(table.as_str().to_owned(), Arc::new(StoredTableProvider::new(table, scope)))?;
    }
    let (catalogs, catalog) = (MemoryCatalogProviderList::new(), MemoryCatalogProvider::new());
    catalog.register_schema("public", Arc::new(schema))?;
    catalogs.register_catalog(CATALOG.to_owned(), Arc::new(catalog));
    state.register_catalog_list(Arc::new(catalogs));

    let references = state.resolve_table_references(&statement)?;
    if references
        .iter()
        .any(|table| table.table() == "df_settings" && table.schema() == Some("information_schema"))
    {
        return Err(SqlError::Invalid("table 'information_schema.df_settings' not found".to_owned()));
    }
    let session = SessionContext::new_with_state(state);
    tables::register(&session, scope)?;
    scheduled::register(&session, scope)?;
    if usage.needs_table_list() || references.iter().any(|table| table.schema() == Some("information_schema"))
    {
        skip_if_unavailable(scope, "uploaded", tables::list_uploaded(&session, scope).await)?;
        skip_if_unavailable(scope, "scheduled", scheduled::list_tables(&session, scope).await)?;
    }
    if let Some(client) = &query.session {
        catalog::register(&session, client, usage).await?;
    }
    let mut state = session.state();
    state.mark_start_execution();
    state.execution_props_mut().query_execution_start_time =
        timestamp_ns_to_datetime(scope.now_ns()).map(|time| time.and_utc());
    Ok((state, statement))
}

/// Replaces a failure to list tables with a warning if their shard is missing and the result may be partial.
fn skip_if_unavailable(
    scope: &QueryScope,
    kind: &str,
    listing: Result<(), DataFusionError>,
) -> Result<(), SqlError> {
    match listing.map_err(SqlError::from) {
        Err(SqlError::Engine(EngineError::Unavailable(reason))) if scope.context().allows_partial() => {
            scope.warn(format!("partial result: the {kind} tables are not listed: {reason}"));
            Ok(())
        }
        result => result,
    }
}
