//! Roll-up levels. Each level counts all spans at a different resolution, so that a query reads no more than
//! it needs.

use std::sync::Arc;

use super::encoding::{decode, encode, satisfies};
use super::{RollupResolution, SpanRollup};
use crate::Error;
use crate::generation::{CacheKeyKind, GenerationReader};
use crate::keys::{self, KeySection};

struct RollupLevel {
    /// Candidate resolutions as `(cell length in seconds, has span names)`, finest first. The first
    /// resolution that fits the size limit is stored.
    resolutions: &'static [(u64, bool)],
    /// Size limit of the level. Above this limit, reading the spans is about as fast as reading the roll-up.
    /// The level that always has span names has a higher limit, because queries usually read only one service
    /// from it.
    max_bytes_per_8_spans: u64,
}

/// The levels, finest first. A generation without the finest level is treated as having no roll-up.
const LEVELS: [RollupLevel; 3] = [
    RollupLevel { resolutions: &[(1, true), (1, false), (60, false)], max_bytes_per_8_spans: 8 },
    RollupLevel { resolutions: &[(15, true), (60, true)], max_bytes_per_8_spans: 16 },
    RollupLevel { resolutions: &[(60, false)], max_bytes_per_8_spans: 4 },
];

/// The resolution with the smallest encoding.
const COARSEST_RESOLUTION: (u64, bool) = (60, false);

/// Index of the finest level.
pub(crate) const FINEST_LEVEL: usize = 0;

/// The encoded form of each level, or `None` for a level that is not stored.
pub(crate) type EncodedLevels = [Option<Vec<u8>>; LEVELS.len()];

/// Encodes each level within its size limit for `span_count` spans. `force` ignores the limits. Late data
/// needs `force`, because one generation without a roll-up makes queries read all spans of the window.
pub(crate) fn encode_levels(rollup: &SpanRollup, span_count: u64, force: bool) -> EncodedLevels {
    // With few spans, no resolution fits. Trying the smallest one first avoids encoding all the others.
    let coarsest = rollup
        .can_reduce_to(COARSEST_RESOLUTION)
        .then(|| encode(&SpanRollup::merge([rollup], COARSEST_RESOLUTION)));
    let min_bytes = coarsest.as_ref().filter(|_| !force).map_or(0, |encoded| encoded.len() as u64);

    LEVELS.map(|level| {
        let max_bytes = span_count * level.max_bytes_per_8_spans / 8;
        if min_bytes > max_bytes {
            return None;
        }

        level.resolutions.iter().filter(|resolution| rollup.can_reduce_to(**resolution)).find_map(
            |resolution| {
                let is_unchanged = *resolution == (rollup.cell_s, rollup.has_names);
                // Skip encoding if the estimate of 7/8 byte per cell already exceeds the limit.
                if !force && is_unchanged && rollup.cell_count() as u64 / 8 * 7 > max_bytes {
                    return None;
                }
                let encoded = if *resolution == COARSEST_RESOLUTION {
                    coarsest.clone()?
                } else if is_unchanged {
                    encode(rollup)
                } else {
                    encode(&SpanRollup::merge([rollup], *resolution))
                };
                (force || encoded.len() as u64 <= max_bytes).then_some(encoded)
            },
        )
    })
}

/// Returns the levels that may serve a query, smallest encoding first.
fn preferred_levels(resolution: &RollupResolution) -> &'static [usize] {
    if resolution.needs_names { &[1, 0] } else { &[2, 0, 1] }
}

/// Decodes the smallest level that has enough detail for `resolution`, if there is one.
pub(crate) fn decode_best_level(
    levels: &EncodedLevels,
    resolution: &RollupResolution,
) -> Result<Option<SpanRollup>, Error> {
    for encoded in preferred_levels(resolution).iter().filter_map(|level| levels[*level].as_ref()) {
        if satisfies(encoded, resolution)? {
            return decode(encoded, Some(resolution)).map(Some);
        }
    }
    Ok(None)
}

/// Merges the roll-ups of a window's source generations, level by level.
#[derive(Clone, Default)]
pub(crate) struct RollupMerger {
    levels: [LevelSources; LEVELS.len()],
    /// The counts of erased spans, which are subtracted from the result.
    pub(crate) erased: Option<SpanRollup>,
}

#[derive(Clone, Default)]
struct LevelSources {
    rollups: Vec<SpanRollup>,
    /// Whether a source has spans but not this level.
    is_incomplete: bool,
}

impl RollupMerger {
    /// Adds a generation's roll-up. `window_index` selects a window of a compacted generation.
    pub(crate) fn add(
        &mut self,
        reader: &GenerationReader<'_>,
        window_index: Option<u16>,
    ) -> Result<(), Error> {
        for (number, level) in self.levels.iter_mut().enumerate() {
            let rollup = reader.rollup(window_index, number)?;
            level.is_incomplete |= rollup.is_none();
            level.rollups.extend(rollup.filter(|rollup| !rollup.groups.is_empty()));
        }
        Ok(())
    }

    /// Returns whether a source has spans but no roll-up.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.levels[FINEST_LEVEL].is_incomplete
    }

    /// Adds the counts for the sources that have no roll-up.
    pub(crate) fn add_missing_counts(&mut self, rollup: SpanRollup) {
        self.levels[FINEST_LEVEL].rollups.push(rollup);
        self.levels[FINEST_LEVEL].is_incomplete = false;
    }

    /// Encodes each level at the coarsest resolution among its sources. A level that is missing from a source
    /// is derived from the finest level.
    pub(crate) fn encode(&self) -> EncodedLevels {
        let merge = |rollups: &[SpanRollup]| {
            let cell_s = rollups.iter().map(|rollup| rollup.cell_s).max()?;
            let mut merged =
                SpanRollup::merge(rollups, (cell_s, rollups.iter().all(|rollup| rollup.has_names)));
            if let Some(erased) = &self.erased {
                merged.subtract(erased);
            }
            (!merged.groups.is_empty()).then_some(merged)
        };
        let Some(finest) = merge(&self.levels[FINEST_LEVEL].rollups) else { return EncodedLevels::default() };
        let mut encoded = if self.levels.iter().any(|level| level.is_incomplete) {
            encode_levels(&finest, 0, true)
        } else {
            EncodedLevels::default()
        };
        for (level, encoded) in self.levels.iter().zip(&mut encoded) {
            if !level.is_incomplete {
                *encoded = merge(&level.rollups).map(|rollup| encode(&rollup));
            }
        }
        encoded
    }
}

/// Returns the key of one level of a window's roll-up.
pub(crate) fn rollup_key(prefix: &[u8], window_index: u16, level: usize) -> Vec<u8> {
    keys::block(prefix, KeySection::Rollups, u32::from(window_index) + keys::ROLLUPS_PER_LEVEL * level as u32)
}

impl GenerationReader<'_> {
    /// Returns one level of the roll-up, or `None` if the generation has spans but not that level.
    /// `window_index` selects a window of a compacted generation.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the roll-up is corrupt.
    pub(crate) fn rollup(
        &self,
        window_index: Option<u16>,
        level: usize,
    ) -> Result<Option<SpanRollup>, Error> {
        match self.get(keys::DATA, &rollup_key(self.prefix(), window_index.unwrap_or(0), level))? {
            Some(stored) => self.attribute_corruption(decode(&stored, None)).map(Some),
            None => Ok((!self.has_spans(window_index)?).then(empty_rollup)),
        }
    }

    /// Reads the smallest level that has enough detail for `resolution`. Returns `None` if there is no such
    /// level.
    ///
    /// # Errors
    /// See [`GenerationReader::rollup`].
    pub(crate) fn rollup_for(
        &self,
        window_index: Option<u16>,
        resolution: &RollupResolution,
    ) -> Result<Option<SpanRollup>, Error> {
        // Windows with few spans have no roll-up, and it takes four lookups to find that out.
        let mut key = self.cache_key(CacheKeyKind::MissingRollup);
        key.number(window_index.map_or(u64::MAX, u64::from)).number(resolution.unit_ns);
        let key = key.number(u64::from(resolution.needs_names)).finish();
        if let Some(is_empty) = self.cache.get::<bool>(key).as_deref().copied() {
            return Ok(is_empty.then(empty_rollup));
        }

        let mut has_any_level = false;
        for level in preferred_levels(resolution) {
            let level = *level;
            let stored =
                self.get(keys::DATA, &rollup_key(self.prefix(), window_index.unwrap_or(0), level))?;
            let Some(stored) = stored else { continue };
            if self.attribute_corruption(satisfies(&stored, resolution))? {
                return self.attribute_corruption(decode(&stored, Some(resolution))).map(Some);
            }
            has_any_level = true;
        }

        let is_empty = !has_any_level && !self.has_spans(window_index)?;
        self.cache.put(key, Arc::new(is_empty));
        Ok(is_empty.then(empty_rollup))
    }
}

/// Returns the roll-up of a window without spans.
fn empty_rollup() -> SpanRollup {
    SpanRollup { cell_s: 1, has_names: true, groups: Vec::new() }
}
