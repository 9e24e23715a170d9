//! Makes a scan read single members of JSON columns, so that `attributes->>'key'` does not render any JSON.

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::error::Result;
use datafusion::physical_expr::expressions::{Column, Literal};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::{ProjectionExec, ProjectionExpr};
use tricord_fragment::sql::{ScanColumn, TableColumn, TableScan};
use tricord_sql::functions::{JSON_AS_TEXT, JSON_GET};
use tricord_sql::operators::column_index;
use tricord_sql::schema::{has_members, scan_schema};

/// Rewrites a projection of `scan`, or returns `None` if the scan already has the right columns. `build_operator`
/// creates the operator of the new scan with its schema.
pub(super) fn read_members(
    projection: &ProjectionExec,
    scan: &TableScan,
    build_operator: impl FnOnce(TableScan, SchemaRef) -> Arc<dyn ExecutionPlan>,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let columns = &scan.columns;
    let line_members = line_members(projection, columns)?;
    let has_same_members = line_members == scan.line_members;
    let build_scan =
        |columns, schema| build_operator(TableScan { columns, line_members, ..scan.clone() }, schema);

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
    if has_same_members
        && needed.len() == columns.len()
        && needed.iter().all(|column| columns.contains(column))
    {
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
    match member_lookup(expr, columns, &[JSON_AS_TEXT])? {
        (column, key) if has_members(column) => Some(ScanColumn::Member(column, key.to_owned())),
        _ => None,
    }
}

/// Returns the table column and the key if `expr` applies one of `functions` to them.
fn member_lookup<'e>(
    expr: &'e Arc<dyn PhysicalExpr>,
    columns: &[ScanColumn],
    functions: &[&str],
) -> Option<(TableColumn, &'e str)> {
    let call = expr.downcast_ref::<ScalarFunctionExpr>().filter(|call| functions.contains(&call.name()))?;
    let [document, key] = call.args() else { return None };
    let key = key.downcast_ref::<Literal>()?.value().try_as_str()??;
    let ScanColumn::Table(column) = columns.get(column_index(document)?)? else { return None };

    Some((*column, key))
}

/// Returns the JSON members of log lines that a projection reads, or nothing if it uses a line in another way.
fn line_members(projection: &ProjectionExec, columns: &[ScanColumn]) -> Result<Vec<String>> {
    let mut members = Vec::new();
    let mut reads_whole_line = false;

    for output in projection.expr() {
        output.expr.apply(|part| {
            if let Some((TableColumn::Line, key)) = member_lookup(part, columns, &[JSON_AS_TEXT, JSON_GET]) {
                members.push(key.to_owned());
                return Ok(TreeNodeRecursion::Jump);
            }

            let column = column_index(part).and_then(|index| columns.get(index));
            reads_whole_line |= column == Some(&ScanColumn::Table(TableColumn::Line));
            Ok(TreeNodeRecursion::Continue)
        })?;
    }

    members.sort_unstable();
    members.dedup();
    Ok(if reads_whole_line { Vec::new() } else { members })
}
