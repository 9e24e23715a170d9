//! Integrity check for the profile partitions of a generation.

use tricord_fragment::catalog::TimeBounds;

use super::disk::{StoredPartition, list_partitions};
use crate::Error;
use crate::generation::StoredTenant;

/// Decodes all of a tenant's profiles, compares them with the indexes, and returns their number.
pub(crate) fn check(stored: &StoredTenant<'_>) -> Result<u64, Error> {
    let reader = stored.reader();
    let range = stored.range();
    let mut count = 0;
    for (number, summary) in list_partitions(&reader)? {
        let partition = StoredPartition::open(&reader, number)?;
        let symbols = partition.symbols()?;
        for block in &partition.index.blocks {
            for (series, profile) in partition.profiles(block, &symbols)? {
                let time_ms = profile.header.time_ms;
                if !range.contains(&time_ms) {
                    return Err(Error::corrupt("profile has a timestamp outside its window"));
                }

                let has_time = |bounds: TimeBounds| (bounds.first_ms..=bounds.last_ms).contains(&time_ms);
                let all_bounds = [summary.bounds, block.bounds, partition.index.series[series].bounds];
                if !all_bounds.into_iter().all(has_time)
                    || block.series.binary_search(&series).is_err()
                    || profile.header.service() != summary.service
                {
                    return Err(Error::corrupt("profile does not match the index of its partition"));
                }
                count += 1;
            }
        }
    }
    Ok(count)
}
