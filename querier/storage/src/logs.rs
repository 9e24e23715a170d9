//! Log storage.
//!
//! Log records arrive in compressed chunks. A memtable buffers them for a few seconds, and then seals them into
//! [segments](crate::segments) of the same [blocks](crate::log_block) that are stored on disk. Segment merges,
//! flushes and compactions combine small blocks and reuse large ones. Queries read only blocks. They pass a
//! [`LogsVisitor`] to the reader, which decodes only the parts that the query needs.

pub(crate) mod cache;
pub(crate) mod check;
mod compact;
pub(crate) mod deletes;
pub(crate) mod disk;
pub(crate) mod entry;
pub(crate) mod flush;
mod merge;
pub(crate) mod query;
pub(crate) mod retention;
pub(crate) mod segment;
mod stream_times;
mod table;

pub(crate) use deletes::{LogDeleteFilter, parse_log_query};
pub(crate) use entry::ns_to_ms;
pub use query::{
    LogArrival, LogsQuery, LogsVisitor, RecordInfo, RecordRun, RequiredStrings, StreamCounts,
    order_across_streams, shard_from_order,
};
pub(crate) use table::LogTable;
