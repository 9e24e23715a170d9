//! Reader for log chunks. Stream summaries are decoded immediately; lines and metadata are decompressed on
//! demand.

use bytes::Bytes;

use super::frame::{self, EncodedFrame};
use super::writer::{LogsWriter, VERSION};
use super::{LogRow, LogRows};
use crate::Labels;
use crate::codec::{CodecError, Reader};

/// Summary of one stream's rows in a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkStream {
    /// The stream's labels.
    pub labels: Labels,
    /// Number of rows.
    pub rows: u64,
    /// Total size of the lines and metadata.
    pub bytes: u64,
    /// Earliest timestamp, in nanoseconds.
    pub min_ns: i64,
    /// Latest timestamp, in nanoseconds.
    pub max_ns: i64,
    /// Order-independent hash of the stream's labels, timestamps, lines and metadata as they were sent. It
    /// detects retried requests, so it does not change when rows are filtered out. See also
    /// [`LogsWriter::salt_hashes`].
    pub hash: u64,
}

/// Compressed log records of one tenant for one shard.
#[derive(Clone, Debug)]
pub struct LogsChunk {
    encoded: Bytes,
    streams: Box<[ChunkStream]>,
    rows: usize,
}

impl LogsChunk {
    /// Parses the output of [`LogsWriter::finish`] and verifies its checksums, without decompressing lines or
    /// metadata.
    ///
    /// # Errors
    /// [`CodecError`] if the input is truncated, corrupt or of an unsupported version.
    pub fn read(encoded: Bytes) -> Result<Self, CodecError> {
        let input = &mut Reader::new(&encoded);
        let header = read_header(input)?;
        for _ in 0..3 {
            EncodedFrame::read_verified(input)?;
        }
        if !input.is_empty() {
            return Err(CodecError::Invalid("trailing bytes after log chunk"));
        }
        let header = &mut Reader::new(&header);
        let streams = read_streams(header)?;
        let rows = read_row_keys(header, &streams)?.len();
        Ok(Self { encoded, streams, rows })
    }

    /// Returns the streams. Rows refer to a stream by its index in this slice.
    #[must_use]
    pub fn streams(&self) -> &[ChunkStream] {
        &self.streams
    }

    /// Returns the number of rows.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Returns the encoded chunk.
    #[must_use]
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// Returns the stream index and timestamp of each row, in arrival order. Each call decompresses them
    /// again, which keeps the memory use of a buffered chunk low.
    ///
    /// # Errors
    /// [`CodecError`] if the chunk is corrupt.
    pub fn row_keys(&self) -> Result<Vec<(u32, i64)>, CodecError> {
        let header = read_header(&mut Reader::new(&self.encoded))?;
        let header = &mut Reader::new(&header);
        skip_streams(header)?;
        read_row_keys(header, &self.streams)
    }

    /// Decompresses all rows, including their lines and metadata.
    ///
    /// # Errors
    /// [`CodecError`] if the chunk is corrupt.
    pub fn decompress(&self) -> Result<LogRows, CodecError> {
        let input = &mut Reader::new(&self.encoded);
        input.u8()?;
        EncodedFrame::skip(input)?;
        LogRows::read(self.row_keys()?, input)
    }

    /// Re-encodes the chunk with only the rows for which `keep(stream, row)` is true, or returns `None`
    /// if no row remains. The remaining streams keep their hashes, so that a retried request is still
    /// detected.
    ///
    /// # Errors
    /// [`CodecError`] if the chunk is corrupt.
    pub fn retain(
        &self,
        keep: &mut dyn FnMut(u32, &LogRow<'_>) -> bool,
    ) -> Result<Option<Vec<u8>>, CodecError> {
        let labels: Vec<Vec<(&str, &str)>> =
            self.streams.iter().map(|stream| stream.labels.iter().collect()).collect();
        let (mut writer, mut is_retained) = (LogsWriter::new(), vec![false; labels.len()]);
        self.decompress()?.for_each(|stream, row: &LogRow<'_>| {
            if keep(stream, row) {
                writer.push(&labels[stream as usize], row);
                is_retained[stream as usize] = true;
            }
        });
        if !is_retained.contains(&true) {
            return Ok(None);
        }

        for ((stream, labels), _) in
            self.streams.iter().zip(&labels).zip(is_retained).filter(|(_, is_retained)| *is_retained)
        {
            writer.set_hash(labels, stream.hash);
        }
        Ok(Some(writer.finish()))
    }
}

fn read_header(input: &mut Reader<'_>) -> Result<Vec<u8>, CodecError> {
    if input.u8()? != VERSION {
        return Err(CodecError::Invalid("unsupported log chunk version"));
    }
    frame::read(input)
}

fn read_streams(input: &mut Reader<'_>) -> Result<Box<[ChunkStream]>, CodecError> {
    let count = input.count(13)?;
    let mut streams = Vec::with_capacity(count);
    for _ in 0..count {
        let labels = Labels::decode(input)?;
        let (rows, bytes, min_ns) = (input.u64()?, input.u64()?, input.i64()?);
        let max_ns = min_ns.wrapping_add(input.u64()? as i64);
        let mut hash = [0; 8];
        hash.copy_from_slice(input.raw(8)?);
        streams.push(ChunkStream { labels, rows, bytes, min_ns, max_ns, hash: u64::from_le_bytes(hash) });
    }
    Ok(streams.into())
}

fn skip_streams(input: &mut Reader<'_>) -> Result<(), CodecError> {
    for _ in 0..input.count(13)? {
        Labels::skip(input)?;
        (0..4).try_for_each(|_| input.u64().map(drop))?;
        input.raw(8)?;
    }
    Ok(())
}

/// Reads the stream index and timestamp of each row, which make up the rest of the header.
fn read_row_keys(input: &mut Reader<'_>, streams: &[ChunkStream]) -> Result<Vec<(u32, i64)>, CodecError> {
    let runs = input.count(2)?;
    let mut runs_input = input.clone();
    let mut rows = 0usize;
    for _ in 0..runs {
        let stream = input.u64()?;
        if stream >= streams.len() as u64 {
            return Err(CodecError::Invalid("log row refers to an unknown stream"));
        }
        rows = usize::try_from(input.u64()?)
            .ok()
            .and_then(|run_len| rows.checked_add(run_len))
            .ok_or(CodecError::Truncated)?;
    }
    let unit =
        1000i64.checked_pow(u32::from(input.u8()?)).ok_or(CodecError::Invalid("unknown timestamp unit"))?;
    // Each timestamp uses at least one byte, so this check keeps a corrupt count from causing a large
    // allocation.
    if rows > input.rest().len() {
        return Err(CodecError::Truncated);
    }
    let (mut row_keys, mut time) = (Vec::with_capacity(rows), 0i64);
    for _ in 0..runs {
        let (stream, rows) = (runs_input.u32()?, runs_input.u64()? as usize);
        input.i64s(rows, |delta| {
            time = time.wrapping_add(delta);
            row_keys.push((stream, time.wrapping_mul(unit)));
        })?;
    }
    if input.is_empty() {
        Ok(row_keys)
    } else {
        Err(CodecError::Invalid("trailing bytes after log chunk timestamps"))
    }
}
