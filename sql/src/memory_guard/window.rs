//! Bounds the output of window functions such as `max`, which may copy one value into every row of its partition.

use std::ops::Range;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::compute::partition;
use datafusion::error::Result;
use datafusion::physical_expr::window::WindowExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};

use crate::functions::logical_size;

/// DataFusion collects the value of each row, and then copies the values into an array.
const COPIES_PER_VALUE: f64 = 2.0;

/// The output size of one window operator.
#[derive(Clone, Debug)]
pub(super) struct WindowEstimate {
    functions: Vec<FunctionEstimate>,
    /// Whether the operator returns rows after each input batch, instead of all rows at the end.
    is_streaming: bool,
}

impl WindowEstimate {
    /// Returns `None` unless `operator` has a window function that repeats variable-length values.
    pub(super) fn from_operator(operator: &dyn ExecutionPlan) -> Option<Self> {
        let streaming = operator.downcast_ref::<BoundedWindowAggExec>();
        let functions = match streaming {
            Some(window) => window.window_expr(),
            None => operator.downcast_ref::<WindowAggExec>()?.window_expr(),
        };

        let repeating = functions.iter().filter(|&function| is_repeating(function.as_ref()));
        let functions: Vec<_> = repeating.cloned().map(FunctionEstimate::new).collect();
        let is_streaming = streaming.is_some();
        (!functions.is_empty()).then_some(Self { functions, is_streaming })
    }

    /// Adds an input batch, and returns the bytes that the operator may allocate for its next output.
    pub(super) fn add_batch(&mut self, batch: &RecordBatch) -> Result<f64> {
        let mut bytes = 0.0;
        for function in &mut self.functions {
            if self.is_streaming {
                function.finished_bytes = 0.0;
                function.partition_rows = 0;
            }

            function.add_batch(batch)?;
            bytes += function.total_bytes();
        }
        Ok(bytes * COPIES_PER_VALUE)
    }
}

fn is_repeating(function: &dyn WindowExpr) -> bool {
    let only_shifts_rows = function.name().starts_with("lag(") || function.name().starts_with("lead(");
    !only_shifts_rows && function.field().is_ok_and(|field| !field.data_type().is_primitive())
}

/// The output size of one function if every row gets the largest value of its partition.
#[derive(Clone, Debug)]
struct FunctionEstimate {
    function: Arc<dyn WindowExpr>,
    /// The size of the partitions before the current partition.
    finished_bytes: f64,
    partition_rows: usize,
    max_value_bytes: f64,
}

impl FunctionEstimate {
    fn new(function: Arc<dyn WindowExpr>) -> Self {
        Self { function, finished_bytes: 0.0, partition_rows: 0, max_value_bytes: 0.0 }
    }

    fn total_bytes(&self) -> f64 {
        self.finished_bytes + self.partition_rows as f64 * self.max_value_bytes
    }

    /// Adds a batch, whose first rows are assumed to continue the current partition.
    fn add_batch(&mut self, batch: &RecordBatch) -> Result<()> {
        let arguments = self.function.evaluate_args(batch)?;
        let Some(values) = arguments.first() else { return Ok(()) };

        let mut keys: Vec<ArrayRef> = Vec::new();
        for key in self.function.partition_by() {
            keys.push(key.evaluate(batch)?.into_array(batch.num_rows())?);
        }

        if keys.is_empty() {
            self.add_rows(values, 0..batch.num_rows());
        } else {
            for rows in partition(&keys)?.ranges() {
                self.add_rows(values, rows);
            }
        }
        Ok(())
    }

    fn add_rows(&mut self, values: &ArrayRef, rows: Range<usize>) {
        let is_new_partition = rows.start > 0;
        if is_new_partition {
            self.finished_bytes = self.total_bytes();
            self.partition_rows = 0;
            self.max_value_bytes = 0.0;
        }

        self.partition_rows += rows.len();
        let sizes = rows.map(|row| logical_size(values.as_ref(), row..row + 1));
        self.max_value_bytes = sizes.fold(self.max_value_bytes, f64::max);
    }
}
