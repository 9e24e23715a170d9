//! The format of log blocks, in memory and on disk. A block holds rows of one tenant, sorted by stream,
//! timestamp and arrival order.
//!
//! A block has five parts. Each is stored under its own key, so that a query reads only the parts that it
//! needs:
//!
//! - [`BlockHeader`]: the streams, with their labels, row ranges, time ranges and row counts per level.
//! - [`BloomFilter`]: a filter that rules out blocks that do not contain a search string or a field value.
//! - [`MinuteCounts`]: row counts per minute and level, if there are far fewer counts than rows.
//! - [`RowTimes`] and [`LineLengths`]: the timestamp and line length of each row.
//! - The `texts` part: the log lines ([`LineReader`]) and structured metadata
//!   ([`MetadataReader`](crate::event_columns::metadata::MetadataReader)), which are decoded separately and on
//!   demand.
//!
//! The values are encoded by [`crate::event_columns`]. This module does not depend on keys, windows or RocksDB.

mod field_templates;
mod fields;
mod filter;
mod header;
mod lines;
mod loaded;
mod minute_counts;
mod ngrams;
mod pattern;
mod row_times;
mod rows;
mod search;
mod templates;
mod token_reader;
mod token_selection;
mod tokenizer;
mod whole_values;
mod writer;

#[cfg(test)]
mod tests;

use tricord_model::Labels;

pub(crate) use fields::{FieldPairs, FieldReader, TemplateFieldCache};
pub use filter::{BloomFilter, FilterProbe};
pub use header::{BlockHeader, StreamSummary};
pub use lines::LineReader;
pub(crate) use loaded::LogBlock;
pub use minute_counts::{MINUTE_NS, MinuteCount, MinuteCounts};
pub(crate) use pattern::{PatternCache, line_pattern};
pub use row_times::{LineLengths, RowTimes};
pub use rows::for_each_row;
pub(crate) use rows::line_as_str;
pub use search::LineFilters;
pub(crate) use search::{BlockMatcher, MatchResult};
pub use writer::LogBlockWriter;
pub(crate) use writer::{MAX_BLOCK_BYTES, MAX_BLOCK_ROWS};

/// The name of the stream label or structured metadata that holds a record's level.
pub const LEVEL_LABEL: &str = tricord_model::logs::DETECTED_LEVEL;

/// Returns the label by which blocks group their streams, because most queries select a service.
pub(crate) fn service_name(labels: &Labels) -> &str {
    labels.get("service_name").unwrap_or_default()
}

/// The encoded parts of a log block.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EncodedLogBlock {
    /// The input of [`BlockHeader::read`].
    pub header: Vec<u8>,
    /// The input of [`BloomFilter::read`].
    pub filter: Vec<u8>,
    /// The input of [`MinuteCounts::read`], or empty if the block has no such counts.
    pub minute_counts: Vec<u8>,
    /// The input of [`RowTimes::read`] and [`LineLengths::read`].
    pub row_times: Vec<u8>,
    /// The input of [`LineReader::read`] and `MetadataReader::read`.
    pub texts: Vec<u8>,
}
