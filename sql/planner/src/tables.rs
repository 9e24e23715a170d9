//! The tables and table functions whose rows come from the query engine rather than from a scan of storage.
//!
//! Each is a schema and an async function that calls an entry point of the engine, combined in a
//! [`LazyTable`]. They therefore have the engine's pushdown, limits and reporting of missing shards. If a limit
//! would omit rows, a table either fetches them in pages or fails.

mod arguments;
mod attributes;
mod call_planner;
mod changes;
mod functions;
pub(crate) mod lazy_table;
mod logql;
mod metrics;
mod profiles;
mod promql;
mod resources;
mod rows;
mod traceql;
mod uploaded;

use std::sync::Arc;

use datafusion::error::Result;
use datafusion::prelude::SessionContext;

use crate::scope::QueryScope;
use call_planner::TableCallPlanner;
use lazy_table::LazyTable;
pub(crate) use uploaded::list_uploaded;

/// Registers the tables, the schema of uploaded tables and the table functions. Does no I/O.
pub(crate) fn register(session: &SessionContext, scope: &Arc<QueryScope>) -> Result<()> {
    let tables = [
        ("series", LazyTable::new(scope, metrics::series_schema(), metrics::fetch_series).with_filters()),
        (
            "exemplars",
            LazyTable::new(scope, metrics::exemplars_schema(), metrics::fetch_exemplars).with_filters(),
        ),
        ("profiles", LazyTable::new(scope, profiles::schema(), profiles::fetch).with_filters()),
        ("resources", LazyTable::new(scope, resources::schema(), resources::fetch)),
        ("changes", LazyTable::new(scope, changes::schema(), changes::fetch).with_filters()),
    ];
    for (name, table) in tables {
        session.register_table(name, Arc::new(table))?;
    }
    functions::register(session, scope);
    session.register_relation_planner(Arc::new(TableCallPlanner::new(scope.now_ns())))?;
    uploaded::register(session, scope)
}
