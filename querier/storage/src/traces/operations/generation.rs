//! Reads the operation indexes of generations, and derives the indexes that are not stored.

use std::sync::atomic::Ordering;

use super::builder::OperationIndexBuilder;
use super::index::OperationIndex;
use crate::Error;
use crate::generation::GenerationReader;
use crate::keys::{self, KeySection};
use crate::traces::block::to_columnar;

/// Verifies that a generation's stored index matches its blocks. An incomplete index depends on the limits of the
/// release that wrote it, so it is only decoded.
pub(crate) fn check_index(generation: &GenerationReader<'_>) -> Result<(), Error> {
    let Some(index) = read_stored_index(generation)? else { return Ok(()) };
    let mut stored = OperationIndexBuilder::default();
    stored.add_index(&index)?;

    if stored.is_complete() && stored.encode() != index_blocks(generation, &|| Ok(()))?.encode() {
        return Err(Error::corrupt("operation index does not match the span blocks"));
    }
    Ok(())
}

pub(crate) fn read_stored_index(generation: &GenerationReader<'_>) -> Result<Option<OperationIndex>, Error> {
    let stored = generation.get(keys::INDEX, &keys::section(generation.prefix(), KeySection::Operations))?;
    generation.attribute_corruption(stored.map(|stored| OperationIndex::decode(stored.to_vec())).transpose())
}

pub(crate) fn index_blocks(
    generation: &GenerationReader<'_>,
    check_cancel: &dyn Fn() -> Result<(), Error>,
) -> Result<OperationIndexBuilder, Error> {
    let mut builder = OperationIndexBuilder::default();
    let (from, to) = generation.block_range(KeySection::Spans, None);
    generation.scan(keys::DATA, &from, &to, &mut |_, block| {
        check_cancel()?;
        generation.bytes_read.fetch_add(block.len() as u64, Ordering::Relaxed);
        builder.add_block(to_columnar(block)?[..].into())?;
        Ok(true)
    })?;
    Ok(builder)
}
