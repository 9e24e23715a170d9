//! What answering a query took, part by part, for `explain` of languages whose parts data nodes fold: LogQL and TraceQL.

use std::time::Instant;

use serde::Serialize;
use serde_json::{Value, json};
use tricord_fragment::FragmentStats;

use crate::plan::tree::Step;
use crate::render::RanParts;
use crate::scatter::CallReport;

/// What data nodes did for the parts of a query's plan so far.
#[derive(Debug, Default)]
pub(super) struct ExecutionRecorder {
    /// Who did what, by the part's place.
    parts: Vec<Vec<CallReport>>,
    /// When the last of them had answered.
    answered: Option<Instant>,
}

impl ExecutionRecorder {
    /// Takes note of what was done for a part.
    pub(super) fn add(&mut self, part: usize, mut calls: Vec<CallReport>) {
        if self.parts.len() <= part {
            self.parts.resize_with(part + 1, Vec::new);
        }
        self.parts[part].append(&mut calls);
        self.answered = Some(Instant::now());
    }

    /// What all of it took, when the answer is there.
    pub(super) fn measured(self, started: Instant) -> ExecutionStats {
        let mut stats = FragmentStats::default();
        self.parts.iter().flatten().for_each(|call| stats.add(&call.stats));
        ExecutionStats {
            parts: self.parts,
            stats,
            scattered_micros: self.answered.map_or(0, |answered| (answered - started).as_micros() as u64),
            micros: started.elapsed().as_micros() as u64,
        }
    }
}

/// What running a query took.
#[derive(Debug)]
pub(super) struct ExecutionStats {
    parts: Vec<Vec<CallReport>>,
    stats: FragmentStats,
    scattered_micros: u64,
    micros: u64,
}

impl ExecutionStats {
    /// The same for a tree of text.
    pub(super) fn shown(&self) -> RanParts<'_> {
        let Self { parts, stats, scattered_micros, micros } = self;
        RanParts { parts, stats, scattered_micros: *scattered_micros, micros: *micros }
    }

    /// Adds `parts` and `totals` to an answer; `costs` tells what counts in the language.
    pub(super) fn write<R: Serialize>(
        &self,
        tree: &Step<R>,
        data: &mut Value,
        costs: fn(&FragmentStats) -> Value,
    ) {
        let call = |call: &CallReport| {
            let mut value = costs(&call.stats);
            value["node"] = call.node.0.into();
            value["shards"] = call.shards.iter().map(|shard| shard.0).collect::<Vec<_>>().into();
            value["node_micros"] = call.stats.micros.into();
            value["micros"] = call.micros.into();
            value["bytes"] = call.bytes.into();
            value
        };
        let part = |(id, calls): (usize, &Vec<CallReport>)| {
            let ran: Vec<Value> = calls.iter().map(call).collect();
            json!({ "part": id, "pushed": tree.pushed(id), "ran": ran })
        };
        data["parts"] = self.parts.iter().enumerate().map(part).collect::<Vec<_>>().into();
        let mut totals = costs(&self.stats);
        totals["micros"] = self.micros.into();
        totals["scatter_micros"] = self.scattered_micros.into();
        totals["evaluate_micros"] = self.micros.saturating_sub(self.scattered_micros).into();
        data["totals"] = totals;
    }
}
