//! Scans log records period by period, selecting them by stream labels, time range and required strings.

mod arrivals;
mod counts;
mod minute_counts;
mod prune;
mod select;
mod visit;

use std::collections::BTreeMap;

use tricord_model::{ExpiredLogs, Labels};

use crate::log_block::TemplateFieldCache;
use crate::logs::retention::to_tombstones;
use crate::logs::{LogsQuery, LogsVisitor, StreamCounts};
use crate::{Error, StoreReader};
use counts::StreamTotals;
use select::ScanPeriod;

/// The maximum number of windows whose blocks are selected and pruned together.
const MAX_WINDOWS_PER_PASS: i64 = 64;

impl StoreReader {
    /// Visits the records that a query selects, period by period. Within a period, the blocks with
    /// the newest records come first, or those with the oldest if the query is forward. A visitor that has
    /// reached its limit can therefore skip the rest.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if stored data is corrupt, [`Error::Cancelled`], or the visitor's error.
    pub fn scan_logs(&self, query: &LogsQuery, visitor: &mut dyn LogsVisitor) -> Result<(), Error> {
        let start_ns = self.retained_start_ns(query.start_ns);
        // The retention cutoff may fall in the middle of a minute, which rules out per-minute counts.
        let by_minute = query.by_minute && start_ns == query.start_ns;
        let query = &LogsQuery { start_ns, by_minute, ..query.clone() };
        let mut periods = self.log_periods(query)?.into_iter().peekable();
        let mut field_cache = TemplateFieldCache::default();

        // Start with few windows, because the first ones often satisfy the query, and increase the number
        // with each pass.
        let mut windows_per_pass = 3;
        while periods.peek().is_some() {
            let mut batch = Vec::new();
            let mut window_count = 0;
            while window_count < windows_per_pass
                && let Some(ScanPeriod { range_ms, sources }) = periods.next()
            {
                self.check_cancel()?;
                let first_ns = range_ms.start.saturating_mul(1_000_000);
                let last_ns = range_ms.end.saturating_mul(1_000_000).saturating_sub(1);

                if ranges_overlap(visitor.time_range(), (first_ns, last_ns)) {
                    window_count += (range_ms.end - range_ms.start) / self.core.config.window_ms;
                    batch.push(((range_ms.start, range_ms.end), self.select_log_blocks(query, sources)?));
                }
            }
            windows_per_pass = (4 * windows_per_pass).min(MAX_WINDOWS_PER_PASS);

            if !query.required_strings.is_empty() {
                self.prune_blocks(query, batch.iter_mut().map(|(_, blocks)| blocks))?;
            }

            for (period, mut blocks) in batch {
                if query.uses_minute_counts() {
                    self.visit_minute_counts(query, period, &mut blocks, visitor)?;
                }

                if query.forward {
                    // The sort is stable, so a stream's records at the start of the range stay in arrival
                    // order.
                    blocks.sort_by_key(|block| block.min_ns.max(query.start_ns))
                } else {
                    blocks.sort_by_key(|block| std::cmp::Reverse(block.max_ns))
                }

                for block in &blocks {
                    self.check_cancel()?;
                    let times = (block.min_ns.max(query.start_ns), block.max_ns.min(query.end_ns - 1));
                    if ranges_overlap(visitor.time_range(), times) {
                        self.visit_log_block(query, block, &mut field_cache, visitor)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Like [`StoreReader::scan_logs`] for a forward query, but visits the blocks in their stored order. Records with
    /// the same stream and timestamp are therefore visited in arrival order.
    pub(super) fn scan_logs_in_storage_order(
        &self,
        query: &LogsQuery,
        visitor: &mut dyn LogsVisitor,
    ) -> Result<(), Error> {
        for ScanPeriod { sources, .. } in self.log_periods(query)? {
            for block in &self.select_log_blocks(query, sources)? {
                self.check_cancel()?;
                self.visit_log_block(query, block, &mut TemplateFieldCache::default(), visitor)?;
            }
        }
        Ok(())
    }

    /// Returns the record and byte counts of each stream that a query selects. Ignores the query's required
    /// strings.
    ///
    /// # Errors
    /// Same as [`StoreReader::scan_logs`].
    pub fn log_streams(&self, query: &LogsQuery) -> Result<BTreeMap<Labels, StreamCounts>, Error> {
        Ok(self.count_streams(query, StreamTotals::default())?.by_stream.into_iter().collect())
    }

    /// Returns the sorted label sets of the selected streams that have records in the query range. Unlike
    /// [`StoreReader::log_streams`], this rarely needs to read timestamps.
    ///
    /// # Errors
    /// Same as [`StoreReader::scan_logs`].
    pub fn log_labels(&self, query: &LogsQuery) -> Result<Vec<Labels>, Error> {
        let mut labels: Vec<Labels> =
            self.count_streams(query, StreamTotals::for_presence())?.by_stream.into_keys().collect();
        labels.sort_unstable();
        Ok(labels)
    }

    fn count_streams(&self, query: &LogsQuery, mut totals: StreamTotals) -> Result<StreamTotals, Error> {
        let query = &LogsQuery {
            start_ns: self.retained_start_ns(query.start_ns),
            required_strings: Vec::new(),
            ..query.clone()
        };

        for ScanPeriod { sources, .. } in self.log_periods(query)? {
            for block in &self.select_log_blocks(query, sources)? {
                self.check_cancel()?;
                if block.tombstones.is_empty() {
                    totals.add_block(self, query, block)?;
                } else {
                    // The records must be decoded to determine which of them are deleted.
                    self.visit_log_block(query, block, &mut TemplateFieldCache::default(), &mut totals)?;
                }
            }
        }
        Ok(totals)
    }

    /// Returns `start_ns` or the retention horizon, whichever is later.
    fn retained_start_ns(&self, start_ns: i64) -> i64 {
        start_ns.max(self.horizon_ms.saturating_mul(1_000_000))
    }

    /// Makes the reader hide the log records that `rules` have expired.
    ///
    /// # Errors
    /// [`Error::Invalid`] if a rule's query is invalid.
    pub fn with_log_retention(mut self, rules: &[ExpiredLogs]) -> Result<Self, Error> {
        self.log_retention_tombstones = to_tombstones(&self.tenant, rules)?;
        Ok(self)
    }
}

/// Returns whether two inclusive time ranges overlap.
fn ranges_overlap(left: (i64, i64), right: (i64, i64)) -> bool {
    left.0 <= right.1 && right.0 <= left.1
}
