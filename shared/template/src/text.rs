//! Go strings, which may hold any bytes: `slice` and `trunc` can split a character.

use std::borrow::Cow;
use std::ops::{Deref, Range};
use std::rc::Rc;

/// The bytes of a string.
#[derive(Clone, Debug)]
pub enum GoString<'a> {
    /// Part of the template or of its input.
    Borrowed(&'a [u8]),
    /// An owned buffer. Cloning it is charged to the budget.
    Owned(Vec<u8>),
    /// A reference-counted buffer, which is free to clone.
    Shared(Rc<[u8]>),
}

impl GoString<'_> {
    /// Returns the bytes in `range`. Only shared text allocates.
    #[inline]
    pub fn slice(self, range: Range<usize>) -> Self {
        match self {
            Self::Borrowed(bytes) => Self::Borrowed(&bytes[range]),
            Self::Owned(mut bytes) => {
                bytes.truncate(range.end);
                bytes.drain(..range.start);
                Self::Owned(bytes)
            }
            Self::Shared(bytes) => Self::Shared(Rc::from(&bytes[range])),
        }
    }
}

impl Deref for GoString<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Self::Borrowed(bytes) => bytes,
            Self::Owned(bytes) => bytes,
            Self::Shared(bytes) => bytes,
        }
    }
}

impl From<Vec<u8>> for GoString<'_> {
    #[inline]
    fn from(bytes: Vec<u8>) -> Self {
        Self::Owned(bytes)
    }
}

/// Decodes UTF-8. As in Go, each invalid byte becomes one U+FFFD.
pub fn to_str_lossy(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => {
            let mut text = String::with_capacity(bytes.len() + 8);
            for chunk in bytes.utf8_chunks() {
                text.push_str(chunk.valid());
                text.extend(chunk.invalid().iter().map(|_| char::REPLACEMENT_CHARACTER));
            }
            Cow::Owned(text)
        }
    }
}
