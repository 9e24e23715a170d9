//! Determines which samples and exemplars a compaction drops because of tombstones.

use std::collections::{BTreeMap, HashMap, HashSet};

use roaring::RoaringBitmap;
use tricord_model::{Labels, Seq};

use crate::Error;
use crate::generation::GenerationReader;
use crate::tombstone::{DeletedRanges, TombstoneMatcher};

/// The new position of a series that is omitted from the compacted generation.
pub(crate) const DROPPED_POSITION: u32 = u32::MAX;

/// The deleted exemplars of one source generation.
#[derive(Default)]
pub(crate) struct DeletedExemplars {
    /// Deleted time ranges by series position.
    pub(crate) ranges: HashMap<u32, DeletedRanges>,
    /// Positions of the series that still have exemplars.
    pub(crate) surviving_series: HashSet<u32>,
}

impl DeletedExemplars {
    pub(crate) fn read(
        reader: &GenerationReader<'_>,
        deletes: &mut TombstoneMatcher,
        applied_through: Seq,
    ) -> Result<Self, Error> {
        let mut ids = RoaringBitmap::new();
        let mut times = BTreeMap::new();
        ids.insert_range(0..reader.series_count()?);
        reader.scan_exemplars(&ids, &mut |id, exemplars| {
            times.insert(id, exemplars.iter().map(|exemplar| exemplar.t_ms).collect::<Vec<_>>());
        })?;

        let mut deleted = Self::default();
        reader.scan_series(&times.keys().copied().collect(), &mut |id, series| {
            let labels = series.labels()?;
            let ranges = deletes.deleted_ranges(labels.fingerprint(), &labels, applied_through);
            if times.get(&id).into_iter().flatten().any(|t_ms| !ranges.contains(*t_ms)) {
                deleted.surviving_series.insert(id);
            }
            if !ranges.is_empty() {
                deleted.ranges.insert(id, ranges);
            }
            Ok(())
        })?;
        Ok(deleted)
    }
}

/// Applies one tenant's tombstones to the source generations of a compaction.
#[derive(Default)]
pub(crate) struct TombstoneFilter {
    deletes: TombstoneMatcher,
    /// For each source, the WAL entry up to which deletes have already been applied.
    applied_through: Vec<Seq>,
    /// For each source, the positions of the series that still have exemplars.
    surviving_series: Vec<HashSet<u32>>,
}

impl TombstoneFilter {
    /// Builds the filter, and also returns the deleted exemplars of each source.
    pub(crate) fn read(
        mut deletes: TombstoneMatcher,
        sources: &[(GenerationReader<'_>, Seq)],
    ) -> Result<(Self, Vec<DeletedExemplars>), Error> {
        let mut surviving_series = Vec::new();
        let mut exemplars = Vec::new();
        for (reader, applied_through) in sources {
            let mut deleted = DeletedExemplars::read(reader, &mut deletes, *applied_through)?;
            surviving_series.push(std::mem::take(&mut deleted.surviving_series));
            exemplars.push(deleted);
        }
        let applied_through = sources.iter().map(|(_, applied_through)| *applied_through).collect();
        Ok((Self { deletes, applied_through, surviving_series }, exemplars))
    }

    /// Returns the time ranges in which a series is deleted in a source.
    pub(crate) fn deleted_ranges(
        &mut self,
        source: usize,
        fingerprint: u128,
        labels: &Labels,
    ) -> DeletedRanges {
        match self.applied_through.get(source) {
            Some(applied_through) => self.deletes.deleted_ranges(fingerprint, labels, *applied_through),
            None => DeletedRanges::default(),
        }
    }

    /// Returns whether the series at `position` in a source still has exemplars.
    pub(crate) fn has_exemplars(&self, source: usize, position: u32) -> bool {
        self.surviving_series.get(source).is_some_and(|surviving_series| surviving_series.contains(&position))
    }
}
