//! Compressed frames that are decompressed on first access.

use std::cell::OnceCell;

use tricord_model::codec::Reader;
use tricord_model::logs::frame::Frame;

use super::encode::PARTS;
use crate::Error;

/// A part, of which only the size may be known.
#[derive(Debug)]
pub(crate) struct LazyFrame<'a> {
    frame: Option<Frame<'a>>,
    size: usize,
    content: OnceCell<Vec<u8>>,
}

impl<'a> LazyFrame<'a> {
    /// One that is inflated already.
    pub(crate) fn plain(content: Vec<u8>) -> Self {
        Self { frame: None, size: content.len(), content: OnceCell::from(content) }
    }

    /// The parts of a sink, which lie one after the other.
    pub(crate) fn parts(input: &mut Reader<'a>) -> Result<[Self; PARTS], Error> {
        let mut parts = [const { None }; PARTS];
        for part in &mut parts {
            let frame = Frame::take(input)?;
            *part = Some(Self { frame: Some(frame), size: frame.size(), content: OnceCell::new() });
        }
        Ok(parts.map(|part| part.unwrap_or_else(|| Self::plain(Vec::new()))))
    }

    /// How many bytes it has.
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// Its bytes.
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

    /// Its bytes, for good.
    pub(crate) fn take(self) -> Result<Vec<u8>, Error> {
        self.get()?;
        Ok(self.content.into_inner().unwrap_or_default())
    }
}
