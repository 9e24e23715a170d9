//! Columnar span blocks. Spans are grouped by trace, and each trace is stored in depth-first order.

mod column_directory;
mod column_id;
mod columns;
mod context;
mod dictionary;
mod filter;
mod index;
mod layout;
mod message;
mod read;
mod remainders;
mod row_based;
mod rows;
mod sampling;
#[cfg(test)]
pub(crate) mod tests;
mod write;

pub use column_id::{AttributeScope, ColumnId};
pub use columns::AttributeNames;
pub(crate) use columns::ColumnCache;
pub use context::SpanContext;
pub use dictionary::{CellValue, SpanColumn};
pub use filter::BlockPredicate;
pub(crate) use index::BlockIndex;
pub(crate) use layout::{decode_contexts, may_continue_in_next, may_have_verbatim_rows, span_count};
pub use read::{SpanBlock, SpanHeader, TraceRun};
pub(crate) use row_based::to_columnar;
pub(crate) use rows::{SpanRow, SpanRows};
pub(crate) use sampling::{RetainedSpans, apply_sampling};
#[cfg(test)]
pub(crate) use write::encode;
pub(crate) use write::{BlockSummary, EncodedBlock, convert, encode_sampled};

/// Indicates whether a block's first trace starts in the previous block, and whether its last trace continues
/// in the next block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BoundaryFlags {
    pub(crate) continues_previous: bool,
    pub(crate) continues_in_next: bool,
}

/// Version of columnar blocks. Version 1 stores complete protobuf messages; see [`row_based`].
pub(crate) const VERSION: u8 = 2;
/// Version of columnar blocks that also store a sampling weight for each trace.
pub(crate) const SAMPLED_VERSION: u8 = 3;
/// Size of the earliest and latest start time, which precede the version byte.
pub(crate) const BOUNDS_BYTES: usize = 16;
/// Compression level for blocks, which are written once and read often.
const ZSTD_LEVEL: i32 = 3;
