//! Splits a search into steps from the newest traces to the oldest. The results of a step are final, so they
//! can be shown while older spans are still being read. All steps together find the same traces as one search
//! over the whole range.

use std::collections::HashSet;

use tricord_fragment::trace::{TraceSummary, TraceqlSearch};

use super::executor::TraceSearchRequest;

/// Length of the first step. Data nodes already read this far back to find the start of a trace.
const FIRST_STEP_NS: u64 = 3600 * 1_000_000_000;
/// Factor by which each step is longer than the previous step.
const STEP_GROWTH_FACTOR: u64 = 4;

/// The state of a search that runs in steps.
pub struct IncrementalSearch {
    search: TraceSearchRequest,
    /// The start of each step in nanoseconds, latest first.
    starts: Vec<u64>,
    completed_steps: usize,
    /// Traces that are deferred because they started before the range of the last completed step.
    deferred: Vec<TraceSummary>,
    /// Number of traces still needed to reach the limit.
    remaining: usize,
}

impl IncrementalSearch {
    /// Plans the steps of `search`. If the search has no end time, the steps go back from `now_ns`.
    pub fn new(search: TraceSearchRequest, now_ns: u64) -> Self {
        let (starts, remaining) = match &search {
            TraceSearchRequest::Traceql(query) => (step_starts(query, now_ns), query.limit),
            // A search by conditions counts only the spans within its own range, so it cannot be split.
            TraceSearchRequest::Conditions(query) => (vec![query.start_ns], query.limit),
        };
        Self { search, starts, completed_steps: 0, deferred: vec![], remaining: remaining as usize }
    }

    /// Returns the search of the next step, or `None` if the search is complete.
    pub fn next_step(&self) -> Option<TraceSearchRequest> {
        let start_ns = *self.starts.get(self.completed_steps).filter(|_| self.remaining > 0)?;
        let mut search = self.search.clone();
        if let TraceSearchRequest::Traceql(query) = &mut search {
            query.start_ns = start_ns;
            query.limit = self.remaining as u32;
            if let Some(later_ns) =
                self.completed_steps.checked_sub(1).and_then(|previous| self.starts.get(previous))
            {
                query.end_ns = later_ns.saturating_sub(1);
            }
        }
        Some(search)
    }

    /// Adds the results of the current step. Returns the traces that no later step can change or displace,
    /// newest first.
    pub fn complete_step(&mut self, traces: Vec<TraceSummary>) -> Vec<TraceSummary> {
        let start_ns = self.starts.get(self.completed_steps).copied().unwrap_or_default();
        self.completed_steps += 1;
        let is_last = self.completed_steps >= self.starts.len();
        self.deferred.extend(traces);
        // If several steps found a trace, keep the summary with the most spans.
        self.deferred.sort_by_key(|trace| std::cmp::Reverse(trace.spans));
        let mut seen = HashSet::new();
        self.deferred.retain(|trace| seen.insert(trace.trace_id));
        self.deferred.sort_by(|a, b| b.start_ns.cmp(&a.start_ns).then(a.trace_id.cmp(&b.trace_id)));
        let ready = if is_last {
            self.deferred.len()
        } else {
            self.deferred.partition_point(|trace| trace.start_ns >= start_ns)
        };
        let mut ready: Vec<TraceSummary> = self.deferred.drain(..ready).collect();
        ready.truncate(self.remaining);
        self.remaining -= ready.len();
        ready
    }

    /// Returns the number of completed steps and the total number of steps.
    pub fn progress(&self) -> (u32, u32) {
        let total = self.starts.len() as u32;
        (if self.remaining == 0 { total } else { self.completed_steps as u32 }, total)
    }
}

fn step_starts(query: &TraceqlSearch, now_ns: u64) -> Vec<u64> {
    let mut start_ns = if query.end_ns == 0 { now_ns } else { query.end_ns.min(now_ns) };
    let mut starts = Vec::new();
    let mut length_ns = FIRST_STEP_NS;
    loop {
        start_ns = start_ns.saturating_sub(length_ns);
        // Include a short remainder in this step.
        if start_ns.saturating_sub(query.start_ns) <= length_ns {
            starts.push(query.start_ns);
            return starts;
        }
        starts.push(start_ns);
        length_ns = length_ns.saturating_mul(STEP_GROWTH_FACTOR);
    }
}

#[cfg(test)]
mod tests {
    use tricord_fragment::trace::SearchQuery;

    use super::*;

    const HOUR: u64 = FIRST_STEP_NS;

    fn search(start_ns: u64, end_ns: u64, limit: u32) -> TraceqlSearch {
        TraceqlSearch { query: "{ }".into(), start_ns, end_ns, limit, spans_per_set: 3 }
    }

    /// Returns the test traces. Each pair is the hour at which a trace starts and the hour of its last span.
    fn traces() -> Vec<TraceSummary> {
        let times = [
            (995, 996),
            (994, 999),
            (990, 990),
            (989, 993),
            (970, 998),
            (960, 961),
            (100, 101),
            (100, 999),
            (3, 4),
        ];
        let trace = |(id, (start, end)): (usize, &(u64, u64))| TraceSummary {
            trace_id: [id as u8; 16],
            start_ns: start * HOUR,
            duration_ns: (end - start) * HOUR,
            spans: 2,
            ..TraceSummary::default()
        };
        times.iter().enumerate().map(trace).collect()
    }

    /// Simulates a data node: returns the newest traces that overlap the range and have a span near it.
    fn find(query: &TraceqlSearch) -> Vec<TraceSummary> {
        let end_ns = if query.end_ns == 0 { u64::MAX } else { query.end_ns };
        let mut found = traces();
        found.retain(|trace| {
            let last_ns = trace.start_ns + trace.duration_ns;
            let near = (query.start_ns.saturating_sub(HOUR))..=end_ns;
            trace.start_ns <= end_ns
                && last_ns >= query.start_ns
                && (near.contains(&trace.start_ns) || near.contains(&last_ns))
        });
        found.sort_by(|a, b| b.start_ns.cmp(&a.start_ns).then(a.trace_id.cmp(&b.trace_id)));
        found.truncate(query.limit as usize);
        found
    }

    #[test]
    fn steps_find_the_same_traces_as_one_search() {
        for (start, end) in [(0, 0), (0, 1000), (990, 1000), (995, 997), (1, 990), (999, 2000), (500, 501)] {
            for limit in [1, 2, 3, 4, 100] {
                let full_search = search(start * HOUR, end * HOUR, limit);
                let mut incremental =
                    IncrementalSearch::new(TraceSearchRequest::Traceql(full_search.clone()), 1000 * HOUR);
                let mut found = Vec::new();
                while let Some(TraceSearchRequest::Traceql(query)) = incremental.next_step() {
                    assert!(query.start_ns >= full_search.start_ns && query.limit <= limit);
                    found.extend(incremental.complete_step(find(&query)));
                }
                let (completed_steps, total) = incremental.progress();
                assert_eq!((completed_steps, &found), (total, &find(&full_search)), "{start} {end} {limit}");
            }
        }
    }

    #[test]
    fn short_searches_and_searches_by_conditions_have_one_step() {
        let count = |search| IncrementalSearch::new(search, 1000 * HOUR).progress().1;
        assert_eq!(count(TraceSearchRequest::Traceql(search(998 * HOUR, 0, 9))), 1);
        assert_eq!(count(TraceSearchRequest::Traceql(search(1000 * HOUR - 168 * HOUR, 0, 9))), 5);
        let by_conditions = SearchQuery {
            conditions: vec![],
            start_ns: 1,
            end_ns: 0,
            min_trace_ns: 0,
            max_trace_ns: 0,
            limit: 5,
            spans_per_trace: 1,
            ids_only: false,
        };
        assert_eq!(count(TraceSearchRequest::Conditions(by_conditions)), 1);
    }
}
