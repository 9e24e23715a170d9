//! Evaluates profile fragments. Lists and totals read only the series index and the profile headers. Call
//! trees and raw reads also scan the rows.

mod budget;

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::ops::ControlFlow;

use tricord_fragment::{FragmentStats, Partial, PartialBody, QueryLimits};
use tricord_model::Labels;
use tricord_profile::{
    ChunkBuilder, Profile, ProfileChunk, ProfileHeader, ProfileMerger, ProfileOperation, ProfileQuery,
    ProfileResult, ProfileSelector, ProfileTotals, Symbols,
};
use tricord_storage::{ProfileVisitor, StoreReader};
use tricord_wire::Error;

pub(super) use budget::ProfileBudget;
use budget::{BatchUsage, check_series_count};

/// Estimated memory usage of a label set or a name without its text.
const ENTRY_BYTES: usize = 96;

/// Evaluates a query over one batch of shards.
///
/// # Errors
/// `Limit` or `Overloaded` if the result exceeds `budget`, `Cancelled`, or a storage error.
pub(super) fn evaluate(
    reader: &StoreReader,
    query: &ProfileQuery,
    budget: &ProfileBudget,
) -> Result<Partial, Error> {
    let selector = &query.selector;
    let mut usage = BatchUsage::new(budget);

    let result = match &query.operation {
        ProfileOperation::Series { label_names } => list_series(reader, selector, label_names, &mut usage)?,
        ProfileOperation::LabelNames => list_label_names(reader, selector, &mut usage)?,
        ProfileOperation::Headers { limit } => list_headers(reader, selector, *limit, &mut usage)?,
        ProfileOperation::Totals { group_by, step_ms } => {
            let mut totals = ProfileTotals::default();
            reader.profile_headers(selector, &mut |header: &ProfileHeader| {
                totals.add(selector, group_by, *step_ms, header);
                usage.update(totals.series_count(), totals.memory_bytes())
            })?;
            ProfileResult::Totals(totals)
        }
        ProfileOperation::Merge { detail } => {
            let merger = ProfileMerger::new(*detail).with_weights(selector.level_weights.clone());
            let needs_spans = selector.has_span_filter();
            let mut visitor = MergeVisitor { merger, needs_spans, usage: &mut usage };
            reader.scan_profiles(selector, &mut visitor)?;
            let merger = visitor.merger;
            // Sorting a large tree takes long, so report an exceeded limit first.
            usage.take_error()?;
            ProfileResult::Merge(Box::new(merger.finish()))
        }
        ProfileOperation::Raw => {
            let mut visitor =
                RawVisitor { chunks: Vec::new(), pending: Vec::new(), bytes: 0, usage: &mut usage };
            reader.scan_profiles(selector, &mut visitor)?;
            ProfileResult::Raw(visitor.chunks)
        }
    };
    usage.take_error()?;

    let stats = FragmentStats {
        series: count_series(&result) as u64,
        samples: usage.rows,
        bytes: reader.bytes_read(),
        ..FragmentStats::default()
    };
    Ok(Partial { stats, ..Partial::new(PartialBody::Profiles(result)) })
}

/// Applies `max_series` to the merged result of all batches.
pub(super) fn enforce_limits(limits: QueryLimits, partial: &Partial) -> Result<(), Error> {
    match &partial.body {
        PartialBody::Profiles(result) => check_series_count(count_series(result), limits),
        _ => Ok(()),
    }
}

/// Returns the number of series or groups for which a result keeps state.
fn count_series(result: &ProfileResult) -> usize {
    match result {
        ProfileResult::Series(series) => series.len(),
        ProfileResult::Totals(totals) => totals.series_count(),
        ProfileResult::Merge(merged) => merged.series_count(),
        ProfileResult::LabelNames(_) | ProfileResult::Headers(_) | ProfileResult::Raw(_) => 0,
    }
}

fn estimate_labels_bytes(labels: &Labels) -> usize {
    ENTRY_BYTES + labels.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
}

fn list_series(
    reader: &StoreReader,
    selector: &ProfileSelector,
    label_names: &[String],
    usage: &mut BatchUsage<'_>,
) -> Result<ProfileResult, Error> {
    let mut series = BTreeSet::<Labels>::new();
    let mut bytes = 0;
    reader.profile_series(selector, &mut |labels: &Labels| {
        let labels =
            labels.filtered(|name| label_names.is_empty() || label_names.iter().any(|kept| kept == name));
        if !labels.is_empty() && !series.contains(&labels) {
            bytes += estimate_labels_bytes(&labels);
            series.insert(labels);
        }
        usage.update(series.len(), bytes)
    })?;
    Ok(ProfileResult::Series(series))
}

fn list_label_names(
    reader: &StoreReader,
    selector: &ProfileSelector,
    usage: &mut BatchUsage<'_>,
) -> Result<ProfileResult, Error> {
    let mut names = BTreeSet::<String>::new();
    let mut bytes = 0;
    reader.profile_series(selector, &mut |labels: &Labels| {
        for (name, _) in labels.iter() {
            if !names.contains(name) {
                bytes += ENTRY_BYTES + name.len();
                names.insert(name.to_owned());
            }
        }
        usage.update(0, bytes)
    })?;
    Ok(ProfileResult::LabelNames(names))
}

/// Returns the `limit` newest headers. Storage visits them in any order.
fn list_headers(
    reader: &StoreReader,
    selector: &ProfileSelector,
    limit: u64,
    usage: &mut BatchUsage<'_>,
) -> Result<ProfileResult, Error> {
    let mut newest = BinaryHeap::<Reverse<ProfileHeader>>::new();
    let mut bytes = 0;
    let header_bytes =
        |header: &ProfileHeader| size_of::<ProfileHeader>() + estimate_labels_bytes(&header.labels);

    reader.profile_headers(selector, &mut |header: &ProfileHeader| {
        newest.push(Reverse(header.clone()));
        bytes += header_bytes(header);
        if newest.len() as u64 > limit
            && let Some(Reverse(oldest)) = newest.pop()
        {
            bytes -= header_bytes(&oldest);
        }
        usage.update(0, bytes)
    })?;

    Ok(ProfileResult::Headers(newest.into_sorted_vec().into_iter().map(|Reverse(header)| header).collect()))
}

/// Adds rows to a call tree. The rows are not held in memory, so `max_samples` does not apply.
struct MergeVisitor<'a, 'b> {
    merger: ProfileMerger,
    needs_spans: bool,
    usage: &'a mut BatchUsage<'b>,
}

impl ProfileVisitor for MergeVisitor<'_, '_> {
    fn needs_spans(&self) -> bool {
        self.needs_spans
    }

    fn visit_profile(&mut self, symbols: &Symbols, profile: &Profile) -> ControlFlow<()> {
        self.merger.add_profile(symbols, profile);
        self.usage.rows += profile.rows.len() as u64;
        self.usage.update(self.merger.series_count(), self.merger.memory_bytes())
    }

    fn end_symbols(&mut self, symbols: &Symbols) -> ControlFlow<()> {
        self.merger.end_symbols(symbols);
        self.usage.update(self.merger.series_count(), self.merger.memory_bytes())
    }
}

/// Copies profiles into one chunk per symbol table, with only the symbols that they use.
struct RawVisitor<'a, 'b> {
    chunks: Vec<ProfileChunk>,
    /// The profiles of the current symbol table. They are renumbered together, because the cost of a remap
    /// depends on the size of the table.
    pending: Vec<Profile>,
    /// The memory usage of `chunks` and `pending`.
    bytes: usize,
    usage: &'a mut BatchUsage<'b>,
}

impl ProfileVisitor for RawVisitor<'_, '_> {
    fn needs_spans(&self) -> bool {
        true
    }

    fn visit_profile(&mut self, _symbols: &Symbols, profile: &Profile) -> ControlFlow<()> {
        self.usage.hold_rows(profile.rows.len() as u64)?;
        self.bytes += profile.memory_bytes();
        self.pending.push(profile.clone());
        self.usage.update(0, self.bytes)
    }

    fn end_symbols(&mut self, symbols: &Symbols) -> ControlFlow<()> {
        if !self.pending.is_empty() {
            let mut builder = ChunkBuilder::default();
            builder.add(symbols, self.pending.drain(..));
            self.bytes += builder.symbols().memory_bytes();
            self.chunks.push(builder.finish());
        }
        self.usage.update(0, self.bytes)
    }
}

#[cfg(test)]
mod tests;
