//! Determines which samples and exemplars a compaction drops because of tombstones.

use std::collections::{BTreeMap, HashMap, HashSet};

use roaring::RoaringBitmap;
use tricord_model::{Labels, Seq};

use crate::Error;
use crate::metrics::deletes::{Deletes, Ranges};
use crate::window::disk::GenerationReader;

/// The new position of a series that is omitted from the compacted generation.
pub(crate) const GONE: u32 = u32::MAX;

/// The deleted exemplars of one source generation.
#[derive(Default)]
pub(crate) struct HiddenExemplars {
    /// Deleted time ranges by series position.
    pub(crate) ranges: HashMap<u32, Ranges>,
    /// Positions of the series that still have exemplars.
    pub(crate) left: HashSet<u32>,
}

impl HiddenExemplars {
    pub(crate) fn read(
        disk: &GenerationReader<'_>,
        deletes: &mut Deletes,
        after: Seq,
    ) -> Result<Self, Error> {
        let (mut ids, mut times) = (RoaringBitmap::new(), BTreeMap::new());
        ids.insert_range(0..disk.series_count()?);
        disk.exemplars(&ids, &mut |id, exemplars| {
            times.insert(id, exemplars.iter().map(|exemplar| exemplar.t_ms).collect::<Vec<_>>());
        })?;
        let mut hidden = Self::default();
        disk.series(&times.keys().copied().collect(), &mut |id, found| {
            let labels = found.labels()?;
            let ranges = deletes.ranges(labels.fingerprint(), &labels, after);
            if times.get(&id).into_iter().flatten().any(|t_ms| !ranges.contains(*t_ms)) {
                hidden.left.insert(id);
            }
            if !ranges.is_empty() {
                hidden.ranges.insert(id, ranges);
            }
            Ok(())
        })?;
        Ok(hidden)
    }
}

/// Applies one tenant's tombstones to the source generations of a compaction.
#[derive(Default)]
pub(crate) struct Hidden {
    deletes: Deletes,
    /// For each source, the WAL entry up to which deletes have already been applied.
    after: Vec<Seq>,
    /// For each source, the positions of the series that still have exemplars.
    left: Vec<HashSet<u32>>,
}

impl Hidden {
    /// Builds the filter, and also returns the deleted exemplars of each source.
    pub(crate) fn read(
        mut deletes: Deletes,
        sources: &[(GenerationReader<'_>, Seq)],
    ) -> Result<(Self, Vec<HiddenExemplars>), Error> {
        let (mut left, mut exemplars) = (Vec::new(), Vec::new());
        for (disk, after) in sources {
            let mut of = HiddenExemplars::read(disk, &mut deletes, *after)?;
            left.push(std::mem::take(&mut of.left));
            exemplars.push(of);
        }
        let after = sources.iter().map(|(_, after)| *after).collect();
        Ok((Self { deletes, after, left }, exemplars))
    }

    /// Returns the time ranges in which a series is deleted in a source.
    pub(crate) fn ranges(&mut self, source: usize, fingerprint: u128, labels: &Labels) -> Ranges {
        match self.after.get(source) {
            Some(after) => self.deletes.ranges(fingerprint, labels, *after),
            None => Ranges::default(),
        }
    }

    /// Returns whether the series at `position` in a source still has exemplars.
    pub(crate) fn has_exemplars(&self, source: usize, place: u32) -> bool {
        self.left.get(source).is_some_and(|left| left.contains(&place))
    }
}
