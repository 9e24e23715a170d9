//! Profile blocks: the headers, rows and spans of profiles with one type, as described in
//! docs/internals/format.md.

use tricord_model::codec::{Reader, Writer};
use tricord_model::logs::frame;
use tricord_profile::{Profile, ProfileHeader, ProfileId};

use super::index::{PartitionIndex, VERSION, skip_version};
use super::rows::RowColumns;
use crate::Error;
use crate::event_columns::ZSTD_LEVEL;

/// The uncompressed size at which a block is full. Reading one profile decodes the earlier ones in its block.
const MAX_BLOCK_BYTES: usize = 128 << 10;
/// The approximate encoded size of a header.
const HEADER_BYTES: usize = 32;
const ID_BYTES: usize = 16;

/// A header with the position of its series in the partition's index.
pub(super) type IndexedHeader = (usize, ProfileHeader);

/// Collects the profiles of one block.
#[derive(Default)]
pub(super) struct BlockBuilder {
    pub(super) headers: Vec<IndexedHeader>,
    pub(super) columns: RowColumns,
}

impl BlockBuilder {
    /// Appends a profile whose rows are sorted by stack.
    pub(super) fn push(&mut self, series: usize, profile: &Profile) {
        self.headers.push((series, profile.header.clone()));
        self.columns.push(profile);
    }

    pub(super) fn is_full(&self) -> bool {
        self.headers.len() * HEADER_BYTES + self.columns.bytes() >= MAX_BLOCK_BYTES
    }
}

/// Returns a stored value: the version, and one compressed frame per column.
pub(super) fn compress_columns(columns: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    columns.iter().for_each(|column| frame::write(ZSTD_LEVEL, column, &mut bytes));
    bytes.shrink_to_fit();
    bytes
}

/// Decodes the output of [`compress_columns`].
pub(super) fn decompress_columns<const N: usize>(bytes: &[u8]) -> Result<[Vec<u8>; N], Error> {
    let mut input = skip_version(bytes)?;
    let mut columns = [const { Vec::new() }; N];
    for column in &mut columns {
        *column = frame::read(&mut input)?;
    }
    Ok(columns)
}

/// Returns the stored value with the headers of a block.
pub(super) fn encode_headers(headers: &[IndexedHeader]) -> Vec<u8> {
    let mut numbers = Vec::new();
    let mut previous_ms = 0;
    let out = &mut Writer::new(&mut numbers);
    headers.iter().for_each(|(series, _)| out.u64(*series as u64));
    for (_, header) in headers {
        out.i64(header.time_ms.wrapping_sub(previous_ms));
        previous_ms = header.time_ms;
    }
    headers.iter().for_each(|(_, header)| out.u64(header.duration_ns));
    headers.iter().for_each(|(_, header)| out.u64(header.total));
    compress_columns(&[headers.iter().flat_map(|(_, header)| header.id.0).collect(), numbers])
}

/// Decodes the output of [`encode_headers`]. Every series position in the result is in `index`.
pub(super) fn decode_headers(bytes: &[u8], index: &PartitionIndex) -> Result<Vec<IndexedHeader>, Error> {
    let [ids, numbers] = decompress_columns::<2>(bytes)?;
    let input = &mut Reader::new(&numbers);
    let mut headers = Vec::<IndexedHeader>::new();
    for id in ids.as_chunks::<ID_BYTES>().0 {
        let position = input.u32()? as usize;
        let series = index.series.get(position);
        let labels = series.ok_or_else(|| Error::corrupt("profile has an unknown series"))?.labels.clone();
        let header = ProfileHeader { time_ms: 0, labels, id: ProfileId(*id), duration_ns: 0, total: 0 };
        headers.push((position, header));
    }

    let mut time_ms = 0i64;
    for (_, header) in &mut headers {
        time_ms = time_ms.wrapping_add(input.i64()?);
        header.time_ms = time_ms;
    }
    for (_, header) in &mut headers {
        header.duration_ns = input.u64()?;
    }
    for (_, header) in &mut headers {
        header.total = input.u64()?;
    }

    if input.is_empty() { Ok(headers) } else { Err(Error::corrupt("trailing bytes after profile headers")) }
}
