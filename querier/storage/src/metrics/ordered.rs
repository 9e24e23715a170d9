//! A lazy k-way merge that lists the series of the head and several generations in label order, without
//! duplicates.
//!
//! Generations are sorted by metric name first, which matches label order for most series. The exceptions are
//! series with a label that sorts before `__name__`. The caller sorts these in memory, together with the
//! series of the head.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::vec;

use roaring::RoaringBitmap;
use tricord_model::{Labels, METRIC_NAME};

use super::flush::SERIES_PER_INDEX_BLOCK;
use crate::Error;
use crate::block::postings;
use crate::window::disk::GenerationReader;
use crate::window::source::StoredValue;

/// Merges a sorted in-memory list with a cursor for each generation.
pub(super) struct Ordered<'a> {
    loose: vec::IntoIter<Labels>,
    on_disk: Vec<Places<'a>>,
    /// The next label set of each source. Source 0 is `in_memory`, and source `n` is `on_disk[n - 1]`.
    next: BinaryHeap<Reverse<(Labels, usize)>>,
    last: Option<Labels>,
}

impl<'a> Ordered<'a> {
    /// `in_memory` must be sorted.
    pub(super) fn new(loose: Vec<Labels>, on_disk: Vec<Places<'a>>) -> Result<Self, Error> {
        let mut all = Self { loose: loose.into_iter(), on_disk, next: BinaryHeap::new(), last: None };
        for at in 0..=all.on_disk.len() {
            if let Some(labels) = all.of(at)? {
                all.next.push(Reverse((labels, at)));
            }
        }
        Ok(all)
    }

    fn of(&mut self, at: usize) -> Result<Option<Labels>, Error> {
        match at.checked_sub(1).and_then(|at| self.on_disk.get_mut(at)) {
            Some(places) => places.next(),
            None => Ok(self.loose.next()),
        }
    }

    /// Returns the next label set, or `None` at the end.
    pub(super) fn next(&mut self) -> Result<Option<Labels>, Error> {
        while let Some(at) = self.next.peek().map(|Reverse((_, at))| *at) {
            let following = self.of(at)?;
            let Some(mut first) = self.next.peek_mut() else { break };
            let labels = match following {
                Some(following) => std::mem::replace(&mut first.0.0, following),
                None => PeekMut::pop(first).0.0,
            };
            // Skip duplicates, because a series appears in many generations.
            if self.last.as_ref() != Some(&labels) {
                self.last = Some(labels.clone());
                return Ok(Some(labels));
            }
        }
        Ok(None)
    }
}

/// Iterates over selected series of a generation in label order. Excludes series with a label that sorts
/// before `__name__`, because storage order differs from label order for them.
pub(super) struct Places<'a> {
    disk: GenerationReader<'a>,
    named: roaring::bitmap::IntoIter,
    /// Series without a metric name. They are first in storage order but last in label order.
    nameless: roaring::bitmap::IntoIter,
    open: Option<(u32, StoredValue<'a>)>,
}

impl<'a> Places<'a> {
    /// Creates a cursor over `positions`, or over all series if that is `None`. Returns `None` if there are
    /// no series. Series with a label that sorts before `__name__` are passed to `on_unordered` instead.
    pub(super) fn new(
        disk: GenerationReader<'a>,
        places: Option<RoaringBitmap>,
        loose: &mut dyn FnMut(Labels) -> Result<(), Error>,
    ) -> Result<Option<Self>, Error> {
        let mut named = match places {
            Some(places) => places,
            None => {
                let mut all = RoaringBitmap::new();
                all.insert_range(0..disk.series_count()?);
                all
            }
        };
        if named.is_empty() {
            return Ok(None);
        }
        let mut early = RoaringBitmap::new();
        disk.names(&mut |name| {
            if name < METRIC_NAME {
                disk.values(name, &mut |_, of| {
                    early |= postings::decode(of)?;
                    Ok(true)
                })?;
            }
            Ok(name < METRIC_NAME)
        })?;
        early &= &named;
        named -= &early;
        let mut first_named = None;
        disk.values(METRIC_NAME, &mut |_, of| {
            first_named = postings::decode(of)?.min();
            Ok(false)
        })?;
        // Series without a metric name precede the first named series.
        let mut nameless = RoaringBitmap::new();
        if first_named != Some(0) {
            nameless = named.clone();
            if let Some(first) = first_named {
                nameless.remove_range(first..);
            }
            named -= &nameless;
        }
        disk.series(&early, &mut |_, found| loose(found.labels()?))?;
        let (named, nameless) = (named.into_iter(), nameless.into_iter());
        Ok(Some(Self { disk, named, nameless, open: None }))
    }

    fn next(&mut self) -> Result<Option<Labels>, Error> {
        let Some(place) = self.named.next().or_else(|| self.nameless.next()) else { return Ok(None) };
        let number = place / SERIES_PER_INDEX_BLOCK;
        let block = match self.open.take() {
            Some((open, block)) if open == number => block,
            _ => self.disk.series_block(number)?,
        };
        let (_, block) = self.open.insert((number, block));
        self.disk.labels_in(block, place).map(Some)
    }
}
