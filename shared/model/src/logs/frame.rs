//! Frames: the independently compressed and checksummed sections of log chunks and blocks.
//!
//! A frame consists of the uncompressed length (varint), the stored length (varint), four bytes of XXH3 over
//! the stored bytes (seeded with the uncompressed length), and the stored bytes. These are compressed with
//! zstd unless both lengths are equal.

use std::cell::RefCell;
use std::io;

use xxhash_rust::xxh3::xxh3_64_with_seed;
use zstd::stream::raw::{Encoder, InBuffer, Operation, OutBuffer};

use crate::codec::{CodecError, Reader, Writer};

/// Maximum uncompressed size of a frame. A frame that declares more is rejected.
pub const MAX_BYTES: usize = 256 << 20;
/// Shorter content would grow if it were compressed.
const MIN_PACKED: usize = 32;

thread_local! {
    /// Cached per thread, because creating a zstd context costs more than processing a small frame.
    static DEFLATER: RefCell<Option<(i32, zstd::bulk::Compressor<'static>)>> = const { RefCell::new(None) };
    static CUTTER: RefCell<Option<(i32, Encoder<'static>)>> = const { RefCell::new(None) };
    static INFLATER: RefCell<Option<zstd::bulk::Decompressor<'static>>> = const { RefCell::new(None) };
}

fn deflate(level: i32, content: &[u8]) -> io::Result<Vec<u8>> {
    DEFLATER.with_borrow_mut(|deflater| {
        let (current, compressor) = match deflater {
            Some(deflater) => deflater,
            None => deflater.insert((level, zstd::bulk::Compressor::new(level)?)),
        };
        if *current != level {
            compressor.set_compression_level(level)?;
            *current = level;
        }
        compressor.compress(content)
    })
}

/// Like [`compress`], but starts a new zstd block at each boundary, so that each section gets its own entropy
/// tables.
fn deflate_cut(level: i32, content: &[u8], cuts: &[usize]) -> io::Result<Vec<u8>> {
    CUTTER.with_borrow_mut(|cutter| {
        let encoder = match cutter {
            Some((current, encoder)) if *current == level => encoder,
            _ => &mut cutter.insert((level, Encoder::new(level)?)).1,
        };
        encoder.reinit()?;
        encoder.set_pledged_src_size(Some(content.len() as u64))?;
        // Each boundary adds a zstd block header.
        let room = zstd::zstd_safe::compress_bound(content.len()) + cuts.len() * 16 + 64;
        let mut packed = Vec::with_capacity(room);
        let mut out = OutBuffer::around(&mut packed);
        let mut from = 0;
        for to in cuts.iter().copied().chain([content.len()]) {
            let mut input = InBuffer::around(content.get(from..to).unwrap_or_default());
            while input.pos() < input.src.len() {
                encoder.run(&mut input, &mut out)?;
            }
            let left = if to < content.len() { encoder.flush(&mut out)? } else { 0 };
            if left > 0 {
                return Err(io::ErrorKind::OutOfMemory.into());
            }
            from = to;
        }
        if encoder.finish(&mut out, true)? > 0 { Err(io::ErrorKind::OutOfMemory.into()) } else { Ok(packed) }
    })
}

/// Decompresses zstd data whose uncompressed size is at most `len`. Each thread reuses one decompressor,
/// because creating one costs more than decompressing a small block.
///
/// # Errors
/// If the data is corrupt or decompresses to more than `len` bytes.
pub fn inflate(packed: &[u8], len: usize) -> io::Result<Vec<u8>> {
    INFLATER.with_borrow_mut(|inflater| {
        let inflater = match inflater {
            Some(inflater) => inflater,
            None => inflater.insert(zstd::bulk::Decompressor::new()?),
        };
        inflater.decompress(packed, len)
    })
}

fn checksum(len: usize, bytes: &[u8]) -> u32 {
    xxh3_64_with_seed(bytes, len as u64) as u32
}

/// Appends a frame. The content is compressed with zstd at `level` if that makes it smaller.
pub fn write(level: i32, content: &[u8], out: &mut Vec<u8>) {
    write_cut(level, content, &[], out);
}

/// Like [`write`], for content that consists of sections with different kinds of data. `boundaries` lists the
/// offsets between the sections in ascending order. Each section is compressed as a separate zstd block.
pub fn write_cut(level: i32, content: &[u8], cuts: &[usize], out: &mut Vec<u8>) {
    // If the compressor runs out of memory, the content is stored uncompressed.
    let packed = match content.len() {
        ..MIN_PACKED => None,
        _ if cuts.is_empty() => deflate(level, content).ok(),
        _ => deflate_cut(level, content, cuts).ok(),
    };
    let bytes = packed.as_deref().filter(|packed| packed.len() < content.len()).unwrap_or(content);
    put(content.len(), bytes, out);
}

/// Appends an uncompressed frame. Use it for small content, which takes longer to decompress than to read.
pub fn write_plain(content: &[u8], out: &mut Vec<u8>) {
    put(content.len(), content, out);
}

fn put(len: usize, bytes: &[u8], out: &mut Vec<u8>) {
    let writer = &mut Writer::new(out);
    writer.u64(len as u64);
    writer.u64(bytes.len() as u64);
    writer.raw(&checksum(len, bytes).to_le_bytes());
    writer.raw(bytes);
}

/// A frame whose checksum has been verified but whose content has not been decompressed.
#[derive(Clone, Copy, Debug)]
pub struct Frame<'a> {
    len: usize,
    bytes: &'a [u8],
}

impl<'a> Frame<'a> {
    /// Skips a frame without verifying its checksum.
    ///
    /// # Errors
    /// [`CodecError`] if the frame is truncated or declares an invalid size.
    pub fn skip(input: &mut Reader<'a>) -> Result<(), CodecError> {
        Self::parts(input).map(drop)
    }

    /// Reads a frame and verifies its checksum.
    ///
    /// # Errors
    /// [`CodecError`] if the frame is truncated or corrupt.
    pub fn take(input: &mut Reader<'a>) -> Result<Self, CodecError> {
        let (frame, expected) = Self::parts(input)?;
        if checksum(frame.len, frame.bytes) != expected {
            return Err(CodecError::Invalid("a frame is damaged"));
        }
        Ok(frame)
    }

    fn parts(input: &mut Reader<'a>) -> Result<(Self, u32), CodecError> {
        let len = input.u64()?;
        let packed = usize::try_from(input.u64()?).map_err(|_| CodecError::Truncated)?;
        let expected = input.u32_le()?;
        let bytes = input.raw(packed)?;
        let len = usize::try_from(len).ok().filter(|len| *len <= MAX_BYTES && *len >= packed);
        let len = len.ok_or(CodecError::Invalid("a frame claims an impossible size"))?;
        Ok((Self { len, bytes }, expected))
    }

    /// Returns the uncompressed size in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.len
    }

    /// Returns the uncompressed content.
    ///
    /// # Errors
    /// [`CodecError`] if decompression fails.
    pub fn inflate(&self) -> Result<Vec<u8>, CodecError> {
        if self.bytes.len() == self.len {
            return Ok(self.bytes.to_vec());
        }
        let content = inflate(self.bytes, self.len).ok().filter(|content| content.len() == self.len);
        content.ok_or(CodecError::Invalid("a frame cannot be decompressed"))
    }

    /// Returns the uncompressed content as a string.
    ///
    /// # Errors
    /// Same as [`EncodedFrame::decompress`], or if the content is not valid UTF-8.
    pub fn inflate_text(&self) -> Result<String, CodecError> {
        String::from_utf8(self.inflate()?).map_err(|_| CodecError::Invalid("text is not UTF-8"))
    }
}

/// Reads, verifies and decompresses a frame.
///
/// # Errors
/// Same as [`EncodedFrame::read_verified`] and [`EncodedFrame::decompress`].
pub fn read(input: &mut Reader<'_>) -> Result<Vec<u8>, CodecError> {
    Frame::take(input)?.inflate()
}
