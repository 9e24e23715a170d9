//! The tables that the data nodes scan: `spans`, `logs` and `samples`.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, TableProviderFilterPushDown, TableType};
use datafusion::physical_plan::ExecutionPlan;
use tricord_agent_control::find_scanned_counts;
use tricord_fragment::sql::{ScanColumn, StoredTable, TableScan};
use tricord_sql::schema::{scan_schema, table_columns};

use crate::cluster_condition::cluster_condition;
use crate::physical::TableScanExec;
use crate::predicates::{exact_time_range, line_substrings, scan_conditions, time_range};
use crate::scan_future::ScanFuture;
use crate::scope::QueryScope;

const TIME_COLUMNS: &[&str] = &["time", "time_ns"];

/// A stored table of one query's tenant.
#[derive(Debug)]
pub(crate) struct StoredTableProvider {
    table: StoredTable,
    columns: Vec<ScanColumn>,
    schema: SchemaRef,
    scope: Arc<QueryScope>,
}

impl StoredTableProvider {
    pub(crate) fn new(table: StoredTable, scope: &Arc<QueryScope>) -> Self {
        let columns: Vec<_> = table_columns(table).iter().copied().map(ScanColumn::Table).collect();
        Self { table, schema: scan_schema(&columns), columns, scope: Arc::clone(scope) }
    }

    /// Returns the same table with the additional column [`ScanColumn::RowCount`].
    pub(crate) fn with_row_counts(&self) -> Self {
        let columns: Vec<_> = self.columns.iter().cloned().chain([ScanColumn::RowCount]).collect();
        Self { table: self.table, schema: scan_schema(&columns), columns, scope: Arc::clone(&self.scope) }
    }

    fn plan_scan(&self, projection: Option<&[usize]>, filters: &[Expr], session: &dyn Session) -> TableScan {
        let project = |indexes: &[usize]| indexes.iter().map(|index| self.columns[*index].clone()).collect();
        let (start_ns, end_ns) = time_range(filters, TIME_COLUMNS);
        let mut conditions = scan_conditions(self.table, filters);
        conditions.extend(cluster_condition(session, self.scope.context(), self.table, filters));

        TableScan {
            table: self.table,
            columns: projection.map_or_else(|| self.columns.clone(), project),
            start_ns,
            end_ns,
            line_substrings: line_substrings(filters),
            line_members: Vec::new(),
            conditions,
        }
    }
}

impl TableProvider for StoredTableProvider {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn supports_filters_pushdown(&self, filters: &[&Expr]) -> Result<Vec<TableProviderFilterPushDown>> {
        let support = |filter: &&Expr| match exact_time_range(filter, TIME_COLUMNS) {
            _ if !self.scope.pushdown() => TableProviderFilterPushDown::Unsupported,
            Some(_) => TableProviderFilterPushDown::Exact,
            None => TableProviderFilterPushDown::Inexact,
        };
        Ok(filters.iter().map(support).collect())
    }

    fn scan<'a, 'b, 'c, 'd, 'future>(
        &'a self,
        session: &'b dyn Session,
        projection: Option<&'c [usize]>,
        filters: &'d [Expr],
        _limit: Option<usize>,
    ) -> ScanFuture<'future>
    where
        'a: 'future,
        'b: 'future,
        'c: 'future,
        'd: 'future,
    {
        let scan = self.plan_scan(projection, filters, session);
        let partitions = session.config().target_partitions();
        let scope = Arc::clone(&self.scope);
        Box::pin(async move {
            // Planning precedes the first row, so the warning is in time for the headers of a response.
            if let Some((source, range)) = find_scanned_counts(&scan) {
                scope.check_span_counts(source, range).await?;
            }
            let plan: Arc<dyn ExecutionPlan> = Arc::new(TableScanExec::new(scan, partitions, scope));
            Ok(plan)
        })
    }
}
