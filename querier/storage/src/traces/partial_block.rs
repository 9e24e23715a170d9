//! Span blocks whose columns are read from storage only on demand.
//!
//! A query about one service needs a few rows from each of hundreds of blocks, and looking up a block costs about as
//! much as decoding those rows. The read cache therefore keeps the prefix of such a block, which has its headers and
//! IDs. If the block's index has cached the query's columns, the block is not read at all.

use std::cell::OnceCell;
use std::sync::{Arc, Weak};

use super::block::BlockIndex;
use super::spans::StoredBlock;
use crate::Error;
use crate::generation::{CacheWeight, GenerationReader, StoredValue};
use crate::keys::{self, KeySection};

/// The number of leading bytes that identify a block, together with its length. A snapshot can replace a block during
/// a query. These bytes include the time bounds and, unless the block has weights, the checksum of the headers.
pub(super) const BLOCK_IDENTITY_BYTES: usize = 64;

/// A block of which at least the headers and IDs are in memory.
#[derive(Clone, Copy)]
pub(crate) struct PartialBlock<'a> {
    /// The entire block if there is no loader. Otherwise, it has an index and ends after the IDs.
    pub(crate) prefix: StoredBlock<'a>,
    loader: Option<&'a dyn BlockLoader>,
}

impl<'a> PartialBlock<'a> {
    /// Returns the entire block, and reads it if necessary.
    pub(crate) fn load(self) -> Result<StoredBlock<'a>, Error> {
        let Some(loader) = self.loader else { return Ok(self.prefix) };
        Ok(StoredBlock { bytes: loader.load()?, index: self.prefix.index })
    }
}

impl<'a> From<StoredBlock<'a>> for PartialBlock<'a> {
    fn from(block: StoredBlock<'a>) -> Self {
        Self { prefix: block, loader: None }
    }
}

/// Hides the invariant lifetime of [`DeferredBlock`] from the types that borrow it.
trait BlockLoader {
    fn load(&self) -> Result<&[u8], Error>;
}

/// The cached prefix of a block.
pub(super) struct BlockPrefix {
    bytes: Box<[u8]>,
    block_len: usize,
    /// The index has its own cache entry, which accounts for its memory.
    index: Weak<BlockIndex>,
}

impl BlockPrefix {
    pub(super) fn new(block: &[u8], index: &Arc<BlockIndex>) -> Self {
        Self { bytes: block[..index.prefix_len].into(), block_len: block.len(), index: Arc::downgrade(index) }
    }

    fn is_from(&self, block: &[u8]) -> bool {
        let identity = &self.bytes[..self.bytes.len().min(BLOCK_IDENTITY_BYTES)];
        block.len() == self.block_len && block.starts_with(identity)
    }
}

impl CacheWeight for BlockPrefix {
    fn weight(&self) -> usize {
        // A weak reference keeps the allocation of an evicted index, without its contents.
        self.bytes.len() + size_of::<BlockIndex>()
    }
}

/// A block of a generation that is read on first use.
pub(super) struct DeferredBlock<'a, 'r> {
    reader: &'a GenerationReader<'r>,
    number: u32,
    prefix: Arc<BlockPrefix>,
    index: Arc<BlockIndex>,
    bytes: OnceCell<StoredValue<'r>>,
}

impl<'a, 'r> DeferredBlock<'a, 'r> {
    /// Returns `None` unless the cache has a prefix under `key` and also its index.
    pub(super) fn from_cache(reader: &'a GenerationReader<'r>, number: u32, key: u128) -> Option<Self> {
        let prefix = reader.cache.get::<BlockPrefix>(key)?;
        let index = prefix.index.upgrade()?;
        Some(Self { reader, number, prefix, index, bytes: OnceCell::new() })
    }

    pub(super) fn as_partial(&self) -> PartialBlock<'_> {
        let prefix = StoredBlock { bytes: &self.prefix.bytes, index: Some(&self.index) };
        PartialBlock { prefix, loader: Some(self) }
    }
}

impl BlockLoader for DeferredBlock<'_, '_> {
    fn load(&self) -> Result<&[u8], Error> {
        if let Some(bytes) = self.bytes.get() {
            return Ok(&bytes[..]);
        }

        let bytes = self.reader.required_block(keys::DATA, KeySection::Spans, self.number)?;
        if !self.prefix.is_from(&bytes) {
            return Err(self.reader.removed_error());
        }

        let bytes = self.bytes.get_or_init(|| bytes);
        Ok(&bytes[..])
    }
}
