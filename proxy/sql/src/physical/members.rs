//! Makes a scan read single members of JSON columns, so that `attributes->>'key'` does not render any JSON.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::physical_expr::expressions::{Column, Literal};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::{ProjectionExec, ProjectionExpr};
use tricord_fragment::sql::ScanColumn;
use tricord_sql::functions::JSON_AS_TEXT;
use tricord_sql::operators::column_index;
use tricord_sql::schema::{has_members, scan_schema};

/// Rewrites a projection of a scan with `columns`, or returns `None` if the scan already has the right columns.
/// `build_scan` creates the scan with the new columns and schema.
pub(super) fn read_members(
    projection: &ProjectionExec,
    columns: &[ScanColumn],
    build_scan: impl FnOnce(Vec<ScanColumn>, SchemaRef) -> Arc<dyn ExecutionPlan>,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let selected: Option<Vec<_>> =
        projection.expr().iter().map(|output| scan_column(&output.expr, columns)).collect();
    if let Some(selected) = selected {
        return Ok(Some(build_scan(selected, projection.schema())));
    }
    let (mut needed, mut outputs) = (Vec::new(), Vec::new());
    for ProjectionExpr { expr, alias } in projection.expr() {
        let expr = Arc::clone(expr).transform_down(|part| {
            let Some(column) = scan_column(&part, columns) else { return Ok(Transformed::no(part)) };
            let (name, index) = (column.to_string(), needed.iter().position(|known| *known == column));
            let index = index.unwrap_or_else(|| {
                needed.push(column);
                needed.len() - 1
            });
            Ok(Transformed::new(
                Arc::new(Column::new(&name, index)) as Arc<dyn PhysicalExpr>,
                true,
                TreeNodeRecursion::Jump,
            ))
        });
        outputs.push(ProjectionExpr::new(expr.data()?, alias));
    }
    if needed.len() == columns.len() && needed.iter().all(|column| columns.contains(column)) {
        return Ok(None);
    }
    let schema = scan_schema(&needed);
    Ok(Some(Arc::new(ProjectionExec::try_new(outputs, build_scan(needed, schema))?)))
}

/// Returns the column of a scan that has the value of `expr`.
fn scan_column(expr: &Arc<dyn PhysicalExpr>, columns: &[ScanColumn]) -> Option<ScanColumn> {
    if let Some(index) = column_index(expr) {
        return columns.get(index).cloned();
    }
    let call = expr.downcast_ref::<ScalarFunctionExpr>().filter(|call| call.name() == JSON_AS_TEXT)?;
    let [document, key] = call.args() else { return None };
    let key = key.downcast_ref::<Literal>()?.value().try_as_str()??;
    match columns.get(column_index(document)?)? {
        ScanColumn::Table(column) if has_members(*column) => {
            Some(ScanColumn::Member(*column, key.to_owned()))
        }
        _ => None,
    }
}
