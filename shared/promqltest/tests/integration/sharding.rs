//! Tests that merging per-shard aggregations gives bit-identical results to aggregating all series together.

use tricord_model::codec::{Reader, Writer};
use tricord_promql::aggregate::{GroupState, finish};
use tricord_promql::ast::{Expr, ExprKind};
use tricord_promql::eval::{EvalOptions, NoRemoteParts, PartialSpec, evaluate, evaluate_partial};
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::value::{EvalGrid, QueryValue, SeriesColumn};
use tricord_promqltest::{LoadCommand, MemoryStorage, ScriptCommand, parse_script};

use crate::cases;

/// Returns whether each output series of `expr` depends on only one input series.
fn is_per_series(expr: &Expr) -> bool {
    match &expr.kind {
        ExprKind::VectorSelector(_) | ExprKind::MatrixSelector(_) | ExprKind::Number(_) => true,
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => is_per_series(inner),
        ExprKind::Call(call) => {
            let name = call.func.as_str();
            let combines_series =
                name.starts_with("absent") || name.starts_with("histogram_") || name == "scalar";
            !combines_series && name != "info" && call.args.iter().all(is_per_series)
        }
        _ => false,
    }
}

fn format_bits(columns: &[SeriesColumn]) -> Vec<String> {
    let format_column = |column: &SeriesColumn| {
        let floats: Vec<u64> = column.floats.iter().map(|value| value.to_bits()).collect();
        format!("{} {floats:?} {:?}", column.labels, column.histograms)
    };
    columns.iter().map(format_column).collect()
}

/// The data that a script has loaded so far, both unsharded and split into three shards.
struct ShardedData {
    unsharded: MemoryStorage,
    shards: Vec<MemoryStorage>,
}

impl ShardedData {
    fn new() -> Self {
        Self { unsharded: MemoryStorage::default(), shards: vec![MemoryStorage::default(); 3] }
    }

    fn load(&mut self, load: &LoadCommand) {
        for series in &load.series {
            self.unsharded.insert(&series.labels, &series.points);
            let shard = (series.labels.fingerprint() % 3) as usize;
            self.shards[shard].insert(&series.labels, &series.points);
        }
    }

    fn merged_partials(
        &self,
        spec: &PartialSpec,
        expr: &Expr,
        grid: EvalGrid,
        options: &EvalOptions,
    ) -> Option<Vec<GroupState>> {
        let mut shard_states = Vec::new();
        for shard in self.shards.iter().rev() {
            let (states, _, _) = evaluate_partial(spec, expr, grid, shard, &NoRemoteParts, options).ok()?;
            let mut bytes = Vec::new();
            states.iter().for_each(|state| state.encode(&mut Writer::new(&mut bytes)));
            let mut input = Reader::new(&bytes);
            shard_states.push(states.iter().map(|_| GroupState::decode(&mut input).unwrap()).collect());
        }
        Some(GroupState::merge_all(spec.op, shard_states).unwrap())
    }
}

/// Asserts that the sharded and unsharded results are equal. Returns `false` if `query` is not an aggregation
/// that can be pushed down.
fn compare(data: &ShardedData, query: &str, grid: EvalGrid) -> bool {
    let Ok(expr) = parse(query, &ParserOptions::default()) else { return false };
    let ExprKind::Aggregate(aggregate) = &expr.without_parens().kind else { return false };
    let Some(spec) = PartialSpec::from_aggregate(aggregate).filter(|_| is_per_series(&aggregate.expr)) else {
        return false;
    };
    for delayed in [false, true] {
        let options =
            EvalOptions { delayed_name_removal: delayed, start_timestamps: true, ..EvalOptions::new(grid) };
        let Ok(evaluated) = evaluate(&expr, grid, &data.unsharded, &NoRemoteParts, &options) else {
            continue;
        };
        let QueryValue::Vector(unsharded) = evaluated.value else {
            panic!("{query} did not return a vector")
        };
        let Some(states) = data.merged_partials(&spec, &aggregate.expr, grid, &options) else {
            panic!("{query} failed on sharded data")
        };
        let (mut merged, annotations) = finish(&spec, states, grid).unwrap();
        if delayed {
            merged = tricord_promql::eval::remove_delayed_names(merged).unwrap();
        }
        if grid.steps() > 1 || !tricord_promql::eval::has_explicit_order(&expr) {
            merged.sort_by(|a, b| a.labels.cmp(&b.labels));
        }
        assert_eq!(format_bits(&unsharded), format_bits(&merged), "{query}");
        let annotations = annotations.render(None);
        assert!(annotations.warnings.is_subset(&evaluated.annotations.warnings), "{query}: {annotations:?}");
    }
    true
}

#[test]
fn merged_partials_equal_unsharded_result() {
    let upstream = cases::upstream_scripts();
    let min_compared = if upstream.is_empty() { 95 } else { 400 };
    let mut compared = 0;
    for (name, text) in cases::tricord_scripts().into_iter().chain(upstream) {
        let mut data = ShardedData::new();
        for command in parse_script(&text).unwrap_or_else(|error| panic!("{name}: {error}")) {
            match command {
                ScriptCommand::Clear => data = ShardedData::new(),
                ScriptCommand::Load(load) => data.load(&load),
                ScriptCommand::Eval(eval) => {
                    let surrounding_grid = EvalGrid {
                        start_ms: eval.at_ms - 60_000,
                        end_ms: eval.at_ms + 60_000,
                        step_ms: 30_000,
                    };
                    compared += usize::from(compare(&data, &eval.query, eval.grid));
                    compared += usize::from(compare(&data, &eval.query, surrounding_grid));
                }
            }
        }
    }
    println!("{compared} aggregations compared");
    assert!(compared > min_compared, "{compared}");
}
