//! Reads the operation indexes of generations, and derives the indexes that are not stored.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tricord_model::ShardId;

use super::builder::OperationIndexBuilder;
use super::index::OperationIndex;
use crate::Error;
use crate::reader::StoreReader;
use crate::shard::ManifestEntry;
use crate::window::cache::CacheKeyKind;
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, KeySection};

/// Returns the union of the indexes of generations that start at `window_ms`. All shards have nearly the same
/// operations, so the cache holds the union instead of each shard's index.
pub(super) fn merged_index(
    reader: &StoreReader,
    window_ms: i64,
    generations: &[(ShardId, ManifestEntry)],
) -> Result<Arc<OperationIndex>, Error> {
    let mut key = reader.core.cache.key(CacheKeyKind::MergedOperations);
    key.bytes(reader.tenant.as_str().as_bytes());
    for (shard, entry) in generations {
        key.generation(*shard, &(window_ms, *entry));
    }

    reader.core.cache.operations(key.finish(), || {
        let mut merged = OperationIndexBuilder::default();
        for (shard, entry) in generations {
            reader.check_cancel()?;
            let generation = reader.generation_reader((window_ms, *entry), *shard);
            let index = match read_stored_index(&generation)? {
                Some(index) => Arc::new(index),
                // A query that times out leaves the indexes that it has derived to the next query.
                None => {
                    let key = generation.cache_key(CacheKeyKind::DerivedOperations).finish();
                    let derive = || index_blocks(&generation, &|| reader.check_cancel())?.finish();
                    generation.cache.operations(key, derive)?
                }
            };
            generation.attribute_corruption(merged.add_index(&index))?;
        }
        merged.finish()
    })
}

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

fn read_stored_index(generation: &GenerationReader<'_>) -> Result<Option<OperationIndex>, Error> {
    let stored = generation.get(keys::INDEX, &keys::section(generation.prefix(), KeySection::Operations))?;
    generation.attribute_corruption(stored.map(|stored| OperationIndex::decode(stored.to_vec())).transpose())
}

fn index_blocks(
    generation: &GenerationReader<'_>,
    check_cancel: &dyn Fn() -> Result<(), Error>,
) -> Result<OperationIndexBuilder, Error> {
    let mut builder = OperationIndexBuilder::default();
    let (from, to) = generation.block_range(KeySection::Spans, None);
    generation.scan(keys::DATA, &from, &to, &mut |_, block| {
        check_cancel()?;
        generation.bytes_read.fetch_add(block.len() as u64, Ordering::Relaxed);
        builder.add_block(block.into())?;
        Ok(true)
    })?;
    Ok(builder)
}
