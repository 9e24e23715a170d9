//! RocksDB key layout, as described in docs/internals/format.md. The numbers assigned here must never be
//! reused.
//!
//! Windows are stored in two column families under the same prefix, `class, window, generation`. The index is
//! ingested first, followed by the data, which includes the manifest entries that commit the generation.

use tricord_model::logs::frame;
use tricord_model::{Seq, ShardId, Tenant, TraceId};
use tricord_rocks::ColumnFamilySpec;

use crate::Error;

/// Column family for shard state, written through RocksDB's own WAL.
pub(crate) const STATE: &str = "state";
/// Column family for the labels, postings and trace IDs of windows.
pub(crate) const INDEX: &str = "index";
/// Column family for the manifest entries and blocks of windows.
pub(crate) const DATA: &str = "data";

/// All column families. The set is fixed: there are none per shard or window.
pub(crate) const FAMILIES: [ColumnFamilySpec; 3] = [
    ColumnFamilySpec { name: STATE, compress: true, bloom: false, block_bytes: 16 << 10 },
    ColumnFamilySpec { name: INDEX, compress: true, bloom: true, block_bytes: 16 << 10 },
    ColumnFamilySpec { name: DATA, compress: false, bloom: false, block_bytes: 16 << 10 },
];

/// At least two span blocks below this size fit into one SST block.
pub(crate) const TINY_SPAN_BLOCK_BYTES: usize = 8 << 10;
/// The size of the part of a block that is compressed to estimate the gain for the whole block.
const COMPRESSION_SAMPLE_BYTES: usize = 4 << 10;

/// The length of a generation's key prefix.
pub(crate) const GENERATION_BYTES: usize = 13;

const KIND_MANIFEST: u8 = 0;
const KIND_CONTENT: u8 = 1;

/// The kind of data under a key. It follows the generation, shard and tenant in the key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub(crate) enum KeySection {
    /// Index: the tenant's series count.
    Header = 1,
    /// Index: series labels, in blocks.
    Series = 2,
    /// Index: label name and value to series.
    Postings = 3,
    /// Index: trace ID to first span block.
    Traces = 4,
    /// Data: blocks of timestamps.
    Times = 5,
    /// Data: blocks of values.
    Values = 6,
    /// Data: blocks of exemplars.
    Exemplars = 7,
    /// Data: blocks of spans.
    Spans = 8,
    /// Data: timestamp blocks of compacted generations.
    LongTimes = 9,
    /// Index: log block headers.
    LogHeaders = 10,
    /// Index: log block filters for text search.
    LogFilters = 11,
    /// Data: the timestamp and line length of each row of a log block. Not to be confused with `LogHeaders`.
    LogHeads = 12,
    /// Data: lines and metadata of log blocks.
    LogTexts = 13,
    /// Index: the log retention rules that have been applied.
    LogRules = 14,
    /// Data: span roll-ups.
    Rollups = 15,
    /// Data: log record counts per minute and level, for each block.
    LogMinutes = 16,
    /// Data: a second copy of the error spans, if there are few.
    FailedSpans = 18,
    /// Index: attribute Bloom filters of span blocks. Section 17 held smaller filters, which no release
    /// wrote.
    SpanFilters = 19,
    /// Index: spans that last longer than an hour, by end time.
    LongSpans = 20,
    /// Index: the records of the resource catalog.
    Catalog = 21,
    /// Index: the series and blocks of profile partitions.
    ProfileSeries = 22,
    /// Data: the symbol tables of profile partitions.
    ProfileSymbols = 23,
    /// Data: the headers of profile blocks.
    ProfileHeaders = 24,
    /// Data: the stacks and values of profile blocks.
    ProfileRows = 25,
    /// Data: the span and trace IDs of profile blocks.
    ProfileSpans = 26,
    /// Index: the downsampling rules that have been applied.
    DownsamplingRules = 27,
    /// Index: the services and operations of spans.
    Operations = 28,
}

/// In a compacted generation, a span or log block has the number
/// `window_index * BLOCKS_PER_WINDOW + block_in_window`.
pub(crate) const BLOCKS_PER_WINDOW: u32 = 1 << 20;

/// A roll-up has the block number `level * ROLLUPS_PER_LEVEL + window_index`.
pub(crate) const ROLLUPS_PER_LEVEL: u32 = 1 << 16;

/// Identifies a generation of a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct GenerationId {
    /// The number of the retention class.
    pub(crate) class: u8,
    /// The window's start, in milliseconds.
    pub(crate) window_ms: i64,
    /// Starts at 1 in each window. All retention classes share the sequence.
    pub(crate) number: u32,
}

/// Returns the block number at the end of a key.
pub(crate) fn block_number(key: &[u8]) -> Result<u32, Error> {
    let number = key.last_chunk::<4>().ok_or_else(|| Error::corrupt("malformed block key"))?;
    Ok(u32::from_be_bytes(*number))
}

/// Returns whether a pair in `data` benefits from compression by RocksDB: a span block that is too small to compress
/// separately, or a block with many rare names.
pub(crate) fn is_compressible_block(key: &[u8], value: &[u8]) -> bool {
    // The tenant's terminator and the section precede the block number.
    let section = &key[..key.len().saturating_sub(size_of::<u32>())];
    let is_tiny = section.ends_with(&[0, KeySection::Spans as u8]) && value.len() < TINY_SPAN_BLOCK_BYTES;
    is_tiny || has_many_rare_names(section, value)
}

/// Returns whether at least the last quarter of a span or log block consists of the columns of rare names, such as
/// IDs that are used as keys. Each name has a frame of its own, and such short frames are not compressed.
/// `section` is the block's key without its number.
pub(crate) fn has_many_rare_names(section: &[u8], block: &[u8]) -> bool {
    let has_columns =
        [KeySection::Spans, KeySection::LogTexts].into_iter().any(|kind| section.ends_with(&[0, kind as u8]));
    let sample = block[block.len() / 4 * 3..].get(..COMPRESSION_SAMPLE_BYTES).filter(|_| has_columns);

    sample.is_some_and(|sample| {
        let mut compressed = Vec::new();
        frame::write(1, sample, &mut compressed);
        compressed.len() < sample.len() / 4 * 3
    })
}

/// Encodes a timestamp with its sign bit flipped, so that byte order matches numeric order.
fn encode_sortable_time(time_ms: i64) -> [u8; 8] {
    ((time_ms as u64) ^ (1 << 63)).to_be_bytes()
}

fn decode_sortable_time(bytes: [u8; 8]) -> i64 {
    (u64::from_be_bytes(bytes) ^ (1 << 63)) as i64
}

/// Returns the key prefix of a window in a retention class. Prefixes sort by class and then by time.
pub(crate) fn window(class: u8, window_ms: i64) -> Vec<u8> {
    // Reserve space for the usual key suffix.
    let mut key = Vec::with_capacity(48);
    key.push(class);
    key.extend_from_slice(&encode_sortable_time(window_ms));
    key
}

/// Returns the first key after all windows.
pub(crate) fn windows_end() -> Vec<u8> {
    vec![u8::MAX]
}

/// Returns the key prefix of a generation.
pub(crate) fn generation(generation: GenerationId) -> Vec<u8> {
    let mut key = window(generation.class, generation.window_ms);
    key.extend_from_slice(&generation.number.to_be_bytes());
    key
}

/// Returns the generation that a key belongs to.
pub(crate) fn parse_generation(key: &[u8]) -> Option<GenerationId> {
    let (class, rest) = key.split_first()?;
    let (window, rest) = rest.split_first_chunk::<8>()?;
    let (number, _) = rest.split_first_chunk::<4>()?;
    let window_ms = decode_sortable_time(*window);
    let number = u32::from_be_bytes(*number);
    Some(GenerationId { class: *class, window_ms, number })
}

/// Returns the key of a shard's manifest entry in a generation.
pub(crate) fn manifest_entry(generation_id: GenerationId, shard: ShardId) -> Vec<u8> {
    let mut key = generation(generation_id);
    key.push(KIND_MANIFEST);
    key.extend_from_slice(&shard.0.to_be_bytes());
    key
}

/// Returns the shard of a manifest entry key, or `None` for other keys.
pub(crate) fn parse_manifest_entry(key: &[u8]) -> Option<ShardId> {
    let (kind, shard) = key.get(GENERATION_BYTES..)?.split_first()?;
    (*kind == KIND_MANIFEST).then_some(())?;
    Some(ShardId(u32::from_be_bytes(shard.try_into().ok()?)))
}

/// Returns the first key after a generation's manifest entries. This key is also the prefix of all other keys
/// in the generation.
pub(crate) fn manifest_end(generation_id: GenerationId) -> Vec<u8> {
    let mut key = generation(generation_id);
    key.push(KIND_CONTENT);
    key
}

/// The length of the prefix that [`shard`] returns.
pub(crate) const SHARD_PREFIX_BYTES: usize = 18;

/// Returns the key prefix of a shard in a generation.
pub(crate) fn shard(generation_id: GenerationId, shard: ShardId) -> Vec<u8> {
    let mut key = manifest_end(generation_id);
    key.extend_from_slice(&shard.0.to_be_bytes());
    key
}

/// Returns the key prefix of a tenant in a shard of a generation.
pub(crate) fn tenant(generation_id: GenerationId, shard_id: ShardId, tenant: &Tenant) -> Vec<u8> {
    let mut key = shard(generation_id, shard_id);
    key.extend_from_slice(tenant.as_str().as_bytes());
    key.push(0);
    key
}

/// Returns the tenant name in a key that starts with the shard prefix `prefix`.
pub(crate) fn parse_tenant<'k>(prefix: &[u8], key: &'k [u8]) -> Option<&'k str> {
    let rest = key.strip_prefix(prefix)?;
    std::str::from_utf8(rest.split(|byte| *byte == 0).next()?).ok()
}

/// Returns the key prefix of a section under the tenant prefix `prefix`.
pub(crate) fn section(prefix: &[u8], section: KeySection) -> Vec<u8> {
    let mut key = prefix.to_vec();
    key.push(section as u8);
    key
}

/// Returns the key of a numbered block in a section.
pub(crate) fn block(prefix: &[u8], kind: KeySection, number: u32) -> Vec<u8> {
    let mut key = section(prefix, kind);
    key.extend_from_slice(&number.to_be_bytes());
    key
}

/// Returns the key prefix of a label name's postings. Zero bytes are escaped as `00 ff`, and `00 01` ends the
/// name.
pub(crate) fn label_name(prefix: &[u8], name: &str) -> Vec<u8> {
    let mut key = section(prefix, KeySection::Postings);
    for byte in name.bytes() {
        key.push(byte);
        if byte == 0 {
            key.push(0xff);
        }
    }
    key.extend_from_slice(&[0, 1]);
    key
}

/// Returns the postings key of a label name and value.
pub(crate) fn label_value(prefix: &[u8], name: &str, value: &str) -> Vec<u8> {
    let mut key = label_name(prefix, name);
    key.extend_from_slice(value.as_bytes());
    key
}

/// Parses the label name and value from the part of a postings key that follows the section.
pub(crate) fn parse_label(rest: &[u8]) -> Option<(String, &str)> {
    let mut name = Vec::new();
    let mut offset = 0;
    loop {
        match (rest.get(offset)?, rest.get(offset + 1)) {
            (0, Some(0xff)) => {
                name.push(0);
                offset += 2;
            }
            (0, Some(1)) => break,
            (0, _) => return None,
            (byte, _) => {
                name.push(*byte);
                offset += 1;
            }
        }
    }
    Some((String::from_utf8(name).ok()?, std::str::from_utf8(&rest[offset + 2..]).ok()?))
}

/// Returns the trace index key of a trace.
pub(crate) fn trace(prefix: &[u8], id: &TraceId) -> Vec<u8> {
    let mut key = section(prefix, KeySection::Traces);
    key.extend_from_slice(&id.0);
    key
}

/// Returns the first key after all keys that start with `prefix`.
pub(crate) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut key = prefix.to_vec();
    while let Some(last) = key.pop() {
        if last < 0xff {
            key.push(last + 1);
            break;
        }
    }
    key
}

/// The kind of a row in the `state` column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum StateRowKind {
    /// The shard's epoch, base and next series ID.
    Meta = 1,
    /// Marks a shard that is being replaced by a snapshot. Its existing data is invalid.
    Installing = 2,
    /// A series: tenant and labels.
    Series = 3,
    /// The running total of a delta series.
    Delta = 4,
    /// Metadata of a metric family.
    Metadata = 5,
    /// A delete that may still hide data on disk.
    Tombstone = 6,
    /// Hashes of recent writes, for retry detection.
    RetryHashes = 7,
    /// A freeze or a record of a day that is moving to cold storage.
    Tiering = 8,
    /// The latest expiry entry.
    Expiry = 9,
}

/// Returns the key prefix of all of a shard's state rows.
pub(crate) fn state(shard: ShardId) -> Vec<u8> {
    shard.0.to_be_bytes().to_vec()
}

/// Returns the key prefix of a shard's rows of one kind.
pub(crate) fn row(shard: ShardId, row: StateRowKind) -> Vec<u8> {
    let mut key = state(shard);
    key.push(row as u8);
    key
}

/// Returns the key of the row of a freeze or a record.
pub(crate) fn tiering_row(shard: ShardId, seq: Seq) -> Vec<u8> {
    [&row(shard, StateRowKind::Tiering)[..], &seq.0.to_be_bytes()].concat()
}

/// Returns the key of a series' row.
pub(crate) fn series_row(shard: ShardId, kind: StateRowKind, id: u32) -> Vec<u8> {
    let mut key = row(shard, kind);
    key.extend_from_slice(&id.to_be_bytes());
    key
}

/// Returns the key of the tombstone for a WAL entry.
pub(crate) fn tombstone_row(shard: ShardId, seq: Seq) -> Vec<u8> {
    let mut key = row(shard, StateRowKind::Tombstone);
    key.extend_from_slice(&seq.0.to_be_bytes());
    key
}

/// Returns the key of a metric family's metadata.
pub(crate) fn metadata_row(shard: ShardId, tenant: &Tenant, family: &str) -> Vec<u8> {
    let mut key = row(shard, StateRowKind::Metadata);
    key.extend_from_slice(tenant.as_str().as_bytes());
    key.push(0);
    key.extend_from_slice(family.as_bytes());
    key
}

pub(crate) type KeyValue = (Vec<u8>, Vec<u8>);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn windows_sort_by_time() {
        let times = [i64::MIN, -1_800_000, 0, 1_800_000, i64::MAX];
        let keys: Vec<_> = times.iter().map(|time| window(0, *time)).collect();
        assert!(keys.is_sorted());
        let generation_id = GenerationId { class: 3, window_ms: -1_800_000, number: 7 };
        assert_eq!(parse_generation(&shard(generation_id, ShardId(3))), Some(generation_id));
        assert_eq!(parse_manifest_entry(&manifest_entry(generation_id, ShardId(3))), Some(ShardId(3)));
        assert_eq!(parse_manifest_entry(&shard(generation_id, ShardId(3))), None);
    }

    #[test]
    fn label_name_and_value_encoding_is_unambiguous() {
        let key = |name: &str, value: &str| label_value(b"", name, value)[1..].to_vec();
        for (name, value) in [("a", "b"), ("a\0", "b"), ("", "\0\u{1}"), ("ab", "")] {
            assert_eq!(parse_label(&key(name, value)), Some((name.to_owned(), value)));
        }
        assert_ne!(key("a", "bc"), key("ab", "c"));
        assert!(key("a", "\u{10ffff}") < key("a\0", ""));
        assert!(!key("ab", "c").starts_with(&label_name(b"", "a")[1..]));
    }

    #[test]
    fn prefix_end_sorts_after_all_keys_with_prefix() {
        assert_eq!(prefix_end(&[1, 2]), [1, 3]);
        assert_eq!(prefix_end(&[1, 0xff]), [2]);
    }
}
