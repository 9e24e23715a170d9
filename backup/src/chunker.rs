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
const STATE: u8 = 1;
const INDEX: u8 = 2;
const DATA: u8 = 3;
const ENTRY: u8 = 4;
/// The key byte after the shard number that marks a row with series labels.
const SERIES_ROW: u8 = 3;
/// Log2 of the number of series IDs per range. The rows of one range take a few hundred KiB.
const SERIES_BITS: u32 = 12;
/// Log2 of the number of WAL sequence numbers per range.
const ENTRY_BITS: u32 = 10;
/// Length of the key prefix that identifies a generation: retention class, window and generation number.
const GENERATION_BYTES: usize = 13;
/// The key byte after the generation prefix that marks a manifest record.
const MANIFEST_RECORD: u8 = 0;

/// Items may share a chunk only if they are in the same group.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Group {
    /// Items that change with every backup.
    Changing,
    /// The series labels of one ID range.
    Series(u32),
    /// A generation of a window.
    Generation([u8; GENERATION_BYTES]),
    /// One range of WAL entries.
    Entries(u64),
}

/// A sequence of complete items of one group.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StreamChunk {
    pub(crate) data: Vec<u8>,
    /// Whether a restore must send this chunk before all chunks without the flag.
    pub(crate) is_first: bool,
}

/// Regroups arbitrary slices of a snapshot stream into [`StreamChunk`]s.
pub(crate) struct Chunker {
    /// Maximum chunk size in bytes. Items are never split, so a larger item gets a chunk of its own.
    most: usize,
    /// The bytes received so far of an incomplete item.
    rest: Vec<u8>,
    changing: Vec<u8>,
    group: Group,
    open: Vec<u8>,
}

impl Chunker {
    pub(crate) fn new(most: usize) -> Self {
        Self { most, rest: Vec::new(), changing: Vec::new(), group: Group::Changing, open: Vec::new() }
    }

    /// Consumes the next bytes of the stream and returns the chunks that they complete.
    ///
    /// # Errors
    /// If the bytes are not a valid snapshot stream.
    pub(crate) fn push(&mut self, chunk: &[u8]) -> Result<Vec<StreamChunk>> {
        let mut pieces = Vec::new();
        let mut buffer = std::mem::take(&mut self.rest);
        buffer.extend_from_slice(chunk);
        let mut left = buffer.as_slice();
        while let Some((group, len)) = next_item(left).context("the node sent what is no copy of a shard")? {
            let (item, after) = left.split_at(len);
            self.take(group, item, &mut pieces);
            left = after;
        }
        let used = buffer.len() - left.len();
        buffer.drain(..used);
        self.rest = buffer;
        Ok(pieces)
    }

    fn take(&mut self, group: Group, item: &[u8], pieces: &mut Vec<StreamChunk>) {
        let is_first = group == Group::Changing;
        if !is_first && group != self.group {
            pieces.extend(piece(&mut self.open, false));
            self.group = group;
        }
        let buffer = if is_first { &mut self.changing } else { &mut self.open };
        if buffer.len() + item.len() > self.most {
            pieces.extend(piece(buffer, is_first));
        }
        buffer.extend_from_slice(item);
    }

    /// Returns the remaining chunks.
    ///
    /// # Errors
    /// If the stream ended inside an item.
    pub(crate) fn finish(mut self) -> Result<Vec<StreamChunk>> {
        anyhow::ensure!(self.rest.is_empty(), "the node sent a copy that is cut off");
        let last = [piece(&mut self.changing, true), piece(&mut self.open, false)];
        Ok(last.into_iter().flatten().collect())
    }
}

fn piece(buffer: &mut Vec<u8>, is_first: bool) -> Option<StreamChunk> {
    let data = std::mem::take(buffer);
    (!data.is_empty()).then_some(StreamChunk { data, is_first })
}

/// Returns the group and length of the first item in `buffer`, or `None` if the item is incomplete.
fn next_item(buffer: &[u8]) -> Result<Option<(Group, usize)>, CodecError> {
    let input = &mut Reader::new(buffer);
    let read = (|| -> Result<_, CodecError> { Ok((input.u8()?, input.bytes()?, input.bytes()?)) })();
    match read {
        Ok((kind, key, _)) => Ok(Some((group_of(kind, key), buffer.len() - input.rest().len()))),
        Err(CodecError::Truncated) => Ok(None),
        Err(error) => Err(error),
    }
}

fn group_of(kind: u8, key: &[u8]) -> Group {
    match (kind, key) {
        (ENTRY, _) => Group::Entries(split_varint(key).map_or(0, |(seq, _)| seq) >> ENTRY_BITS),
        (STATE, [_, _, _, _, SERIES_ROW, a, b, c, d]) => {
            Group::Series(u32::from_be_bytes([*a, *b, *c, *d]) >> SERIES_BITS)
        }
        (INDEX | DATA, _) => match key.split_first_chunk::<GENERATION_BYTES>() {
            Some((generation, [kind, ..])) if *kind != MANIFEST_RECORD => Group::Generation(*generation),
            _ => Group::Changing,
        },
        _ => Group::Changing,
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
        item(STATE, &[&[0, 0, 0, 7, SERIES_ROW][..], &id.to_be_bytes()].concat(), &[5; 40])
    }

    fn window(number: u8, kind: u8, value: u8) -> Vec<u8> {
        item(DATA, &[&[0; GENERATION_BYTES - 1][..], &[number, kind, 1, 2]].concat(), &[value; 300])
    }

    fn cut(stream: &[u8], most: usize, chunk: usize) -> Vec<StreamChunk> {
        let mut chunker = Chunker::new(most);
        let mut pieces: Vec<StreamChunk> =
            stream.chunks(chunk).flat_map(|data| chunker.push(data).unwrap()).collect();
        pieces.extend(chunker.finish().unwrap());
        pieces
    }

    #[test]
    fn what_changes_leaves_the_pieces_of_what_does_not_as_they_are() {
        let stream = |meta: u8, last: u32| {
            let mut items = vec![item(STATE, &[0, 0, 0, 7, 1], &[meta; 9])];
            items.extend((0..last).map(series));
            for number in 1..4 {
                items.extend([window(number, 1, number), window(number, 0, meta)]);
            }
            items.push(item(ENTRY, b"e", &[meta; 50]));
            items
        };
        let (old, new) = (stream(1, 5_000).concat(), stream(2, 5_010).concat());
        let before = cut(&old, 1 << 20, 1_000);
        let after = cut(&new, 1 << 20, 777);
        let same = after.iter().filter(|piece| before.contains(piece)).count();
        // The first series range and three windows are unchanged. The rows, the last range and the entry are
        // new.
        assert_eq!((after.len(), same), (7, 4));
        // The chunks contain every item, in an order that a restore accepts.
        let mut pieces = cut(&new, 1 << 20, 4_096);
        pieces.sort_by_key(|piece| !piece.is_first);
        let joined: Vec<u8> = pieces.into_iter().flat_map(|piece| piece.data).collect();
        let sorted = |stream: &[u8]| {
            let (mut items, mut left) = (Vec::new(), stream);
            while let Some((_, len)) = next_item(left).unwrap() {
                items.push(left[..len].to_vec());
                left = &left[len..];
            }
            items.sort();
            items
        };
        assert_eq!(sorted(&joined), sorted(&new));
        assert!(joined.ends_with(&item(ENTRY, b"e", &[2; 50])));
    }

    #[test]
    fn pieces_are_no_longer_than_asked_for_and_a_cut_stream_is_none() {
        let stream: Vec<u8> = (0..100).flat_map(|_| window(1, 1, 3)).collect();
        let pieces = cut(&stream, 1_000, 512);
        assert!(pieces.len() > 30 && pieces.iter().all(|piece| piece.data.len() <= 1_000));
        let mut chunker = Chunker::new(1_000);
        chunker.push(&stream[..stream.len() - 1]).unwrap();
        assert!(chunker.finish().is_err());
    }
}
