//! Splits a shard's snapshot stream into chunks that stay identical between backups as long as their data
//! does not change.
//!
//! The stream is a sequence of items; see `docs/internals/format.md`. A generation of a window is immutable,
//! so each generation starts a new chunk, as does each range of series rows and of WAL entries. Volatile
//! items, which change with every backup (the shard's state row, manifest records, running totals), are
//! collected into chunks that come first. The order of items is otherwise irrelevant, except that retention
//! classes must precede windows and WAL entries must come last.

use anyhow::{Context, Result};
use tricord_model::codec::{CodecError, Reader, split_varint};

/// Item kinds of the snapshot stream.
const KIND_STATE: u8 = 1;
const KIND_INDEX: u8 = 2;
const KIND_DATA: u8 = 3;
const KIND_ENTRY: u8 = 4;
const KIND_COLD_FILE: u8 = 6;
/// The key byte after the shard number that marks a row with series labels.
const SERIES_ROW: u8 = 3;
/// Log2 of the number of series IDs per range. The rows of one range take a few hundred KiB.
const SERIES_RANGE_BITS: u32 = 12;
/// Log2 of the number of WAL sequence numbers per range.
const ENTRY_RANGE_BITS: u32 = 10;
/// Length of the key prefix that identifies a generation: retention class, window and generation number.
const GENERATION_PREFIX_BYTES: usize = 13;
/// The key byte after the generation prefix that marks a manifest record.
const MANIFEST_RECORD: u8 = 0;

/// Items may share a chunk only if they are in the same group.
#[derive(Clone, Debug, PartialEq, Eq)]
enum ItemGroup {
    /// Items that change with every backup.
    Volatile,
    /// The series labels of one ID range.
    Series(u32),
    /// A generation of a window.
    Generation([u8; GENERATION_PREFIX_BYTES]),
    /// One range of WAL entries.
    Entries(u64),
    /// One file of the cold tier, which gets a chunk of its own.
    ColdFile(ColdFileItem),
}

/// The item of a file in cold storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ColdFileItem {
    pub(crate) name: String,
    /// Whether the data node has omitted the content, because an earlier backup has it or it is unreadable.
    pub(crate) is_omitted: bool,
}

/// A sequence of complete items of one group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StreamChunk {
    pub(crate) data: Vec<u8>,
    /// Whether a restore must send this chunk before all chunks without the flag.
    pub(crate) is_first: bool,
    /// Set if the chunk is one file of the cold tier.
    pub(crate) cold_file: Option<ColdFileItem>,
}

/// Regroups arbitrary slices of a snapshot stream into [`StreamChunk`]s.
pub(crate) struct SnapshotChunker {
    /// Maximum chunk size in bytes. Items are never split, so a larger item gets a chunk of its own.
    max_chunk_bytes: usize,
    /// The bytes received so far of an incomplete item.
    partial_item: Vec<u8>,
    volatile_chunk: Vec<u8>,
    current_group: ItemGroup,
    current_chunk: Vec<u8>,
}

impl SnapshotChunker {
    pub(crate) fn new(max_chunk_bytes: usize) -> Self {
        Self {
            max_chunk_bytes,
            partial_item: Vec::new(),
            volatile_chunk: Vec::new(),
            current_group: ItemGroup::Volatile,
            current_chunk: Vec::new(),
        }
    }

    /// Consumes the next bytes of the stream and returns the chunks that they complete.
    ///
    /// # Errors
    /// If the bytes are not a valid snapshot stream.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<Vec<StreamChunk>> {
        let mut chunks = Vec::new();
        let mut buffer = std::mem::take(&mut self.partial_item);
        buffer.extend_from_slice(bytes);
        let mut remaining = buffer.as_slice();
        while let Some((group, len)) =
            next_item(remaining).context("the data node sent an invalid shard snapshot")?
        {
            let (item, after) = remaining.split_at(len);
            self.append_item(group, item, &mut chunks);
            remaining = after;
        }
        let consumed = buffer.len() - remaining.len();
        buffer.drain(..consumed);
        self.partial_item = buffer;
        Ok(chunks)
    }

    fn append_item(&mut self, group: ItemGroup, item: &[u8], chunks: &mut Vec<StreamChunk>) {
        if let ItemGroup::ColdFile(cold_file) = group {
            return chunks.push(StreamChunk {
                data: item.to_vec(),
                is_first: false,
                cold_file: Some(cold_file),
            });
        }
        let is_first = group == ItemGroup::Volatile;
        if !is_first && group != self.current_group {
            chunks.extend(take_chunk(&mut self.current_chunk, false));
            self.current_group = group;
        }
        let buffer = if is_first { &mut self.volatile_chunk } else { &mut self.current_chunk };
        if buffer.len() + item.len() > self.max_chunk_bytes {
            chunks.extend(take_chunk(buffer, is_first));
        }
        buffer.extend_from_slice(item);
    }

    /// Returns the remaining chunks.
    ///
    /// # Errors
    /// If the stream ended inside an item.
    pub(crate) fn finish(mut self) -> Result<Vec<StreamChunk>> {
        anyhow::ensure!(self.partial_item.is_empty(), "the data node sent a truncated shard snapshot");
        let last = [take_chunk(&mut self.volatile_chunk, true), take_chunk(&mut self.current_chunk, false)];
        Ok(last.into_iter().flatten().collect())
    }
}

fn take_chunk(buffer: &mut Vec<u8>, is_first: bool) -> Option<StreamChunk> {
    let data = std::mem::take(buffer);
    (!data.is_empty()).then_some(StreamChunk { data, is_first, cold_file: None })
}

/// Returns the group and length of the first item in `buffer`, or `None` if the item is incomplete.
fn next_item(buffer: &[u8]) -> Result<Option<(ItemGroup, usize)>, CodecError> {
    let input = &mut Reader::new(buffer);
    let parsed = (|| -> Result<_, CodecError> { Ok((input.u8()?, input.bytes()?, input.bytes()?)) })();
    match parsed {
        Ok((kind, key, value)) => Ok(Some((item_group(kind, key, value), buffer.len() - input.rest().len()))),
        Err(CodecError::Truncated) => Ok(None),
        Err(error) => Err(error),
    }
}

fn item_group(kind: u8, key: &[u8], value: &[u8]) -> ItemGroup {
    match (kind, key) {
        (KIND_COLD_FILE, _) => ItemGroup::ColdFile(ColdFileItem {
            name: String::from_utf8_lossy(key).into_owned(),
            is_omitted: value.is_empty(),
        }),
        (KIND_ENTRY, _) => {
            ItemGroup::Entries(split_varint(key).map_or(0, |(seq, _)| seq) >> ENTRY_RANGE_BITS)
        }
        (KIND_STATE, [_, _, _, _, SERIES_ROW, a, b, c, d]) => {
            ItemGroup::Series(u32::from_be_bytes([*a, *b, *c, *d]) >> SERIES_RANGE_BITS)
        }
        (KIND_INDEX | KIND_DATA, _) => match key.split_first_chunk::<GENERATION_PREFIX_BYTES>() {
            Some((generation, [kind, ..])) if *kind != MANIFEST_RECORD => ItemGroup::Generation(*generation),
            _ => ItemGroup::Volatile,
        },
        _ => ItemGroup::Volatile,
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::codec::Writer;

    use super::*;

    fn item(kind: u8, key: &[u8], value: &[u8]) -> Vec<u8> {
        let mut data = vec![kind];
        let out = &mut Writer::new(&mut data);
        out.bytes(key);
        out.bytes(value);
        data
    }

    fn series(id: u32) -> Vec<u8> {
        item(KIND_STATE, &[&[0, 0, 0, 7, SERIES_ROW][..], &id.to_be_bytes()].concat(), &[5; 40])
    }

    fn window(number: u8, kind: u8, value: u8) -> Vec<u8> {
        item(
            KIND_DATA,
            &[&[0; GENERATION_PREFIX_BYTES - 1][..], &[number, kind, 1, 2]].concat(),
            &[value; 300],
        )
    }

    fn split_stream(stream: &[u8], max_chunk_bytes: usize, slice_bytes: usize) -> Vec<StreamChunk> {
        let mut chunker = SnapshotChunker::new(max_chunk_bytes);
        let mut chunks: Vec<StreamChunk> =
            stream.chunks(slice_bytes).flat_map(|data| chunker.push(data).unwrap()).collect();
        chunks.extend(chunker.finish().unwrap());
        chunks
    }

    #[test]
    fn unchanged_data_yields_identical_chunks() {
        let stream = |volatile_value: u8, series_count: u32| {
            let mut items = vec![item(KIND_STATE, &[0, 0, 0, 7, 1], &[volatile_value; 9])];
            items.extend((0..series_count).map(series));
            for number in 1..4 {
                items.extend([window(number, 1, number), window(number, 0, volatile_value)]);
            }
            items.push(item(KIND_ENTRY, b"e", &[volatile_value; 50]));
            items
        };
        let (old, new) = (stream(1, 5_000).concat(), stream(2, 5_010).concat());
        let before = split_stream(&old, 1 << 20, 1_000);
        let after = split_stream(&new, 1 << 20, 777);
        let unchanged = after.iter().filter(|chunk| before.contains(chunk)).count();
        // The first series range and the three windows are unchanged. The volatile chunk, the last series
        // range and the WAL entry have changed.
        assert_eq!((after.len(), unchanged), (7, 4));
        // The chunks contain every item, in an order that a restore accepts.
        let mut chunks = split_stream(&new, 1 << 20, 4_096);
        chunks.sort_by_key(|chunk| !chunk.is_first);
        let joined: Vec<u8> = chunks.into_iter().flat_map(|chunk| chunk.data).collect();
        let sorted = |stream: &[u8]| {
            let (mut items, mut remaining) = (Vec::new(), stream);
            while let Some((_, len)) = next_item(remaining).unwrap() {
                items.push(remaining[..len].to_vec());
                remaining = &remaining[len..];
            }
            items.sort();
            items
        };
        assert_eq!(sorted(&joined), sorted(&new));
        assert!(joined.ends_with(&item(KIND_ENTRY, b"e", &[2; 50])));
    }

    #[test]
    fn limits_chunk_size_and_rejects_truncated_stream() {
        let stream: Vec<u8> = (0..100).flat_map(|_| window(1, 1, 3)).collect();
        let chunks = split_stream(&stream, 1_000, 512);
        assert!(chunks.len() > 30 && chunks.iter().all(|chunk| chunk.data.len() <= 1_000));
        let mut chunker = SnapshotChunker::new(1_000);
        chunker.push(&stream[..stream.len() - 1]).unwrap();
        assert!(chunker.finish().is_err());
    }
}
