//! Counts the values of all attributes for `compare()`.

use std::collections::BTreeMap;

use foldhash::HashMap;

use super::super::series_state::SeriesState;
use super::from_columns::StepCache;
use super::{BASELINE, SELECTION, SpanAggregator};
use crate::ast::{Attribute, Intrinsic, Scope};
use crate::columns::{DictionaryColumn, SpanColumns};
use crate::spans::{AttributeValues, SpanSource, TraceTree, service_name};
use crate::value::Value;

/// A row that `compare()` counts.
struct ComparedRow {
    /// [`BASELINE`] or [`SELECTION`].
    side: i64,
    step: usize,
    weight: u64,
}

/// For each side, the index of a value's series in the aggregator's states.
type SideSlots = [Option<u32>; 2];
type ValueSlots = HashMap<Value<'static>, SideSlots>;

/// The series of a comparison by attribute. Most are values that occur once, so hashing and sorting whole keys would
/// dominate the query.
#[derive(Default)]
pub(super) struct ComparedSlots(BTreeMap<String, ValueSlots>);

impl ComparedSlots {
    /// Returns the key and the slot of each series.
    pub(super) fn into_sorted_keys(self) -> impl Iterator<Item = (Vec<Value<'static>>, u32)> {
        let mut keys = [Vec::new(), Vec::new()];
        for (label, values) in self.0 {
            let mut values = Vec::from_iter(values);
            values.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));

            for (value, slots) in values {
                for (side, slot) in (0..).zip(slots).filter_map(|(side, slot)| Some((side, slot?))) {
                    let key = vec![Value::Int(side), Value::Text(label.clone().into()), value.clone()];
                    keys[side as usize].push((key, slot));
                }
            }
        }
        keys.into_iter().flatten()
    }
}

impl SpanAggregator {
    /// Returns whether the query's function is `compare()`.
    #[must_use]
    pub fn is_comparison(&self) -> bool {
        self.comparison.is_some()
    }

    /// Adds the matching `rows` of a comparison that needs only columns. `named` lists their span, resource and scope attributes.
    /// `columns` must provide these attributes and all compared intrinsics, including the root's name and service.
    ///
    /// # Errors
    /// Fails if a column cannot be read.
    pub fn add_comparison_rows<C: SpanColumns>(
        &mut self,
        columns: &C,
        rows: &[u32],
        named: Vec<Attribute>,
    ) -> Result<(), C::Error> {
        let Some((selection, range)) = &self.comparison else { return Ok(()) };
        let mut selected = selection.select_rows(columns, rows.to_vec())?.into_iter().peekable();
        let starts = columns.start_times(rows)?;
        let weights = if self.is_weighted { columns.weights(rows)? } else { None };

        let mut step_cache = StepCache::default();
        let compared = rows.iter().zip(starts).enumerate().map(|(index, (row, time_ns))| {
            Some(ComparedRow {
                side: side(selected.next_if_eq(row).is_some(), *range, time_ns),
                step: step_cache.step_index(&self.grid, time_ns)?,
                weight: weights.as_ref().map_or(1, |weights| weights[index]),
            })
        });
        let compared = Vec::from_iter(compared);

        for attribute in compared_attributes(named) {
            if let Some(column) = columns.column(&attribute, rows)? {
                self.count_column(attribute.label(), &column, &compared);
            }
        }
        Ok(())
    }

    /// Counts the values of a column. `rows` has `None` for the rows that are outside the steps.
    fn count_column(&mut self, label: String, column: &DictionaryColumn, rows: &[Option<ComparedRow>]) {
        let mut known = self.compared_slots.0.remove(&label).unwrap_or_default();
        // The inner `None` is for a value that is not compared.
        let mut slots_by_code: Vec<[Option<Option<u32>>; 2]> =
            vec![[None; 2]; column.dictionary.value_count()];

        for (code, row) in column.codes.iter().zip(rows) {
            let Some(row) = row else { continue };
            let slot = *slots_by_code[*code as usize][row.side as usize].get_or_insert_with(|| {
                self.compared_slot(&mut known, row.side, column.dictionary.value(*code))
            });

            if let Some(slot) = slot {
                self.add_to_slot(slot, row.step, 0.0, row.weight);
            }
        }
        self.compared_slots.0.insert(label, known);
    }

    /// Returns the slot of a value among the `known` values of its attribute, or `None` if it is missing or a list.
    fn compared_slot(
        &mut self,
        known: &mut ValueSlots,
        side: i64,
        mut values: AttributeValues<'_>,
    ) -> Option<u32> {
        let value = values.items.pop().filter(|_| !values.is_list)?;
        let lookup: &HashMap<Value<'_>, SideSlots> = known;

        lookup.get(&value).and_then(|slots| slots[side as usize]).or_else(|| {
            let slot = self.add_state(3);
            known.entry(value.into_owned()).or_default()[side as usize] = Some(slot);
            Some(slot)
        })
    }

    /// Moves the series of a comparison from `other` into this aggregator. That is much faster than merging their keys.
    pub(super) fn take_compared_series(&mut self, other: &mut Self) {
        for (label, values) in std::mem::take(&mut other.compared_slots.0) {
            let known = self.compared_slots.0.entry(label).or_default();
            for (value, other_slots) in values {
                let slots = known.entry(value).or_default().iter_mut().zip(other_slots);
                for (slot, other_slot) in slots.filter_map(|(slot, other_slot)| Some((slot, other_slot?))) {
                    let state = std::mem::replace(
                        &mut other.states[other_slot as usize],
                        SeriesState::new(self.kind, 0),
                    );
                    match slot {
                        Some(index) => self.states[*index as usize].merge(state),
                        None => {
                            *slot = Some(self.states.len() as u32);
                            self.states.push(state);
                        }
                    }
                }
            }
        }
    }

    /// Counts each attribute value of the span for `compare()`.
    pub(super) fn add_to_comparison(
        &mut self,
        spans: &dyn SpanSource,
        tree: Option<&TraceTree<'_>>,
        span: usize,
        (step, weight): (usize, u64),
        time_ns: i64,
    ) {
        let Some((selection, range)) = &self.comparison else { return };
        let is_match = match tree {
            Some(tree) => selection.matches(spans, tree, span),
            None => selection.matches_locally(spans, span),
        };
        let side = side(is_match, *range, time_ns);

        let named = [Scope::Span, Scope::Resource, Scope::Instrumentation].into_iter().flat_map(|scope| {
            let names = spans.attribute_names(span, scope).into_iter();
            names.map(move |name| Attribute::Named(scope, name.to_owned()))
        });
        for attribute in compared_attributes(named.collect()) {
            let values = match tree.filter(|_| attribute.is_of_trace()) {
                Some(tree) => tree.attribute_values(span, &attribute),
                None => spans.values(span, &attribute, 0),
            };

            let label = attribute.label();
            let mut known = self.compared_slots.0.remove(&label).unwrap_or_default();
            if let Some(slot) = self.compared_slot(&mut known, side, values) {
                self.add_to_slot(slot, step, 0.0, weight);
            }
            self.compared_slots.0.insert(label, known);
        }
    }
}

/// Returns the side of a span, given whether it matches the filter of the selection.
fn side(is_match: bool, selection_range: Option<(i64, i64)>, time_ns: i64) -> i64 {
    let is_in_range = selection_range.is_none_or(|(from, to)| (from..=to).contains(&time_ns));
    if is_match && is_in_range { SELECTION } else { BASELINE }
}

/// Adds the attributes that every span has to `attributes`, and removes duplicates.
fn compared_attributes(mut attributes: Vec<Attribute>) -> Vec<Attribute> {
    let intrinsics = [
        Intrinsic::Name,
        Intrinsic::Kind,
        Intrinsic::Status,
        Intrinsic::StatusMessage,
        Intrinsic::ScopeName,
        Intrinsic::ScopeVersion,
        Intrinsic::RootName,
        Intrinsic::RootService,
    ];
    attributes.extend(intrinsics.map(Attribute::Intrinsic));
    attributes.push(service_name());

    attributes.sort_unstable();
    attributes.dedup();
    attributes
}
