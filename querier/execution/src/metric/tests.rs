//! Tests of aggregations and subqueries whose series are divided into partitions.

use tricord_model::{BatchWriter, Sample, SeriesData, ShardId, Tenant};
use tricord_promql::aggregate::finish;
use tricord_promql::ast::{AggregateOp, Grouping};
use tricord_storage::Store;

use super::*;
use crate::test_store;

const START_MS: i64 = 1_728_000_000_000;
const GRID: EvalGrid = EvalGrid { start_ms: START_MS + 60_000, end_ms: START_MS + 600_000, step_ms: 60_000 };
const SHARD: ShardId = ShardId(0);

/// Writes one sample per second. The metric `some` exists only for a third of the pods.
fn write(store: &Arc<Store>, seconds: std::ops::Range<i64>) {
    let mut writer = BatchWriter::default();
    for pod in 0..12 {
        for (name, le, rate) in [("all", "1", 20), ("all", "+Inf", 21 + pod), ("some", "1", pod)] {
            if name == "some" && pod % 3 != 1 {
                continue;
            }

            let sample = |second: i64| Sample::float(START_MS + second * 1_000, (second * rate) as f64);
            let samples: Vec<Sample> = seconds.clone().map(sample).collect();
            let labels =
                Labels::from_pairs([("__name__", name), ("le", le), ("pod", pod.to_string().as_str())]);
            writer
                .push_series(labels.iter(), &SeriesData { samples: &samples, exemplars: &[], delta: false });
        }
    }

    test_store::write(store, SHARD, &writer.finish(), GRID.end_ms);
}

/// Returns the printed result series of a fragment, and its statistics.
fn evaluate(
    store: &Arc<Store>,
    op: Option<AggregateOp>,
    expr: &str,
    limits: QueryLimits,
    max_partition_bytes: u64,
) -> Result<(String, FragmentStats), Error> {
    let param = if op == Some(AggregateOp::Topk) { vec![3.0] } else { vec![] };
    let fragment = PromqlFragment {
        expr: expr.to_owned(),
        grid: GRID,
        query_grid: GRID,
        lookback_ms: 300_000,
        default_subquery_step_ms: 60_000,
        delayed_name_removal: false,
        start_timestamps: false,
        count_steps: false,
        histogram_stats: false,
        series_limit: 0,
        max_slice_bytes: 0,
        operand: Vec::new(),
        aggregate: op.map(|op| AggregateSpec { op, grouping: Grouping::default(), param }),
    };
    let prepared = PreparedFragment::new(&fragment, None, limits, max_partition_bytes, &Arc::default())?;
    let reader = store.reader(&[SHARD], &Tenant::default(), 0);
    let partial = prepared.run(&reader, &FragmentBudget::new(limits), &LimitCutoff::default())?;

    let columns = match partial.body {
        PartialBody::Groups(groups) => finish(prepared.aggregate.as_ref().unwrap(), groups, GRID).unwrap().0,
        PartialBody::Columns(columns) => columns,
        _ => panic!("not a PromQL result"),
    };
    assert!(!columns.is_empty(), "{expr}");
    Ok((format!("{columns:?}"), partial.stats))
}

#[test]
fn partitions_hold_fewer_samples_and_change_neither_results_nor_explicit_limits() {
    let dir = tempfile::tempdir().unwrap();
    let store = test_store::open(&dir, &[SHARD]);
    write(&store, 0..400);
    store.flush().unwrap();
    write(&store, 400..600);

    for (op, expr) in [
        (Some(AggregateOp::Sum), "rate(all[1m])"),
        (Some(AggregateOp::Topk), "all"),
        (Some(AggregateOp::Avg), "histogram_quantile(0.5, rate(all[1m]))"),
        (Some(AggregateOp::Sum), "rate(some[1m]) / rate(all[1m])"),
        (Some(AggregateOp::Sum), "some or all"),
        (None, "max_over_time(all[2m:10s])"),
    ] {
        let defaults = QueryLimits::default();
        let (expected, stats) = evaluate(&store, op, expr, defaults, u64::MAX).unwrap();
        let exact = QueryLimits { max_samples: stats.samples, max_series: stats.series, ..defaults };
        let too_low = QueryLimits { max_samples: stats.samples - 1, ..exact };
        let exempt = QueryLimits { max_samples: stats.samples / 2, exempts_pushdown: true, ..exact };

        for max_partition_bytes in [15_000, 30_000, 60_000] {
            let run = |limits| evaluate(&store, op, expr, limits, max_partition_bytes);
            assert_eq!(run(exact).unwrap().0, expected, "{expr}");
            assert_eq!(run(exempt).unwrap().0, expected, "{expr}");
            assert!(run(too_low).unwrap_err().to_string().contains("max_samples"), "{expr}");
        }
    }
}
