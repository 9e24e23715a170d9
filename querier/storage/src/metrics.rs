//! Storage of metric series, samples and exemplars.
//!
//! In the head, the `registry` maps label sets to series IDs, and each memtable has one compressed column
//! per series (`series_columns`). `flush` writes a window to RocksDB as a label index, timestamp blocks and value blocks, and
//! `compact` combines several generations into one.
//!
//! `disk` reads the series of one generation. `delta` converts OTLP delta samples to cumulative totals, which
//! `running_totals` stores. `origins` detects different OTLP inputs that write to one series.

pub(crate) mod cache;
pub(crate) mod check;
mod chunks;
pub(crate) mod column_view;
pub(crate) mod compact;
pub(crate) mod delta;
pub(crate) mod disk;
pub(crate) mod downsampling;
pub(crate) mod flush;
pub(crate) mod idle;
pub(crate) mod intervals;
pub(crate) mod label_sets;
pub(crate) mod merge;
pub(crate) mod origins;
mod packed;
mod paged_vec;
pub(crate) mod postings;
pub(crate) mod registry;
pub(crate) mod running_totals;
pub(crate) mod sample_encoding;
pub(crate) mod sample_runs;
pub(crate) mod scratch_file;
pub(crate) mod series_columns;
pub(crate) mod table;
pub mod values;

pub(crate) use table::MetricsTable;
