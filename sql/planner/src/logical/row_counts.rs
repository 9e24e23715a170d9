//! Lets a scan count rows instead of returning them one by one.
//!
//! If an aggregation over a stored table only counts, `count(*)` becomes the sum of the scan's column
//! [`ScanColumn::RowCount`]. The data nodes can then use the counts that storage already has.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::datasource::{provider_as_source, source_as_provider};
use datafusion::error::Result;
use datafusion::logical_expr::{Aggregate, Expr, LogicalPlan, LogicalPlanBuilder, ident};
use tricord_fragment::sql::ScanColumn;
use tricord_sql::functions::sum_row_counts;

use super::tie_breakers::keeping_name;
use crate::stored_table::StoredTableProvider;
use crate::traversal::RewritePlan;

/// Rewrites the aggregations of a plan that has not been optimized yet.
pub(super) fn count_in_scans(plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewrite = |node: LogicalPlan| {
        let LogicalPlan::Aggregate(Aggregate { input, group_expr, aggr_expr, .. }) = &node else {
            return Ok(Transformed::no(node));
        };
        let only_counts = !aggr_expr.is_empty()
            && aggr_expr.iter().all(counts_rows)
            && group_expr.iter().chain(aggr_expr).all(is_row_function);
        let Some(input) = only_counts.then(|| with_row_counts(input)).transpose()?.flatten() else {
            return Ok(Transformed::no(node));
        };
        let sums = aggr_expr.iter().map(|count| keeping_name(count.clone(), replace_count).data());
        let aggregate =
            Aggregate::try_new(Arc::new(input), group_expr.clone(), sums.collect::<Result<_>>()?)?;
        Ok(Transformed::yes(LogicalPlan::Aggregate(aggregate)))
    };
    plan.rewrite_up_with_subqueries(rewrite).data()
}

fn counts_rows(expr: &Expr) -> bool {
    let Expr::AggregateFunction(call) = expr else { return false };
    let is_constant = |argument: &Expr| argument.as_literal().is_some_and(|value| !value.is_null());
    call.func.name() == "count" && !call.params.distinct && call.params.args.iter().all(is_constant)
}

fn replace_count(expr: &mut Expr) -> bool {
    let Expr::AggregateFunction(call) = expr else { return false };
    (call.func, call.params.args) = (sum_row_counts(), vec![ident(ScanColumn::RowCount.to_string())]);
    true
}

/// Returns whether equal rows give equal values. The optimizer decorrelates a subquery correctly only if it
/// recognizes its `count(*)`, so expressions with outer references do not qualify.
fn is_row_function(expr: &Expr) -> bool {
    !expr.is_volatile() && !expr.contains_outer()
}

/// Returns `plan` with the column of row counts, if it only filters a stored table.
fn with_row_counts(plan: &LogicalPlan) -> Result<Option<LogicalPlan>> {
    match plan {
        LogicalPlan::TableScan(scan) => {
            let provider = source_as_provider(&scan.source)?;
            let Some(table) = provider.downcast_ref::<StoredTableProvider>() else { return Ok(None) };
            let source = provider_as_source(Arc::new(table.with_row_counts()));
            LogicalPlanBuilder::scan(scan.table_name.clone(), source, None)?.build().map(Some)
        }
        LogicalPlan::Filter(filter) if !is_row_function(&filter.predicate) => Ok(None),
        LogicalPlan::Filter(_) | LogicalPlan::SubqueryAlias(_) => {
            let input = with_row_counts(plan.inputs()[0])?;
            input.map(|input| plan.with_new_exprs(plan.expressions(), vec![input])).transpose()
        }
        _ => Ok(None),
    }
}
