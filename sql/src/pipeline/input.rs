//! The leaf of a plan on a data node.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::internal_datafusion_err;
use datafusion::error::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::StreamExt;
use futures::channel::mpsc::{UnboundedReceiver, UnboundedSender, unbounded};
use parking_lot::Mutex;

use crate::operators::source_properties;

/// Produces the batches that a scan queues for each partition. The scan drains the plan after each batch, so
/// the queues stay short.
#[derive(Debug)]
pub(crate) struct ScanInputExec {
    properties: Arc<PlanProperties>,
    queues: Mutex<HashMap<usize, UnboundedReceiver<RecordBatch>>>,
}

impl ScanInputExec {
    pub(crate) fn new(schema: SchemaRef, partitions: usize) -> Self {
        Self { properties: source_properties(schema, partitions), queues: Mutex::default() }
    }

    /// Creates the queue of a partition, which must happen before the partition is executed.
    pub(super) fn open(&self, partition: usize) -> UnboundedSender<RecordBatch> {
        let (sender, receiver) = unbounded();
        self.queues.lock().insert(partition, receiver);
        sender
    }
}

impl DisplayAs for ScanInputExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for ScanInputExec {
    crate::operator_methods!("ScanInputExec");

    fn execute(&self, partition: usize, _: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let queue = self.queues.lock().remove(&partition);
        let queue = queue.ok_or_else(|| internal_datafusion_err!("partition {partition} is not open"))?;
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), queue.map(Ok))))
    }
}
