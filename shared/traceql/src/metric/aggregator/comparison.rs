//! Counts the values of all attributes for `compare()`.

use super::{BASELINE, SELECTION, SpanAggregator};
use crate::ast::{Attribute, Intrinsic, Scope};
use crate::columns::{DictionaryColumn, SpanColumns};
use crate::rows::RowSet;
use crate::spans::{SpanSource, TraceTree, service_name};
use crate::value::Value;

/// A row that `compare()` counts.
struct ComparedRow {
    row: usize,
    /// [`BASELINE`] or [`SELECTION`].
    side: i64,
    step: usize,
    weight: u64,
}

impl SpanAggregator {
    /// Returns whether the query is a `compare()` whose filter and selection are span-local. If so, it counts
    /// exactly the spans that pass [`SpanAggregator::required_filter`].
    #[must_use]
    pub fn is_local_comparison(&self) -> bool {
        self.is_local_comparison
    }

    /// Adds the matching `rows` of a local comparison. `named` lists their span, resource and scope attributes.
    /// `columns` must provide these attributes and all compared intrinsics, including the root's name and service.
    ///
    /// Returns false without adding anything if columns cannot decide the selection.
    ///
    /// # Errors
    /// Fails if a column cannot be read.
    pub fn add_comparison_rows<C: SpanColumns>(
        &mut self,
        columns: &mut C,
        rows: &RowSet,
        named: Vec<Attribute>,
    ) -> Result<bool, C::Error> {
        let Some((selection, range)) = &self.comparison else { return Ok(false) };
        let (selected, is_exact) = selection.matching_rows(columns)?;
        if !is_exact {
            return Ok(false);
        }

        let starts = columns.start_times();
        let weights = if self.is_weighted { columns.weights()? } else { None };
        let compared_row = |row: usize| {
            let time_ns = i64::try_from(starts[row]).unwrap_or(i64::MAX);
            Some(ComparedRow {
                row,
                side: side(selected.contains(row), *range, time_ns),
                step: self.grid.bucket_index(time_ns)?,
                weight: weights.as_ref().map_or(1, |weights| weights[row]),
            })
        };
        let rows: Vec<ComparedRow> = rows.iter().filter_map(compared_row).collect();

        for attribute in compared_attributes(named) {
            if let Some(column) = columns.column(&attribute)? {
                self.count_column(&attribute, &column, &rows);
            }
        }
        Ok(true)
    }

    fn count_column(&mut self, attribute: &Attribute, column: &DictionaryColumn, rows: &[ComparedRow]) {
        let mut key = [Value::Nil, Value::Text(attribute.label().into()), Value::Nil];
        let mut slots_by_code = vec![[None; 2]; column.values.len()];

        for row in rows {
            let code = column.codes[row.row] as usize;
            let values = &column.values[code];
            let Some(value) = values.items.first().filter(|_| !values.is_list) else { continue };

            let slot = *slots_by_code[code][row.side as usize].get_or_insert_with(|| {
                key[0] = Value::Int(row.side);
                key[2] = value.clone();
                self.slot_for_key(&key)
            });
            self.add_to_slot(slot, row.step, 0.0, row.weight);
        }
    }

    /// Counts each attribute value of the span for `compare()`.
    pub(super) fn add_to_comparison(
        &mut self,
        spans: &dyn SpanSource,
        tree: Option<&TraceTree>,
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
                Some(tree) => tree.attribute_values(spans, span, &attribute),
                None => spans.values(span, &attribute, 0),
            };
            let Some(value) = values.items.into_iter().next().filter(|_| !values.is_list) else { continue };

            let key = [Value::Int(side), Value::Text(attribute.label().into()), value.into_owned()];
            let slot = self.slot_for_key(&key);
            self.add_to_slot(slot, step, 0.0, weight);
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
