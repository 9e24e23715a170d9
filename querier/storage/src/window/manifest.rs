//! The manifest entries on disk: which generations of windows count for which shards, and what merges have replaced.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tricord_model::ShardId;
use tricord_rocks::Rocks;

use super::flush::decode_manifest_entry;
use super::keys::{self, Generation};
use crate::Error;
use crate::shard::ManifestEntry;

/// The manifest entries of a database.
#[derive(Default)]
pub(crate) struct Manifest {
    /// Those that count, by shard and window.
    pub(crate) live: HashMap<ShardId, BTreeMap<i64, Vec<ManifestEntry>>>,
    /// Those of which it is not known whether they count.
    pub(crate) doubtful: Vec<(ShardId, i64, ManifestEntry)>,
    /// What merged generations have replaced, and a crash has left.
    pub(crate) replaced: BTreeMap<Generation, Vec<ShardId>>,
    /// What merged generations say that they replace: for each shard, class and window, the highest of the generations.
    merged: HashMap<(ShardId, u8, i64), u32>,
    /// The highest number met in each window: none is ever given again.
    pub(crate) highest: HashMap<i64, u32>,
}

/// How a walk over generations goes on.
pub(crate) enum Next {
    Pair,
    Generation,
}

/// Is handed a generation with a key and its value.
type Visit<'v> = &'v mut dyn FnMut(Generation, &[u8], &[u8]) -> Result<Next, Error>;

/// Whether a shard's manifest entry, with the start of its window, is in doubt.
pub(crate) type Doubt<'d> = &'d dyn Fn(ShardId, i64, &ManifestEntry) -> bool;

/// Visits pairs of a family, generation by generation. Where something cannot be read, the walk goes on with the next
/// generation of which the prefix is among the known ones.
///
/// # Errors
/// The visitor's, and damage where no generation is known behind it and none at all is known.
pub(crate) fn walk(
    rocks: &Rocks,
    family: &'static str,
    known: &BTreeSet<Vec<u8>>,
    visit: Visit<'_>,
) -> Result<(), Error> {
    let mut cursor = rocks.cursor(family, &[], &keys::windows_end())?;
    let mut reached: Vec<u8> = Vec::new();
    loop {
        if let Some((key, value)) = cursor.item() {
            let of = keys::parse_generation(key)
                .ok_or_else(|| Error::corrupt(format!("a key of family {family} is malformed")))?;
            reached.clear();
            reached.extend_from_slice(key);
            match visit(of, key, value)? {
                Next::Pair => cursor.advance(),
                Next::Generation => {
                    reached = keys::after(&keys::generation(of));
                    cursor.seek(&reached);
                }
            }
            continue;
        }
        let Err(error) = cursor.status() else { return Ok(()) };
        if known.is_empty() || !error.is_corruption() {
            return Err(error.into());
        }
        tracing::error!(%error, family, "windows cannot be read");
        match known.iter().find(|generation| **generation > reached) {
            Some(next) => reached.clone_from(next),
            None => return Ok(()),
        }
        cursor.seek(&reached);
    }
}

impl Manifest {
    /// Reads all manifest entries; of those that must be there the generations' prefixes are `known`, so that they are
    /// found behind a place that cannot be read.
    ///
    /// # Errors
    /// [`Error`] when a manifest entry makes no sense, stored data is damaged and nothing is known, or the disk fails.
    pub(crate) fn read(rocks: &Rocks, window_ms: i64, known: &BTreeSet<Vec<u8>>) -> Result<Self, Error> {
        Self::read_with_doubts(rocks, window_ms, known, &|_, _, _| false)
    }

    /// As [`Manifest::read`], but for manifest entries that are in doubt: neither they nor what they replace count.
    ///
    /// # Errors
    /// As [`Manifest::read`].
    pub(crate) fn read_with_doubts(
        rocks: &Rocks,
        window_ms: i64,
        known: &BTreeSet<Vec<u8>>,
        is_doubtful: Doubt<'_>,
    ) -> Result<Self, Error> {
        let mut manifest = Self::default();
        walk(rocks, keys::DATA, known, &mut |of, key, value| {
            // Behind the manifest entries of one generation come its blocks: on to the next generation.
            let Some(shard) = keys::parse_manifest_entry(key) else { return Ok(Next::Generation) };
            let (listed, of_windows) = decode_manifest_entry(of, value)?;
            manifest.raise(of.window_ms, of.number);
            let is_doubtful = is_doubtful(shard, of.window_ms, &listed);
            for (place, number) in of_windows.into_iter().enumerate().filter(|(_, number)| *number > 0) {
                let replaced_ms = of.window_ms.saturating_add(window_ms.saturating_mul(place as i64));
                // A number of what was replaced is never given again.
                manifest.raise(replaced_ms, number);
                if is_doubtful {
                    continue;
                }
                let highest = manifest.merged.entry((shard, of.class, replaced_ms)).or_default();
                *highest = number.max(*highest);
            }
            if is_doubtful {
                manifest.doubtful.push((shard, of.window_ms, listed));
            } else {
                manifest.live.entry(shard).or_default().entry(of.window_ms).or_default().push(listed);
            }
            Ok(Next::Pair)
        })?;
        let merged = std::mem::take(&mut manifest.merged);
        for ((shard, class, window_ms), highest) in &merged {
            manifest.replace(*shard, Generation { class: *class, window_ms: *window_ms, number: *highest });
        }
        manifest.merged = merged;
        manifest.replace_doubtful(window_ms);
        // Keys begin with the class, and what was written first comes first.
        let of_windows = manifest.live.values_mut().flat_map(BTreeMap::values_mut);
        of_windows.for_each(|manifest| manifest.sort_unstable_by_key(|listed| (listed.number, listed.class)));
        Ok(manifest)
    }

    fn raise(&mut self, window_ms: i64, number: u32) {
        let highest = self.highest.entry(window_ms).or_default();
        *highest = number.max(*highest);
    }

    /// Takes generations of a window and class up to a number out of what counts.
    fn replace(&mut self, shard: ShardId, of: Generation) {
        let Generation { class, window_ms, number: highest } = of;
        let Some(of_shard) = self.live.get_mut(&shard) else { return };
        let Some(manifest) = of_shard.get_mut(&window_ms) else { return };
        for listed in manifest.extract_if(.., |listed| listed.class == class && listed.number <= highest) {
            self.replaced.entry(listed.generation(window_ms)).or_default().push(shard);
        }
        if manifest.is_empty() {
            of_shard.remove(&window_ms);
        }
    }

    /// Takes those out of what is in doubt of which everything is in what counts.
    fn replace_doubtful(&mut self, window_len_ms: i64) {
        let Self { live, doubtful, replaced, .. } = self;
        let is_in = |old: &ManifestEntry, at_ms: i64, (start_ms, listed): (&i64, &ManifestEntry)| {
            let end_ms = start_ms.saturating_add(window_len_ms.saturating_mul(i64::from(listed.windows)));
            listed.class == old.class && listed.through >= old.through && at_ms < end_ms
        };
        for (shard, at_ms, old) in doubtful.extract_if(.., |(shard, at_ms, old)| {
            let of_shard = live.get(shard).into_iter().flat_map(|manifest| manifest.range(..=*at_ms));
            let mut all = of_shard
                .flat_map(|(start_ms, manifest)| manifest.iter().map(move |listed| (start_ms, listed)));
            all.any(|listed| is_in(old, *at_ms, listed))
        }) {
            replaced.entry(old.generation(at_ms)).or_default().push(shard);
        }
    }

    /// Whether a generation of a shard counts, or is in one that does.
    pub(crate) fn has(&self, shard: ShardId, of: Generation) -> bool {
        let of_window = self.live.get(&shard).and_then(|of_shard| of_shard.get(&of.window_ms));
        let is_live = of_window
            .is_some_and(|manifest| manifest.iter().any(|listed| listed.generation(of.window_ms) == of));
        let merged = self.merged.get(&(shard, of.class, of.window_ms));
        is_live || merged.is_some_and(|highest| of.number <= *highest)
    }
}

/// The generations that a shard's manifest entries are of.
pub(crate) fn generations_of(
    manifest: &BTreeMap<i64, Vec<ManifestEntry>>,
) -> impl Iterator<Item = Generation> {
    manifest
        .iter()
        .flat_map(|(window_ms, manifest)| manifest.iter().map(|listed| listed.generation(*window_ms)))
}
