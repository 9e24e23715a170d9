//! Selects the rows of a block before their remaining columns are built.

use std::collections::BinaryHeap;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, BooleanArray};
use datafusion::arrow::buffer::BooleanBuffer;
use datafusion::arrow::compute::FilterBuilder;
use datafusion::arrow::datatypes::{Int64Type, TimestampNanosecondType};
use datafusion::common::internal_err;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::Result as DataFusionResult;
use datafusion::physical_expr::split_conjunction;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use parking_lot::Mutex;
use tricord_fragment::sql::{ScanColumn, TableColumn};
use tricord_wire::Error;

use super::execution_error;
use super::expression::BlockExpression;
use super::input::ScanInputExec;
use crate::operators::{column_index, input_column};
use crate::rows::RowBlock;

/// Larger limits are left to the sort operator, which accounts for its memory.
const MAX_TOP_K_ROWS: usize = 100_000;

/// Applies the filter above a scan, and builds the columns that the rest of the plan reads.
pub(super) struct RowSelector {
    columns: Vec<ScanColumn>,
    /// The conditions that the filter joins with `AND`.
    conjuncts: Vec<BlockExpression>,
    top_k: Option<TopKThreshold>,
    /// The index in `columns` of each output column.
    output_columns: Vec<usize>,
}

/// Tracks the k best values of the first sort key over all partitions. Rows with a worse value cannot be part
/// of the result.
struct TopKThreshold {
    /// The index of an integer or timestamp column of the scan that is never NULL.
    column: usize,
    is_descending: bool,
    limit: usize,
    /// The ranks of the best values. See [`TopKThreshold::rank`].
    best: Mutex<BinaryHeap<i64>>,
}

impl RowSelector {
    /// Takes the filter above the scan out of `plan`, and returns the remaining plan.
    pub(super) fn extract(
        plan: Arc<dyn ExecutionPlan>,
        columns: &[ScanColumn],
    ) -> DataFusionResult<(Arc<dyn ExecutionPlan>, Self)> {
        let top_k = TopKThreshold::for_plan(plan.as_ref(), columns);
        let mut found = None;
        let plan = plan.transform_down(|node| {
            let filter = scan_filter(node.as_ref());
            if filter.is_none() && !node.is::<ScanInputExec>() {
                return Ok(Transformed::no(node));
            }
            let conjuncts = filter.into_iter().flat_map(|filter| {
                let schema = filter.input().schema();
                split_conjunction(filter.predicate())
                    .into_iter()
                    .map(move |expr| BlockExpression::new(expr, &schema))
            });
            let projection = filter.and_then(|filter| filter.projection().as_deref());
            let output_columns = projection.map_or_else(|| (0..columns.len()).collect(), <[usize]>::to_vec);
            found = Some((conjuncts.collect(), output_columns));
            let input: Arc<dyn ExecutionPlan> = Arc::new(ScanInputExec::new(node.schema(), 1));
            Ok(Transformed::new(input, true, TreeNodeRecursion::Jump))
        })?;
        let Some((conjuncts, output_columns)) = found else {
            return internal_err!("the plan has no scan");
        };
        Ok((plan.data, Self { columns: columns.to_vec(), conjuncts, top_k, output_columns }))
    }

    /// Returns the columns and the number of the selected rows of a block, or `None` if there are none.
    pub(super) fn select(&self, block: &mut dyn RowBlock) -> Result<Option<(Vec<ArrayRef>, usize)>, Error> {
        let mut rows =
            SelectedRows { block, columns: &self.columns, rows: None, built: vec![None; self.columns.len()] };
        for conjunct in &self.conjuncts {
            if rows.len() == 0 {
                return Ok(None);
            }
            for index in conjunct.columns() {
                rows.column(*index)?;
            }
            let mask = conjunct.evaluate_mask(&rows.built, rows.len()).map_err(execution_error)?;
            rows.retain(&mask)?;
        }
        if let Some(top_k) = self.top_k.as_ref().filter(|_| rows.len() > 0) {
            let mask = top_k.offer(&rows.column(top_k.column)?);
            rows.retain(&mask)?;
        }
        if rows.len() == 0 {
            return Ok(None);
        }
        let columns =
            self.output_columns.iter().map(|index| rows.column(*index)).collect::<Result<_, _>>()?;
        Ok(Some((columns, rows.len())))
    }

    fn top_k_by_time(&self) -> Option<&TopKThreshold> {
        let is_time = |column| matches!(column, &ScanColumn::Table(TableColumn::Time | TableColumn::TimeNs));
        self.top_k.as_ref().filter(|top_k| is_time(&self.columns[top_k.column]))
    }

    pub(super) fn wanted_times(&self) -> (i64, i64) {
        let Some(top_k) = self.top_k_by_time() else { return (i64::MIN, i64::MAX) };
        let worst = top_k.rank(top_k.worst_rank(&top_k.best.lock()));
        if top_k.is_descending { (worst, i64::MAX) } else { (i64::MIN, worst) }
    }

    pub(super) fn prefers_oldest(&self) -> bool {
        self.top_k_by_time().is_some_and(|top_k| !top_k.is_descending)
    }
}

/// Returns `plan` if it is a filter directly above the scan. A filter with a limit stays in the plan, where it
/// ends the scan early.
fn scan_filter(plan: &dyn ExecutionPlan) -> Option<&FilterExec> {
    plan.downcast_ref::<FilterExec>()
        .filter(|filter| filter.input().is::<ScanInputExec>() && filter.fetch().is_none())
}

impl TopKThreshold {
    /// Returns the threshold if `plan` is a top-k sort that receives every selected row.
    fn for_plan(plan: &dyn ExecutionPlan, columns: &[ScanColumn]) -> Option<Self> {
        let sort = plan.downcast_ref::<SortExec>()?;
        let (limit, key) = (sort.fetch().filter(|limit| *limit <= MAX_TOP_K_ROWS)?, sort.expr().first());
        let (mut node, mut column) = (sort.input().as_ref(), column_index(&key.expr)?);
        while node.is::<ProjectionExec>() || scan_filter(node).is_some() {
            (node, column) = (node.children().first().copied()?.as_ref(), input_column(node, column)?);
        }
        let is_integer = |column: &ScanColumn| {
            matches!(
                column,
                ScanColumn::Table(TableColumn::Time | TableColumn::TimeNs | TableColumn::DurationNs)
            )
        };
        let is_descending = key.options.descending;
        (node.is::<ScanInputExec>() && is_integer(columns.get(column)?)).then(|| Self {
            column,
            is_descending,
            limit,
            best: Mutex::default(),
        })
    }

    /// Maps a value to its rank, of which the lowest sorts first. It also maps a rank back to its value.
    fn rank(&self, value: i64) -> i64 {
        if self.is_descending { !value } else { value }
    }

    fn worst_rank(&self, best: &BinaryHeap<i64>) -> i64 {
        best.peek().copied().filter(|_| best.len() >= self.limit).unwrap_or(i64::MAX)
    }

    /// Adds the values of a block, and returns which of them can be part of the result.
    fn offer(&self, column: &ArrayRef) -> BooleanArray {
        let values = match column.as_primitive_opt::<TimestampNanosecondType>() {
            Some(times) => times.values(),
            None => column.as_primitive::<Int64Type>().values(),
        };
        let mut best = self.best.lock();
        let mut worst = self.worst_rank(&best);
        for rank in values.iter().map(|value| self.rank(*value)) {
            if rank < worst {
                best.push(rank);
                if best.len() > self.limit {
                    best.pop();
                }
                worst = self.worst_rank(&best);
            }
        }
        drop(best);
        BooleanBuffer::collect_bool(values.len(), |row| self.rank(values[row]) <= worst).into()
    }
}

/// The rows of a block that have passed all conditions so far.
struct SelectedRows<'a> {
    block: &'a mut dyn RowBlock,
    columns: &'a [ScanColumn],
    /// `None` selects all rows.
    rows: Option<Vec<u32>>,
    /// The columns that have been built, for the selected rows.
    built: Vec<Option<ArrayRef>>,
}

impl SelectedRows<'_> {
    fn len(&self) -> usize {
        self.rows.as_ref().map_or(self.block.row_count(), Vec::len)
    }

    fn column(&mut self, index: usize) -> Result<ArrayRef, Error> {
        Ok(Arc::clone(match &mut self.built[index] {
            Some(column) => column,
            none => none.insert(self.block.column(&self.columns[index], self.rows.as_deref())?),
        }))
    }

    /// Keeps the selected rows for which `mask`, which has no NULLs, is true.
    fn retain(&mut self, mask: &BooleanArray) -> Result<(), Error> {
        if mask.true_count() == mask.len() {
            return Ok(());
        }
        let block_row = |index: usize| self.rows.as_ref().map_or(index as u32, |rows| rows[index]);
        self.rows = Some(mask.values().set_indices().map(block_row).collect());
        let filter = FilterBuilder::new(mask).optimize().build();
        for column in self.built.iter_mut().flatten() {
            *column = filter.filter(column).map_err(Error::internal)?;
        }
        Ok(())
    }
}
