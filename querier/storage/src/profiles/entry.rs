//! Profiles in WAL entries: validation on the primary, and applying entries to the memtables.
//!
//! The profile section of an entry is a list of chunks, each with its own symbols. A chunk is a copy of the
//! one that the ingester sent, unless some of its profiles are rejected or duplicates.

use std::borrow::Cow;
use std::collections::HashSet;

use tricord_model::BatchView;
use tricord_model::codec::{Reader, Writer};
use tricord_profile::{Profile, ProfileChunk};

use super::deletes::deletes_profile;
use super::quota::SeriesLimiter;
use super::table::ProfileTable;
use crate::ingest::{ApplyTarget, SectionChunks, ValidationContext, ValidationRules, add_rejection_reason};
use crate::{Error, WriteCounts};

/// Takes the profiles from a batch, adds them to `counts`, and returns the entry section, which may be empty.
pub(crate) fn validate<'a, 't>(
    batch: &mut BatchView<'a>,
    context: &mut ValidationContext<'_>,
    tables: impl Iterator<Item = &'t ProfileTable>,
    rules: ValidationRules,
    counts: &mut WriteCounts,
) -> Result<SectionChunks<'a>, Error> {
    let mut section = SectionChunks::default();
    if batch.profiles.is_empty() {
        return Ok(section);
    }

    let mut limiter =
        rules.series_limits.quota.map(|quota| SeriesLimiter::new(tables, context.tenant, quota.allowed));
    let mut accepted_hashes: HashSet<u64> = HashSet::new();
    for encoded in std::mem::take(&mut batch.profiles) {
        let mut chunk = ProfileChunk::decode(encoded)
            .map_err(|error| Error::Invalid(format!("cannot decode profiles: {error}")))?;

        let original_count = chunk.profiles.len();
        chunk.profiles.retain(|profile| {
            let header = &profile.header;
            let hash = profile.header.retry_hash();
            let is_stored = context.dedup.deletes_since(hash).is_some_and(|deletes| {
                let mut tombstones = deletes.iter().filter_map(|delete| delete.tombstone.as_ref());
                !tombstones.any(|tombstone| deletes_profile(&tombstone.deletion, header))
            });
            if is_stored || accepted_hashes.contains(&hash) {
                counts.profiles += 1;
                counts.duplicates += 1;
                return false;
            }

            let reason = rules.rejection_reason(header.time_ms);
            let has_valid_time = reason.is_none();
            if let Some(reason) = reason.or_else(|| limiter.as_mut()?.admit(&header.labels)) {
                counts.rejected_profiles += 1;
                counts.over_series_limit += u64::from(has_valid_time);
                add_rejection_reason(counts, &header.labels, reason);
                return false;
            }

            counts.profiles += 1;
            accepted_hashes.insert(hash);
            context.accepted_hashes.push(hash);
            true
        });

        // Unused symbols stay in the chunk. Renumbering could make it exceed its size limit.
        let accepted: Cow<'a, [u8]> = match chunk.profiles.len() {
            0 => continue,
            count if count == original_count => Cow::Borrowed(encoded),
            _ => Cow::Owned(chunk.encode()),
        };
        let mut length = Vec::new();
        Writer::new(&mut length).u64(accepted.len() as u64);
        section.0.extend([Cow::Owned(length), accepted]);
    }
    Ok(section)
}

/// Adds the profiles of a section to the memtables.
pub(crate) fn apply(section: &[u8], context: &mut impl ApplyTarget<ProfileTable>) -> Result<(), Error> {
    let input = &mut Reader::new(section);
    let window_len_ms = context.window_len_ms();
    while !input.is_empty() {
        let ProfileChunk { symbols, mut profiles } = ProfileChunk::decode(input.bytes()?)?;
        context.record_part_hashes(profiles.iter().map(|profile| profile.header.retry_hash()));

        let compare =
            |a: &Profile, b: &Profile| partition_key(a, window_len_ms).cmp(&partition_key(b, window_len_ms));
        profiles.sort_by(compare);
        for run in profiles.chunk_by_mut(|a, b| compare(a, b).is_eq()) {
            let time_ms = run[0].header.time_ms;
            let count = run.len() as u64;
            context.insert_records(time_ms, count, |table, tenant| {
                table.push(tenant, &symbols, run);
            });
        }
    }
    Ok(())
}

/// Returns the window number and the service of a profile.
fn partition_key(profile: &Profile, window_len_ms: i64) -> (i64, &str) {
    (profile.header.time_ms.div_euclid(window_len_ms), profile.header.service())
}
