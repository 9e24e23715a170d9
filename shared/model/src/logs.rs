//! Decoded log records and their chunk encoding. The same chunk is sent to a data node, appended to its WAL
//! and held in its memory.

mod chunk;
pub mod frame;
pub mod level;
mod rows;
mod writer;

#[cfg(test)]
mod tests;

pub use chunk::{ChunkStream, LogsChunk};
pub use rows::LogRows;
pub use writer::LogsWriter;

/// Name of the structured metadata entry that holds the log level detected by the ingester.
pub const DETECTED_LEVEL: &str = "detected_level";
/// Name of a virtual metadata entry that exists only if a query refers to it. Its value is the log line with
/// each variable token replaced by `<_>`.
pub const PATTERN_LABEL: &str = "__pattern__";
/// Names under which clients send the log level, in order of precedence. They are matched case-insensitively.
pub const LEVEL_NAMES: [&str; 7] =
    ["level", "severity", "lvl", "severity_text", "SeverityText", "log.level", "log_level"];

/// One log record of a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRow<'a> {
    /// Timestamp in nanoseconds since the Unix epoch.
    pub time_ns: i64,
    /// The log line.
    pub line: &'a str,
    /// Structured metadata, sorted by name and without duplicate names.
    pub metadata: &'a [(&'a str, &'a str)],
}

impl LogRow<'_> {
    /// Returns the size of the line plus the metadata names and values. [`DETECTED_LEVEL`] is excluded
    /// because the ingester adds it.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        let client_metadata = self.metadata.iter().filter(|(name, _)| *name != DETECTED_LEVEL);
        let metadata: usize = client_metadata.map(|(name, value)| name.len() + value.len()).sum();
        (self.line.len() + metadata) as u64
    }
}
