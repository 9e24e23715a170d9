//! Applies tombstones to reads of generations. The head needs no filtering, because deletes remove its data
//! immediately.

use roaring::RoaringBitmap;
use tricord_model::Deletion;

use super::deletes::Deletes;
use super::pieces::Blocks;
use crate::Error;
use crate::logs::LogsQuery;
use crate::reader::{Range, Reader};
use crate::shard::{ManifestEntry, Shard};
use crate::window::disk::GenerationReader;

impl Reader {
    /// Returns a matcher for the shard's tombstones that may affect a query of this tenant over `range`.
    pub(super) fn deletes(&self, shard: &Shard, range: Range) -> Deletes {
        if shard.tombstones.len() == 0 {
            return Deletes::default();
        }
        // Widen the range, because some queries consider entire windows, which can extend beyond either end.
        let longest_ms = self.longest_ms();
        let (from_ms, until_ms) =
            (range.from_ms.saturating_sub(longest_ms), range.until_ms.saturating_add(longest_ms));
        shard.tombstones.of(&self.tenant, from_ms, until_ms)
    }

    /// Returns whether any tombstone may hide data in a generation. Called once per generation.
    pub(super) fn hide(&self, deletes: &Deletes, of: &(i64, ManifestEntry)) -> bool {
        let (from_ms, until_ms) = self.times(of);
        deletes.hiding(of.1.deleted, from_ms, until_ms).next().is_some()
    }

    /// Returns the inclusive time range of a generation.
    fn times(&self, (window_ms, listed): &(i64, ManifestEntry)) -> (i64, i64) {
        (*window_ms, window_ms.saturating_add(self.span_ms(listed) - 1))
    }

    /// Returns the positions of the series in a generation whose samples are all deleted.
    pub(super) fn gone_of(
        &self,
        disk: &GenerationReader<'_>,
        of: &(i64, ManifestEntry),
        deletes: &mut Deletes,
    ) -> Result<RoaringBitmap, Error> {
        if !self.hide(deletes, of) {
            return Ok(RoaringBitmap::new());
        }
        let (from_ms, until_ms) = self.times(of);
        let mut ids = RoaringBitmap::new();
        for one in deletes.hiding(of.1.deleted, from_ms, until_ms) {
            for selector in &one.deletion.selectors {
                ids |= disk.select(selector)?;
            }
        }
        let (mut gone, mut blocks) = (RoaringBitmap::new(), Blocks::default());
        disk.series(&ids, &mut |id, found| {
            let row = found.row(found.labels()?);
            let ranges = deletes.ranges(row.fingerprint, &row.labels, of.1.deleted);
            let is_gone = ranges.cover(from_ms, until_ms)
                || match blocks.find(disk, row.place, i64::MIN, i64::MAX)? {
                    Some(piece) => blocks.without(piece, &ranges)?.is_empty(),
                    None => false,
                };
            if is_gone {
                gone.insert(id);
            }
            if blocks.are_many() {
                self.check_cancel()?;
                blocks.clear();
            }
            Ok(())
        })?;
        Ok(gone)
    }

    /// Returns whether a deletion matches any series or log stream, in the head or in a generation that
    /// overlaps its time range.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`] if the query is canceled.
    pub fn has_any(&self, deletion: &Deletion) -> Result<bool, Error> {
        if deletion.logs.is_some() {
            return Ok(!self.log_streams(&LogsQuery::of(deletion))?.is_empty());
        }
        let Some(range) = self.range(deletion.start_ms, deletion.end_ms) else { return Ok(false) };
        for handle in self.handles.iter() {
            let generations = {
                let shard = self.read(handle)?;
                if let Some(tenant) = shard.registry.find_tenant(&self.tenant) {
                    let selects = |selector| !shard.registry.select(tenant, selector).is_empty();
                    if deletion.selectors.iter().any(|selector| selects(selector)) {
                        return Ok(true);
                    }
                }
                self.generations(&shard, range, |_| true)?
            };
            for of in generations {
                self.check_cancel()?;
                let disk = self.disk(of, handle.id);
                for selector in &deletion.selectors {
                    if !disk.select(selector)?.is_empty() {
                        return Ok(true);
                    }
                }
            }
        }
        Ok(false)
    }
}
