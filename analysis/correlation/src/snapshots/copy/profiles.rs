//! Copies profiles, one time slice at a time.

use tricord_engine::Error;
use tricord_engine::profiles::read_profiles;
use tricord_engine::write::write_profiles;
use tricord_profile::{Profile, ProfileChunk, ProfileSelector};

use super::time_slices::TimeSlices;
use super::{CopyJob, TARGET_WRITE_BYTES};
use crate::snapshots::SnapshotSize;
use crate::snapshots::selection::DataSelection;

/// Profiles are copied from this long before the time range, because their timestamp is their start.
const LOOKBACK_MS: i64 = 2 * 60_000;
const TARGET_SLICE_ROWS: i64 = 200_000;
/// The size of a profile's ID, time, duration and total.
const HEADER_BYTES: u64 = 40;
/// The size of a stack ID, a span reference and a value.
const ROW_BYTES: u64 = 16;
/// The size of a trace ID and a span ID.
const SPAN_BYTES: u64 = 24;

pub(super) async fn copy(job: &CopyJob<'_>, selection: &DataSelection) -> Result<(), Error> {
    // A selector without matchers would select all profiles.
    if selection.profiles.is_empty() {
        return Ok(());
    }
    let mut slices = TimeSlices::new(selection.start_ms - LOOKBACK_MS, selection.end_ms, TARGET_SLICE_ROWS);
    while let Some((start_ms, end_ms)) = slices.current() {
        let selector = ProfileSelector {
            matchers: selection.profiles.clone(),
            ..ProfileSelector::new(start_ms, end_ms)
        };
        let context = job.next_context()?;
        let mut slice = match read_profiles(job.engine, &context, selector).await {
            Err(Error::Execution(_)) if slices.shrink() => continue,
            slice => slice?,
        };
        slice.resources.release_permit();
        let profiles = slice.value.iter().flat_map(|chunk| &chunk.profiles);
        slices.advance(profiles.map(|profile| profile.rows.len().max(1)).sum());
        write_slice(job, &slice.value).await?;
    }
    Ok(())
}

async fn write_slice(job: &CopyJob<'_>, mut chunks: &[ProfileChunk]) -> Result<(), Error> {
    while !chunks.is_empty() {
        let (mut count, mut size) = (0, SnapshotSize::default());
        while size.bytes < TARGET_WRITE_BYTES
            && let Some(chunk) = chunks.get(count)
        {
            size.profiles += chunk.profiles.len() as u64;
            size.bytes += chunk.profiles.iter().map(profile_size).sum::<u64>();
            count += 1;
        }
        let (batch, rest) = chunks.split_at(count);
        job.charge(size)?;
        write_profiles(job.engine, &job.archive, batch).await?;
        chunks = rest;
    }
    Ok(())
}

/// Ignores symbols, which profiles share, so that a snapshot's size depends neither on slices nor on shards.
fn profile_size(profile: &Profile) -> u64 {
    let rows = profile.rows.iter().map(|row| if row.span == 0 { ROW_BYTES } else { ROW_BYTES + SPAN_BYTES });
    HEADER_BYTES + rows.sum::<u64>()
}
