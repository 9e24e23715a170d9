//! Tests of query statistics (`stats`), which must not depend on how series are sharded.

use serde_json::{Value, json};

use super::cluster::{FakeCluster, example_series, url_encode};

async fn query_stats(cluster: &FakeCluster, path: &str, query: &str, stats: &str) -> (Value, Value) {
    let (_, body) = cluster.get(&format!("/api/v1/{path}&stats={stats}&query={}", url_encode(query))).await;
    (body["data"]["stats"].clone(), body["warnings"].clone())
}

fn counts(per_step: &Value) -> Vec<u64> {
    per_step.as_array().unwrap().iter().map(|pair| pair[1].as_u64().unwrap()).collect()
}

/// Range queries from 100 s to 200 s with a 20 s step, over samples that are 15 s apart. Each case lists the
/// query, the expected `totalQueryableSamplesPerStep` and the expected `samplesReadPerStep`.
const PER_STEP_CASES: &[(&str, [u64; 6], [u64; 6])] = &[
    ("1 + 2", [0; 6], [0; 6]),
    ("up", [12; 6], [12; 6]),
    ("up + up", [24; 6], [24; 6]),
    ("sum by (job) (up)", [12; 6], [12; 6]),
    // A 60 s window contains 4 samples per series, of which one or two are new at each step.
    ("rate(requests_total[1m])", [96; 6], [96, 48, 24, 24, 48, 24]),
    ("sum(rate(requests_total[1m])) / count(up)", [108; 6], [108, 60, 36, 36, 60, 36]),
    ("sum(up @ 100)", [12; 6], [12, 0, 0, 0, 0, 0]),
    ("up - up @ 100", [24; 6], [24, 12, 12, 12, 12, 12]),
    ("rate(requests_total[1m] @ 150)", [96; 6], [96, 0, 0, 0, 0, 0]),
    // Each subquery step (45 s, 60 s, …) reads 24 samples and is counted only once.
    ("max_over_time(sum(requests_total)[1m:15s])", [4; 6], [96, 48, 24, 24, 48, 24]),
    ("max_over_time(requests_total[1m:15s])", [96; 6], [96, 48, 24, 24, 48, 24]),
    // Each 20 s step has a subquery window of only 5 s. The samples between the windows are not read.
    ("max_over_time(sum(up)[5s:5s])", [1; 6], [12; 6]),
    ("quantile_over_time(scalar(k) / 4, requests_total[1m])", [97; 6], [97, 49, 25, 25, 49, 25]),
    // The window is shifted back by 30 s.
    ("seasonal_median(up[30s], 30s, 1)", [24; 6], [24, 24, 12, 12, 24, 12]),
    ("absent(nothing)", [0; 6], [0; 6]),
    ("absent_over_time(up[1m])", [48; 6], [48, 24, 12, 12, 24, 12]),
];

#[tokio::test]
async fn reports_samples_per_step() {
    for (shards, nodes) in [(1, 1), (7, 3)] {
        let cluster = FakeCluster::new(&example_series(), shards, nodes, 1);
        for (query, queryable, read) in PER_STEP_CASES {
            let (stats, warnings) =
                query_stats(&cluster, "query_range?start=100&end=200&step=20", query, "all").await;
            let samples = &stats["samples"];
            assert_eq!(warnings, Value::Null, "{query}");
            assert_eq!(counts(&samples["totalQueryableSamplesPerStep"]), queryable, "{query}");
            assert_eq!(counts(&samples["samplesReadPerStep"]), read, "{query}");
            assert_eq!(samples["totalQueryableSamples"], json!(queryable.iter().sum::<u64>()), "{query}");
            assert_eq!(samples["samplesRead"], json!(read.iter().sum::<u64>()), "{query}");
        }
    }
}

#[tokio::test]
async fn instant_queries_have_one_step() {
    let cluster = FakeCluster::new(&example_series(), 7, 3, 2);
    for (query, queryable, read) in [
        ("up", 12, 12),
        ("up[1m]", 48, 48),
        ("sum(up)[1m:15s]", 48, 48),
        ("max_over_time(sum(requests_total)[2m:15s])", 8, 192),
    ] {
        let (stats, _) = query_stats(&cluster, "query?time=400.5", query, "all").await;
        let samples = &stats["samples"];
        assert_eq!(samples["totalQueryableSamplesPerStep"], json!([[400.5, queryable]]), "{query}");
        assert_eq!(samples["samplesReadPerStep"], json!([[400.5, read]]), "{query}");
    }
}

#[tokio::test]
async fn stats_parameter_selects_level_of_detail() {
    let cluster = FakeCluster::new(&example_series(), 7, 3, 2);
    let (totals, warnings) = query_stats(&cluster, "query?time=400", "sum(up)", "true").await;
    assert_eq!((&totals["samples"]["totalQueryableSamples"], warnings), (&json!(12), Value::Null));
    assert!(totals["samples"]["peakSamples"].as_u64().unwrap() > 0, "{totals}");
    assert!(totals["samples"].get("totalQueryableSamplesPerStep").is_none(), "{totals}");
    let timings = &totals["timings"];
    let seconds = |name: &str| timings[name].as_f64().unwrap();
    assert!(seconds("execTotalTime") >= seconds("evalTotalTime"), "{timings}");
    assert!(seconds("evalTotalTime") >= seconds("queryPreparationTime") + seconds("innerEvalTime") - 1e-9);
    let (none, _) = query_stats(&cluster, "query?time=400", "up", "").await;
    assert_eq!(none, Value::Null);
    let (some, warnings) = query_stats(&cluster, "query?time=400", "up", "yes").await;
    assert_eq!(some["samples"]["samplesRead"], json!(12));
    let text = "value \"yes\" for parameter \"stats\" is deprecated and will be rejected in the next major release, \
                use \"true\" or \"all\"";
    assert_eq!(warnings, json!([text]));
}
