//! Reads the manifest entries on disk, which record each shard's live generations and the generations that
//! compaction has replaced.

mod allocator;
mod classes;
pub(crate) mod cold;
mod entry;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tricord_model::{Seq, ShardId};
use tricord_rocks::RocksDb;

use super::keys::{self, GenerationId};
use crate::Error;
pub(crate) use allocator::GenerationAllocator;
pub(crate) use classes::{ARCHIVE_CLASS, RetentionClasses};
pub(crate) use cold::{ColdObject, SEGMENT_BYTES, WINDOWS_PER_DAY, day_len_ms, day_start};
pub(crate) use entry::{
    MAX_GENERATION_WINDOWS, ManifestEntry, WINDOWS_PER_MONTH, decode_manifest_entry, encode_manifest_entry,
    manifest_entry_pair, month_start,
};

/// All manifest entries in the database.
#[derive(Default)]
pub(crate) struct StoredManifest {
    /// The live entries, by shard and window.
    pub(crate) live: HashMap<ShardId, BTreeMap<i64, Vec<ManifestEntry>>>,
    /// The entries whose validity is unknown, because a corrupt SST file may have affected them.
    pub(crate) suspect: Vec<(ShardId, i64, ManifestEntry)>,
    /// The generations that compaction replaced but did not remove before the process stopped.
    pub(crate) replaced: BTreeMap<GenerationId, Vec<ShardId>>,
    /// The highest replaced generation number for each shard, class and window.
    replaced_through: HashMap<(ShardId, u8, i64), u32>,
    /// The last entry in cold storage for each shard and day. It replaces the day's earlier generations.
    cold_through: HashMap<(ShardId, i64), Seq>,
    window_len_ms: i64,
    /// The highest generation number seen in each window. These numbers must not be reused.
    pub(crate) highest_numbers: HashMap<i64, u32>,
}

/// How to continue a scan over generations.
pub(crate) enum ScanStep {
    NextPair,
    NextGeneration,
}

/// Receives a generation, a key and its value.
type GenerationVisitor<'v> = &'v mut dyn FnMut(GenerationId, &[u8], &[u8]) -> Result<ScanStep, Error>;

/// Returns whether a manifest entry is suspect, given its shard and window start.
pub(crate) type IsSuspectFn<'d> = &'d dyn Fn(ShardId, i64, &ManifestEntry) -> bool;

/// Visits the key-value pairs of a column family, generation by generation. After corrupt data, the scan
/// resumes at the next generation in `known_prefixes`.
///
/// # Errors
/// The visitor's error, an I/O error, or a corruption error if a key is malformed or `known_prefixes` is
/// empty.
pub(crate) fn scan_generations(
    rocks: &RocksDb,
    family: &'static str,
    known_prefixes: &BTreeSet<Vec<u8>>,
    visit: GenerationVisitor<'_>,
) -> Result<(), Error> {
    let mut cursor = rocks.cursor(family, &[], &keys::windows_end())?;
    let mut position: Vec<u8> = Vec::new();
    loop {
        if let Some((key, value)) = cursor.item() {
            let generation = keys::parse_generation(key)
                .ok_or_else(|| Error::corrupt(format!("malformed key in column family {family}")))?;
            position.clear();
            position.extend_from_slice(key);
            match visit(generation, key, value)? {
                ScanStep::NextPair => cursor.advance(),
                ScanStep::NextGeneration => {
                    position = keys::prefix_end(&keys::generation(generation));
                    cursor.seek(&position);
                }
            }
            continue;
        }

        let Err(error) = cursor.status() else { return Ok(()) };
        if known_prefixes.is_empty() || !error.is_corruption() {
            return Err(error.into());
        }

        tracing::error!(%error, family, "cannot read windows; skipping to the next known generation");
        match known_prefixes.iter().find(|prefix| **prefix > position) {
            Some(next) => position.clone_from(next),
            None => return Ok(()),
        }
        cursor.seek(&position);
    }
}

impl StoredManifest {
    /// Reads all manifest entries. `known_prefixes` has the key prefixes of the generations that must exist,
    /// so that they are found even after corrupt data.
    ///
    /// # Errors
    /// [`Error`] if a manifest entry is invalid, if data is corrupt and `known_prefixes` is empty, or if I/O
    /// fails.
    pub(crate) fn read(
        rocks: &RocksDb,
        window_len_ms: i64,
        known_prefixes: &BTreeSet<Vec<u8>>,
    ) -> Result<Self, Error> {
        Self::read_with_suspects(rocks, window_len_ms, known_prefixes, &|_, _, _| false)
    }

    /// Like [`StoredManifest::read`], but a suspect entry is not live and does not replace other generations.
    ///
    /// # Errors
    /// See [`StoredManifest::read`].
    pub(crate) fn read_with_suspects(
        rocks: &RocksDb,
        window_len_ms: i64,
        known_prefixes: &BTreeSet<Vec<u8>>,
        is_suspect: IsSuspectFn<'_>,
    ) -> Result<Self, Error> {
        let mut manifest = Self { window_len_ms, ..Self::default() };
        scan_generations(rocks, keys::DATA, known_prefixes, &mut |generation, key, value| {
            // A generation's blocks follow its manifest entries, so skip to the next generation.
            let Some(shard) = keys::parse_manifest_entry(key) else { return Ok(ScanStep::NextGeneration) };
            let (entry, replaced_numbers) = decode_manifest_entry(generation, value)?;
            manifest.record_number(generation.window_ms, generation.number);

            let is_suspect = is_suspect(shard, generation.window_ms, &entry);
            for (window_index, number) in
                replaced_numbers.into_iter().enumerate().filter(|(_, number)| *number > 0)
            {
                let replaced_ms =
                    generation.window_ms.saturating_add(window_len_ms.saturating_mul(window_index as i64));
                // The number of a replaced generation is never reused.
                manifest.record_number(replaced_ms, number);
                if is_suspect {
                    continue;
                }
                let highest =
                    manifest.replaced_through.entry((shard, generation.class, replaced_ms)).or_default();
                *highest = number.max(*highest);
            }

            if is_suspect {
                manifest.suspect.push((shard, generation.window_ms, entry));
            } else {
                if entry.cold.is_some() {
                    let through = manifest.cold_through.entry((shard, generation.window_ms)).or_default();
                    *through = entry.through.max(*through);
                }
                manifest.live.entry(shard).or_default().entry(generation.window_ms).or_default().push(entry);
            }
            Ok(ScanStep::NextPair)
        })?;

        let replaced_through = std::mem::take(&mut manifest.replaced_through);
        for ((shard, class, window_ms), highest) in &replaced_through {
            manifest.mark_replaced(
                *shard,
                GenerationId { class: *class, window_ms: *window_ms, number: *highest },
            );
        }
        manifest.replaced_through = replaced_through;
        manifest.mark_replaced_by_cold();
        manifest.resolve_suspects(window_len_ms);

        // Keys sort by class first, but the entries of a window must be in write order.
        let window_entries = manifest.live.values_mut().flat_map(BTreeMap::values_mut);
        window_entries.for_each(|manifest| manifest.sort_unstable_by_key(ManifestEntry::write_order));
        Ok(manifest)
    }

    fn record_number(&mut self, window_ms: i64, number: u32) {
        let highest = self.highest_numbers.entry(window_ms).or_default();
        *highest = number.max(*highest);
    }

    /// Moves a shard's local generations in one window and class, up to `generation.number`, from `live` to
    /// `replaced`.
    fn mark_replaced(&mut self, shard: ShardId, generation: GenerationId) {
        let GenerationId { class, window_ms, number: highest } = generation;
        let Some(shard_manifest) = self.live.get_mut(&shard) else { return };
        let Some(manifest) = shard_manifest.get_mut(&window_ms) else { return };
        let is_replaced = |entry: &mut ManifestEntry| {
            entry.class == class && entry.number <= highest && entry.cold.is_none()
        };
        for entry in manifest.extract_if(.., is_replaced) {
            self.replaced.entry(entry.generation(window_ms)).or_default().push(shard);
        }
        if manifest.is_empty() {
            shard_manifest.remove(&window_ms);
        }
    }

    fn is_replaced_by_cold(&self, shard: ShardId, window_ms: i64, entry: &ManifestEntry) -> bool {
        let cold_through = self.cold_through.get(&(shard, day_start(window_ms, self.window_len_ms)));
        cold_through.is_some_and(|freeze| entry.precedes_freeze(*freeze))
    }

    /// Moves the generations that a cold generation has replaced from `live` to `replaced`.
    fn mark_replaced_by_cold(&mut self) {
        let mut live = std::mem::take(&mut self.live);
        for (shard, shard_manifest) in &mut live {
            shard_manifest.retain(|window_ms, manifest| {
                let is_replaced =
                    |entry: &mut ManifestEntry| self.is_replaced_by_cold(*shard, *window_ms, entry);
                for entry in manifest.extract_if(.., is_replaced).collect::<Vec<_>>() {
                    self.replaced.entry(entry.generation(*window_ms)).or_default().push(*shard);
                }
                !manifest.is_empty()
            });
        }
        self.live = live;
    }

    /// Moves the suspect entries whose data is fully contained in a live generation to `replaced`.
    fn resolve_suspects(&mut self, window_len_ms: i64) {
        let Self { live, suspect, replaced, .. } = self;
        let is_covered_by = |old: &ManifestEntry,
                             window_ms: i64,
                             (start_ms, entry): (&i64, &ManifestEntry)| {
            let end_ms = start_ms.saturating_add(window_len_ms.saturating_mul(i64::from(entry.window_count)));
            entry.class == old.class && entry.through >= old.through && window_ms < end_ms
        };
        for (shard, window_ms, old) in suspect.extract_if(.., |(shard, window_ms, old)| {
            let shard_manifest =
                live.get(shard).into_iter().flat_map(|manifest| manifest.range(..=*window_ms));
            let mut all = shard_manifest
                .flat_map(|(start_ms, manifest)| manifest.iter().map(move |entry| (start_ms, entry)));
            all.any(|entry| is_covered_by(old, *window_ms, entry))
        }) {
            replaced.entry(old.generation(window_ms)).or_default().push(shard);
        }
    }

    /// Returns whether a shard's generation is live.
    pub(crate) fn is_live(&self, shard: ShardId, generation: GenerationId) -> bool {
        let entries =
            self.live.get(&shard).and_then(|shard_manifest| shard_manifest.get(&generation.window_ms));
        entries.into_iter().flatten().any(|entry| entry.generation(generation.window_ms) == generation)
    }

    /// Returns whether a shard's generation is live or has been replaced by a live generation.
    pub(crate) fn contains(&self, shard: ShardId, window_ms: i64, entry: &ManifestEntry) -> bool {
        let replaced_through = self.replaced_through.get(&(shard, entry.class, window_ms));
        self.is_live(shard, entry.generation(window_ms))
            || entry.cold.is_none() && replaced_through.is_some_and(|highest| entry.number <= *highest)
            || self.is_replaced_by_cold(shard, window_ms, entry)
    }
}

/// Returns the generations in a shard's manifest.
pub(crate) fn generations_of(
    manifest: &BTreeMap<i64, Vec<ManifestEntry>>,
) -> impl Iterator<Item = GenerationId> {
    manifest
        .iter()
        .flat_map(|(window_ms, manifest)| manifest.iter().map(|entry| entry.generation(*window_ms)))
}
