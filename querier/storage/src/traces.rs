//! Trace storage.
//!
//! Spans are stored in columnar blocks (`block`), both in memory (`segment`) and on disk, and queries read
//! both through `reader::traces`. A flush merges the segments and writes an index from each trace ID to its
//! first block. It also writes data that lets common queries skip the blocks: span counts (`rollup`), a copy
//! of the error spans (`error_spans`) and an index of long spans (`long_spans`).
//!
//! Sampling is recorded as a tombstone in the WAL. Readers hide the traces that it drops, and compaction
//! removes them. An `erasure` works in the same way.

pub(crate) mod block;
pub(crate) mod block_scan;
mod cache;
pub(crate) mod check;
pub(crate) mod chunk;
mod compact;
mod disk;
pub(crate) mod entry;
mod entry_metadata;
mod erasure;
mod error_spans;
pub(crate) mod flush;
pub(crate) mod long_spans;
mod merge;
pub(crate) mod operations;
mod query;
pub(crate) mod request_summary;
pub(crate) mod rollup;
mod sampling_compaction;
pub(crate) mod segment;
mod span_metrics_backlog;
pub(crate) mod spans;
mod table;

pub use crate::tombstone::sampling::{
    EmptyRangeCache, RandomnessSource, SAMPLING_REACH_MS, SAMPLING_REACH_NS, SamplingDecision, SamplingRange,
    sampling_weight,
};
pub use block::{
    AttributeNames, AttributeScope, BlockPredicate, CellValue, ColumnId, SpanBlock, SpanColumn, SpanContext,
    SpanHeader, TraceRun,
};
pub(crate) use entry_metadata::EntryMetadata;
pub use entry_metadata::{COLD_WRITE_MARKER, PeriodOptions, receipts};
pub use long_spans::{LongTraces, TRACE_REACH_NS};
pub(crate) use operations::OperationIndex;
pub use operations::{Operation, OperationFields, OperationList, OperationQuery};
pub use query::{ContextVisitor, DistinctSpans, DistinctSpansVisitor, RawMessageRef, SpanBatch};
pub use request_summary::RequestRow;
pub use rollup::{RollupGroup, RollupKey, RollupResolution, SpanRollup};
pub use span_metrics_backlog::SpanEntry;
pub(crate) use span_metrics_backlog::SpanMetricsBacklog;
pub use spans::sort_spans;
pub(crate) use table::SpanTable;
