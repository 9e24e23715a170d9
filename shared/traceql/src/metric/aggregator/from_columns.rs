//! Aggregates the rows of a block from its columns. Each group is looked up once per block, so a row usually costs
//! only a few array accesses.

use std::collections::HashMap;

use foldhash::fast::RandomState;
use smallvec::SmallVec;
use tricord_series::StepGrid;

use super::super::bucket::Bucket;
use super::super::exemplar::{Exemplar, ExemplarSampler, trace_hash};
use super::{SpanAggregator, exemplar_attributes, owned_key, span_labels};
use crate::ast::{Attribute, Intrinsic};
use crate::columns::{DictionaryColumn, SpanColumns};
use crate::filter::SpanFilter;
use crate::value::Value;

/// Marks an index that has not been looked up yet.
const UNRESOLVED: u32 = u32::MAX;
/// The number of adjacent buckets in one page of [`BucketSlots`].
const PAGE_BUCKETS: usize = 16;
const PAGES_PER_GROUP: usize = Bucket::COUNT.div_ceil(PAGE_BUCKETS);
/// Up to this many combinations of the codes of several attributes are numbered without a hash table.
const MAX_DENSE_CODES: usize = 1 << 12;
/// Traces with a lower hash are offered as exemplars before the others.
const LIKELY_EXEMPLAR_HASH: u64 = u64::MAX / 16;

/// Caches the most recent step and its time range, because adjacent rows usually start in the same step.
#[derive(Default)]
pub(super) struct StepCache {
    after_ns: i64,
    until_ns: i64,
    step: usize,
}

impl StepCache {
    #[inline]
    pub(super) fn step_index(&mut self, grid: &StepGrid, time_ns: i64) -> Option<usize> {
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
    fn offset(&mut self, group: &[Value<'_>]) -> u32 {
        let offsets: &HashMap<Vec<Value<'_>>, u32, RandomState> = &self.offsets;
        if let Some(offset) = offsets.get(group) {
            return *offset;
        }

        let offset = self.pages.len() as u32;
        self.pages.extend([UNRESOLVED; PAGES_PER_GROUP]);
        self.offsets.insert(owned_key(group), offset);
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

/// The values of all `by` attributes in a list of rows.
struct GroupColumns {
    /// Each column with the group value of the spans that do not have its attribute.
    columns: Vec<(DictionaryColumn, Value<'static>)>,
    /// A number for each row. Rows with equal numbers are in the same group.
    codes: Vec<u32>,
    code_count: usize,
}

impl GroupColumns {
    /// Returns `None` if a `by` attribute is not available as a column.
    fn read<C: SpanColumns>(
        group_by: &[(SpanFilter, Value<'static>)],
        columns: &C,
        rows: &[u32],
    ) -> Result<Option<Self>, C::Error> {
        let mut groups = Self { columns: Vec::new(), codes: vec![0; rows.len()], code_count: 1 };
        for (expr, missing_value) in group_by {
            let Some(attribute) = expr.as_attribute() else { return Ok(None) };
            let Some(column) = columns.column(attribute, rows)? else { return Ok(None) };

            groups.combine_codes(&column);
            groups.columns.push((column, missing_value.clone()));
        }
        Ok(Some(groups))
    }

    fn combine_codes(&mut self, column: &DictionaryColumn) {
        let value_count = column.dictionary.value_count();
        let pairs = self.codes.iter_mut().zip(&column.codes);

        if self.code_count == 1 || self.code_count.saturating_mul(value_count) <= MAX_DENSE_CODES {
            pairs.for_each(|(code, other)| *code = *code * value_count as u32 + other);
            self.code_count *= value_count;
            return;
        }

        let mut combined: HashMap<(u32, u32), u32, RandomState> = HashMap::default();
        for (code, other) in pairs {
            let next_code = combined.len() as u32;
            *code = *combined.entry((*code, *other)).or_insert(next_code);
        }
        self.code_count = combined.len();
    }

    /// Returns the series key of the row at an index.
    fn key(&self, index: usize, bucket: Option<Bucket>) -> SmallVec<[Value<'_>; 4]> {
        let values = self.columns.iter().map(|(column, missing_value)| {
            let mut values = column.value_at(index).items;
            values.pop().filter(|_| values.is_empty()).unwrap_or_else(|| missing_value.borrowed())
        });
        values.chain(bucket.map(|bucket| bucket.to_key())).collect()
    }
}

/// What a row adds to its series: the measured number and its bucket, if the query has them.
type Measurement = (Option<f64>, Option<Bucket>);

/// The values that a query aggregates.
enum MeasuredColumn {
    None,
    Durations(Vec<i64>),
    /// The code of each row, and the measurement of each code that has one.
    Attribute(Vec<u32>, Vec<Option<Measurement>>),
}

impl SpanAggregator {
    /// Adds `rows`, which must match the query's span-local filter.
    ///
    /// # Errors
    /// Fails if a column cannot be read.
    pub fn add_rows<C: SpanColumns>(&mut self, columns: &C, rows: &[u32]) -> Result<(), C::Error> {
        let groups = GroupColumns::read(&self.group_by, columns, rows)?;
        let Some((groups, measured)) = groups.zip(self.measured_column(columns, rows)?) else {
            return self.add_rows_individually(columns, rows);
        };

        let mut times = columns.start_times(rows)?;
        if self.is_by_end {
            for (time_ns, duration_ns) in times.iter_mut().zip(columns.durations(rows)?) {
                *time_ns = time_ns.saturating_add(duration_ns);
            }
        }

        let weights = if self.is_weighted { columns.weights(rows)? } else { None };
        let mut indexes_by_code = vec![UNRESOLVED; groups.code_count];
        let mut step_cache = StepCache::default();

        for (index, (time_ns, code)) in times.iter().zip(&groups.codes).enumerate() {
            let Some(step) = step_cache.step_index(&self.grid, *time_ns) else { continue };
            let Some((value, bucket)) = self.measurement(&measured, index) else { continue };

            let slot = self.slot_for_row(&groups, index, bucket, &mut indexes_by_code[*code as usize]);
            let weight = weights.as_ref().map_or(1, |weights| weights[index]);
            self.add_to_slot(slot, step, value.unwrap_or(0.0), weight);
        }

        if self.max_exemplars > 0 {
            self.offer_exemplars(columns, rows, &times, (&groups, &measured))?;
        }
        Ok(())
    }

    /// Adds rows whose groups or measurements depend on an attribute that has no column.
    fn add_rows_individually<C: SpanColumns>(&mut self, columns: &C, rows: &[u32]) -> Result<(), C::Error> {
        let mut referenced = std::collections::BTreeSet::new();
        for expr in self.group_by.iter().map(|(expr, _)| expr).chain(&self.measured) {
            expr.node.collect_attributes(&mut referenced);
        }

        let state = Attribute::Intrinsic(Intrinsic::TraceState);
        let attributes =
            Vec::from_iter(referenced.into_iter().cloned().chain(exemplar_attributes()).chain([state]));
        columns
            .visit_spans(&Vec::from_iter(&attributes), rows, &mut |spans, span| self.add(spans, None, span))
    }

    /// Returns `None` if the measured attribute is not available as a column.
    fn measured_column<C: SpanColumns>(
        &self,
        columns: &C,
        rows: &[u32],
    ) -> Result<Option<MeasuredColumn>, C::Error> {
        let column = match self.measured.as_ref().map(SpanFilter::as_attribute) {
            None => return Ok(Some(MeasuredColumn::None)),
            Some(Some(Attribute::Intrinsic(Intrinsic::Duration))) => {
                return Ok(Some(MeasuredColumn::Durations(columns.durations(rows)?)));
            }
            Some(Some(attribute)) => columns.column(attribute, rows)?,
            Some(None) => None,
        };

        Ok(column.map(|DictionaryColumn { codes, dictionary }| {
            let measure = |code: u32| match dictionary.value(code).items.as_slice() {
                [value] => self.measure(value),
                _ => None,
            };
            MeasuredColumn::Attribute(codes, (0..dictionary.value_count() as u32).map(measure).collect())
        }))
    }

    /// Returns `None` if the query does not count the row at an index.
    #[inline]
    fn measurement(&self, measured: &MeasuredColumn, index: usize) -> Option<Measurement> {
        match measured {
            MeasuredColumn::None => Some((None, None)),
            MeasuredColumn::Durations(nanos) => self.measure(&Value::Duration(nanos[index])),
            MeasuredColumn::Attribute(codes, measurements) => measurements[codes[index] as usize],
        }
    }

    #[inline]
    fn measure(&self, value: &Value<'_>) -> Option<Measurement> {
        let bucket = if self.is_bucketed {
            Some(Bucket::from_value(value, self.is_precise).or(self.zero_bucket)?)
        } else {
            None
        };
        Some((Some(value.number()?), bucket))
    }

    /// Returns the slot of a row's series. `cached` holds the slot of the row's group or, if the query has buckets, its
    /// offset in [`BucketSlots`].
    #[inline]
    fn slot_for_row(
        &mut self,
        groups: &GroupColumns,
        index: usize,
        bucket: Option<Bucket>,
        cached: &mut u32,
    ) -> u32 {
        if *cached == UNRESOLVED {
            let key = groups.key(index, None);
            *cached = if self.is_bucketed { self.bucket_slots.offset(&key) } else { self.slot_for_key(&key) };
        }
        let Some(bucket) = bucket else { return *cached };

        let position = self.bucket_slots.position(*cached, bucket);
        if self.bucket_slots.slots[position] == UNRESOLVED {
            self.bucket_slots.slots[position] = self.slot_for_key(&groups.key(index, Some(bucket)));
        }
        self.bucket_slots.slots[position]
    }

    /// Offers the counted rows as exemplars. Most traces are rejected by their hash alone.
    fn offer_exemplars<C: SpanColumns>(
        &mut self,
        columns: &C,
        rows: &[u32],
        starts: &[i64],
        (groups, measured): (&GroupColumns, &MeasuredColumn),
    ) -> Result<(), C::Error> {
        let (grid, max_exemplars) = (self.grid, self.max_exemplars);
        let slice_of = |time_ns| ExemplarSampler::slice_index(&grid, max_exemplars, time_ns);

        // Reading an exemplar's labels is expensive, so the likely winners go first, and few are replaced.
        let mut traces =
            Vec::from_iter(columns.traces(rows).into_iter().map(|(id, indexes)| (trace_hash(&id), indexes)));
        let mut likely = Vec::from_iter(traces.extract_if(.., |(hash, _)| *hash < LIKELY_EXEMPLAR_HASH));
        likely.sort_unstable_by_key(|(hash, _)| *hash);

        for (hash, indexes) in likely.into_iter().chain(traces) {
            let times = starts[indexes.clone()].iter();
            let (first_ns, last_ns) =
                times.fold((i64::MAX, i64::MIN), |(first, last), time| (first.min(*time), last.max(*time)));

            let first_slice = slice_of(first_ns);
            if first_slice == slice_of(last_ns)
                && self.max_exemplar_hashes.get(first_slice as usize).is_some_and(|max| hash > *max)
            {
                continue;
            }

            // Only the earliest span of a trace in a slice can be an exemplar, so later ones need no labels.
            let mut indexes =
                Vec::from_iter(indexes.filter(|index| grid.bucket_index(starts[*index]).is_some()));
            indexes.sort_unstable_by_key(|index| starts[*index]);

            for index in indexes {
                let (time_ns, slice) = (starts[index], slice_of(starts[index]));
                let Some((value, bucket)) = self.measurement(measured, index) else { continue };
                if !self.exemplar_sampler.may_keep(slice, hash, time_ns) {
                    continue;
                }

                let mut labels = Vec::new();
                columns.visit_spans(
                    &exemplar_attributes().each_ref(),
                    &rows[index..=index],
                    &mut |spans, span| {
                        labels = span_labels(spans, span);
                    },
                )?;

                let series_key = owned_key(&groups.key(index, bucket));
                self.exemplar_sampler.offer(slice, hash, time_ns, || Exemplar {
                    time_ns,
                    value,
                    labels,
                    series_key,
                });

                let len = self.max_exemplar_hashes.len().max(slice as usize + 1);
                self.max_exemplar_hashes.resize(len, u64::MAX);
                self.max_exemplar_hashes[slice as usize] = self.exemplar_sampler.max_hash(slice);
            }
        }
        Ok(())
    }
}
