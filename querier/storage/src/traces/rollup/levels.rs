//! Roll-up levels. Each level counts all spans at a different resolution, so that a query reads no more than
//! it needs.

use super::encoding::{decode, encode, tells};
use super::{Detail, Rollup};
use crate::Error;
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, Section};

struct Level {
    /// Candidate cell lengths in seconds and name settings, finest first. The first that fits the size limit
    /// is stored.
    details: &'static [(u64, bool)],
    /// Size limit, above which reading the spans is about as fast. It is higher for the level that always has
    /// names, because queries usually read only one service from it.
    bytes_for_8: u64,
}

/// The levels, finest first. A generation without the finest level is treated as having no roll-up.
const LEVELS: [Level; 3] = [
    Level { details: &[(1, true), (1, false), (60, false)], bytes_for_8: 8 },
    Level { details: &[(15, true), (60, true)], bytes_for_8: 16 },
    Level { details: &[(60, false)], bytes_for_8: 4 },
];

/// Index of the finest level.
pub(crate) const FINEST: usize = 0;

/// The encoded form of each level, or `None` for a level that is not stored.
pub(crate) type Encoded = [Option<Vec<u8>>; LEVELS.len()];

/// Encodes each level within its size limit for `span_count` spans. `force` ignores the limits. It is needed
/// for late data, because one generation without a roll-up makes queries read all spans of the window.
pub(crate) fn encode_all(rollup: &Rollup, spans: u64, must: bool) -> Encoded {
    LEVELS.map(|level| {
        let most = spans * level.bytes_for_8 / 8;
        level.details.iter().filter(|detail| rollup.has(**detail)).find_map(|detail| {
            let is_as_it_is = *detail == (rollup.cell_s, rollup.has_names);
            // Skip encoding if the estimate of 7/8 byte per cell already exceeds the limit.
            if !must && is_as_it_is && rollup.cells() as u64 / 8 * 7 > most {
                return None;
            }
            let encoded = match is_as_it_is {
                true => encode(rollup),
                false => encode(&Rollup::joined([rollup], *detail, None)),
            };
            (must || encoded.len() as u64 <= most).then_some(encoded)
        })
    })
}

/// Merges the roll-ups of a window's source generations, level by level.
#[derive(Clone, Default)]
pub(crate) struct Sum {
    levels: [Sources; LEVELS.len()],
}

#[derive(Clone, Default)]
struct Sources {
    all: Vec<Rollup>,
    /// Whether a source has spans but not this level.
    lacks_some: bool,
}

impl Sum {
    /// Adds a generation's roll-up. `window_index` selects a window of a compacted generation.
    pub(crate) fn add(&mut self, disk: &GenerationReader<'_>, place: Option<u16>) -> Result<(), Error> {
        for (number, level) in self.levels.iter_mut().enumerate() {
            let rollup = disk.rollup(place, number)?;
            level.lacks_some |= rollup.is_none();
            level.all.extend(rollup.filter(|rollup| !rollup.groups.is_empty()));
        }
        Ok(())
    }

    /// Returns whether a source has spans but no roll-up.
    pub(crate) fn lacks_some(&self) -> bool {
        self.levels[FINEST].lacks_some
    }

    /// Adds the counts for the sources that have no roll-up.
    pub(crate) fn complete(&mut self, rollup: Rollup) {
        self.levels[FINEST].all.push(rollup);
        self.levels[FINEST].lacks_some = false;
    }

    /// Encodes each level at the coarsest resolution among its sources. A level that is missing from a source
    /// is derived from the finest level.
    pub(crate) fn encode(&self) -> Encoded {
        let joined = |all: &[Rollup]| {
            let cell_s = all.iter().map(|one| one.cell_s).max()?;
            Some(Rollup::joined(all, (cell_s, all.iter().all(|one| one.has_names)), None))
        };
        let Some(finest) = joined(&self.levels[FINEST].all) else { return Encoded::default() };
        let mut encoded = match self.levels.iter().any(|level| level.lacks_some) {
            true => encode_all(&finest, 0, true),
            false => Encoded::default(),
        };
        for (level, encoded) in self.levels.iter().zip(&mut encoded) {
            if !level.lacks_some {
                *encoded = joined(&level.all).map(|rollup| encode(&rollup));
            }
        }
        encoded
    }
}

/// Returns the key of one level of a window's roll-up.
pub(crate) fn key(prefix: &[u8], place: u16, level: usize) -> Vec<u8> {
    keys::block(prefix, Section::Rollups, u32::from(place) + keys::ROLLUPS_PER_LEVEL * level as u32)
}

impl GenerationReader<'_> {
    /// Returns one level of the roll-up, or `None` if the generation has spans but not that level.
    /// `window_index` selects a window of a compacted generation.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the roll-up is corrupt.
    pub(crate) fn rollup(&self, place: Option<u16>, level: usize) -> Result<Option<Rollup>, Error> {
        match self.get(keys::DATA, &key(self.prefix(), place.unwrap_or(0), level))? {
            Some(stored) => self.told(decode(&stored, None)).map(Some),
            None => self.rollup_of_nothing(place),
        }
    }

    /// Reads the smallest level that has enough detail for `resolution`. Returns `None` if there is no such
    /// level.
    ///
    /// # Errors
    /// See [`GenerationReader::rollup`].
    pub(crate) fn rollup_telling(&self, place: Option<u16>, asked: &Detail) -> Result<Option<Rollup>, Error> {
        let mut is_there = false;
        // Smallest level first.
        for level in if asked.names { &[1, 0][..] } else { &[2, 0, 1] } {
            let level = *level;
            let stored = self.get(keys::DATA, &key(self.prefix(), place.unwrap_or(0), level))?;
            let Some(stored) = stored else { continue };
            if self.told(tells(&stored, asked))? {
                return self.told(decode(&stored, asked.service.as_deref())).map(Some);
            }
            is_there = true;
        }
        if is_there { Ok(None) } else { self.rollup_of_nothing(place) }
    }

    fn rollup_of_nothing(&self, place: Option<u16>) -> Result<Option<Rollup>, Error> {
        let nothing = Rollup { cell_s: 1, has_names: true, groups: Vec::new() };
        Ok((!self.has_spans(place)?).then_some(nothing))
    }
}
