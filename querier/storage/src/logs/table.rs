//! The in-memory log records of one window, stored in the compressed chunks in which they arrived.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use tricord_model::logs::{LogsChunk, LogsWriter};

use super::Deletes;
use crate::Error;

/// The estimated memory usage of each stream in a chunk, excluding its labels, in bytes.
const STREAM_BYTES: usize = 160;

/// The log data of a memtable.
#[derive(Clone, Default)]
pub(crate) struct Table {
    /// Each tenant's chunks, in WAL order. A chunk with records in several windows is shared by the tables of
    /// those windows.
    pub(crate) chunks: BTreeMap<u32, Vec<Arc<LogsChunk>>>,
    /// The estimated memory usage in bytes.
    pub(crate) bytes: usize,
    /// The uncompressed size of the records in bytes.
    pub(crate) inflated: u64,
}

impl Table {
    /// Appends a chunk.
    pub(crate) fn push(&mut self, tenant: u32, chunk: Arc<LogsChunk>) {
        self.bytes += size(&chunk);
        self.inflated += inflated(&chunk);
        self.chunks.entry(tenant).or_default().push(chunk);
    }

    /// Returns whether `deletes` may match any of the tenant's records.
    pub(crate) fn has_any(&self, tenant: u32, deletes: &Deletes) -> bool {
        self.chunks.get(&tenant).into_iter().flatten().any(|chunk| may_have(chunk, deletes))
    }

    /// Removes the tenant's records that match `deletes`.
    pub(crate) fn delete(&mut self, tenant: u32, deletes: &mut Deletes) -> Result<(), Error> {
        for chunk in self.chunks.remove(&tenant).unwrap_or_default() {
            self.bytes = self.bytes.saturating_sub(size(&chunk));
            self.inflated = self.inflated.saturating_sub(inflated(&chunk));
            let left = if may_have(&chunk, deletes) { without(&chunk, deletes)? } else { Some(chunk) };
            if let Some(chunk) = left {
                self.push(tenant, chunk);
            }
        }
        Ok(())
    }
}

fn size(chunk: &LogsChunk) -> usize {
    chunk.encoded().len() + chunk.streams().len() * STREAM_BYTES
}

fn inflated(chunk: &LogsChunk) -> u64 {
    chunk.streams().iter().map(|stream| stream.bytes).sum()
}

fn may_have(chunk: &LogsChunk, deletes: &Deletes) -> bool {
    chunk.streams().iter().any(|stream| deletes.may_hide(&stream.labels, stream.min_ns, stream.max_ns))
}

/// Returns the chunk without its deleted records, or `None` if all are deleted.
pub(super) fn without(
    chunk: &Arc<LogsChunk>,
    deletes: &mut Deletes,
) -> Result<Option<Arc<LogsChunk>>, Error> {
    let (mut left, mut last) = (LogsWriter::new(), None);
    let labels: Vec<Vec<(&str, &str)>> =
        chunk.streams().iter().map(|of| of.labels.iter().collect()).collect();
    let rows = chunk.open()?;
    rows.for_each(|stream, row| {
        let at = stream as usize;
        if last != Some(stream) {
            deletes.set_stream(&chunk.streams()[at].labels);
            last = Some(stream);
        }
        if !deletes.hide(row) {
            left.push(&labels[at], row);
        }
    });
    if left.rows() == rows.len() {
        return Ok(Some(Arc::clone(chunk)));
    }
    if left.is_empty() { Ok(None) } else { Ok(Some(Arc::new(LogsChunk::read(Bytes::from(left.finish()))?))) }
}
