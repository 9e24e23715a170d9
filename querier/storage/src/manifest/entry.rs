//! A shard's record of one generation, and its encoding.

use tricord_model::{Seq, ShardId};

use super::classes::ARCHIVE_CLASS;
use super::cold::{ColdObject, WINDOWS_PER_DAY};
use crate::Error;
use crate::keys::{self, GenerationId};
use crate::signal::{RecordCounts, SIGNALS};

/// Manifest entry version for flushed generations.
const FLUSHED_MANIFEST_VERSION: u8 = 1;
/// Manifest entry version for compacted generations.
const COMPACTED_MANIFEST_VERSION: u8 = 2;
/// Manifest entry version that also records up to which WAL entry deletes have been applied.
const PURGED_MANIFEST_VERSION: u8 = 3;
/// Every manifest entry has the record counts of this many signals: samples and spans.
const MIN_MANIFEST_SIGNALS: usize = 2;
/// Added to the version for each further record count.
const VERSIONS_PER_SIGNAL: u8 = 3;
/// The flag in the version of a manifest entry that ends with a cold object.
const COLD_MANIFEST_FLAG: u8 = 0x80;
/// The number of windows in a *month*, the only generation length above a day.
pub(crate) const WINDOWS_PER_MONTH: u16 = 32 * WINDOWS_PER_DAY;
/// Maximum number of windows that one generation covers.
pub(crate) const MAX_GENERATION_WINDOWS: u64 = WINDOWS_PER_MONTH as u64;

/// Returns the start of the month that contains `time_ms`.
pub(crate) fn month_start(time_ms: i64, window_len_ms: i64) -> i64 {
    let month_len_ms = window_len_ms.max(1).saturating_mul(i64::from(WINDOWS_PER_MONTH));
    time_ms.div_euclid(month_len_ms).saturating_mul(month_len_ms)
}

/// A shard's manifest record for one on-disk generation of a window.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ManifestEntry {
    /// The number of the generation's retention class.
    pub(crate) class: u8,
    /// The generation number within the window.
    pub(crate) number: u32,
    /// The window's data from all WAL entries up to this one is in this generation or an earlier one.
    pub(crate) through: Seq,
    /// Deletes up to this WAL entry are already applied to the generation. Later deletes hide its data with
    /// tombstones.
    pub(crate) deletes_applied_through: Seq,
    /// The number of records in the generation, by signal.
    pub(crate) records: RecordCounts,
    /// The number of windows that the generation covers.
    pub(crate) window_count: u16,
    /// Whether the generation has the compacted layout. This also applies to a single window that was
    /// rewritten.
    pub(crate) is_compacted: bool,
    /// The object in cold storage that has the generation's data, or `None` if the data is in RocksDB.
    pub(crate) cold: Option<ColdObject>,
}

impl ManifestEntry {
    /// Creates the entry for a newly flushed generation. All deletes up to `through` were already applied in
    /// memory.
    pub(crate) fn from_flush(generation: GenerationId, through: Seq) -> Self {
        let GenerationId { class, number, .. } = generation;
        Self {
            class,
            number,
            through,
            deletes_applied_through: through,
            records: RecordCounts::default(),
            window_count: 1,
            is_compacted: false,
            cold: None,
        }
    }

    /// Returns the position of the generation among those of its window, oldest data first. A cold generation
    /// comes first, although late data may have been flushed before it got its number.
    pub(crate) fn write_order(&self) -> impl Ord + use<> {
        (self.cold.is_none(), self.number, self.class)
    }

    /// Returns the ID of this generation in the window that starts at `window_ms`.
    pub(crate) fn generation(&self, window_ms: i64) -> GenerationId {
        GenerationId { class: self.class, window_ms, number: self.number }
    }

    pub(crate) fn is_month(&self) -> bool {
        self.window_count > WINDOWS_PER_DAY
    }

    /// Returns whether the generation can move to cold storage. Archives stay local, because queries of recent
    /// data read them.
    pub(crate) fn is_tierable(&self) -> bool {
        self.class != ARCHIVE_CLASS
    }

    /// Returns whether a cold generation of the same day with the data up to `freeze` replaces this one.
    pub(crate) fn precedes_freeze(&self, freeze: Seq) -> bool {
        self.is_tierable() && !self.is_month() && self.through < freeze
    }
}

/// Encodes a manifest entry. `replaced` has one element per window of a compacted generation: the highest
/// generation number that the entry replaces in that window, or 0 if there is none.
pub(crate) fn encode_manifest_entry(entry: &ManifestEntry, replaced: &[u32]) -> Vec<u8> {
    let version = match (entry.deletes_applied_through > entry.through, replaced.len()) {
        (false, 0) => FLUSHED_MANIFEST_VERSION,
        (false, 2..) => COMPACTED_MANIFEST_VERSION,
        _ => PURGED_MANIFEST_VERSION,
    };
    let signal_count = entry.records.used_signal_count().max(MIN_MANIFEST_SIGNALS);
    let cold_flag = entry.cold.map_or(0, |_| COLD_MANIFEST_FLAG);

    let mut bytes =
        vec![cold_flag + version + VERSIONS_PER_SIGNAL * (signal_count - MIN_MANIFEST_SIGNALS) as u8];
    let out = &mut tricord_model::codec::Writer::new(&mut bytes);
    out.u64(entry.through.0);
    entry.records.iter().take(signal_count).for_each(|count| out.u64(count));
    if version == PURGED_MANIFEST_VERSION {
        out.u64(entry.deletes_applied_through.0);
    }
    if version != FLUSHED_MANIFEST_VERSION {
        out.u64(replaced.len() as u64);
        // A month omits its trailing zeros.
        let omitted = replaced.iter().rev().take_while(|number| entry.is_month() && **number == 0).count();
        replaced[..replaced.len() - omitted].iter().for_each(|number| out.u64(u64::from(*number)));
    }
    entry.cold.inspect(|object| object.encode(out));
    bytes
}

/// Decodes the output of [`encode_manifest_entry`].
pub(crate) fn decode_manifest_entry(
    generation: GenerationId,
    bytes: &[u8],
) -> Result<(ManifestEntry, Vec<u32>), Error> {
    let input = &mut tricord_model::codec::Reader::new(bytes);
    let first_byte = input.u8()?;
    let version_index = (first_byte & !COLD_MANIFEST_FLAG).wrapping_sub(FLUSHED_MANIFEST_VERSION);
    let version = FLUSHED_MANIFEST_VERSION + version_index % VERSIONS_PER_SIGNAL;
    let signal_count = MIN_MANIFEST_SIGNALS + usize::from(version_index / VERSIONS_PER_SIGNAL);
    if signal_count > SIGNALS.len() {
        return Err(Error::corrupt(
            "manifest entry has an unknown version; it may have been written by a newer release",
        ));
    }

    let through = Seq(input.u64()?);
    let records = RecordCounts::read(input, signal_count)?;
    let deletes_applied_through =
        if version == PURGED_MANIFEST_VERSION { Seq(input.u64()?) } else { through };

    let mut replaced = Vec::new();
    if version != FLUSHED_MANIFEST_VERSION {
        let windows = input.u64()?;
        let min_windows = if version == COMPACTED_MANIFEST_VERSION { 2 } else { 0 };
        if !(min_windows..=MAX_GENERATION_WINDOWS).contains(&windows) {
            return Err(Error::corrupt("manifest entry has an invalid window count"));
        }
        for _ in 0..windows {
            let is_omitted = windows == u64::from(WINDOWS_PER_MONTH) && input.is_empty();
            replaced.push(if is_omitted { 0 } else { input.u32()? });
        }
    }

    let windows = replaced.len().max(1) as u16;
    let is_compacted = !replaced.is_empty();
    let cold = (first_byte & COLD_MANIFEST_FLAG != 0).then(|| ColdObject::decode(input)).transpose()?;
    let GenerationId { class, number, .. } = generation;
    Ok((
        ManifestEntry {
            class,
            number,
            through,
            deletes_applied_through,
            records,
            window_count: windows,
            is_compacted,
            cold,
        },
        replaced,
    ))
}

/// Returns the key and value of a manifest entry that replaces no generations.
pub(crate) fn manifest_entry_pair(
    generation: GenerationId,
    shard: ShardId,
    entry: &ManifestEntry,
) -> (Vec<u8>, Vec<u8>) {
    let replaced = if entry.is_compacted { vec![0; usize::from(entry.window_count)] } else { Vec::new() };
    (keys::manifest_entry(generation, shard), encode_manifest_entry(entry, &replaced))
}
