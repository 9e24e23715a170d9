//! Runs a grouped aggregation directly on the blocks of a scan.
//!
//! DataFusion's operator hashes and compares the keys of every row. Here, the rows of a block are first grouped by
//! their dictionary codes, and only one row per combination of codes is looked up in the hash table.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, UInt32Array};
use datafusion::arrow::compute::take;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::HashMap;
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::logical_expr::{EmitTo, GroupsAccumulator};
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::group_values::{GroupValues, new_group_values};
use datafusion::physical_plan::aggregates::order::GroupClustering;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::projection::ProjectionExec;

use super::expression::BlockExpression;
use super::input::ScanInputExec;
use crate::dictionary::{as_dictionary, decode};
use crate::ipc::record_batch;

/// The table of code combinations may have this many entries per row. Clearing a larger one costs more than it saves.
const MAX_COMBINATIONS_PER_ROW: usize = 32;
/// A column of numbers gets codes if it has at least this many rows per distinct value, as time buckets have.
const MIN_ROWS_PER_NUMBER: usize = 4;

/// An aggregation and the projection below it.
pub(super) struct BlockAggregation {
    projection: Option<Vec<BlockExpression>>,
    keys: Vec<BlockExpression>,
    calls: Vec<AggregateCall>,
    /// Whether the output has states that the proxy merges, rather than results.
    is_partial: bool,
    key_schema: SchemaRef,
    output_schema: SchemaRef,
}

struct AggregateCall {
    function: Arc<AggregateFunctionExpr>,
    arguments: Vec<BlockExpression>,
    filter: Option<BlockExpression>,
}

impl BlockAggregation {
    /// Returns the equivalent of `plan`, if that is a plain grouped aggregation of the scan's rows.
    pub(super) fn from_plan(plan: &dyn ExecutionPlan) -> Option<Self> {
        let aggregate = plan.downcast_ref::<AggregateExec>()?;
        let projection = aggregate.input().downcast_ref::<ProjectionExec>();
        let scan = projection.map_or(aggregate.input(), ProjectionExec::input);
        let is_supported = scan.is::<ScanInputExec>()
            && matches!(aggregate.mode(), AggregateMode::Partial | AggregateMode::SinglePartitioned)
            && aggregate.group_expr().is_single()
            && !aggregate.group_expr().expr().is_empty()
            && aggregate.limit_options().is_none()
            && aggregate
                .aggr_expr()
                .iter()
                .all(|call| call.groups_accumulator_supported() && call.order_bys().is_empty());
        if !is_supported {
            return None;
        }

        let input = aggregate.input().schema();
        let calls = aggregate.aggr_expr().iter().zip(aggregate.filter_expr()).map(|(function, filter)| {
            AggregateCall {
                function: Arc::clone(function),
                arguments: function
                    .expressions()
                    .iter()
                    .map(|expr| BlockExpression::new(expr, &input))
                    .collect(),
                filter: filter.as_ref().map(|expr| BlockExpression::new(expr, &input)),
            }
        });
        Some(Self {
            projection: projection.map(|projection| {
                projection
                    .expr()
                    .iter()
                    .map(|output| BlockExpression::new(&output.expr, &scan.schema()))
                    .collect()
            }),
            keys: aggregate
                .group_expr()
                .expr()
                .iter()
                .map(|(expr, _)| BlockExpression::new(expr, &input))
                .collect(),
            calls: calls.collect(),
            is_partial: *aggregate.mode() == AggregateMode::Partial,
            key_schema: aggregate.group_expr().group_schema(&input).ok()?,
            output_schema: aggregate.schema(),
        })
    }

    /// Returns a table without groups.
    pub(super) fn new_table(&self, context: &TaskContext) -> Result<GroupTable<'_>> {
        let accumulators = self.calls.iter().map(|call| call.function.create_groups_accumulator());
        let consumer = MemoryConsumer::new("BlockAggregation").with_can_spill(self.is_partial);
        Ok(GroupTable {
            aggregation: self,
            keys: new_group_values(Arc::clone(&self.key_schema), &GroupClustering::None)?,
            accumulators: accumulators.collect::<Result<_>>()?,
            row_groups: Vec::new(),
            reservation: consumer.register(context.memory_pool()),
        })
    }
}

/// The groups of one partition.
pub(super) struct GroupTable<'a> {
    aggregation: &'a BlockAggregation,
    keys: Box<dyn GroupValues>,
    accumulators: Vec<Box<dyn GroupsAccumulator>>,
    /// The group of each row of the current block.
    row_groups: Vec<usize>,
    reservation: MemoryReservation,
}

impl GroupTable<'_> {
    /// Adds rows. Returns whether the table has outgrown its memory, so that it must be finished and replaced.
    pub(super) fn add(&mut self, columns: Vec<ArrayRef>, row_count: usize) -> Result<bool> {
        let aggregation = self.aggregation;
        let mut input: Vec<Option<ArrayRef>> = columns.into_iter().map(Some).collect();
        if let Some(projection) = &aggregation.projection {
            let outputs = projection.iter().map(|expr| expr.evaluate(&input, row_count, None).map(Some));
            input = outputs.collect::<Result<_>>()?;
        }

        let keys = aggregation.keys.iter().map(|key| key.evaluate(&input, row_count, None));
        self.find_groups(&keys.collect::<Result<Vec<_>>>()?, row_count)?;

        for (call, accumulator) in aggregation.calls.iter().zip(&mut self.accumulators) {
            let mask =
                call.filter.as_ref().map(|filter| filter.evaluate_mask(&input, row_count)).transpose()?;
            let evaluate =
                |expr: &BlockExpression| Ok(decode(&expr.evaluate(&input, row_count, mask.as_ref())?)?);
            let arguments = call.arguments.iter().map(evaluate).collect::<Result<Vec<_>>>()?;
            accumulator.update_batch(&arguments, &self.row_groups, mask.as_ref(), self.keys.len())?;
        }

        let bytes = self.keys.size() + self.accumulators.iter().map(|state| state.size()).sum::<usize>();
        match self.reservation.try_resize(bytes) {
            Err(_) if aggregation.is_partial => Ok(true),
            reserved => reserved.map(|()| false),
        }
    }

    fn find_groups(&mut self, keys: &[ArrayRef], row_count: usize) -> Result<()> {
        let Some(RowCombinations { codes, first_rows }) = RowCombinations::new(keys, row_count) else {
            let keys = keys.iter().map(decode).collect::<Result<Vec<_>, _>>()?;
            return self.keys.intern(&keys, &mut self.row_groups);
        };

        let first_rows = UInt32Array::from(first_rows);
        let distinct_keys = keys.iter().map(|key| decode(&take(key, &first_rows, None)?));
        let mut groups = Vec::new();
        self.keys.intern(&distinct_keys.collect::<Result<Vec<_>, _>>()?, &mut groups)?;

        self.row_groups.clear();
        self.row_groups.extend(codes.iter().map(|code| groups[*code as usize]));
        Ok(())
    }

    /// Returns one row per group, or `None` if there are no groups.
    pub(super) fn finish(mut self) -> Result<Option<RecordBatch>> {
        let group_count = self.keys.len();
        if group_count == 0 {
            return Ok(None);
        }

        let mut columns = self.keys.emit(EmitTo::All)?;
        for accumulator in &mut self.accumulators {
            if self.aggregation.is_partial {
                columns.extend(accumulator.state(EmitTo::All)?)
            } else {
                columns.push(accumulator.evaluate(EmitTo::All)?)
            }
        }
        record_batch(&self.aggregation.output_schema, columns, group_count).map(Some)
    }
}

/// The combinations of dictionary codes that occur in a block. Rows with the same combination have equal keys.
struct RowCombinations {
    /// For each row, an index into `first_rows`.
    codes: Vec<u32>,
    /// The first row of each combination.
    first_rows: Vec<u32>,
}

impl RowCombinations {
    /// Returns `None` if a key has no codes, or if too many combinations are possible.
    fn new(keys: &[ArrayRef], row_count: usize) -> Option<Self> {
        const UNUSED: u32 = u32::MAX;

        let mut combined = Self { codes: vec![0; row_count], first_rows: vec![0] };
        for key in keys {
            let (key_codes, code_count) = match as_dictionary(key) {
                Some(dictionary) => {
                    (Cow::Borrowed(&dictionary.keys().values()[..]), dictionary.values().len())
                }
                // For a single number, the hash table is as fast.
                None if keys.len() > 1 => {
                    number_codes(key).map(|(codes, count)| (Cow::Owned(codes), count))?
                }
                None => return None,
            };
            let table_len = combined.first_rows.len().checked_mul(code_count)?;
            if table_len > (row_count * MAX_COMBINATIONS_PER_ROW).max(code_count) {
                return None;
            }

            let mut table = vec![UNUSED; table_len];
            combined.first_rows.clear();
            for (row, (code, key_code)) in (0..).zip(combined.codes.iter_mut().zip(key_codes.iter())) {
                let entry = &mut table[*code as usize * code_count + *key_code as usize];
                if *entry == UNUSED {
                    *entry = combined.first_rows.len() as u32;
                    combined.first_rows.push(row);
                }
                *code = *entry;
            }
        }
        Some(combined)
    }
}

/// Returns a code for each row of a column with few distinct 64-bit values, and the number of codes.
fn number_codes(column: &ArrayRef) -> Option<(Vec<u32>, usize)> {
    if column.data_type().primitive_width() != Some(size_of::<u64>()) || column.null_count() > 0 {
        return None;
    }

    let data = column.to_data();
    let mut known: HashMap<u64, u32> = HashMap::default();
    let mut codes = Vec::with_capacity(column.len());
    for run in data.buffer::<u64>(0)[..column.len()].chunk_by(|a, b| a == b) {
        let next_code = known.len() as u32;
        codes.resize(codes.len() + run.len(), *known.entry(run[0]).or_insert(next_code));
        if known.len() * MIN_ROWS_PER_NUMBER > column.len() {
            return None;
        }
    }
    Some((codes, known.len()))
}
