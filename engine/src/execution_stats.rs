//! Records the cost of each subplan of a LogQL or TraceQL query, for `explain`.

use std::time::Instant;

use tricord_fragment::FragmentStats;

use crate::scatter::CallReport;

/// Collects the calls to data nodes that a query has made so far.
#[derive(Debug, Default)]
pub(crate) struct ExecutionRecorder {
    subplans: Vec<Vec<CallReport>>,
    last_response: Option<Instant>,
}

impl ExecutionRecorder {
    /// Records the calls for the subplan with index `subplan`.
    pub(crate) fn add(&mut self, subplan: usize, mut calls: Vec<CallReport>) {
        if self.subplans.len() <= subplan {
            self.subplans.resize_with(subplan + 1, Vec::new);
        }
        self.subplans[subplan].append(&mut calls);
        self.last_response = Some(Instant::now());
    }

    /// Returns the statistics of a query that began at `started` and ends now, and resets the recorder.
    pub(crate) fn take(&mut self, started: Instant) -> ExecutionStats {
        let Self { subplans, last_response } = std::mem::take(self);
        let mut stats = FragmentStats::default();
        subplans.iter().flatten().for_each(|call| stats.add(&call.stats));
        ExecutionStats {
            subplans,
            stats,
            scatter_micros: last_response
                .map_or(0, |response_time| (response_time - started).as_micros() as u64),
            total_micros: started.elapsed().as_micros() as u64,
        }
    }
}

/// The measured cost of a query.
#[derive(Debug)]
pub struct ExecutionStats {
    /// The calls to data nodes, by subplan.
    pub subplans: Vec<Vec<CallReport>>,
    /// The statistics summed over all calls.
    pub stats: FragmentStats,
    /// Time until the last data node responded.
    pub scatter_micros: u64,
    /// Total time.
    pub total_micros: u64,
}
