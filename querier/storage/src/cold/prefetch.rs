//! Predicts the reads of a query, so that it needs few round trips to object storage.
//!
//! Within an object, requests grow as a scan continues. Across objects, a query reads nearly the same keys in all
//! of its generations, so a cache miss also prefetches its key from the generations that are closest in time.

use std::collections::HashMap;

use super::reads::ColdGenerationId;
use crate::keys::KeySection;

/// The sections that a query reads in all of its generations. In other sections, a query may stop at its limit,
/// so prefetching starts with the second miss and then doubles.
const EXHAUSTIVE_SECTIONS: [KeySection; 5] = [
    KeySection::Series,
    KeySection::Postings,
    KeySection::Values,
    KeySection::LongTimes,
    KeySection::Catalog,
];
/// Maximum number of other generations that one miss prefetches.
const MAX_PREFETCHED_GENERATIONS: usize = 31;
/// Maximum number of prefetched pages per object and section. A query with more misses is a scan, whose
/// prefetched data could be evicted before it is read.
const MAX_ROUNDS: u8 = 4;

/// The history of one reader.
#[derive(Debug, Default)]
pub(super) struct ReadPredictor {
    /// The cold generations that the reader has listed, by object ID.
    listed: HashMap<u64, ColdGenerationId>,
    /// The number of misses and prefetches by section and object ID.
    rounds: HashMap<(u8, u64), u8>,
    /// The number of objects in which each section had its first miss.
    missed_objects: HashMap<u8, u32>,
    /// The number of requests for each object, excluding prefetches.
    requests: HashMap<u64, u32>,
}

impl ReadPredictor {
    pub(super) fn add_generation(&mut self, object_id: u64, generation: ColdGenerationId) {
        self.listed.insert(object_id, generation);
    }

    /// Records a cache miss in a section of an object. Returns the generations from which to prefetch its key.
    pub(super) fn record_miss(&mut self, object_id: u64, day_ms: i64, section: u8) -> Vec<ColdGenerationId> {
        let round = self.rounds.get(&(section, object_id)).copied().unwrap_or(0);
        // The filters of the trace index already tell which generations have a trace.
        if round >= MAX_ROUNDS || section == KeySection::Traces as u8 {
            return Vec::new();
        }

        self.rounds.insert((section, object_id), round + 1);
        let missed_objects = self.missed_objects.entry(section).or_default();
        *missed_objects += u32::from(round == 0);
        let count = if EXHAUSTIVE_SECTIONS.iter().any(|exhaustive| *exhaustive as u8 == section) {
            MAX_PREFETCHED_GENERATIONS
        } else {
            2_usize.saturating_pow(*missed_objects - 1).saturating_sub(1).min(MAX_PREFETCHED_GENERATIONS)
        };

        let is_behind = |id: &u64| self.rounds.get(&(section, *id)).is_none_or(|rounds| *rounds <= round);
        let mut chosen: Vec<_> = self.listed.iter().filter(|(id, _)| is_behind(id)).collect();
        chosen.sort_unstable_by_key(|(id, (shard, other_day_ms, _))| {
            (other_day_ms.abs_diff(day_ms), *shard, **id)
        });
        chosen.truncate(count);

        self.rounds.extend(chosen.iter().map(|(id, _)| ((section, **id), round + 1)));
        chosen.into_iter().map(|(_, generation)| *generation).collect()
    }

    /// Returns the number of chunks for the next request to an object. It doubles with every second request, so
    /// that a lookup reads little and a scan needs few requests.
    pub(super) fn read_ahead_chunks(&mut self, object_id: u64) -> u64 {
        let count = self.requests.entry(object_id).or_default();
        *count = count.saturating_add(1);
        1 << ((*count - 1) / 2).min(u64::BITS - 1)
    }
}

#[cfg(test)]
mod tests {
    use tricord_model::{Seq, ShardId};

    use super::*;
    use crate::keys::GenerationId;
    use crate::manifest::ManifestEntry;

    /// Reads one key of a section in 100 days, newest first. Returns the number of prefetched days for each miss.
    fn prefetch_counts(section: KeySection) -> Vec<usize> {
        let entry = ManifestEntry::from_flush(GenerationId { class: 0, window_ms: 0, number: 1 }, Seq(1));
        let (mut predictor, mut prefetched, mut counts) = (ReadPredictor::default(), Vec::new(), Vec::new());
        (0..100).for_each(|day| predictor.add_generation(day as u64, (ShardId(0), day, entry)));
        for day in (0..100).rev() {
            if !prefetched.contains(&day) {
                let generations = predictor.record_miss(day as u64, day, section as u8);
                counts.push(generations.len());
                prefetched.extend(generations.into_iter().map(|(_, day, _)| day));
            }
        }
        counts
    }

    #[test]
    fn long_ranges_need_few_round_trips() {
        assert_eq!(prefetch_counts(KeySection::Values), [31, 31, 31, 3]);
        assert_eq!(prefetch_counts(KeySection::LogFilters), [0, 1, 3, 7, 15, 31, 31, 4]);
        assert_eq!(prefetch_counts(KeySection::Traces), [0; 100]);
    }
}
