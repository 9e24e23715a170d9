//! Finds the members of a federation that the filters of a query exclude, so that a scan does not contact them.

use std::sync::Arc;

use datafusion::arrow::datatypes::Schema;
use datafusion::catalog::Session;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, ScalarValue};
use datafusion::error::Result;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, lit};
use tricord_engine::QueryContext;
use tricord_engine::plan::virtual_label::CLUSTER_LABEL;
use tricord_fragment::sql::{ScanColumn, ScanCondition, StoredTable, ValueTest};
use tricord_sql::functions::JSON_AS_TEXT;
use tricord_sql::ipc::record_batch;

use crate::traversal::RewriteTree;

/// Returns a condition that lists the members whose rows can pass `filters`, unless all can.
pub(crate) fn cluster_condition(
    session: &dyn Session,
    context: &QueryContext,
    table: StoredTable,
    filters: &[Expr],
) -> Option<ScanCondition> {
    let column = table.cluster_column();
    let is_excluded = |name: &str| {
        let mut conjuncts = filters.iter().flat_map(split_conjunction);
        conjuncts.any(|filter| rejects_member(session, filter, column.as_str(), name).unwrap_or(false))
    };

    let names = context.members().map(|member| member.name.to_string());
    let (excluded, included): (Vec<String>, Vec<String>) = names.partition(|name| is_excluded(name));
    (!excluded.is_empty()).then(|| ScanCondition {
        column: ScanColumn::Member(column, CLUSTER_LABEL.name.to_owned()),
        test: ValueTest::one_of(included),
    })
}

/// Returns whether `filter` depends only on the cluster label in `column`, and is false for the member `name`.
fn rejects_member(session: &dyn Session, filter: &Expr, column: &str, name: &str) -> Result<bool> {
    let is_label = |expr: &Expr| {
        let Expr::ScalarFunction(call) = expr else { return false };
        let [document, key] = call.args.as_slice() else { return false };
        call.name() == JSON_AS_TEXT
            && document.try_as_col().is_some_and(|document| document.name == column)
            && key.as_literal().and_then(ScalarValue::try_as_str).flatten() == Some(CLUSTER_LABEL.name)
    };
    if filter.is_volatile() || !filter.exists(|expr| Ok(is_label(expr)))? {
        return Ok(false);
    }

    let constant = filter.clone().rewrite_down(|expr| {
        if is_label(&expr) {
            Ok(Transformed::yes(lit(ScalarValue::Utf8View(Some(name.to_owned())))))
        } else {
            Ok(Transformed::no(expr))
        }
    })?;
    // This fails if the filter also reads a column.
    let constant = session.create_physical_expr(constant.data, &DFSchema::empty())?;

    let row = record_batch(&Arc::new(Schema::empty()), Vec::new(), 1)?;
    let value = ScalarValue::try_from_array(&constant.evaluate(&row)?.into_array(1)?, 0)?;
    Ok(value != ScalarValue::Boolean(Some(true)))
}
