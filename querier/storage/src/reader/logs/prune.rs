//! Skips the blocks whose Bloom filter rules out a query's required strings.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use tricord_model::ShardId;

use super::select::{BlockLocation, SelectedBlock};
use crate::keys::{self, GenerationId, KeySection};
use crate::log_block::BloomFilter;
use crate::logs::disk::is_small_generation;
use crate::logs::{LogsQuery, RequiredStrings};
use crate::manifest::ManifestEntry;
use crate::{Error, StoreReader};

/// The selected blocks of one generation of a shard.
struct GenerationBlocks {
    generation: (i64, ManifestEntry),
    /// The position of each block, by block number.
    blocks: BTreeMap<u32, BlockPosition>,
}

/// The position of a block in the lists of blocks: `lists[list][index]`.
struct BlockPosition {
    list: usize,
    index: usize,
}

impl StoreReader {
    /// Removes from each list the blocks that cannot contain the query's required strings.
    pub(super) fn prune_blocks<'s>(
        &self,
        query: &LogsQuery,
        lists: impl Iterator<Item = &'s mut Vec<SelectedBlock>>,
    ) -> Result<(), Error> {
        let mut lists: Vec<_> = lists.collect();
        let mut generations: BTreeMap<(ShardId, GenerationId), GenerationBlocks> = BTreeMap::new();
        let mut is_pruned: Vec<Vec<bool>> = lists.iter().map(|blocks| vec![false; blocks.len()]).collect();
        for (list, blocks) in lists.iter().enumerate() {
            for (index, block) in blocks.iter().enumerate() {
                match block.location {
                    BlockLocation::Memory(ref loaded) => {
                        is_pruned[list][index] = !may_match(query, &loaded.encoded.filter, block)?;
                    }
                    BlockLocation::Disk { generation, number } => {
                        let (window_ms, entry) = generation;
                        let group = generations.entry((block.shard, entry.generation(window_ms)));
                        let group =
                            group.or_insert_with(|| GenerationBlocks { generation, blocks: BTreeMap::new() });
                        group.blocks.insert(number, BlockPosition { list, index });
                    }
                }
            }
        }

        for ((shard, _), GenerationBlocks { generation, blocks }) in generations {
            self.check_cancel()?;
            let reader = self.generation_reader(generation, shard);
            let Some((first, _)) = blocks.first_key_value() else { continue };
            let Some((last, _)) = blocks.last_key_value() else { continue };

            let mut pending = blocks.iter().peekable();
            // Returns whether more filters are needed.
            let mut test_filter = |number: u32, filter: &[u8]| -> Result<bool, Error> {
                if let Some((_, position)) = pending.next_if(|(candidate, _)| **candidate == number) {
                    let block = &lists[position.list][position.index];
                    reader.bytes_read.fetch_add(filter.len() as u64, Ordering::Relaxed);
                    is_pruned[position.list][position.index] = !may_match(query, filter, block)?;
                }
                Ok(pending.peek().is_some())
            };

            if is_small_generation(&generation.1)
                && let Some(filters) = reader.cached_log_filters()?
            {
                for (number, filter) in filters.iter() {
                    reader.attribute_corruption(test_filter(*number, filter.as_slice()))?;
                }
            } else {
                // One range scan reads the filters in half the time that point reads need.
                let block_key = |number| keys::block(reader.prefix(), KeySection::LogFilters, number);
                let from = block_key(*first);
                let to = block_key(last + 1);
                reader.scan(keys::INDEX, &from, &to, &mut |key, filter| {
                    test_filter(keys::block_number(key)?, filter)
                })?;
            }

            if pending.next().is_some() {
                return Err(reader.report_corruption("log block filter is missing".to_owned()));
            }
        }

        for (blocks, is_pruned) in lists.iter_mut().zip(is_pruned) {
            let mut is_pruned = is_pruned.into_iter();
            blocks.retain(|block| {
                let is_pruned = is_pruned.next().unwrap_or_default();
                if is_pruned {
                    self.skip_log_block(block);
                }
                !is_pruned
            });
        }
        Ok(())
    }
}

/// Returns whether the block's selected streams may have records that contain all required strings.
fn may_match(query: &LogsQuery, filter: &[u8], block: &SelectedBlock) -> Result<bool, Error> {
    let filter = BloomFilter::read_unverified(filter)?;
    let may_contain = |required: &RequiredStrings| {
        required.any_of.iter().any(|probe| filter.may_contain(probe))
            || block.streams().any(|stream| (required.is_in_labels)(&stream.labels))
    };
    Ok(query.required_strings.iter().all(may_contain))
}
