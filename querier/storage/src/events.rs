//! Blocks of log records as they lie on disk: rows of one tenant, sorted by stream, time and arrival.
//!
//! A block has five parts, which are stored under keys of their own, so that a query reads as little as it can:
//!
//! - the [`Header`]: streams with their labels, rows, times and counts by level;
//! - the [`Filter`]: whether a text may be in the block at all;
//! - [`Minutes`]: counts by minute and level, where these are few;
//! - [`Heads`] and [`Lengths`]: the time of each row, and how long its line is;
//! - texts: [`Lines`] and [`Metadata`](crate::columns::metadata::Metadata), which are decoded separately and on demand.
//!
//! The values are encoded by [`crate::columns`]. Nothing here depends on keys, windows or RocksDB.

mod filter;
mod grams;
mod header;
mod heads;
mod lines;
mod minutes;
mod pattern;
mod rows;
mod search;
mod short;
mod templates;
mod words;
mod writer;

#[cfg(test)]
mod tests;

pub use filter::{Filter, Needle};
pub use header::{Header, StreamRows};
pub use heads::{Heads, Lengths};
pub use lines::Lines;
pub use minutes::{MINUTE_NS, Minutes};
pub(crate) use pattern::{Patterns, pattern};
pub use rows::each_row;
pub(crate) use rows::text;
pub use search::Search;
pub(crate) use search::{Passes, Searcher};
pub(crate) use short::{BlockShorts, Shorts};
pub use writer::BlockWriter;
pub(crate) use writer::MAX_BYTES;

/// Metadata and label that name a record's level.
pub const LEVEL_NAME: &str = tricord_model::logs::DETECTED_LEVEL;

/// A block as it is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Block {
    /// What [`Header::read`] reads.
    pub header: Vec<u8>,
    /// What [`Filter::read`] reads.
    pub filter: Vec<u8>,
    /// What [`Minutes::read`] reads; empty where there are none.
    pub minutes: Vec<u8>,
    /// What [`Heads::read`] and [`Lengths::read`] read.
    pub heads: Vec<u8>,
    /// What [`Lines::read`] and `Metadata::read` read.
    pub texts: Vec<u8>,
}
