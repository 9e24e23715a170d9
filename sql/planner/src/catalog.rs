//! `pg_catalog` and `information_schema` as PostgreSQL clients see them, with the functions that describe the
//! session and its tables.
//!
//! [`rewrite`] resolves the catalog's names and types in a query and reports what the query uses, and
//! [`register`] builds only those tables and functions. They are created for each query from the tables of its
//! session, so they contain only the caller's tenant. `schema` reads their definitions, which are data.

mod functions;
mod names;
mod objects;
mod pruning;
mod rows;
mod schema;

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::catalog::MemorySchemaProvider;
use datafusion::common::{Result, TableReference, internal_datafusion_err};
use datafusion::prelude::SessionContext;
use tricord_sql::session::CATALOG;

use crate::query::PostgresSession;
pub(crate) use names::rewrite;
use objects::{Catalog, Relation, USER_SCHEMAS};
use schema::{INFORMATION_SCHEMA, PG_CATALOG, SYSTEM_TABLES, SystemTable};

/// The parts of the catalog that a query refers to.
#[derive(Default)]
pub(crate) struct CatalogUsage {
    /// Each table under the name that the query uses for it.
    tables: Vec<(TableReference, &'static SystemTable)>,
    functions: BTreeSet<&'static str>,
}

impl CatalogUsage {
    /// Returns whether the uploaded and scheduled tables must be listed, which reads from the data nodes.
    pub(crate) fn needs_table_list(&self) -> bool {
        self.tables
            .iter()
            .any(|(_, table)| matches!(table.source, "relations" | "tables" | "user_tables" | "columns"))
            || self.functions.iter().any(|name| name.contains("regclass") || *name == "pg_table_is_visible")
    }
}

/// Adds the tables and functions in `usage` to a session that has all other tables.
pub(crate) async fn register(
    session: &SessionContext,
    client: &Arc<PostgresSession>,
    usage: CatalogUsage,
) -> Result<()> {
    let relations =
        if usage.needs_table_list() { list_relations(session, client).await? } else { Vec::new() };
    let catalog = Arc::new(Catalog { session: Arc::clone(client), relations });
    for name in usage.functions {
        functions::create(name, &catalog).into_iter().for_each(|function| session.register_udf(function));
    }
    if usage.tables.is_empty() {
        return Ok(());
    }

    // DataFusion's own `information_schema` would hide the schema of that name.
    session.state_ref().write().config_mut().options_mut().catalog.information_schema = false;
    let schemas = session.catalog(CATALOG).ok_or_else(|| internal_datafusion_err!("no catalog"))?;
    for name in [PG_CATALOG, INFORMATION_SCHEMA] {
        schemas.register_schema(name, Arc::new(MemorySchemaProvider::new()))?;
    }
    for (name, table) in usage.tables {
        if !session.table_exist(name.clone())? {
            session.register_table(name, Arc::new(rows::build_table(table, &catalog)?))?;
        }
    }
    Ok(())
}

/// Returns the system tables and the tables of a session.
async fn list_relations(session: &SessionContext, client: &PostgresSession) -> Result<Vec<Relation>> {
    let mut relations: Vec<Relation> = SYSTEM_TABLES.iter().map(Relation::from_system_table).collect();
    let mut oids = BTreeSet::new();
    for schema in USER_SCHEMAS {
        let Some(provider) = session.catalog(CATALOG).and_then(|catalog| catalog.schema(schema)) else {
            continue;
        };
        for name in BTreeSet::from_iter(provider.table_names()) {
            let Some(fields) = provider.table(&name).await?.map(|table| table.schema()) else { continue };
            let columns = fields.fields().iter();
            let columns = columns.map(|field| (field.name().clone(), (client.type_oid)(field.data_type())));

            let mut oid = objects::table_oid(schema, &name);
            while !oids.insert(oid) {
                oid += 1;
            }
            relations.push(Relation { oid, schema, name, columns: columns.collect() });
        }
    }
    Ok(relations)
}
