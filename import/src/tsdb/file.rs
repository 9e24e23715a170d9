//! Buffered reads at arbitrary offsets of a block's files.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use tricord_model::codec::split_varint;

use crate::error::Error;

/// Maximum size of a series entry or a chunk.
const MAX_RECORD_BYTES: u64 = 64 << 20;
const MAX_VARINT_BYTES: u64 = 10;
const CHECKSUM_STEP_BYTES: u64 = 1 << 20;

/// A file that keeps its most recently read range in memory.
pub(super) struct BufferedFile {
    file: File,
    pub(super) len: u64,
    /// The minimum size of a read from the file.
    pub(super) read_ahead_bytes: u64,
    buffer: Vec<u8>,
    buffer_offset: u64,
}

impl BufferedFile {
    /// Opens a file, checks its magic number, and returns it with its format version.
    pub(super) fn open(path: &Path, magic: u32) -> Result<(Self, u8), Error> {
        let file = File::open(path)?;
        let len = file.metadata()?.len();
        let mut file = Self { file, len, read_ahead_bytes: 0, buffer: Vec::new(), buffer_offset: 0 };
        if file.read_u32(0)? != magic {
            return Err(Error::corrupt("invalid magic number"));
        }
        let version = file.read(4, 1)?[0];
        Ok((file, version))
    }

    pub(super) fn read(&mut self, offset: u64, len: u64) -> Result<&[u8], Error> {
        let end = self.checked_end(offset, len)?;
        if offset < self.buffer_offset || end > self.buffer_offset + self.buffer.len() as u64 {
            self.buffer.resize(len.max(self.read_ahead_bytes).min(self.len - offset) as usize, 0);
            self.buffer_offset = offset;
            self.file.read_exact_at(&mut self.buffer, offset)?;
        }
        Ok(&self.buffer[(offset - self.buffer_offset) as usize..(end - self.buffer_offset) as usize])
    }

    fn checked_end(&self, offset: u64, len: u64) -> Result<u64, Error> {
        offset.checked_add(len).filter(|end| *end <= self.len).ok_or_else(|| {
            Error::Corrupt(format!(
                "{len} bytes at offset {offset} exceed the file size of {} bytes",
                self.len
            ))
        })
    }

    pub(super) fn read_u32(&mut self, offset: u64) -> Result<u32, Error> {
        Ok(self.read(offset, 4)?.iter().fold(0, |value, byte| (value << 8) | u32::from(*byte)))
    }

    /// Returns a varint and the offset after it.
    pub(super) fn read_varint(&mut self, offset: u64) -> Result<(u64, u64), Error> {
        let len = self.len.saturating_sub(offset).clamp(1, MAX_VARINT_BYTES);
        let (value, rest) = split_varint(self.read(offset, len)?)?;
        Ok((value, offset + len - rest.len() as u64))
    }

    /// Reads a record with a varint length and a checksum. The length omits `header_bytes` of the contents.
    pub(super) fn read_record(&mut self, offset: u64, header_bytes: u64) -> Result<&[u8], Error> {
        let (len, start) = self.read_varint(offset)?;
        if len > MAX_RECORD_BYTES {
            return Err(Error::Corrupt(format!("invalid length {len} at offset {offset}")));
        }
        self.read_checked(start, len + header_bytes)
    }

    /// Reads `len` bytes and verifies the checksum that follows them.
    pub(super) fn read_checked(&mut self, offset: u64, len: u64) -> Result<&[u8], Error> {
        let (contents, checksum) = self.read(offset, len + 4)?.split_at(len as usize);
        if checksum == crc32c::crc32c(contents).to_be_bytes() {
            Ok(contents)
        } else {
            Err(checksum_mismatch(offset))
        }
    }

    /// Verifies a section with a 4-byte length and a checksum without loading all of it. Returns the offset
    /// and length of its contents.
    pub(super) fn verify_section(&mut self, offset: u64) -> Result<(u64, u64), Error> {
        let len = u64::from(self.read_u32(offset)?);
        let start = offset + 4;
        let end = self.checked_end(start, len)?;
        let mut checksum = 0;
        for step in (start..end).step_by(CHECKSUM_STEP_BYTES as usize) {
            checksum = crc32c::crc32c_append(checksum, self.read(step, CHECKSUM_STEP_BYTES.min(end - step))?);
        }
        if self.read_u32(end)? == checksum { Ok((start, len)) } else { Err(checksum_mismatch(offset)) }
    }

    /// Verifies a section and returns its contents, which do not pass through the buffer.
    pub(super) fn load_section(&mut self, offset: u64) -> Result<Vec<u8>, Error> {
        let (start, len) = self.verify_section(offset)?;
        let mut contents = vec![0; len as usize];
        self.file.read_exact_at(&mut contents, start)?;
        Ok(contents)
    }
}

fn checksum_mismatch(offset: u64) -> Error {
    Error::Corrupt(format!("checksum mismatch at offset {offset}"))
}
