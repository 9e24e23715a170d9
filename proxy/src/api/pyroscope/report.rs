//! The flame graph format of Tricord's own API: a table of functions, and nodes that refer to it.

use std::cmp::Reverse;

use foldhash::{HashMap, HashSet};
use tricord_api::types::profiles::{FlameGraphData, ProfileFunction, ProfileNode, ProfileValues};
use tricord_engine::Error;
use tricord_profile::{CallTree, FrameDetail};

use super::graph::{BASELINE, GraphNode, MAIN, NodeKind, build_graph};
use super::sides::MergedSides;
use crate::api::reply::to_json;

/// The parent and the function of the root.
const NO_INDEX: i64 = -1;
/// The function of a node that replaces pruned nodes.
const OTHER_FUNCTION: i64 = -2;

/// A function's name and file.
type FunctionKey<'a> = (&'a str, &'a str);

fn report_values(self_values: [u64; 2], totals: [u64; 2], is_diff: bool) -> ProfileValues {
    ProfileValues {
        self_value: self_values[MAIN],
        total: totals[MAIN],
        baseline_self: is_diff.then_some(self_values[BASELINE]),
        baseline_total: is_diff.then_some(totals[BASELINE]),
    }
}

#[derive(Default)]
struct FunctionValues {
    line: u32,
    self_values: [u64; 2],
    totals: [u64; 2],
}

/// Returns the functions of both trees by descending sum of their self values, then by name and file. A
/// function's line is from the main tree if that has the function.
fn list_functions(trees: [&CallTree; 2]) -> Vec<(FunctionKey<'_>, FunctionValues)> {
    let mut by_key: HashMap<FunctionKey<'_>, FunctionValues> = HashMap::default();
    for side in [BASELINE, MAIN] {
        for function in trees[side].functions() {
            let values = by_key.entry((function.function, function.file)).or_default();
            values.line = function.line;
            values.self_values[side] = function.self_value;
            values.totals[side] = function.total;
        }
    }
    let mut functions: Vec<_> = by_key.into_iter().collect();
    functions.sort_unstable_by_key(|(key, values)| {
        (Reverse(values.self_values[BASELINE].saturating_add(values.self_values[MAIN])), *key)
    });
    functions
}

fn function_key<'a>(node: &GraphNode<'a>) -> Option<FunctionKey<'a>> {
    match node.kind {
        NodeKind::Call(frame) => Some((frame.function, frame.file)),
        NodeKind::Root | NodeKind::Other => None,
    }
}

/// Renders sides that have line numbers. The report lists the first `max_functions` functions, and the other
/// functions that a node refers to.
pub(super) fn write_report(
    sides: &MergedSides,
    max_nodes: usize,
    max_functions: usize,
) -> Result<Vec<u8>, Error> {
    let is_diff = sides.is_diff;
    let file_trees = sides.trees().map(|tree| tree.with_detail(FrameDetail::File));
    let graph = build_graph(file_trees.each_ref(), max_nodes);
    let used: HashSet<FunctionKey<'_>> = graph.iter().filter_map(function_key).collect();
    let mut indexes: HashMap<FunctionKey<'_>, i64> = HashMap::default();
    let mut functions = Vec::new();
    for (rank, (key, function)) in list_functions(sides.trees()).into_iter().enumerate() {
        if rank < max_functions || used.contains(&key) {
            indexes.insert(key, functions.len() as i64);
            let values = report_values(function.self_values, function.totals, is_diff);
            functions.push(ProfileFunction {
                name: key.0.to_owned(),
                file: key.1.to_owned(),
                line: function.line,
                values,
            });
        }
    }
    let nodes = graph.iter().map(|node| {
        let function = function_key(node).and_then(|key| indexes.get(&key).copied());
        let (parent, function) = match node.kind {
            NodeKind::Root => (NO_INDEX, NO_INDEX),
            _ => (node.parent as i64, function.unwrap_or(OTHER_FUNCTION)),
        };
        ProfileNode { parent, function, values: report_values(node.self_values, node.totals, is_diff) }
    });
    to_json(&FlameGraphData {
        profile_type: sides.profile_type.as_str().to_owned(),
        unit: sides.profile_type.unit().to_owned(),
        is_level: sides.profile_type.is_level(),
        total: sides.main.tree.total(),
        profiles: sides.main.profile_count(),
        baseline_total: is_diff.then_some(sides.baseline.tree.total()),
        baseline_profiles: is_diff.then_some(sides.baseline.profile_count()),
        functions,
        nodes: nodes.collect(),
    })
}
