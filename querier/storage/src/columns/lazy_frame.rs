//! Compressed frames that are decompressed on first access.

use std::cell::OnceCell;

use tricord_model::codec::Reader;
use tricord_model::logs::frame::Frame;

use super::encode::PARTS;
use crate::Error;

/// A column section. Its size is known without decompressing it.
#[derive(Debug)]
pub(crate) struct LazyFrame<'a> {
    frame: Option<Frame<'a>>,
    size: usize,
    content: OnceCell<Vec<u8>>,
}

impl<'a> LazyFrame<'a> {
    /// Wraps content that is already decompressed.
    pub(crate) fn plain(content: Vec<u8>) -> Self {
        Self { frame: None, size: content.len(), content: OnceCell::from(content) }
    }

    /// Reads the consecutive frames that hold the sections of a `ColumnEncoder`.
    pub(crate) fn parts(input: &mut Reader<'a>) -> Result<[Self; PARTS], Error> {
        let mut parts = [const { None }; PARTS];
        for part in &mut parts {
            let frame = Frame::take(input)?;
            *part = Some(Self { frame: Some(frame), size: frame.size(), content: OnceCell::new() });
        }
        Ok(parts.map(|part| part.unwrap_or_else(|| Self::plain(Vec::new()))))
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
            None => self.open(),
        }
    }

    #[cold]
    fn open(&self) -> Result<&[u8], Error> {
        let content = self.frame.as_ref().map(Frame::inflate).transpose()?.unwrap_or_default();
        Ok(self.content.get_or_init(|| content))
    }

    /// Consumes the frame and returns its decompressed content.
    pub(crate) fn take(self) -> Result<Vec<u8>, Error> {
        self.get()?;
        Ok(self.content.into_inner().unwrap_or_default())
    }
}
