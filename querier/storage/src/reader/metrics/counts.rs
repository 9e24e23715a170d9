//! Queries for metric metadata and for the cardinality statistics of the head.

use std::collections::{BTreeMap, HashMap};
use std::ops::ControlFlow;
use std::sync::Arc;

use tricord_fragment::CardinalityStats;
use tricord_model::{METRIC_NAME, MetricMetadata};

use super::samples::limit_to_usize;
use crate::Error;
use crate::metrics::scratch_file::ScratchFileReader;
use crate::reader::StoreReader;
use crate::reader::head_scan::HeadScan;

impl StoreReader {
    /// Returns the metadata of a metric family, or of all families if `family` is empty, sorted by name.
    /// Returns at most `limit` families; 0 means unlimited.
    ///
    /// # Errors
    /// [`Error::Cancelled`] if the query is canceled.
    pub fn metadata(&self, family: &str, limit: u64) -> Result<Vec<(String, MetricMetadata)>, Error> {
        let mut by_family: BTreeMap<String, Vec<MetricMetadata>> = BTreeMap::new();
        for handle in self.handles.iter() {
            self.check_cancel()?;
            let shard = self.lock_shard(handle)?;
            let from = (self.tenant.clone(), family.to_owned());
            let tenant_metadata =
                shard.metadata.range(from..).take_while(|((tenant, _), _)| *tenant == self.tenant);
            for ((_, name), metadata) in tenant_metadata {
                if !family.is_empty() && name != family {
                    break;
                }
                let variants = by_family.entry(name.clone()).or_default();
                if !variants.contains(metadata) {
                    variants.push(metadata.clone());
                }
            }
        }

        let mut list = Vec::new();
        for (name, mut variants) in by_family.into_iter().take(limit_to_usize(limit)) {
            variants.sort_by(|a, b| (a.kind as u8, &a.unit, &a.help).cmp(&(b.kind as u8, &b.unit, &b.help)));
            list.extend(variants.into_iter().map(|metadata| (name.clone(), metadata)));
        }
        Ok(list)
    }

    /// Returns cardinality statistics for the series in the head. Each list has its `top` largest entries.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, or [`Error::Cancelled`] if the query is canceled.
    pub fn cardinality(&self, top: usize) -> Result<CardinalityStats, Error> {
        let mut counts =
            CardinalityCounter { min_ms: i64::MAX, max_ms: i64::MIN, ..CardinalityCounter::default() };
        for handle in self.handles.iter() {
            self.check_cancel()?;
            counts.add(self.scan_head(handle, ShardCardinality::read)?);
        }
        Ok(counts.finish(top))
    }
}

/// The values of a label, each with its number of series.
type ValueCounts = Vec<(Arc<str>, u64)>;

/// The statistics of one shard. They are added up after its lock is released.
struct ShardCardinality {
    series: u64,
    min_ms: i64,
    max_ms: i64,
    labels: Vec<(Arc<str>, ValueCounts)>,
}

impl ShardCardinality {
    fn read(scan: &mut HeadScan<'_>) -> Result<Self, Error> {
        let series_ids = scan.select(&[])?;

        // Look up the tenant's series instead of scanning the memtables, which may mostly belong to other tenants.
        let mut min_ms = i64::MAX;
        let mut max_ms = i64::MIN;
        scan.visit_series(&series_ids, |shard, mut chunk| {
            let mut file_reader = ScratchFileReader::default();
            while let Some(series) = chunk.next() {
                for (window_ms, window) in &shard.windows {
                    for memtable in window.memtables() {
                        let Some(column) = memtable.tables.metrics.columns.get(&series.id) else { continue };
                        chunk.charge_samples(column.len());
                        let Some((min, max)) = column.offset_range(&mut file_reader)? else { continue };
                        min_ms = min_ms.min(window_ms + i64::from(min));
                        max_ms = max_ms.max(window_ms + i64::from(max));
                    }
                }
            }
            Ok(())
        })?;

        let mut labels: Vec<(Arc<str>, ValueCounts)> = Vec::new();
        while let Some(name) = scan.next_name(labels.last().map(|(name, _)| &**name))? {
            let mut values = ValueCounts::new();
            scan.visit_values(&name, |_, value, ids| {
                values.push((Arc::clone(value), ids.len()));
                ControlFlow::Continue(ids.len())
            })?;
            labels.push((name, values));
        }
        Ok(Self { series: series_ids.len(), min_ms, max_ms, labels })
    }
}

#[derive(Default)]
struct CardinalityCounter {
    series: u64,
    min_ms: i64,
    max_ms: i64,
    by_metric: BTreeMap<String, u64>,
    values: BTreeMap<String, HashMap<String, u64>>,
}

impl CardinalityCounter {
    fn add(&mut self, shard: ShardCardinality) {
        self.series += shard.series;
        self.min_ms = self.min_ms.min(shard.min_ms);
        self.max_ms = self.max_ms.max(shard.max_ms);

        for (name, values) in shard.labels {
            let sums = self.values.entry(name.to_string()).or_default();
            for (value, series) in values {
                match sums.get_mut(&*value) {
                    Some(sum) => *sum += series,
                    None => drop(sums.insert(value.to_string(), series)),
                }
                if *name == *METRIC_NAME {
                    *self.by_metric.entry(value.to_string()).or_default() += series;
                }
            }
        }
    }

    fn finish(self, top: usize) -> CardinalityStats {
        let is_empty = self.min_ms > self.max_ms;
        let pairs = || {
            self.values
                .iter()
                .flat_map(|(name, values)| values.iter().map(move |(value, n)| (name, value, *n)))
        };

        // Most label pairs have few series. Filter them out before formatting their names.
        let threshold = top_k_threshold(pairs().map(|(_, _, series)| series).collect(), top);
        let top_pairs = pairs().filter(|(_, _, series)| *series >= threshold);
        let top_pairs = top_pairs.map(|(name, value, series)| (format!("{name}={value}"), series));

        let bytes = |values: &HashMap<String, u64>| values.keys().map(|value| value.len() as u64).sum();
        CardinalityStats {
            series: self.series,
            label_pairs: self.values.values().map(|values| values.len() as u64).sum(),
            min_ms: if is_empty { 0 } else { self.min_ms },
            max_ms: if is_empty { 0 } else { self.max_ms },
            by_pair: top_k(top_pairs.collect(), top),
            values_by_label: top_k(
                self.values.iter().map(|(n, v)| (n.clone(), v.len() as u64)).collect(),
                top,
            ),
            bytes_by_label: top_k(self.values.iter().map(|(n, v)| (n.clone(), bytes(v))).collect(), top),
            by_metric: top_k(self.by_metric.into_iter().collect(), top),
        }
    }
}

/// Returns the `top`-th largest number, or 0 if there is none.
fn top_k_threshold(mut numbers: Vec<u64>, top: usize) -> u64 {
    match top.checked_sub(1).filter(|index| *index < numbers.len()) {
        Some(index) => *numbers.select_nth_unstable_by(index, |a, b| b.cmp(a)).1,
        None => 0,
    }
}

fn top_k(mut counts: Vec<(String, u64)>, top: usize) -> Vec<(String, u64)> {
    counts.sort_by(|a, b| b.1.cmp(&a.1).then_with(|| a.0.cmp(&b.0)));
    counts.truncate(top);
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn top_k_threshold_is_kth_largest_value() {
        let numbers = vec![5, 1, 9, 5, 7, 5];
        let threshold = |top| top_k_threshold(numbers.clone(), top);
        assert_eq!([1, 2, 3, 5, 6, 7, 0].map(threshold), [9, 7, 5, 5, 1, 0, 0]);
    }
}
