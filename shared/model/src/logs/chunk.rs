//! Reading a chunk: what it says of its streams and times at once, texts only when they are asked for.

use bytes::Bytes;

use super::frame::{self, Frame};
use super::writer::{LogsWriter, VERSION};
use super::{LogRow, LogRows};
use crate::Labels;
use crate::codec::{CodecError, Reader};

/// A stream's part of a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkStream {
    /// Its labels.
    pub labels: Labels,
    /// How many rows are of it.
    pub rows: u64,
    /// Bytes of their texts and metadata.
    pub bytes: u64,
    /// The earliest time.
    pub min_ns: i64,
    /// The latest time.
    pub max_ns: i64,
    /// A hash of the stream's whole part as it was sent: labels, times, texts and metadata, in any order. A repeated
    /// request has it again, also where rows were taken out since. See also [`LogsWriter::salt_hashes`].
    pub hash: u64,
}

/// Records of one tenant for one shard, compressed.
#[derive(Clone, Debug)]
pub struct LogsChunk {
    encoded: Bytes,
    streams: Box<[ChunkStream]>,
    rows: usize,
}

impl LogsChunk {
    /// Reads what [`LogsWriter::finish`] wrote, but no texts.
    ///
    /// # Errors
    /// [`CodecError`] when the bytes end early, are damaged, or carry another version.
    pub fn read(encoded: Bytes) -> Result<Self, CodecError> {
        let input = &mut Reader::new(&encoded);
        let head = read_head(input)?;
        for _ in 0..3 {
            Frame::take(input)?;
        }
        if !input.is_empty() {
            return Err(CodecError::Invalid("bytes after the end of a chunk"));
        }
        let head = &mut Reader::new(&head);
        let streams = read_streams(head)?;
        let rows = read_rows(head, &streams)?.len();
        Ok(Self { encoded, streams, rows })
    }

    /// Its streams; rows name them by their places here.
    #[must_use]
    pub fn streams(&self) -> &[ChunkStream] {
        &self.streams
    }

    /// How many rows it has.
    #[must_use]
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// The chunk as it was written.
    #[must_use]
    pub fn encoded(&self) -> &Bytes {
        &self.encoded
    }

    /// Stream and time of each row in order of arrival. They are inflated anew by each call, so that a chunk that waits in
    /// memory takes little.
    ///
    /// # Errors
    /// [`CodecError`] when the chunk is damaged.
    pub fn heads(&self) -> Result<Vec<(u32, i64)>, CodecError> {
        let head = read_head(&mut Reader::new(&self.encoded))?;
        let head = &mut Reader::new(&head);
        skip_streams(head)?;
        read_rows(head, &self.streams)
    }

    /// Inflates the texts.
    ///
    /// # Errors
    /// [`CodecError`] when the chunk is damaged.
    pub fn open(&self) -> Result<LogRows, CodecError> {
        let input = &mut Reader::new(&self.encoded);
        input.u8()?;
        Frame::skip(input)?;
        LogRows::read(self.heads()?, input)
    }

    /// The chunk anew with those rows only for which `keep` is true, by stream and time; `None` where none is left.
    /// Streams that are left keep their hashes, so that a repeated request is still recognised.
    ///
    /// # Errors
    /// [`CodecError`] when the chunk is damaged.
    pub fn retain(&self, keep: &dyn Fn(u32, i64) -> bool) -> Result<Option<Vec<u8>>, CodecError> {
        let kept = self.heads()?.iter().filter(|(stream, time_ns)| keep(*stream, *time_ns)).count();
        if kept == 0 {
            return Ok(None);
        }
        if kept == self.rows {
            return Ok(Some(self.encoded.to_vec()));
        }
        let labels: Vec<Vec<(&str, &str)>> =
            self.streams.iter().map(|stream| stream.labels.iter().collect()).collect();
        let (mut writer, mut is_left) = (LogsWriter::new(), vec![false; labels.len()]);
        self.open()?.for_each(|stream, row: &LogRow<'_>| {
            if keep(stream, row.time_ns) {
                writer.push(&labels[stream as usize], row);
                is_left[stream as usize] = true;
            }
        });
        for ((stream, labels), _) in
            self.streams.iter().zip(&labels).zip(is_left).filter(|(_, is_left)| *is_left)
        {
            writer.set_hash(labels, stream.hash);
        }
        Ok(Some(writer.finish()))
    }
}

fn read_head(input: &mut Reader<'_>) -> Result<Vec<u8>, CodecError> {
    if input.u8()? != VERSION {
        return Err(CodecError::Invalid("unknown version of a chunk of logs"));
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

/// Stream and time of each row, to the end of the head.
fn read_rows(input: &mut Reader<'_>, streams: &[ChunkStream]) -> Result<Vec<(u32, i64)>, CodecError> {
    let runs = input.count(2)?;
    let mut runs_at = input.clone();
    let mut rows = 0usize;
    for _ in 0..runs {
        let stream = input.u64()?;
        if stream >= streams.len() as u64 {
            return Err(CodecError::Invalid("row of an unknown stream"));
        }
        rows = usize::try_from(input.u64()?)
            .ok()
            .and_then(|more| rows.checked_add(more))
            .ok_or(CodecError::Truncated)?;
    }
    let unit =
        1000i64.checked_pow(u32::from(input.u8()?)).ok_or(CodecError::Invalid("unknown unit of time"))?;
    // Each time takes a byte at least, so a wrong count allocates nothing.
    if rows > input.rest().len() {
        return Err(CodecError::Truncated);
    }
    let (mut heads, mut time) = (Vec::with_capacity(rows), 0i64);
    for _ in 0..runs {
        let (stream, rows) = (runs_at.u32()?, runs_at.u64()? as usize);
        input.i64s(rows, |difference| {
            time = time.wrapping_add(difference);
            heads.push((stream, time.wrapping_mul(unit)));
        })?;
    }
    if input.is_empty() { Ok(heads) } else { Err(CodecError::Invalid("bytes after the times of a chunk")) }
}
