//! Runs the operators of a fragment on a data node.
//!
//! Storage scans are synchronous and push their rows, whereas DataFusion's operators are streams that pull.
//! None of the pushed-down operators spawns a task, so a worker thread can drive them itself: it queues a
//! batch for the plan's leaf and polls the plan until the batch is consumed. No runtime is involved, and the
//! work is scheduled like that of any other fragment. Each batch of shards is one partition of the plan.
//!
//! The filter directly above the scan and the first key of a top-k sort are applied before the other columns
//! are built (`selection`), so that JSON is rendered only for rows that can be part of the result. A grouped
//! `aggregation` above them also runs outside the plan, on dictionary codes instead of text.

mod aggregation;
mod cluster_label;
mod expression;
mod input;
mod selection;

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use datafusion::arrow::array::{ArrayRef, RecordBatch};
use datafusion::arrow::ipc::writer::StreamWriter;
use datafusion::common::internal_datafusion_err;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::error::{DataFusionError, Result as DataFusionResult};
use datafusion::execution::disk_manager::DiskManagerMode;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use futures::StreamExt;
use futures::channel::mpsc::UnboundedSender;
use parking_lot::Mutex;
use tricord_fragment::QueryLimits;
use tricord_fragment::sql::SqlFragment;
use tricord_runtime::{MemoryBudget, MemoryReservation};
use tricord_wire::{Error, ErrorKind};

use crate::codec::decode_plan;
use crate::memory::{charge, with_memory_budget};
use crate::memory_guard::with_memory_guards;
use crate::rows::{RowBlock, RowSink, TARGET_BLOCK_ROWS};
use crate::schema::scan_schema;
use crate::session::{runtime_environment, session_config};
use crate::{dictionary, ipc};
use aggregation::{BlockAggregation, GroupTable};
use cluster_label::{ClusterLabel, LabeledBlock};
pub(crate) use input::ScanInputExec;
use selection::RowSelector;

/// The decoded plan of a fragment, shared by the threads that scan its shards.
pub struct FragmentPipeline {
    plan: Arc<dyn ExecutionPlan>,
    input: Arc<ScanInputExec>,
    selector: RowSelector,
    cluster: Option<ClusterLabel>,
    aggregation: Option<BlockAggregation>,
    context: Arc<TaskContext>,
    limits: QueryLimits,
    cancelled: Arc<AtomicBool>,
    next_partition: AtomicUsize,
    scanned_rows: AtomicU64,
    /// Covers the encoded output of all partitions.
    output_memory: Mutex<MemoryReservation>,
}

impl FragmentPipeline {
    /// Decodes the plan of a fragment that runs in at most `partitions` partitions.
    ///
    /// # Errors
    /// Fails if this node cannot run the plan, for example because it has another version.
    pub fn new(
        fragment: &SqlFragment,
        partitions: usize,
        limits: QueryLimits,
        memory: &MemoryBudget,
        cancelled: Arc<AtomicBool>,
    ) -> DataFusionResult<Self> {
        let plan = match &fragment.plan {
            Some(plan) => decode_plan(plan, |schema| Arc::new(ScanInputExec::new(Arc::new(schema), 1)))?,
            None => Arc::new(ScanInputExec::new(scan_schema(&fragment.scan.columns), 1)),
        };
        let (plan, selector) = RowSelector::extract(plan, &fragment.scan.columns)?;
        let plan = plan.transform_up(|operator| with_memory_guards(operator).map(Transformed::yes))?.data;

        let mut leaf = None;
        let plan = plan.transform_down(|operator| {
            let aggregation = BlockAggregation::from_plan(operator.as_ref());
            if aggregation.is_none() && !operator.is::<ScanInputExec>() {
                return Ok(Transformed::no(operator));
            }
            let input = Arc::new(ScanInputExec::new(operator.schema(), partitions));
            leaf = Some((Arc::clone(&input), aggregation));
            Ok(Transformed::new(input as Arc<dyn ExecutionPlan>, true, TreeNodeRecursion::Jump))
        })?;
        let (input, aggregation) = leaf.ok_or_else(|| internal_datafusion_err!("the plan has no scan"))?;

        // Partial aggregations emit their groups early instead of spilling.
        let environment =
            with_memory_budget(runtime_environment(DiskManagerMode::Disabled)?.as_ref(), memory, partitions);
        let context = TaskContext::default().with_session_config(session_config(1)).with_runtime(environment);
        Ok(Self {
            plan: plan.data,
            input,
            selector,
            cluster: ClusterLabel::from_fragment(fragment),
            aggregation,
            context: Arc::new(context),
            limits,
            cancelled,
            next_partition: AtomicUsize::new(0),
            scanned_rows: AtomicU64::new(0),
            output_memory: Mutex::new(memory.empty_reservation()),
        })
    }

    /// Starts the next partition.
    ///
    /// # Errors
    /// Fails if an operator cannot start.
    pub fn start_partition(&self) -> Result<PartitionRun<'_>, Error> {
        let partition = self.next_partition.fetch_add(1, Ordering::Relaxed);
        let input = self.input.open(partition);
        let output = self.plan.execute(partition, Arc::clone(&self.context)).map_err(execution_error)?;
        Ok(PartitionRun { pipeline: self, groups: None, input, output, writer: None, is_done: false })
    }

    fn count_scanned(&self, rows: u64) -> Result<(), Error> {
        if self.cancelled.load(Ordering::Relaxed) {
            return Err(Error::new(ErrorKind::Cancelled, "the query was cancelled"));
        }
        let limit = self.limits.max_samples;
        if self.scanned_rows.fetch_add(rows, Ordering::Relaxed) + rows <= limit {
            return Ok(());
        }
        let message = format!(
            "the query scans more than {limit} rows on one data node; restrict the column time, or raise the \
             proxy's max_samples (per-tenant limit: max-query-samples)"
        );
        Err(Error::new(ErrorKind::Limit, message))
    }

    fn reserve_output(&self, bytes: u64) -> Result<(), Error> {
        let (mut memory, limit) = (self.output_memory.lock(), self.limits.max_bytes);
        let (problem, setting) = if memory.bytes() + bytes > limit {
            (
                format!("more than {limit} bytes"),
                "the proxy's max_partial_bytes (per-tenant limit: max-query-bytes)",
            )
        } else if memory.try_grow(bytes) {
            return Ok(());
        } else {
            ("more rows than its memory budget holds".to_owned(), "the setting memory_limit")
        };
        let message = format!(
            "a data node would return {problem}; restrict the column time, select fewer columns, aggregate \
             the rows, or raise {setting}"
        );
        Err(Error::new(ErrorKind::Limit, message))
    }
}

/// One partition of a pipeline, which consumes the rows of one scan.
pub struct PartitionRun<'a> {
    pipeline: &'a FragmentPipeline,
    /// The groups of the pipeline's aggregation. Created for the first selected row.
    groups: Option<GroupTable<'a>>,
    input: UnboundedSender<RecordBatch>,
    output: SendableRecordBatchStream,
    /// Created for the first output row.
    writer: Option<StreamWriter<Vec<u8>>>,
    /// Whether the output has ended, which a limit can cause before the input ends.
    is_done: bool,
}

impl PartitionRun<'_> {
    /// Ends the input and returns the output as an Arrow IPC stream, or `None` if it has no rows.
    ///
    /// # Errors
    /// Fails if an operator fails or a limit is exceeded.
    pub fn finish(mut self) -> Result<Option<Bytes>, Error> {
        self.send_groups()?;
        self.input.close_channel();
        while !self.is_done {
            // This blocks only while another partition builds the hash table of a join.
            let batch = futures::executor::block_on(self.output.next());
            self.write(batch)?;
        }
        self.writer.map(|writer| writer.into_inner().map(Bytes::from).map_err(Error::internal)).transpose()
    }

    /// Passes selected rows to the aggregation, or else to the plan.
    fn consume(&mut self, columns: Vec<ArrayRef>, row_count: usize) -> Result<(), Error> {
        let pipeline = self.pipeline;
        let Some(aggregation) = &pipeline.aggregation else {
            let columns =
                columns.iter().map(dictionary::decode).collect::<Result<_, _>>().map_err(execution_error)?;
            return self.send(
                ipc::record_batch(&pipeline.input.schema(), columns, row_count).map_err(Error::internal)?,
            );
        };

        let groups = match &mut self.groups {
            Some(groups) => groups,
            none => none.insert(aggregation.new_table(&pipeline.context).map_err(execution_error)?),
        };
        let is_full = groups.add(columns, row_count).map_err(execution_error)?;
        if is_full { self.send_groups() } else { Ok(()) }
    }

    fn send_groups(&mut self) -> Result<(), Error> {
        let groups = self.groups.take().map(GroupTable::finish).transpose().map_err(execution_error)?;
        let Some(groups) = groups.flatten() else { return Ok(()) };
        for offset in (0..groups.num_rows()).step_by(TARGET_BLOCK_ROWS) {
            self.send(groups.slice(offset, TARGET_BLOCK_ROWS.min(groups.num_rows() - offset)))?;
        }
        Ok(())
    }

    /// Queues a batch for the plan's leaf, and polls the plan until it needs more input.
    fn send(&mut self, batch: RecordBatch) -> Result<(), Error> {
        // The receiver is gone if the plan needs no more rows.
        let _ = self.input.unbounded_send(batch);
        while !self.is_done
            && let Poll::Ready(batch) = self.output.poll_next_unpin(&mut Context::from_waker(Waker::noop()))
        {
            self.write(batch)?;
        }
        Ok(())
    }

    fn write(&mut self, batch: Option<DataFusionResult<RecordBatch>>) -> Result<(), Error> {
        self.is_done = batch.is_none();
        let batch = batch.transpose().map_err(execution_error)?;
        let Some(batch) = batch.filter(|batch| batch.num_rows() > 0) else { return Ok(()) };
        let writer = match &mut self.writer {
            Some(writer) => writer,
            none => {
                none.insert(StreamWriter::try_new(Vec::new(), batch.schema_ref()).map_err(Error::internal)?)
            }
        };

        let batch = ipc::compact(&batch).map_err(execution_error)?;
        // The writer copies the batch. A slice of a larger batch counts only with its own rows.
        let sizes = batch.columns().iter().filter_map(|column| column.to_data().get_slice_memory_size().ok());
        charge(sizes.sum::<usize>() as f64).map_err(execution_error)?;

        let written = writer.get_ref().len();
        writer.write(&batch).map_err(Error::internal)?;
        self.pipeline.reserve_output((writer.get_ref().len() - written) as u64)
    }
}

impl RowSink for PartitionRun<'_> {
    fn push(&mut self, block: &mut dyn RowBlock) -> Result<ControlFlow<()>, Error> {
        self.pipeline.count_scanned(block.scanned_rows())?;
        let selected = match &self.pipeline.cluster {
            Some(label) => self.pipeline.selector.select(&mut LabeledBlock { block, label })?,
            None => self.pipeline.selector.select(block)?,
        };
        if let Some((columns, row_count)) = selected {
            self.consume(columns, row_count)?;
        }
        Ok(if self.is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }

    fn wanted_times(&self) -> (i64, i64) {
        self.pipeline.selector.wanted_times()
    }

    fn prefers_oldest(&self) -> bool {
        self.pipeline.selector.prefers_oldest()
    }
}

/// Converts the error of an operator. `Limit` is the kind that the proxy reports with status 422 and does not
/// retry.
fn execution_error(error: impl Into<DataFusionError>) -> Error {
    Error::new(ErrorKind::Limit, error_message(&error.into()))
}

/// Returns the message of an error without DataFusion's prefixes.
#[must_use]
pub fn error_message(error: &DataFusionError) -> String {
    error.find_root().message().replace('\t', "  ")
}
