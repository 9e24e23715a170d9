//! Skips the blocks whose Bloom filter rules out a query's required strings.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use tricord_model::ShardId;

use super::reader::{Block, Place, Source};
use super::{LogsNeedle, LogsQuery};
use crate::events::Filter;
use crate::shard::ManifestEntry;
use crate::window::keys::{self, Generation, Section};
use crate::{Error, Reader};

/// Maps the block numbers of one generation and shard to the index of a source list and the index within that
/// list.
type Blocks = BTreeMap<u32, (usize, usize)>;

impl Reader {
    /// Removes the blocks that cannot contain the query's required strings from each list of sources.
    pub(super) fn sift<'s, 'r: 's>(
        &self,
        query: &LogsQuery,
        lists: impl Iterator<Item = &'s mut Vec<Source<'r>>>,
    ) -> Result<(), Error> {
        let mut lists: Vec<_> = lists.collect();
        let mut generations: BTreeMap<(ShardId, Generation), ((i64, ManifestEntry), Blocks)> =
            BTreeMap::new();
        for (list, sources) in lists.iter().enumerate() {
            for (at, source) in sources.iter().enumerate() {
                let Place::Block(block) = &source.place else { continue };
                let key = (block.handle.id, block.of.1.generation(block.of.0));
                let (_, blocks) = generations.entry(key).or_insert_with(|| (block.of, Blocks::new()));
                blocks.insert(block.number, (list, at));
            }
        }
        let mut is_out: Vec<Vec<bool>> = lists.iter().map(|sources| vec![false; sources.len()]).collect();
        for ((shard, _), (of, blocks)) in generations {
            self.check_cancel()?;
            let disk = self.disk(of, shard);
            let key = |number| keys::block(disk.prefix(), Section::LogFilters, number);
            let (Some((first, _)), Some((last, _))) = (blocks.first_key_value(), blocks.last_key_value())
            else {
                continue;
            };
            let (from, to) = (key(*first), key(last + 1));
            // One range scan reads the filters in half the time that point reads need.
            let mut wanted = blocks.iter().peekable();
            disk.scan(keys::INDEX, &from, &to, &mut |key, filter| {
                if let Some((_, (list, at))) =
                    wanted.next_if(|(number, _)| key.ends_with(&number.to_be_bytes()))
                    && let Place::Block(block) = &lists[*list][*at].place
                {
                    disk.bytes.fetch_add(filter.len() as u64, Ordering::Relaxed);
                    is_out[*list][*at] = !may_be_in(query, filter, block)?;
                }
                Ok(wanted.peek().is_some())
            })?;
            if wanted.next().is_some() {
                return Err(disk.damaged("a filter of logs is missing".to_owned()));
            }
        }
        for (sources, is_out) in lists.iter_mut().zip(is_out) {
            let mut is_out = is_out.into_iter();
            sources.retain(|source| {
                let is_out = is_out.next().unwrap_or_default();
                if is_out && let Place::Block(block) = &source.place {
                    block.streams().for_each(|stream| self.skip(stream.rows.len() as u64, stream.bytes));
                }
                !is_out
            });
        }
        Ok(())
    }
}

/// Returns whether the block's selected streams may have records that contain all required strings.
fn may_be_in(query: &LogsQuery, filter: &[u8], block: &Block<'_>) -> Result<bool, Error> {
    let filter = Filter::open(filter)?;
    let may = |needle: &LogsNeedle| {
        needle.any.iter().any(|text| filter.may_have(text))
            || block.streams().any(|stream| (needle.is_in_labels)(&stream.labels))
    };
    Ok(query.needles.iter().all(may))
}
