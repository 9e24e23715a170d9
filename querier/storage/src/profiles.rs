//! Profile storage.
//!
//! Profiles are stored in *partitions*. A partition has profiles of one tenant and service, and the symbol
//! table that their rows refer to. A memtable or generation usually has one partition per service. Another
//! one is started when the table reaches a size limit, so that no operation needs unbounded memory.
//!
//! A memtable interns the symbols of each chunk and keeps the rows in encoded form (`table`, `rows`). A flush
//! and a compaction both stream profiles through a `PartitionWriter`, which renumbers their stacks and writes
//! the symbols, a series index (`index`) and blocks (`block`). The headers, rows and spans of a block have
//! separate keys, so a query reads only the parts that it needs.

mod block;
pub(crate) mod check;
pub(crate) mod compact;
mod deletes;
pub(crate) mod disk;
pub(crate) mod entry;
pub(crate) mod flush;
pub(crate) mod index;
mod quota;
pub(crate) mod rows;
pub(crate) mod table;
mod writer;

pub(crate) use deletes::ProfileDeleteFilter;
pub(crate) use table::ProfileTable;
