//! Verifies that the series index, postings and value blocks of a generation are consistent.

use tricord_model::Labels;
use xxhash_rust::xxh3::xxh3_64;

use super::compact::source::{ExemplarCursor, SeriesMerger};
use super::compact::tombstone_filter::{DeletedExemplars, TombstoneFilter};
use super::flush::cmp_by_name;
use crate::Error;
use crate::codecs::postings;
use crate::generation::{CheckStats, StoredTenant};

/// Numbers of series and samples that were verified.
#[derive(Default)]
struct CheckCounts {
    series: u64,
    samples: u64,
}

/// Verifies a tenant's metrics in a generation, and returns the number of samples.
pub(crate) fn check(stored: &StoredTenant<'_>, stats: &mut CheckStats) -> Result<u64, Error> {
    let counts = check_series(stored)?;
    check_exemplars(stored)?;
    stored.reader().applied_downsampling_rules()?;
    stats.series += counts.series;
    stats.samples += counts.samples;
    Ok(counts.samples)
}

/// Hashes one posting, which is a label pair and a series. The wrapping sum of these hashes compares two sets
/// of postings in any order.
fn posting_hash(name: &str, value: &str, id: u32) -> u64 {
    let mut bytes = Vec::with_capacity(name.len() + value.len() + 9);
    bytes.extend_from_slice(name.as_bytes());
    bytes.push(0xff);
    bytes.extend_from_slice(value.as_bytes());
    bytes.extend_from_slice(&id.to_le_bytes());
    xxh3_64(&bytes)
}

/// Reads all series with their samples and verifies that the postings match their labels.
fn check_series(stored: &StoredTenant<'_>) -> Result<CheckCounts, Error> {
    let reader = stored.reader();
    let range = stored.range();
    let mut counts = CheckCounts::default();
    let header_count = reader.series_count()?;

    let mut postings_checksum = 0u64;
    reader.scan_label_pairs(&mut |name, value, ids| {
        for id in postings::decode(ids)? {
            postings_checksum = postings_checksum.wrapping_add(posting_hash(name, value, id));
        }
        Ok(true)
    })?;

    let mut id = 0u32;
    let mut labels_checksum = 0u64;
    let mut previous: Option<Labels> = None;
    let mut merged = SeriesMerger::new(vec![reader], TombstoneFilter::default())?;
    while let Some((labels, points)) = merged.next()? {
        if previous.as_ref().is_some_and(|previous| cmp_by_name(previous, &labels).is_ge()) {
            return Err(Error::corrupt(format!("series {labels} is out of order in the index")));
        }
        for (name, value) in labels.iter() {
            labels_checksum = labels_checksum.wrapping_add(posting_hash(name, value, id));
        }

        let is_ascending = points.t_ms.windows(2).all(|pair| pair[0] < pair[1]);
        let endpoints = points.t_ms.first().into_iter().chain(points.t_ms.last());
        if !is_ascending || endpoints.into_iter().any(|t_ms| !range.contains(t_ms)) {
            return Err(Error::corrupt(format!(
                "series {labels} has timestamps that are out of order or outside the window"
            )));
        }

        counts.samples += points.len() as u64;
        counts.series += 1;
        id += 1;
        previous = Some(labels);
    }

    if id != header_count {
        return Err(Error::corrupt(format!(
            "index header specifies {header_count} series, but the index contains {id}"
        )));
    }
    if labels_checksum != postings_checksum {
        return Err(Error::corrupt("postings do not match the series labels"));
    }
    Ok(counts)
}

/// Reads all exemplars and verifies that their timestamps are inside the window.
fn check_exemplars(stored: &StoredTenant<'_>) -> Result<(), Error> {
    let reader = stored.reader();
    let range = stored.range();
    let positions = (0..reader.series_count()?).collect();
    let mut cursor = ExemplarCursor::new(&reader, positions, DeletedExemplars::default())?;
    while let Some(position) = cursor.peek_position()? {
        if cursor.take_exemplars().iter().any(|exemplar| !range.contains(&exemplar.t_ms)) {
            return Err(Error::corrupt(format!("series {position} has an exemplar outside the window")));
        }
    }
    Ok(())
}
