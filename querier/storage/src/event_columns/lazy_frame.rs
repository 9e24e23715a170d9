//! Compressed frames that are decompressed on first access.

use std::cell::OnceCell;

use tricord_model::codec::Reader;
use tricord_model::logs::frame::EncodedFrame;

use super::encode::SECTION_COUNT;
use crate::Error;

/// A column section. Its size is known without decompressing it.
#[derive(Debug)]
pub(crate) struct LazyFrame<'a> {
    frame: Option<EncodedFrame<'a>>,
    size: usize,
    content: OnceCell<Vec<u8>>,
}

impl<'a> LazyFrame<'a> {
    /// Wraps content that is already decompressed.
    pub(crate) fn from_decompressed(content: Vec<u8>) -> Self {
        Self { frame: None, size: content.len(), content: OnceCell::from(content) }
    }

    /// Reads the consecutive frames that hold the sections of a `ColumnEncoder`.
    pub(crate) fn read_sections(input: &mut Reader<'a>) -> Result<[Self; SECTION_COUNT], Error> {
        let mut sections = [const { None }; SECTION_COUNT];
        for section in &mut sections {
            let frame = EncodedFrame::read_verified(input)?;
            *section =
                Some(Self { frame: Some(frame), size: frame.uncompressed_len(), content: OnceCell::new() });
        }
        Ok(sections.map(|section| section.unwrap_or_else(|| Self::from_decompressed(Vec::new()))))
    }

    /// Returns the decompressed size in bytes.
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Returns the content, decompressing it if necessary.
    #[inline]
    pub(crate) fn get(&self) -> Result<&[u8], Error> {
        match self.content.get() {
            Some(content) => Ok(content),
            None => self.decompress(),
        }
    }

    #[cold]
    fn decompress(&self) -> Result<&[u8], Error> {
        let content = self.frame.as_ref().map(EncodedFrame::decompress).transpose()?.unwrap_or_default();
        Ok(self.content.get_or_init(|| content))
    }

    /// Returns a decompressed frame, which does not borrow the block.
    pub(crate) fn into_owned(self) -> Result<LazyFrame<'static>, Error> {
        self.into_content().map(LazyFrame::from_decompressed)
    }

    /// Consumes the frame and returns its decompressed content.
    pub(crate) fn into_content(self) -> Result<Vec<u8>, Error> {
        self.get()?;
        Ok(self.content.into_inner().unwrap_or_default())
    }
}
