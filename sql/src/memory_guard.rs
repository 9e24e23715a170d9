//! Charges the output of operators that repeat values, before they build it.
//!
//! DataFusion limits the rows of a batch but not its bytes, and its memory pool does not count batches in flight.
//! A join that copies an array of 1 MiB into 8,192 rows would allocate 8 GiB at once.

mod window;

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, RecordBatch};
use datafusion::arrow::datatypes::DataType;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::unnest::UnnestExec;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::StreamExt;
use parking_lot::Mutex;

use crate::functions::logical_size;
use crate::memory::charge;
use window::WindowEstimate;

/// A projection whose constants are no larger than this needs no guard.
const MAX_UNGUARDED_CONSTANT_BYTES: usize = 1 << 10;
/// Shorter separators of `string_agg` add little to its values, which the memory pool counts.
const MAX_UNGUARDED_SEPARATOR_BYTES: usize = 64;

/// Adds guards to the inputs and the output of `operator` if it repeats values.
///
/// # Errors
/// Fails if the operator cannot be rebuilt with other inputs.
pub fn with_memory_guards(operator: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let Some(estimates) = input_estimates(operator.as_ref()) else { return Ok(operator) };

    let inputs = operator.children().into_iter().cloned().zip(estimates);
    let inputs = inputs.map(|(input, estimate)| add_guard(input, estimate)).collect();
    Ok(add_guard(replace_children_if_necessary(operator, inputs)?, CopyEstimate::SharedText))
}

fn input_estimates(operator: &dyn ExecutionPlan) -> Option<Vec<CopyEstimate>> {
    if operator.is::<HashJoinExec>() || operator.is::<NestedLoopJoinExec>() || operator.is::<CrossJoinExec>()
    {
        let build_side = Arc::new(Mutex::new(RowSizes::default()));
        return Some(vec![
            CopyEstimate::JoinBuild(Arc::clone(&build_side)),
            CopyEstimate::JoinProbe(build_side),
        ]);
    }

    if let Some(unnest) = operator.downcast_ref::<UnnestExec>() {
        let lists = unnest.list_column_indices().iter().map(|list| list.index_in_input_schema);
        return Some(vec![CopyEstimate::Unnest(lists.collect())]);
    }

    if let Some(window) = WindowEstimate::from_operator(operator) {
        return Some(vec![CopyEstimate::Window(window)]);
    }

    if let Some(aggregate) = operator.downcast_ref::<AggregateExec>() {
        let bytes = separator_bytes(aggregate);
        return (bytes > MAX_UNGUARDED_SEPARATOR_BYTES)
            .then(|| vec![CopyEstimate::Separators { bytes, total_rows: 0 }]);
    }

    let columns = operator.downcast_ref::<ProjectionExec>()?.expr();
    let constants = columns.iter().filter_map(|column| column.expr.downcast_ref::<Literal>());
    let bytes: usize = constants.map(|constant| constant.value().size()).sum();
    (bytes > MAX_UNGUARDED_CONSTANT_BYTES).then(|| vec![CopyEstimate::Constants(bytes)])
}

/// Returns the total size of the separators of all `string_agg` calls.
fn separator_bytes(aggregate: &AggregateExec) -> usize {
    let calls = aggregate.aggr_expr().iter().filter(|call| call.fun().name() == "string_agg");
    let separators = calls.filter_map(|call| call.expressions().into_iter().nth(1));
    separators
        .filter_map(|separator| Some(separator.downcast_ref::<Literal>()?.value().try_as_str()??.len()))
        .sum()
}

fn add_guard(input: Arc<dyn ExecutionPlan>, estimate: CopyEstimate) -> Arc<dyn ExecutionPlan> {
    Arc::new(MemoryGuardExec { properties: Arc::clone(input.properties()), input, estimate })
}

/// Determines how much the operator above a guard may copy for one batch.
#[derive(Clone, Debug)]
enum CopyEstimate {
    /// The first input of a join, which is read completely before the second.
    JoinBuild(Arc<Mutex<RowSizes>>),
    /// The second input of a join, with the sizes of the first.
    JoinProbe(Arc<Mutex<RowSizes>>),
    /// The input of `unnest`, with the indexes of its lists.
    Unnest(Vec<usize>),
    /// The input of window functions.
    Window(WindowEstimate),
    /// The input of `string_agg`, which copies its separators for every row, and then copies the whole text.
    Separators { bytes: usize, total_rows: usize },
    /// The input of a projection, with the total size of its constants.
    Constants(usize),
    /// Repeated string views share their text until a later operator copies it.
    SharedText,
}

impl CopyEstimate {
    /// Returns an upper bound for the bytes of an output batch with up to `max_rows` rows.
    fn max_bytes(&mut self, batch: &RecordBatch, max_rows: usize) -> Result<f64> {
        let rows = batch.num_rows();
        let columns = batch.columns().iter();
        let mut sizes = RowSizes::default();

        Ok(match self {
            Self::JoinBuild(build_side) => {
                build_side.lock().add(columns, rows);
                0.0
            }
            Self::JoinProbe(build_side) => {
                sizes.add(columns, rows);
                let build_side = build_side.lock();
                build_side.repeated_bytes(rows, max_rows) + sizes.repeated_bytes(build_side.rows, max_rows)
            }
            Self::Unnest(indexes) => {
                let others = columns.enumerate().filter(|(index, _)| !indexes.contains(index));
                sizes.add(others.map(|(_, column)| column), rows);

                // The elements of one list are never split between batches.
                let lists = indexes.iter().filter_map(|index| batch.column(*index).as_list_opt::<i32>());
                let longest = lists.filter_map(|list| list.offsets().lengths().max()).max().unwrap_or(1);
                sizes.repeated_bytes(longest, max_rows.max(longest))
            }
            Self::Window(window) => window.add_batch(batch)?,
            Self::Separators { bytes, total_rows } => {
                *total_rows += rows;
                2.0 * *bytes as f64 * *total_rows as f64
            }
            Self::Constants(bytes) => (*bytes * rows) as f64,
            Self::SharedText => columns
                .filter(|column| *column.data_type() == DataType::Utf8View)
                .map(|column| logical_size(column.as_ref(), 0..rows))
                .sum(),
        })
    }
}

/// The sizes of the variable-length values that are copied when rows are repeated.
#[derive(Debug, Default)]
struct RowSizes {
    rows: usize,
    total_bytes: f64,
    max_row_bytes: f64,
}

impl RowSizes {
    fn add<'a>(&mut self, columns: impl Iterator<Item = &'a ArrayRef>, rows: usize) {
        let mut max_row_bytes = 0.0;
        for column in columns.filter(|column| is_copied(column.data_type())) {
            let sizes = (0..rows).map(|row| logical_size(column.as_ref(), row..row + 1));
            max_row_bytes += sizes.fold(0.0, f64::max);
            self.total_bytes += logical_size(column.as_ref(), 0..rows);
        }

        self.rows += rows;
        self.max_row_bytes = self.max_row_bytes.max(max_row_bytes);
    }

    /// Returns the maximum size of `max_rows` rows, among which each row occurs up to `copies` times.
    fn repeated_bytes(&self, copies: usize, max_rows: usize) -> f64 {
        (self.total_bytes * copies as f64).min(self.max_row_bytes * max_rows as f64)
    }
}

fn is_copied(data_type: &DataType) -> bool {
    data_type.is_nested() || matches!(data_type, DataType::Utf8 | DataType::LargeUtf8 | DataType::Binary)
}

/// Passes on each batch after it has charged the estimate for it.
#[derive(Clone, Debug)]
struct MemoryGuardExec {
    input: Arc<dyn ExecutionPlan>,
    estimate: CopyEstimate,
    properties: Arc<PlanProperties>,
}

impl DisplayAs for MemoryGuardExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("MemoryGuardExec")
    }
}

impl ExecutionPlan for MemoryGuardExec {
    crate::operator_methods!("MemoryGuardExec", input);

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let max_rows = context.session_config().batch_size();
        let mut estimate = self.estimate.clone();

        let batches = self.input.execute(partition, context)?.map(move |batch| -> Result<RecordBatch> {
            let batch = batch?;
            charge(estimate.max_bytes(&batch, max_rows)?)?;
            Ok(batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
