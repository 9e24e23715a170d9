//! The in-memory log records of one window, stored in the compressed chunks in which they arrived.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::logs::{LogsChunk, LogsWriter};

use super::LogDeleteFilter;
use super::stream_times::{StreamBounds, StreamTimes};
use crate::Error;
use crate::catalog::CatalogBuilder;

/// The estimated memory usage of each stream in a chunk, excluding its labels, in bytes.
const STREAM_OVERHEAD_BYTES: usize = 160;
/// The estimated memory usage of a chunk's struct and of the rest of the WAL payload that it keeps alive.
const CHUNK_OVERHEAD_BYTES: usize = 224;
/// The memory usage of a label's two offsets.
const LABEL_OVERHEAD_BYTES: usize = 8;

/// The log data of a memtable.
#[derive(Clone, Default)]
pub(crate) struct LogTable {
    /// Each tenant's chunks, in WAL order. A chunk with records in several windows is shared by the tables of
    /// those windows.
    pub(crate) chunks: BTreeMap<u32, Vec<Arc<LogsChunk>>>,
    /// The catalog records of the log records in this window.
    pub(crate) catalog: CatalogBuilder,
    /// The estimated memory usage in bytes, excluding the catalog.
    pub(crate) bytes: usize,
    /// The uncompressed size of the records in bytes.
    pub(crate) uncompressed_bytes: u64,
}

impl LogTable {
    /// Appends a chunk. `times` has the time bounds of its streams in this window.
    pub(super) fn push(&mut self, tenant: u32, chunk: Arc<LogsChunk>, times: &[StreamBounds]) {
        for (stream, bounds) in times {
            let record = self.catalog.stream_record(tenant, &chunk.streams()[*stream as usize].labels);
            self.catalog.add_bounds(record, *bounds);
        }
        self.bytes += memory_size(&chunk);
        self.uncompressed_bytes += uncompressed_size(&chunk);
        self.chunks.entry(tenant).or_default().push(chunk);
    }

    /// Returns whether `deletes` may match any of the tenant's records.
    pub(crate) fn may_have_deleted(&self, tenant: u32, deletes: &LogDeleteFilter) -> bool {
        self.chunks.get(&tenant).into_iter().flatten().any(|chunk| may_have_deleted_records(chunk, deletes))
    }

    /// Removes the tenant's records that match `deletes`, and rebuilds the tenant's catalog records.
    pub(crate) fn delete(
        &mut self,
        tenant: u32,
        deletes: &mut LogDeleteFilter,
        window_ms: i64,
        window_len_ms: i64,
    ) -> Result<(), Error> {
        self.catalog.clear_times(tenant);
        for chunk in self.chunks.remove(&tenant).unwrap_or_default() {
            self.bytes = self.bytes.saturating_sub(memory_size(&chunk));
            self.uncompressed_bytes = self.uncompressed_bytes.saturating_sub(uncompressed_size(&chunk));

            let remaining = if may_have_deleted_records(&chunk, deletes) {
                remove_deleted(&chunk, deletes)?
            } else {
                Some(chunk)
            };
            if let Some(chunk) = remaining {
                let times = StreamTimes::from_chunk(&chunk, window_len_ms)?;
                self.push(tenant, chunk, times.in_window(window_ms));
            }
        }
        Ok(())
    }
}

fn memory_size(chunk: &LogsChunk) -> usize {
    let labels = chunk.streams().iter().flat_map(|stream| stream.labels.iter());
    let label_bytes: usize =
        labels.map(|(name, value)| name.len() + value.len() + LABEL_OVERHEAD_BYTES).sum();
    CHUNK_OVERHEAD_BYTES + chunk.encoded().len() + chunk.streams().len() * STREAM_OVERHEAD_BYTES + label_bytes
}

/// Returns the size of a chunk's lines and metadata after decompression.
pub(super) fn uncompressed_size(chunk: &LogsChunk) -> u64 {
    chunk.streams().iter().map(|stream| stream.bytes).sum()
}

fn may_have_deleted_records(chunk: &LogsChunk, deletes: &LogDeleteFilter) -> bool {
    chunk.streams().iter().any(|stream| deletes.may_delete(&stream.labels, stream.min_ns, stream.max_ns))
}

/// Returns the chunk without its deleted records, or `None` if all are deleted.
pub(super) fn remove_deleted(
    chunk: &Arc<LogsChunk>,
    deletes: &mut LogDeleteFilter,
) -> Result<Option<Arc<LogsChunk>>, Error> {
    let mut remaining = LogsWriter::new();
    let mut last_stream = None;
    let labels: Vec<Vec<(&str, &str)>> =
        chunk.streams().iter().map(|stream| stream.labels.iter().collect()).collect();

    let rows = chunk.decompress()?;
    rows.for_each(|stream, row| {
        let index = stream as usize;
        if last_stream != Some(stream) {
            deletes.set_stream(&chunk.streams()[index].labels);
            last_stream = Some(stream);
        }
        if !deletes.is_deleted(row) {
            remaining.push(&labels[index], row);
        }
    });

    if remaining.rows() == rows.len() {
        return Ok(Some(Arc::clone(chunk)));
    }
    if remaining.is_empty() {
        Ok(None)
    } else {
        Ok(Some(Arc::new(LogsChunk::read(Bytes::from(remaining.finish()))?)))
    }
}
