//! Lists label names and label values. They come from the postings, unless the selection is so small that
//! reading the labels of each series is cheaper.

use std::collections::BTreeSet;
use std::sync::Arc;

use roaring::RoaringBitmap;
use tricord_model::{Matcher, ShardId};

use super::deletes::Deletes;
use super::samples::{alternatives, bound};
use crate::Error;
use crate::block::postings;
use crate::reader::{FEW, Range, Reader};
use crate::shard::{ManifestEntry, Shard};
use crate::signal::Signal;
use crate::window::cache::Kind;
use crate::window::disk::GenerationReader;

/// After scanning this many label values per selected series, reading the series themselves is cheaper.
const VALUES_PER_SERIES: u64 = 4;

/// One generation of one shard.
type Part = (ShardId, (i64, ManifestEntry));

/// Collects the result of a label names or label values query.
struct Wanted<'a> {
    /// The label whose values are collected, or `None` to collect label names.
    only: Option<&'a str>,
    /// Strings that sort after this one are skipped.
    until: Option<&'a str>,
    found: BTreeSet<String>,
}

impl Wanted<'_> {
    fn is_behind(&self, text: &str) -> bool {
        self.until.is_some_and(|until| text > until)
    }

    fn add(&mut self, text: &str) {
        if !self.is_behind(text) && !self.found.contains(text) {
            self.found.insert(text.to_owned());
        }
    }
}

impl Reader {
    /// Returns the sorted label names of the series that match any selector and have data in a window that
    /// overlaps the range. An empty `matchers` selects all series. The result ends at `until` and has at most
    /// `limit` entries; 0 means unlimited.
    ///
    /// # Errors
    /// Same as [`StoreReader::series`].
    pub fn label_names(
        &self,
        matchers: &[Vec<Matcher>],
        (start_ms, end_ms): (i64, i64),
        limit: u64,
        until: Option<&str>,
    ) -> Result<Vec<String>, Error> {
        let wanted = Wanted { only: None, until, found: BTreeSet::new() };
        self.texts(wanted, matchers, (start_ms, end_ms), limit)
    }

    /// Returns the sorted values of the label `name`. Series are selected and the result is limited as in
    /// [`StoreReader::label_names`].
    ///
    /// # Errors
    /// Same as [`StoreReader::series`].
    pub fn label_values(
        &self,
        name: &str,
        matchers: &[Vec<Matcher>],
        (start_ms, end_ms): (i64, i64),
        limit: u64,
        until: Option<&str>,
    ) -> Result<Vec<String>, Error> {
        let wanted = Wanted { only: Some(name), until, found: BTreeSet::new() };
        self.texts(wanted, matchers, (start_ms, end_ms), limit)
    }

    fn texts(
        &self,
        mut wanted: Wanted<'_>,
        matchers: &[Vec<Matcher>],
        (start_ms, end_ms): (i64, i64),
        limit: u64,
    ) -> Result<Vec<String>, Error> {
        let Some(range) = self.range(start_ms, end_ms) else { return Ok(Vec::new()) };
        // Separate the generations in which every series is selected, because their results are cached.
        let (mut whole, mut parts) = (Vec::with_capacity(self.handles.len()), Vec::new());
        let mut generations = Vec::new();
        for handle in self.handles.iter() {
            self.check_cancel()?;
            let mut deletes = {
                let shard = self.read(handle)?;
                if !shard.windows.is_empty() {
                    self.texts_in_head(&shard, matchers, range, &mut wanted);
                }
                self.add_generations(
                    &shard,
                    range,
                    |listed| listed.records[Signal::Metrics] > 0,
                    &mut generations,
                )?;
                self.deletes(&shard, range)
            };
            for of in generations.drain(..) {
                if matchers.is_empty() && !self.hide(&deletes, &of) {
                    whole.push((handle.id, of));
                    continue;
                }
                let disk = self.disk(of, handle.id);
                match self.places(&disk, &of, matchers, &mut deletes)? {
                    None => whole.push((handle.id, of)),
                    Some(places) if places.is_empty() => {}
                    Some(places) => parts.push((disk, places)),
                }
            }
        }
        for (disk, places) in &parts {
            self.check_cancel()?;
            texts_of(&mut wanted, disk, places)?;
        }
        if whole.is_empty() {
            return Ok(wanted.found.into_iter().take(bound(limit)).collect());
        }
        let on_disk = self.all_texts(wanted.only, &whole)?;
        let on_disk = &on_disk[..on_disk.partition_point(|text| !wanted.is_behind(text)).min(bound(limit))];
        if wanted.found.is_empty() {
            return Ok(on_disk.to_vec());
        }
        on_disk.iter().for_each(|text| wanted.add(text));
        Ok(wanted.found.into_iter().take(bound(limit)).collect())
    }

    /// Returns the positions of the series in a generation that match any selector and are not fully deleted.
    /// Returns `None` if that is every series.
    pub(super) fn places(
        &self,
        disk: &GenerationReader<'_>,
        of: &(i64, ManifestEntry),
        matchers: &[Vec<Matcher>],
        deletes: &mut Deletes,
    ) -> Result<Option<RoaringBitmap>, Error> {
        let gone = self.gone_of(disk, of, deletes)?;
        if matchers.is_empty() && gone.is_empty() {
            return Ok(None);
        }
        let mut all = RoaringBitmap::new();
        for matchers in alternatives(matchers) {
            all |= &*disk.places(matchers)?;
        }
        all -= gone;
        let is_whole = all.len() == disk.places(&[])?.len();
        Ok((!is_whole).then_some(all))
    }

    /// Returns all values of `label`, or all label names, in these generations. The result for each single
    /// generation is cached too, so that only the new generation is read after a flush.
    fn all_texts(&self, only: Option<&str>, all: &[Part]) -> Result<Arc<Vec<String>>, Error> {
        let mut key = self.core.cache.key(Kind::Texts);
        // The empty name is a safe key for the list of names, because no label has it.
        key.bytes(only.unwrap_or_default().as_bytes());
        key.bytes(self.tenant.as_str().as_bytes());
        all.iter().for_each(|(shard, of)| _ = key.generation(*shard, of));
        self.core.cache.texts(key.finish(), || match all {
            [(shard, of)] => stored_texts(only, &self.disk(*of, *shard)),
            _ => self.united_texts(only, all),
        })
    }

    fn united_texts(&self, only: Option<&str>, all: &[Part]) -> Result<Vec<String>, Error> {
        let (mut texts, mut sorted) = (Vec::new(), 0);
        for part in all {
            self.check_cancel()?;
            for text in self.all_texts(only, std::slice::from_ref(part))?.iter() {
                if texts[..sorted].binary_search(text).is_err() {
                    texts.push(text.clone());
                }
            }
            // Generations mostly have the same strings. Deduplicate whenever the list has doubled, to limit
            // its size.
            if texts.len() >= 2 * sorted {
                texts.sort();
                texts.dedup();
                sorted = texts.len();
            }
        }
        texts.sort();
        texts.dedup();
        texts.shrink_to_fit();
        Ok(texts)
    }

    fn texts_in_head(&self, shard: &Shard, matchers: &[Vec<Matcher>], range: Range, wanted: &mut Wanted<'_>) {
        let Some((postings, ids, has)) = self.matched_in_head(shard, matchers, range) else { return };
        // The first series of a postings list usually qualifies, so stop at the first match.
        let is_there = |of: &RoaringBitmap| match matchers {
            [] => of.iter().any(&has),
            _ => !of.is_disjoint(&ids) && (of & &ids).iter().any(&has),
        };
        let Some(only) = wanted.only else {
            for name in postings.names() {
                if !wanted.found.contains(name) && postings.values(name).any(|(_, of)| is_there(of)) {
                    wanted.add(name);
                }
            }
            return;
        };
        for (value, of) in postings.values(only) {
            if wanted.is_behind(value) {
                break;
            }
            if is_there(of) {
                wanted.add(value);
            }
        }
    }
}

/// Reads all values of `label`, or all label names, from the index of a generation, in sorted order.
fn stored_texts(only: Option<&str>, disk: &GenerationReader<'_>) -> Result<Vec<String>, Error> {
    let mut texts = Vec::new();
    let mut take = |text: &str| {
        texts.push(text.to_owned());
        Ok(true)
    };
    match only {
        Some(name) => disk.values(name, &mut |value, _| take(value))?,
        None => disk.names(&mut take)?,
    }
    texts.shrink_to_fit();
    Ok(texts)
}

/// Collects the label names or values of the series at `positions`.
fn texts_of(
    wanted: &mut Wanted<'_>,
    disk: &GenerationReader<'_>,
    places: &RoaringBitmap,
) -> Result<(), Error> {
    if places.len() <= FEW {
        return texts_of_series(wanted, disk, places);
    }
    let Some(only) = wanted.only else {
        return disk.names(&mut |name| {
            let mut is_there = wanted.found.contains(name);
            if !is_there {
                disk.values(name, &mut |_, of| {
                    is_there = postings::intersects(of, places)?;
                    Ok(!is_there)
                })?;
            }
            if is_there {
                wanted.add(name);
            }
            Ok(true)
        });
    };
    let (mut looked_at, mut are_many) = (0, false);
    disk.values(only, &mut |value, of| {
        if wanted.is_behind(value) {
            return Ok(false);
        }
        looked_at += 1;
        are_many = looked_at > places.len().saturating_mul(VALUES_PER_SERIES);
        if !are_many && !wanted.found.contains(value) && postings::intersects(of, places)? {
            wanted.add(value);
        }
        Ok(!are_many)
    })?;
    if are_many { texts_of_series(wanted, disk, places) } else { Ok(()) }
}

/// Like [`collect_from_generation`], but reads the labels of each series instead of the postings.
fn texts_of_series(
    wanted: &mut Wanted<'_>,
    disk: &GenerationReader<'_>,
    places: &RoaringBitmap,
) -> Result<(), Error> {
    disk.series(places, &mut |_, found| {
        found.pairs(&mut |name, value| match wanted.only {
            Some(only) if only == name => wanted.add(value),
            Some(_) => {}
            None => wanted.add(name),
        })
    })
}
