//! Merges profiles into one call tree.

use std::collections::BTreeMap;

use tricord_model::codec::{CodecError, Reader, Writer};

use crate::call_tree::{CallTree, CallTreeBuilder};
use crate::interner::FrameDetail;
use crate::level::{LevelAverage, divide_rounded, weight_key};
use crate::profile::Profile;
use crate::query::ProfileSelector;
use crate::symbols::Symbols;

/// Estimated memory usage of the state of one series.
const SERIES_BYTES: usize = 48;

/// The sum of a set of profiles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MergedProfile {
    /// The sum of the rows, or their average after [`MergedProfile::average_levels`].
    pub tree: CallTree,
    /// The earliest start and the latest end in nanoseconds, or `None` if there are no profiles.
    pub range_ns: Option<(i64, i64)>,
    /// The number of merged profiles by series fingerprint.
    series: BTreeMap<u128, u64>,
}

impl MergedProfile {
    /// Returns the number of merged profiles.
    #[must_use]
    pub fn profile_count(&self) -> u64 {
        self.series.values().copied().fold(0, u64::saturating_add)
    }

    /// Returns the number of series that have a merged profile.
    #[must_use]
    pub fn series_count(&self) -> usize {
        self.series.len()
    }

    /// Converts a sum of levels to their average over time. Call this once, after all shards are merged.
    /// Without `average`, all series are assumed to exist together.
    pub fn average_levels(&mut self, selector: &ProfileSelector, average: Option<&LevelAverage>) {
        let (numerator, denominator) = match average {
            Some(average) if selector.has_span_filter() => (average.value, average.weighted_sum),
            // Unlike the weighted sum, the tree includes the uploads that arrived between the two queries.
            Some(average) => (average.value, self.tree.total()),
            None => (1, self.series.values().copied().max().unwrap_or(1)),
        };
        let scale = |value: u64| divide_rounded(u128::from(value) * u128::from(numerator), denominator);
        self.tree = self.tree.map_values(scale);
    }

    /// Returns the estimated memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.tree.memory_bytes() + self.series.len() * SERIES_BYTES
    }

    pub(crate) fn mix_fingerprints(&mut self, hash: u128) {
        self.series = self.series.iter().map(|(fingerprint, count)| (fingerprint ^ hash, *count)).collect();
    }

    pub(crate) fn encode(&self, out: &mut Writer<'_>) {
        self.tree.encode(out);
        out.u64(self.series.len() as u64);
        for (fingerprint, count) in &self.series {
            out.u128(*fingerprint);
            out.u64(*count);
        }
        out.u8(u8::from(self.range_ns.is_some()));
        if let Some((start_ns, end_ns)) = self.range_ns {
            out.i64(start_ns);
            out.i64(end_ns);
        }
    }

    pub(crate) fn decode(input: &mut Reader<'_>) -> Result<Self, CodecError> {
        let tree = CallTree::decode(input)?;

        let mut series = BTreeMap::new();
        for _ in 0..input.count(17)? {
            series.insert(input.u128()?, input.u64()?);
        }

        let range_ns = if input.u8()? == 0 { None } else { Some((input.i64()?, input.i64()?)) };
        Ok(Self { tree, range_ns, series })
    }
}

/// Builds a [`MergedProfile`]. Rows are added by stack ID, and names are resolved once per symbol table.
#[derive(Clone, Debug)]
pub struct ProfileMerger {
    tree: CallTreeBuilder,
    /// The sums by stack ID of the current symbol table.
    sums: Vec<u64>,
    range_ns: Option<(i64, i64)>,
    series: BTreeMap<u128, u64>,
    weights: BTreeMap<u64, u32>,
}

impl ProfileMerger {
    /// Creates a merger that reduces frames to `detail`.
    #[must_use]
    pub fn new(detail: FrameDetail) -> Self {
        Self {
            tree: CallTreeBuilder::new(detail),
            sums: Vec::new(),
            range_ns: None,
            series: BTreeMap::new(),
            weights: BTreeMap::new(),
        }
    }

    /// Sets the [weights of the series](ProfileSelector::level_weights). By default, each has the weight 1.
    #[must_use]
    pub fn with_weights(self, weights: BTreeMap<u64, u32>) -> Self {
        Self { weights, ..self }
    }

    /// Adds a profile whose rows refer to `symbols`. Call [`ProfileMerger::end_symbols`] after the last
    /// profile of each table.
    pub fn add_profile(&mut self, symbols: &Symbols, profile: &Profile) {
        let labels = &profile.header.labels;
        let weight = if self.weights.is_empty() {
            1
        } else {
            self.weights.get(&weight_key(labels)).copied().map_or(0, u64::from)
        };

        self.sums.resize(symbols.stack_count(), 0);
        for row in &profile.rows {
            let sum = &mut self.sums[row.stack as usize];
            *sum = sum.saturating_add(row.value.saturating_mul(weight));
        }
        let start_ns = profile.header.time_ms.saturating_mul(1_000_000);
        self.add_range((start_ns, start_ns.saturating_add_unsigned(profile.header.duration_ns)));
        self.count_profiles(labels.fingerprint(), 1);
    }

    /// Moves the sums of the profiles that refer to `symbols` into the tree.
    pub fn end_symbols(&mut self, symbols: &Symbols) {
        if !self.sums.is_empty() {
            self.tree.add_values(symbols, &self.sums);
            self.sums.clear();
        }
    }

    /// Adds the result of other shards.
    pub fn add_merged(&mut self, merged: &MergedProfile) {
        self.tree.add_tree(&merged.tree);
        if let Some(range_ns) = merged.range_ns {
            self.add_range(range_ns);
        }
        for (fingerprint, count) in &merged.series {
            self.count_profiles(*fingerprint, *count);
        }
    }

    fn count_profiles(&mut self, fingerprint: u128, added: u64) {
        let count = self.series.entry(fingerprint).or_default();
        *count = count.saturating_add(added);
    }

    fn add_range(&mut self, (start_ns, end_ns): (i64, i64)) {
        let (first_ns, last_ns) = self.range_ns.unwrap_or((start_ns, end_ns));
        self.range_ns = Some((first_ns.min(start_ns), last_ns.max(end_ns)));
    }

    /// Returns the number of series added so far.
    #[must_use]
    pub fn series_count(&self) -> usize {
        self.series.len()
    }

    /// Returns the estimated memory usage in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.tree.memory_bytes() + self.sums.len() * size_of::<u64>() + self.series.len() * SERIES_BYTES
    }

    /// Returns the sum.
    #[must_use]
    pub fn finish(self) -> MergedProfile {
        MergedProfile { tree: self.tree.finish(), range_ns: self.range_ns, series: self.series }
    }
}
