//! Reads the manifest entries on disk, which record each shard's live generations and the generations that
//! compaction has replaced.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tricord_model::ShardId;
use tricord_rocks::Rocks;

use super::flush::decode_manifest_entry;
use super::keys::{self, Generation};
use crate::Error;
use crate::shard::ManifestEntry;

/// All manifest entries in the database.
#[derive(Default)]
pub(crate) struct Manifest {
    /// The live entries, by shard and window.
    pub(crate) live: HashMap<ShardId, BTreeMap<i64, Vec<ManifestEntry>>>,
    /// The entries whose validity is unknown, because a corrupt SST file may have affected them.
    pub(crate) doubtful: Vec<(ShardId, i64, ManifestEntry)>,
    /// The generations that compaction replaced but did not remove before the process stopped.
    pub(crate) replaced: BTreeMap<Generation, Vec<ShardId>>,
    /// The highest replaced generation number for each shard, class and window.
    merged: HashMap<(ShardId, u8, i64), u32>,
    /// The highest generation number seen in each window. These numbers must not be reused.
    pub(crate) highest: HashMap<i64, u32>,
}

/// How to continue a scan over generations.
pub(crate) enum Next {
    Pair,
    Generation,
}

/// Receives a generation, a key and its value.
type Visit<'v> = &'v mut dyn FnMut(Generation, &[u8], &[u8]) -> Result<Next, Error>;

/// Returns whether a manifest entry is suspect, given its shard and window start.
pub(crate) type Doubt<'d> = &'d dyn Fn(ShardId, i64, &ManifestEntry) -> bool;

/// Visits the key-value pairs of a column family, generation by generation. After corrupt data, the scan
/// resumes at the next generation in `known_prefixes`.
///
/// # Errors
/// The visitor's error, an I/O error, or a corruption error if a key is malformed or `known_prefixes` is
/// empty.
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
    /// Reads all manifest entries. `known_prefixes` has the key prefixes of the generations that must exist,
    /// so that they are found even after corrupt data.
    ///
    /// # Errors
    /// [`Error`] if a manifest entry is invalid, if data is corrupt and `known_prefixes` is empty, or if I/O
    /// fails.
    pub(crate) fn read(rocks: &Rocks, window_ms: i64, known: &BTreeSet<Vec<u8>>) -> Result<Self, Error> {
        Self::read_with_doubts(rocks, window_ms, known, &|_, _, _| false)
    }

    /// Like [`StoredManifest::read`], but a suspect entry is not live and does not replace other generations.
    ///
    /// # Errors
    /// See [`StoredManifest::read`].
    pub(crate) fn read_with_doubts(
        rocks: &Rocks,
        window_ms: i64,
        known: &BTreeSet<Vec<u8>>,
        is_doubtful: Doubt<'_>,
    ) -> Result<Self, Error> {
        let mut manifest = Self::default();
        walk(rocks, keys::DATA, known, &mut |of, key, value| {
            // A generation's blocks follow its manifest entries, so skip to the next generation.
            let Some(shard) = keys::parse_manifest_entry(key) else { return Ok(Next::Generation) };
            let (listed, of_windows) = decode_manifest_entry(of, value)?;
            manifest.raise(of.window_ms, of.number);
            let is_doubtful = is_doubtful(shard, of.window_ms, &listed);
            for (place, number) in of_windows.into_iter().enumerate().filter(|(_, number)| *number > 0) {
                let replaced_ms = of.window_ms.saturating_add(window_ms.saturating_mul(place as i64));
                // The number of a replaced generation is never reused.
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
        // Keys sort by class first, but the entries of a window must be in write order.
        let of_windows = manifest.live.values_mut().flat_map(BTreeMap::values_mut);
        of_windows.for_each(|manifest| manifest.sort_unstable_by_key(|listed| (listed.number, listed.class)));
        Ok(manifest)
    }

    fn raise(&mut self, window_ms: i64, number: u32) {
        let highest = self.highest.entry(window_ms).or_default();
        *highest = number.max(*highest);
    }

    /// Moves a shard's generations in one window and class, up to `generation.number`, from `live` to
    /// `replaced`.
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

    /// Moves the suspect entries whose data is fully contained in a live generation to `replaced`.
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

    /// Returns whether a shard's generation is live or has been compacted into a live generation.
    pub(crate) fn has(&self, shard: ShardId, of: Generation) -> bool {
        let of_window = self.live.get(&shard).and_then(|of_shard| of_shard.get(&of.window_ms));
        let is_live = of_window
            .is_some_and(|manifest| manifest.iter().any(|listed| listed.generation(of.window_ms) == of));
        let merged = self.merged.get(&(shard, of.class, of.window_ms));
        is_live || merged.is_some_and(|highest| of.number <= *highest)
    }
}

/// Returns the generations in a shard's manifest.
pub(crate) fn generations_of(
    manifest: &BTreeMap<i64, Vec<ManifestEntry>>,
) -> impl Iterator<Item = Generation> {
    manifest
        .iter()
        .flat_map(|(window_ms, manifest)| manifest.iter().map(|listed| listed.generation(*window_ms)))
}
