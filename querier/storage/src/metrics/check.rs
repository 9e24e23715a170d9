//! Verifies that the series index, postings and value blocks of a generation are consistent.

use tricord_model::Labels;
use xxhash_rust::xxh3::xxh3_64;

use super::compact::hidden::{Hidden, HiddenExemplars};
use super::compact::source::{Exemplars, MergedSeries};
use super::flush::by_name;
use crate::Error;
use crate::block::postings;
use crate::recovery::check::StoredTenant;

/// Numbers of series and samples that were verified.
#[derive(Default)]
pub(super) struct Found {
    pub(super) series: u64,
    pub(super) samples: u64,
}

/// Hashes one posting, which is a label pair and a series. The wrapping sum of these hashes compares two sets
/// of postings in any order.
fn fingerprint(name: &str, value: &str, id: u32) -> u64 {
    let mut bytes = Vec::with_capacity(name.len() + value.len() + 9);
    bytes.extend_from_slice(name.as_bytes());
    bytes.push(0xff);
    bytes.extend_from_slice(value.as_bytes());
    bytes.extend_from_slice(&id.to_le_bytes());
    xxh3_64(&bytes)
}

/// Reads all series with their samples and verifies that the postings match their labels.
pub(super) fn series(of: &StoredTenant<'_>) -> Result<Found, Error> {
    let (disk, range, mut counts) = (of.disk(), of.range(), Found::default());
    let said = disk.series_count()?;
    let mut in_postings = 0u64;
    disk.pairs(&mut |name, value, ids| {
        for id in postings::decode(ids)? {
            in_postings = in_postings.wrapping_add(fingerprint(name, value, id));
        }
        Ok(true)
    })?;
    let (mut id, mut in_labels, mut before): (u32, u64, Option<Labels>) = (0, 0, None);
    let mut merged = MergedSeries::new(vec![disk], Hidden::default())?;
    while let Some((labels, points)) = merged.next()? {
        if before.as_ref().is_some_and(|before| by_name(before, &labels).is_ge()) {
            return Err(Error::corrupt(format!("series {labels} is not in its place of the index")));
        }
        for (name, value) in labels.iter() {
            in_labels = in_labels.wrapping_add(fingerprint(name, value, id));
        }
        let ascends = points.t_ms.windows(2).all(|pair| pair[0] < pair[1]);
        let ends = points.t_ms.first().into_iter().chain(points.t_ms.last());
        if !ascends || ends.into_iter().any(|t_ms| !range.contains(t_ms)) {
            return Err(Error::corrupt(format!("series {labels} has samples at impossible times")));
        }
        counts.samples += points.len() as u64;
        counts.series += 1;
        id += 1;
        before = Some(labels);
    }
    if id != said {
        return Err(Error::corrupt(format!("the index says {said} series, and there are {id}")));
    }
    if in_labels != in_postings {
        return Err(Error::corrupt("the postings are not those of the series"));
    }
    Ok(counts)
}

/// Reads all exemplars and verifies that their timestamps are inside the window.
pub(super) fn exemplars(of: &StoredTenant<'_>) -> Result<(), Error> {
    let (disk, range) = (of.disk(), of.range());
    let places = (0..disk.series_count()?).collect();
    let mut all = Exemplars::new(of.rocks(), &disk, places, HiddenExemplars::default())?;
    while let Some(place) = all.place()? {
        if all.take().iter().any(|exemplar| !range.contains(&exemplar.t_ms)) {
            return Err(Error::corrupt(format!("an exemplar of series {place} is at an impossible time")));
        }
    }
    Ok(())
}
