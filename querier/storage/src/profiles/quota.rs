//! Limits the number of profile series that a tenant has in the memtables of a shard.

use std::collections::HashSet;

use foldhash::fast::RandomState;
use tricord_model::Labels;

use super::table::{ProfileTable, TenantProfiles};

/// Admits the series of one batch. The series of entries that are not applied yet are not counted, so
/// concurrent writes can exceed the limit.
pub(super) struct SeriesLimiter<'a> {
    limit: u64,
    /// The tenant's profiles in each memtable.
    tables: Vec<&'a TenantProfiles>,
    /// The number of distinct series in `tables`, once it has been needed.
    stored_count: Option<usize>,
    /// The new series of this batch.
    admitted: HashSet<Labels, RandomState>,
}

impl<'a> SeriesLimiter<'a> {
    pub(super) fn new(tables: impl Iterator<Item = &'a ProfileTable>, tenant: u32, limit: u64) -> Self {
        let tables = tables.filter_map(|table| table.tenants.get(&tenant)).collect();
        Self { limit, tables, stored_count: None, admitted: HashSet::default() }
    }

    /// Returns the reason why a series is rejected, or `None` if it exists or has been admitted.
    pub(super) fn admit(&mut self, labels: &Labels) -> Option<String> {
        if has_series(&self.tables, labels) || self.admitted.contains(labels) {
            return None;
        }
        if self.is_full() {
            return Some(format!(
                "new profile series rejected because the tenant is at its limit of {} series; raise it with \
                 `tricord tenant limits TENANT --max-series N` or reduce label cardinality",
                self.limit
            ));
        }
        self.admitted.insert(labels.clone());
        None
    }

    fn is_full(&mut self) -> bool {
        let tables = &self.tables;
        let remaining = self.limit.saturating_sub(self.admitted.len() as u64);
        // Counting distinct series visits all of them, so try the upper and the lower bound first.
        let sizes = || tables.iter().map(|table| table.series.len() as u64);
        sizes().sum::<u64>() >= remaining
            && (sizes().any(|size| size >= remaining)
                || *self.stored_count.get_or_insert_with(|| count_distinct(tables)) as u64 >= remaining)
    }
}

fn has_series(tables: &[&TenantProfiles], labels: &Labels) -> bool {
    tables.iter().any(|table| table.series.contains_key(labels))
}

fn count_distinct(tables: &[&TenantProfiles]) -> usize {
    let all = tables.iter().flat_map(|table| table.series.keys());
    all.collect::<HashSet<&Labels, RandomState>>().len()
}
