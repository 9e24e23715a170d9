//! The schema `tables`, which contains the tenant's tag tables.

use std::fmt;
use std::sync::Arc;

use async_trait::async_trait;
use datafusion::catalog::{SchemaProvider, TableProvider};
use datafusion::datasource::MemTable;
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::TableType;
use datafusion::prelude::SessionContext;
use tokio::sync::OnceCell;
use tricord_correlation::tags::export_header;
use tricord_engine::tags::table::{TagRow, TagTable, load_tables};
use tricord_sql::schema::{TEXT, timestamp_type};

use super::rows::{Cell, MAX_BATCH_ROWS, Row, build_batch, build_schema};
use crate::scope::QueryScope;

const CATALOG_NAME: &str = "tricord";
const SCHEMA_NAME: &str = "tables";

/// Registers the schema. It loads the tables when a query refers to one.
pub(super) fn register(session: &SessionContext, scope: &Arc<QueryScope>) -> Result<()> {
    UploadedTables::new(scope).register(session)
}

/// Loads the tables, so that `information_schema` lists them.
pub(crate) async fn list_uploaded(session: &SessionContext, scope: &Arc<QueryScope>) -> Result<()> {
    let schema = UploadedTables::new(scope);
    schema.load().await?;
    schema.register(session)
}

struct UploadedTables {
    scope: Arc<QueryScope>,
    /// Loaded once, so that a query sees one version of each table.
    tables: OnceCell<Vec<Arc<TagTable>>>,
}

impl UploadedTables {
    fn new(scope: &Arc<QueryScope>) -> Self {
        Self { scope: Arc::clone(scope), tables: OnceCell::new() }
    }

    fn register(self, session: &SessionContext) -> Result<()> {
        let Some(catalog) = session.catalog(CATALOG_NAME) else {
            return Err(DataFusionError::Internal(format!("the session has no catalog {CATALOG_NAME}")));
        };
        catalog.register_schema(SCHEMA_NAME, Arc::new(self)).map(drop)
    }

    async fn load(&self) -> Result<&[Arc<TagTable>]> {
        if !self.tables.initialized() {
            let load = self.scope.call(|engine, context| async move { load_tables(&engine, &context).await });
            // If a concurrent call was faster, its tables stay.
            self.tables.set(load.await?).ok();
        }
        Ok(self.loaded())
    }

    fn loaded(&self) -> &[Arc<TagTable>] {
        self.tables.get().map(Vec::as_slice).unwrap_or_default()
    }
}

impl fmt::Debug for UploadedTables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("UploadedTables").field("loaded", &self.table_names()).finish_non_exhaustive()
    }
}

#[async_trait]
impl SchemaProvider for UploadedTables {
    fn table_names(&self) -> Vec<String> {
        self.loaded().iter().map(|table| table.name.clone()).collect()
    }

    async fn table(&self, name: &str) -> Result<Option<Arc<dyn TableProvider>>> {
        let tables = self.load().await?;
        let Some(table) = tables.iter().find(|table| table.name == name) else {
            return Err(DataFusionError::Plan(format!(
                "table '{SCHEMA_NAME}.{name}' not found; upload it with PUT /api/v1/tags/{name}"
            )));
        };
        build_table(table).map(Some)
    }

    async fn table_type(&self, name: &str) -> Result<Option<TableType>> {
        Ok(self.table_exist(name).then_some(TableType::Base))
    }

    fn table_exist(&self, name: &str) -> bool {
        self.loaded().iter().any(|table| table.name == name)
    }
}

/// Converts a tag table to a table with one partition. It has the validity columns if any row has a bound.
fn build_table(table: &TagTable) -> Result<Arc<dyn TableProvider>> {
    let text_columns = table.key_fields.len() + table.tags.len();
    let mut names = export_header(table);
    if table.rows.iter().all(|row| row.valid_from_ms == i64::MIN && row.valid_to_ms == i64::MAX) {
        names.truncate(text_columns);
    }
    let column_type = |index: usize| if index < text_columns { TEXT } else { timestamp_type() };
    let schema =
        build_schema(names.iter().enumerate().map(|(index, name)| (name.as_str(), column_type(index))));
    let projection: Vec<usize> = (0..names.len()).collect();
    let mut batches = Vec::new();
    for chunk in table.rows.chunks(MAX_BATCH_ROWS) {
        let rows: Vec<Row> = chunk.iter().map(convert_row).collect();
        batches.push(build_batch(&schema, &projection, &rows)?);
    }
    Ok(Arc::new(MemTable::try_new(schema, vec![batches])?))
}

fn convert_row(row: &TagRow) -> Row {
    let bounds = [row.valid_from_ms, row.valid_to_ms].map(|time_ms| match time_ms {
        i64::MIN | i64::MAX => Cell::Null,
        _ => Cell::from_time_ms(time_ms),
    });
    row.key.iter().chain(&row.values).map(|text| Cell::nonempty(text)).chain(bounds).collect()
}
