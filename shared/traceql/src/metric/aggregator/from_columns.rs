//! Aggregates the rows of a block from its columns. Each group is looked up once per block, so a row usually costs
//! only a few array accesses.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use tricord_series::StepGrid;

use super::super::bucket::Bucket;
use super::super::exemplar::{Exemplar, ExemplarSampler, NamedValues};
use super::SpanAggregator;
use crate::ast::{Attribute, Intrinsic};
use crate::columns::{DictionaryColumn, SpanColumns};
use crate::filter::SpanFilter;
use crate::rows::RowSet;
use crate::spans::AttributeValues;
use crate::value::Value;

/// Returns the exemplar labels for the span in a row.
type ExemplarLabelsFn<'a, C> = &'a dyn Fn(&mut C, usize) -> Result<NamedValues, <C as SpanColumns>::Error>;

/// Marks an index that has not been looked up yet.
const UNRESOLVED: u32 = u32::MAX;
/// The number of adjacent buckets in one page of [`BucketSlots`].
const PAGE_BUCKETS: usize = 16;
const PAGES_PER_GROUP: usize = Bucket::COUNT.div_ceil(PAGE_BUCKETS);

/// Caches the most recent step and its time range, because adjacent rows usually start in the same step.
#[derive(Default)]
struct StepCache {
    after_ns: i64,
    until_ns: i64,
    step: usize,
}

impl StepCache {
    #[inline]
    fn step_index(&mut self, grid: &StepGrid, time_ns: i64) -> Option<usize> {
        if self.after_ns < time_ns && time_ns <= self.until_ns {
            return Some(self.step);
        }
        let step = grid.bucket_index(time_ns)?;
        let after_ns = grid.after_ns().saturating_add(grid.step_ns.saturating_mul(step as i64));
        *self = Self { after_ns, until_ns: after_ns.saturating_add(grid.step_ns), step };
        Some(step)
    }
}

/// Cache of the series of each group's buckets, so that a row needs no key to find its series. A group uses
/// few of the possible buckets, so their slots are allocated in pages.
#[derive(Default)]
pub(super) struct BucketSlots {
    /// The index in `pages` of each group's first page.
    offsets: HashMap<Vec<Value<'static>>, u32, RandomState>,
    /// The index in `slots` of each page's first bucket.
    pages: Vec<u32>,
    slots: Vec<u32>,
}

impl BucketSlots {
    fn offset(&mut self, group: &[Value<'static>]) -> u32 {
        if let Some(offset) = self.offsets.get(group) {
            return *offset;
        }

        let offset = self.pages.len() as u32;
        self.pages.extend([UNRESOLVED; PAGES_PER_GROUP]);
        self.offsets.insert(group.to_vec(), offset);
        offset
    }

    /// Returns the index in `slots` of a bucket of the group at `offset`.
    #[inline]
    fn position(&mut self, offset: u32, bucket: Bucket) -> usize {
        let number = bucket.0 as usize;
        let page = &mut self.pages[offset as usize + number / PAGE_BUCKETS];
        if *page == UNRESOLVED {
            *page = self.slots.len() as u32;
            self.slots.extend([UNRESOLVED; PAGE_BUCKETS]);
        }
        *page as usize + number % PAGE_BUCKETS
    }
}

/// The values of all `by` attributes as one dictionary-encoded column.
struct GroupColumn {
    codes: Vec<u32>,
    /// The concatenated keys of all codes.
    values: Vec<Value<'static>>,
    key_len: usize,
}

impl GroupColumn {
    fn code_count(&self) -> usize {
        self.values.len().checked_div(self.key_len).unwrap_or(1)
    }

    fn key(&self, code: usize) -> &[Value<'static>] {
        &self.values[code * self.key_len..][..self.key_len]
    }

    fn series_key(&self, code: usize, bucket: Option<Bucket>) -> Vec<Value<'static>> {
        self.key(code).iter().cloned().chain(bucket.map(Bucket::to_key)).collect()
    }

    /// Appends the keys of `other` to the keys of this column. Only the codes of `rows` remain valid.
    fn join(mut self, other: &Self, rows: &RowSet) -> Self {
        let mut values = Vec::new();
        let mut joined_codes: HashMap<(u32, u32), u32, RandomState> = HashMap::default();
        for row in rows.iter() {
            let pair = (self.codes[row], other.codes[row]);
            let next_code = joined_codes.len() as u32;
            self.codes[row] = *joined_codes.entry(pair).or_insert_with(|| {
                values.extend_from_slice(self.key(pair.0 as usize));
                values.extend_from_slice(other.key(pair.1 as usize));
                next_code
            });
        }
        Self { codes: self.codes, values, key_len: self.key_len + other.key_len }
    }
}

/// The values that a query aggregates.
enum MeasuredColumn {
    Durations(Vec<i64>),
    Attribute(DictionaryColumn),
}

impl MeasuredColumn {
    /// Returns `None` if `expr` is not available as a column.
    fn read<C: SpanColumns>(expr: &SpanFilter, columns: &mut C) -> Result<Option<Self>, C::Error> {
        Ok(match expr.as_attribute() {
            Some(Attribute::Intrinsic(Intrinsic::Duration)) => Some(Self::Durations(columns.durations())),
            Some(attribute) => columns.column(attribute)?.map(Self::Attribute),
            None => None,
        })
    }

    /// Returns the number in a row and its bucket, or `None` if the row has no number.
    #[inline]
    fn get(&self, row: usize, is_precise: bool) -> Option<(f64, Option<Bucket>)> {
        match self {
            Self::Durations(nanos) => {
                Some((nanos[row] as f64, Bucket::from_value(&Value::Duration(nanos[row]), is_precise)))
            }
            Self::Attribute(column) => match column.values[column.codes[row] as usize].items.as_slice() {
                [value] => Some((value.number()?, Bucket::from_value(value, is_precise))),
                _ => None,
            },
        }
    }
}

impl SpanAggregator {
    /// Adds the given rows, which must match the query's span-local filter. The two callbacks return the
    /// trace hash and the exemplar labels of a row.
    ///
    /// Returns false without adding anything if a required attribute is not available as a column. The caller
    /// must then add the spans individually.
    ///
    /// # Errors
    /// Fails if a column cannot be read.
    pub fn add_rows<C: SpanColumns>(
        &mut self,
        columns: &mut C,
        rows: &RowSet,
        row_trace_hash: &dyn Fn(&C, usize) -> u64,
        exemplar_labels: ExemplarLabelsFn<'_, C>,
    ) -> Result<bool, C::Error> {
        let Some(groups) = self.group_column(columns, rows)? else { return Ok(false) };
        let measured = match &self.measured {
            Some(expr) => MeasuredColumn::read(expr, columns)?,
            None => None,
        };
        if measured.is_none() && self.measured.is_some() {
            return Ok(false);
        }

        let starts = columns.start_times();
        let weights = if self.is_weighted { columns.weights()? } else { None };
        let mut indexes_by_code = vec![UNRESOLVED; groups.code_count()];
        let mut step_cache = StepCache::default();
        let mut last_offer: Option<((u64, u64), i64)> = None;

        for row in rows.iter() {
            let time_ns = i64::try_from(starts[row]).unwrap_or(i64::MAX);
            let Some(step) = step_cache.step_index(&self.grid, time_ns) else { continue };
            let (value, bucket) = match measured.as_ref().map(|column| column.get(row, self.is_precise)) {
                None => (None, None),
                Some(Some((number, _))) if !self.is_bucketed => (Some(number), None),
                Some(Some((number, Some(bucket)))) => (Some(number), Some(bucket)),
                Some(Some((number, None))) if self.zero_bucket.is_some() => (Some(number), self.zero_bucket),
                Some(_) => continue,
            };

            let code = groups.codes[row] as usize;
            let slot = self.slot_for_code(&groups, code, bucket, &mut indexes_by_code[code]);
            let weight = weights.as_ref().map_or(1, |weights| weights[row]);
            self.add_to_slot(slot, step, value.unwrap_or(0.0), weight);

            if self.max_exemplars > 0 {
                let slice = ExemplarSampler::slice_index(&self.grid, self.max_exemplars, time_ns);
                let hash = row_trace_hash(columns, row);
                // Only the earliest span of a trace in a slice can be an exemplar.
                if last_offer.is_some_and(|(key, last_ns)| key == (slice, hash) && last_ns < time_ns) {
                    continue;
                }

                last_offer = Some(((slice, hash), time_ns));
                if self.exemplar_sampler.may_keep(slice, hash, time_ns) {
                    let labels = exemplar_labels(columns, row)?;
                    let exemplar =
                        Exemplar { time_ns, value, labels, series_key: groups.series_key(code, bucket) };
                    self.exemplar_sampler.offer(slice, hash, time_ns, || exemplar);
                }
            }
        }
        Ok(true)
    }

    /// Returns the slot of a series. `index` caches the slot of `code` or, if the query has buckets, its offset in
    /// [`BucketSlots`].
    #[inline]
    fn slot_for_code(
        &mut self,
        groups: &GroupColumn,
        code: usize,
        bucket: Option<Bucket>,
        index: &mut u32,
    ) -> u32 {
        if *index == UNRESOLVED {
            let key = groups.key(code);
            *index = if self.is_bucketed { self.bucket_slots.offset(key) } else { self.slot_for_key(key) };
        }
        let Some(bucket) = bucket else { return *index };

        let position = self.bucket_slots.position(*index, bucket);
        if self.bucket_slots.slots[position] == UNRESOLVED {
            self.bucket_slots.slots[position] = self.slot_for_key(&groups.series_key(code, Some(bucket)));
        }
        self.bucket_slots.slots[position]
    }

    /// Returns the groups of `rows`, or `None` if a `by` attribute is not available as a column.
    fn group_column<C: SpanColumns>(
        &self,
        columns: &mut C,
        rows: &RowSet,
    ) -> Result<Option<GroupColumn>, C::Error> {
        let mut joined: Option<GroupColumn> = None;
        for (expr, missing_value) in &self.group_by {
            let Some(attribute) = expr.as_attribute() else { return Ok(None) };
            let Some(DictionaryColumn { codes, values }) = columns.column(attribute)? else {
                return Ok(None);
            };

            let group_value = |mut values: AttributeValues<'static>| match values.items.pop() {
                Some(value) if values.items.is_empty() => value,
                _ => missing_value.clone(),
            };
            let column =
                GroupColumn { codes, values: values.into_iter().map(group_value).collect(), key_len: 1 };
            joined = Some(match joined {
                Some(joined) => joined.join(&column, rows),
                None => column,
            });
        }

        let single_group =
            || GroupColumn { codes: vec![0; rows.row_count()], values: Vec::new(), key_len: 0 };
        Ok(Some(joined.unwrap_or_else(single_group)))
    }
}
