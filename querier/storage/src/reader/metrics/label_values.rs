//! Lists label names and label values. They come from the postings, unless the selection is so small that
//! reading the labels of each series is cheaper.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::Arc;

use roaring::RoaringBitmap;
use tricord_model::{Matcher, ShardId};

use super::DIRECT_SCAN_MAX_SERIES;
use super::samples::{limit_to_usize, selectors_or_all};
use crate::Error;
use crate::codecs::postings;
use crate::generation::{CacheKeyKind, GenerationReader};
use crate::manifest::ManifestEntry;
use crate::reader::head_scan::HeadScan;
use crate::reader::{StoreReader, TimeRange};
use crate::shard::Shard;
use crate::signal::Signal;
use crate::tombstone::TombstoneMatcher;

/// Limit on the label values to scan per selected series. Beyond it, reading the labels of the selected
/// series is cheaper.
const MAX_SCANNED_VALUES_PER_SERIES: u64 = 4;

/// The number of series of a label value that are checked for data before the scan moves to the next value.
const MAX_PROBED_SERIES: usize = 8;

/// One generation of one shard.
type ShardGenerationRef = (ShardId, (i64, ManifestEntry));

/// Collects the result of a label names or label values query.
struct LabelCollector<'a> {
    /// The label whose values are collected, or `None` to collect label names.
    label: Option<&'a str>,
    /// Strings that sort after this one are skipped.
    until: Option<&'a str>,
    collected: BTreeSet<String>,
}

impl LabelCollector<'_> {
    fn is_past_end(&self, string: &str) -> bool {
        self.until.is_some_and(|until| string > until)
    }

    fn add(&mut self, string: &str) {
        if !self.is_past_end(string) && !self.collected.contains(string) {
            self.collected.insert(string.to_owned());
        }
    }
}

impl StoreReader {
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
        let collector = LabelCollector { label: None, until, collected: BTreeSet::new() };
        self.list_strings(collector, matchers, (start_ms, end_ms), limit)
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
        let collector = LabelCollector { label: Some(name), until, collected: BTreeSet::new() };
        self.list_strings(collector, matchers, (start_ms, end_ms), limit)
    }

    fn list_strings(
        &self,
        mut collector: LabelCollector<'_>,
        matchers: &[Vec<Matcher>],
        (start_ms, end_ms): (i64, i64),
        limit: u64,
    ) -> Result<Vec<String>, Error> {
        let Some(range) = self.retained_range(start_ms, end_ms) else { return Ok(Vec::new()) };

        // The results of generations without omitted series are cached.
        let mut cacheable = Vec::with_capacity(self.handles.len());
        let mut uncached = Vec::new();
        let mut generations = Vec::new();
        for handle in self.handles.iter() {
            self.check_cancel()?;
            // The strings of an abandoned attempt stay in the collector, because they existed during the query.
            let mut deletes = self.scan_head(handle, |scan| {
                self.collect_from_head(scan, matchers, range, &mut collector)?;

                let shard = scan.shard();
                self.add_generations(
                    shard,
                    range,
                    |entry| entry.records[Signal::Metrics] > 0,
                    &mut generations,
                )?;
                Ok(self.tombstone_matcher(shard, range))
            })?;

            for generation in generations.drain(..) {
                if !self.may_omit_series(&deletes, &generation, range) {
                    cacheable.push((handle.id, generation));
                    continue;
                }
                let reader = self.generation_reader(generation, handle.id);
                match self.selected_positions(&reader, &generation, matchers, range, &mut deletes)? {
                    None => cacheable.push((handle.id, generation)),
                    Some(positions) if positions.is_empty() => {}
                    Some(positions) => uncached.push((reader, positions)),
                }
            }
        }

        for (reader, positions) in &uncached {
            self.check_cancel()?;
            collect_from_generation(&mut collector, reader, positions)?;
        }
        if cacheable.is_empty() {
            return Ok(collector.collected.into_iter().take(limit_to_usize(limit)).collect());
        }

        let on_disk = self.cached_strings(collector.label, matchers, &cacheable)?;
        let on_disk = &on_disk
            [..on_disk.partition_point(|string| !collector.is_past_end(string)).min(limit_to_usize(limit))];
        if collector.collected.is_empty() {
            return Ok(on_disk.to_vec());
        }
        on_disk.iter().for_each(|string| collector.add(string));
        Ok(collector.collected.into_iter().take(limit_to_usize(limit)).collect())
    }

    /// Returns the positions of the series in a generation that match any selector and are not fully deleted.
    /// In a month, they must have samples on a day that overlaps `range`. Returns `None` if that is every series.
    pub(super) fn selected_positions(
        &self,
        reader: &GenerationReader<'_>,
        generation: &(i64, ManifestEntry),
        matchers: &[Vec<Matcher>],
        range: TimeRange,
        deletes: &mut TombstoneMatcher,
    ) -> Result<Option<RoaringBitmap>, Error> {
        let days = self.partial_month(generation, range);
        let mut omitted = self.fully_deleted_series(reader, generation, days, deletes)?;
        if let Some((from_ms, until_ms)) = days {
            omitted |= &*reader.absent_series(from_ms, until_ms)?;
        }
        select_positions(reader, matchers, &omitted)
    }

    /// Returns the values of `label`, or the label names, of the series in these generations that match any
    /// selector. The result for each single generation is cached too, so that only the new generation is read
    /// after a flush.
    fn cached_strings(
        &self,
        label: Option<&str>,
        matchers: &[Vec<Matcher>],
        generations: &[ShardGenerationRef],
    ) -> Result<Arc<Vec<String>>, Error> {
        let mut key = self.core.cache.key(CacheKeyKind::Strings);
        // The empty name is a safe key for the list of names, because no label has it.
        key.bytes(label.unwrap_or_default().as_bytes());
        key.bytes(self.tenant.as_str().as_bytes());
        key.number(matchers.len() as u64);
        for selector in matchers {
            key.number(selector.len() as u64);
            selector.iter().for_each(|matcher| _ = key.matcher(matcher));
        }
        generations.iter().for_each(|(shard, generation)| _ = key.generation(*shard, generation));

        self.core.cache.get_or_load(key.finish(), || match generations {
            [(shard, generation)] => {
                read_strings(label, matchers, &self.generation_reader(*generation, *shard))
            }
            _ => self.union_strings(label, matchers, generations),
        })
    }

    fn union_strings(
        &self,
        label: Option<&str>,
        matchers: &[Vec<Matcher>],
        generations: &[ShardGenerationRef],
    ) -> Result<Vec<String>, Error> {
        let mut strings = Vec::new();
        let mut sorted_len = 0;
        for generation in generations {
            self.check_cancel()?;
            for string in self.cached_strings(label, matchers, std::slice::from_ref(generation))?.iter() {
                if strings[..sorted_len].binary_search(string).is_err() {
                    strings.push(string.clone());
                }
            }

            // Generations mostly have the same strings. Deduplicate whenever the list has doubled, to limit
            // its size.
            if strings.len() >= 2 * sorted_len {
                strings.sort();
                strings.dedup();
                sorted_len = strings.len();
            }
        }

        strings.sort();
        strings.dedup();
        strings.shrink_to_fit();
        Ok(strings)
    }

    fn collect_from_head(
        &self,
        scan: &mut HeadScan<'_>,
        matchers: &[Vec<Matcher>],
        range: TimeRange,
        collector: &mut LabelCollector<'_>,
    ) -> Result<(), Error> {
        let ids = self.match_head_series(scan, matchers, range)?;
        let Some(postings) = scan.postings().filter(|_| !ids.is_empty()) else { return Ok(()) };

        if let Some(series) = postings.unindexed_series() {
            let tables = self.head_tables(scan.shard(), range);
            let is_selected = |id: u32| ids.contains(id) && tables.has_series(id);
            for (_, set) in series.iter().filter(|(id, _)| is_selected(*id)) {
                let mut pairs = postings.sets().pairs(*set);
                match collector.label {
                    None => pairs.for_each(|(name, _)| collector.add(name)),
                    Some(label) => {
                        pairs
                            .find(|(name, _)| *name == label)
                            .into_iter()
                            .for_each(|(_, value)| collector.add(value));
                    }
                }
            }
            return Ok(());
        }

        let selected = (!matchers.is_empty()).then_some(&ids);
        if let Some(label) = collector.label {
            return self.collect_from_postings(scan, label, selected, range, collector);
        }

        let mut previous: Option<Arc<str>> = None;
        while let Some(name) = scan.next_name(previous.as_deref())? {
            if !collector.collected.contains(&*name) {
                self.collect_from_postings(scan, &name, selected, range, collector)?;
            }
            previous = Some(name);
        }
        Ok(())
    }

    /// Collects the label `name`, or its values, from the series that have data in a memtable that overlaps the range.
    /// If `selected` is set, only its series count.
    fn collect_from_postings(
        &self,
        scan: &mut HeadScan<'_>,
        name: &str,
        selected: Option<&RoaringBitmap>,
        range: TimeRange,
        collector: &mut LabelCollector<'_>,
    ) -> Result<(), Error> {
        let wants_values = collector.label.is_some();
        // The first series of a postings list usually qualifies. The rest of a long list is checked afterwards.
        let mut undecided: Vec<(String, RoaringBitmap)> = Vec::new();
        scan.visit_values(name, |shard, value, series_ids| {
            let string = if wants_values { &**value } else { name };
            if collector.is_past_end(string) {
                return ControlFlow::Break(());
            }
            // Shards mostly have the same values.
            if collector.collected.contains(string) {
                return if wants_values { ControlFlow::Continue(0) } else { ControlFlow::Break(()) };
            }

            let candidates = match selected {
                None => Cow::Borrowed(series_ids),
                Some(selected) if series_ids.is_disjoint(selected) => {
                    return ControlFlow::Continue(series_ids.len());
                }
                Some(selected) => Cow::Owned(series_ids & selected),
            };

            let tables = self.head_tables(shard, range);
            if candidates.iter().take(MAX_PROBED_SERIES).any(|id| tables.has_series(id)) {
                collector.collected.insert(string.to_owned());
            } else if candidates.len() > MAX_PROBED_SERIES as u64 {
                undecided.push((string.to_owned(), candidates.into_owned()));
            }
            ControlFlow::Continue(series_ids.len())
        })?;

        for (string, candidates) in undecided {
            let has_data = |shard: &Shard, chunk: &[u32]| {
                let tables = self.head_tables(shard, range);
                chunk.iter().any(|id| tables.has_series(*id))
            };
            if !collector.collected.contains(&string) && scan.has_any(&candidates, has_data)? {
                collector.collected.insert(string);
            }
        }
        Ok(())
    }
}

/// Returns the positions of the series that match any selector and are not in `omitted`. Returns `None` if
/// that is every series.
fn select_positions(
    reader: &GenerationReader<'_>,
    matchers: &[Vec<Matcher>],
    omitted: &RoaringBitmap,
) -> Result<Option<RoaringBitmap>, Error> {
    if matchers.is_empty() && omitted.is_empty() {
        return Ok(None);
    }
    let mut selected = RoaringBitmap::new();
    for matchers in selectors_or_all(matchers) {
        selected |= &*reader.select_cached(matchers)?;
    }
    selected -= omitted;
    let is_everything = selected.len() == reader.select_cached(&[])?.len();
    Ok((!is_everything).then_some(selected))
}

/// Reads the values of `label`, or the label names, of the series that match any selector, in sorted order.
fn read_strings(
    label: Option<&str>,
    matchers: &[Vec<Matcher>],
    reader: &GenerationReader<'_>,
) -> Result<Vec<String>, Error> {
    let Some(positions) = select_positions(reader, matchers, &RoaringBitmap::new())? else {
        return read_all_strings(label, reader);
    };
    let mut collector = LabelCollector { label, until: None, collected: BTreeSet::new() };
    collect_from_generation(&mut collector, reader, &positions)?;
    Ok(collector.collected.into_iter().collect())
}

/// Reads all values of `label`, or all label names, from the index of a generation, in sorted order.
fn read_all_strings(label: Option<&str>, reader: &GenerationReader<'_>) -> Result<Vec<String>, Error> {
    let mut strings = Vec::new();
    let mut push = |string: &str| {
        strings.push(string.to_owned());
        Ok(true)
    };
    match label {
        Some(name) => reader.scan_label_values(name, &mut |value, _| push(value))?,
        None => reader.scan_label_names(&mut push)?,
    }
    strings.shrink_to_fit();
    Ok(strings)
}

/// Collects the label names or values of the series at `positions`.
fn collect_from_generation(
    collector: &mut LabelCollector<'_>,
    reader: &GenerationReader<'_>,
    positions: &RoaringBitmap,
) -> Result<(), Error> {
    if positions.len() <= DIRECT_SCAN_MAX_SERIES {
        return collect_from_series(collector, reader, positions);
    }

    let Some(label) = collector.label else {
        return reader.scan_label_names(&mut |name| {
            let mut has_match = collector.collected.contains(name);
            if !has_match {
                reader.scan_label_values(name, &mut |_, encoded| {
                    has_match = postings::intersects(encoded, positions)?;
                    Ok(!has_match)
                })?;
            }
            if has_match {
                collector.add(name);
            }
            Ok(true)
        });
    };

    let mut scanned = 0;
    let mut is_over_budget = false;
    reader.scan_label_values(label, &mut |value, encoded| {
        if collector.is_past_end(value) {
            return Ok(false);
        }

        scanned += 1;
        is_over_budget = scanned > positions.len().saturating_mul(MAX_SCANNED_VALUES_PER_SERIES);
        if !is_over_budget
            && !collector.collected.contains(value)
            && postings::intersects(encoded, positions)?
        {
            collector.add(value);
        }
        Ok(!is_over_budget)
    })?;

    if is_over_budget { collect_from_series(collector, reader, positions) } else { Ok(()) }
}

/// Like [`collect_from_generation`], but reads the labels of each series instead of the postings.
fn collect_from_series(
    collector: &mut LabelCollector<'_>,
    reader: &GenerationReader<'_>,
    positions: &RoaringBitmap,
) -> Result<(), Error> {
    reader.scan_series(positions, &mut |_, series| {
        series.visit_labels(&mut |name, value| match collector.label {
            Some(label) if label == name => collector.add(value),
            Some(_) => {}
            None => collector.add(name),
        })
    })
}
