//! In how much detail roll-ups are kept: several levels, each with all spans, so that a question reads no more than it needs.

use super::encoding::{decode, encode, tells};
use super::{Detail, Rollup};
use crate::Error;
use crate::window::disk::GenerationReader;
use crate::window::keys::{self, Section};

struct Level {
    /// Cells in seconds, and whether there are names, finest first: the first that is short enough is kept.
    details: &'static [(u64, bool)],
    /// It may have so many bytes for eight spans, beside which the spans themselves are read as fast. Of one with names mostly one
    /// service is read.
    bytes_for_8: u64,
}

/// The finest first. Where that is missing there is none.
const LEVELS: [Level; 3] = [
    Level { details: &[(1, true), (1, false), (60, false)], bytes_for_8: 8 },
    Level { details: &[(15, true), (60, true)], bytes_for_8: 16 },
    Level { details: &[(60, false)], bytes_for_8: 4 },
];

/// The finest level.
pub(crate) const FINEST: usize = 0;

/// Levels of a roll-up, as they are stored.
pub(crate) type Encoded = [Option<Vec<u8>>; LEVELS.len()];

/// A roll-up of so many spans as it is stored. What comes late `must` have one, or nothing of its window could be answered
/// without reading all of it.
pub(crate) fn encode_all(rollup: &Rollup, spans: u64, must: bool) -> Encoded {
    LEVELS.map(|level| {
        let most = spans * level.bytes_for_8 / 8;
        level.details.iter().filter(|detail| rollup.has(**detail)).find_map(|detail| {
            let is_as_it_is = *detail == (rollup.cell_s, rollup.has_names);
            // A cell takes most of a byte.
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

/// What the sources of a window have of each level.
#[derive(Clone, Default)]
pub(crate) struct Sum {
    levels: [Sources; LEVELS.len()],
}

#[derive(Clone, Default)]
struct Sources {
    all: Vec<Rollup>,
    /// Whether a source has spans without one.
    lacks_some: bool,
}

impl Sum {
    /// Adds what a generation has, of merged windows that of the one at a place.
    pub(crate) fn add(&mut self, disk: &GenerationReader<'_>, place: Option<u16>) -> Result<(), Error> {
        for (number, level) in self.levels.iter_mut().enumerate() {
            let rollup = disk.rollup(place, number)?;
            level.lacks_some |= rollup.is_none();
            level.all.extend(rollup.filter(|rollup| !rollup.groups.is_empty()));
        }
        Ok(())
    }

    /// Whether spans of a source are not counted.
    pub(crate) fn lacks_some(&self) -> bool {
        self.levels[FINEST].lacks_some
    }

    /// Adds the spans that are not counted.
    pub(crate) fn complete(&mut self, rollup: Rollup) {
        self.levels[FINEST].all.push(rollup);
        self.levels[FINEST].lacks_some = false;
    }

    /// All together, each level in the least detail of its sources. One that a source lacks is made of the finest.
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

/// The key of a level of a window's roll-up.
pub(crate) fn key(prefix: &[u8], place: u16, level: usize) -> Vec<u8> {
    keys::block(prefix, Section::Rollups, u32::from(place) + keys::ROLLUPS_PER_LEVEL * level as u32)
}

impl GenerationReader<'_> {
    /// A level of the roll-up of its spans, of merged windows that of the one at a place; nothing where it has spans and not
    /// that.
    ///
    /// # Errors
    /// [`Error::Corrupt`] when it is damaged.
    pub(crate) fn rollup(&self, place: Option<u16>, level: usize) -> Result<Option<Rollup>, Error> {
        match self.get(keys::DATA, &key(self.prefix(), place.unwrap_or(0), level))? {
            Some(stored) => self.told(decode(&stored, None)).map(Some),
            None => self.rollup_of_nothing(place),
        }
    }

    /// What the shortest roll-up has of what is asked; nothing where none tells it.
    ///
    /// # Errors
    /// As [`GenerationReader::rollup`].
    pub(crate) fn rollup_telling(&self, place: Option<u16>, asked: &Detail) -> Result<Option<Rollup>, Error> {
        let mut is_there = false;
        // The shortest first.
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

    /// That of a window without spans.
    fn rollup_of_nothing(&self, place: Option<u16>) -> Result<Option<Rollup>, Error> {
        let nothing = Rollup { cell_s: 1, has_names: true, groups: Vec::new() };
        Ok((!self.has_spans(place)?).then_some(nothing))
    }
}
