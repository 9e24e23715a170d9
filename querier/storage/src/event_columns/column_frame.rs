//! A string column in a frame of its own, which a reader can decompress without the other columns.
//!
//! The frame holds the six sections of [`encode`](super::encode), each with a length prefix.

use tricord_model::codec::Reader;
use tricord_model::logs::frame;

use super::decode::ColumnReader;
use super::encode::{ColumnEncoder, SECTION_COUNT};
use super::frame_builder::{Compression, FrameBuilder};
use super::lazy_frame::LazyFrame;
use crate::Error;

/// A column frame that is decompressed on first access.
#[derive(Debug)]
pub(crate) enum LazyColumn<'a> {
    /// The input, which starts with the frame.
    Compressed(Reader<'a>),
    Decompressed(Box<ColumnReader<'a>>),
}

impl<'a> LazyColumn<'a> {
    /// Returns a reader in which the column has index 0.
    #[inline]
    pub(crate) fn open(&mut self) -> Result<&mut ColumnReader<'a>, Error> {
        if let Self::Compressed(compressed) = self {
            *self = Self::Decompressed(Box::new(read_column(compressed)?));
        }
        match self {
            Self::Decompressed(columns) => Ok(columns),
            Self::Compressed(_) => Err(Error::corrupt("column frame is missing")),
        }
    }
}

/// The column frames of a block by their index, with `None` for those that are still compressed.
pub(crate) type DecompressedColumns = Vec<Option<ColumnReader<'static>>>;

/// Returns the decompressed frames among `columns`.
pub(crate) fn into_decompressed(columns: Vec<LazyColumn<'_>>) -> Result<DecompressedColumns, Error> {
    let to_owned = |column| match column {
        LazyColumn::Compressed(_) => Ok(None),
        LazyColumn::Decompressed(column) => column.into_owned().map(Some),
    };
    columns.into_iter().map(to_owned).collect()
}

/// Decompresses the column frame at the start of `input`.
pub(super) fn read_column<'a>(input: &mut Reader<'_>) -> Result<ColumnReader<'a>, Error> {
    let content = frame::read(input)?;
    let input = &mut Reader::new(&content);
    let mut sections = [const { Vec::new() }; SECTION_COUNT];
    for section in &mut sections {
        *section = input.bytes()?.to_vec();
    }

    if input.is_empty() {
        ColumnReader::read(sections.map(LazyFrame::from_decompressed))
    } else {
        Err(Error::corrupt("column frame has trailing bytes"))
    }
}

/// Writes column frames, and reuses its buffers between them.
#[derive(Default)]
pub(crate) struct ColumnFrameWriter {
    /// The encoder of the next column.
    pub(crate) encoder: ColumnEncoder,
    frame: FrameBuilder,
}

impl ColumnFrameWriter {
    /// Appends the frame of the column in the encoder, and clears the encoder.
    pub(crate) fn write(&mut self, compression: Compression, out: &mut Vec<u8>) {
        self.encoder.sections().into_iter().for_each(|section| self.frame.append(section));
        self.frame.write_with(compression, out);

        self.encoder.clear();
        self.frame.clear();
    }
}
