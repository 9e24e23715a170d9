//! Compares series, label name and label value queries with a naive model, using too many series for a direct
//! scan.

use std::collections::BTreeSet;

use tricord_model::MatchOp;

use super::*;

/// The number of series per window and shard.
const SERIES_COUNT: u32 = 900;

/// Returns the labels of series `n`. Some series have a label that sorts before `__name__`, some have no
/// name, and most have a unique label value.
fn label_set(shard: u32, window: i64, n: u32) -> Labels {
    let pod = format!("pod-{window}-{shard}-{n}");
    let (shard, few) = (shard.to_string(), (n % 7).to_string());
    let mut pairs = vec![("job", shard.as_str()), ("few", few.as_str())];
    if n % 11 != 3 {
        pairs.push(("__name__", if n.is_multiple_of(2) { "even" } else { "odd" }));
    }
    if n % 13 == 5 {
        pairs.push(("Zone", if n.is_multiple_of(3) { "a" } else { "b" }));
    }
    // A third of the series exist in every window.
    let long_lived = format!("quiet-{n}");
    pairs.push(if n.is_multiple_of(3) { ("quiet", long_lived.as_str()) } else { ("pod", pod.as_str()) });
    Labels::from_pairs(pairs)
}

/// Returns a node with compacted, flushed and in-memory windows and a delete, together with the expected
/// label sets.
fn populated_node() -> (TestNode, BTreeSet<Labels>) {
    let node = TestNode::with_config(|config| {
        config.retention = RetentionPolicy::with_period_ms(None);
        config.compaction_windows = vec![2, 4];
    });
    let mut all = BTreeSet::new();
    for window in -3i64..1 {
        for shard in 0..3 {
            let t_ms = T0 + window * WINDOW_MS;
            let make_series = |n| SeriesBatch {
                labels: label_set(shard, window, n),
                samples: [Sample::float(t_ms, 1.0)].into_iter().collect(),
                ..SeriesBatch::default()
            };
            node.write(shard, batch((0..SERIES_COUNT).map(make_series).collect()));
            all.extend((0..SERIES_COUNT).map(|n| label_set(shard, window, n)));
        }
        if window == -2 {
            node.store().flush().unwrap();
            node.store().compact(NOW_MS, true, &|_| true).unwrap();
        } else if window == -1 {
            node.store().flush().unwrap();
        }
    }
    let few = Matcher::equal("few", "5");
    let deletion = DeletionSpec {
        selectors: vec![vec![few.clone()]],
        start_ms: i64::MIN,
        end_ms: i64::MAX,
        ..DeletionSpec::default()
    };
    node.delete(1, &deletion);
    all.retain(|labels| labels.get("job") != Some("1") || labels.get("few") != Some("5"));
    (node, all)
}

fn selections() -> Vec<Vec<Vec<Matcher>>> {
    let matcher = |name: &str, op, value: &str| Matcher::new(name, op, value).unwrap();
    vec![
        vec![],
        vec![vec![Matcher::equal("__name__", "odd")]],
        vec![vec![Matcher::equal("__name__", "")]],
        vec![vec![matcher("__name__", MatchOp::Regex, ".+")]],
        vec![vec![matcher("pod", MatchOp::NotEqual, "")]],
        vec![
            vec![Matcher::equal("job", "2"), Matcher::equal("few", "4")],
            vec![matcher("Zone", MatchOp::Regex, "a|c")],
        ],
        vec![vec![Matcher::equal("quiet", "quiet-33")]],
        vec![vec![Matcher::equal("job", "none")]],
    ]
}

fn check(node: &TestNode, all: &BTreeSet<Labels>) {
    let (reader, range) = (node.reader(), (i64::MIN, i64::MAX));
    for matchers in selections() {
        let matches = |labels: &Labels| {
            let is_match = |matcher: &Matcher| matcher.matches(labels.get(&matcher.name).unwrap_or_default());
            matchers.is_empty() || matchers.iter().any(|all| all.iter().all(is_match))
        };
        let expected: Vec<Labels> = all.iter().filter(|labels| matches(labels)).cloned().collect();
        for limit in [0, 1, 700, 100_000] {
            let expected_len = if limit == 0 { expected.len() } else { expected.len().min(limit as usize) };
            let found = reader.series(&matchers, range, limit, None).unwrap();
            assert!(found == expected[..expected_len], "{matchers:?}, limit {limit}");
        }
        if let Some(until) = expected.get(expected.len() / 2) {
            let found = reader.series(&matchers, range, 0, Some(until)).unwrap();
            assert!(found == expected[..=expected.len() / 2], "{matchers:?}, until {until}");
        }
        let names: BTreeSet<&str> =
            expected.iter().flat_map(|labels| labels.iter().map(|pair| pair.0)).collect();
        let names: Vec<&str> = names.into_iter().collect();
        assert_eq!(reader.label_names(&matchers, range, 0, None).unwrap(), names, "{matchers:?}");
        for name in ["__name__", "Zone", "few", "pod", "quiet", "none"] {
            let values: BTreeSet<&str> = expected.iter().filter_map(|labels| labels.get(name)).collect();
            let values: Vec<&str> = values.into_iter().collect();
            let found = reader.label_values(name, &matchers, range, 0, None).unwrap();
            assert_eq!(found, values, "{matchers:?} {name}");
            let found = reader.label_values(name, &matchers, range, 2, None).unwrap();
            assert_eq!(found, values[..values.len().min(2)], "{matchers:?} {name}");
            if let Some(until) = values.get(values.len() / 2) {
                let found = reader.label_values(name, &matchers, range, 0, Some(until)).unwrap();
                assert_eq!(found, values[..=values.len() / 2], "{matchers:?} {name}");
            }
        }
    }
}

#[test]
fn label_queries_match_naive_model_in_every_storage_state() {
    let (mut node, all) = populated_node();
    check(&node, &all);
    check(&node, &all);
    node.store().flush().unwrap();
    check(&node, &all);
    node.store().compact(NOW_MS, true, &|_| true).unwrap();
    check(&node, &all);
    node.reopen();
    check(&node, &all);
}

#[test]
fn repeated_label_queries_with_selectors_read_no_files() {
    let node = TestNode::new();
    let all = (0..2 * SERIES_COUNT).map(|n| series(["a", "b"][n as usize % 2], n, &[(T0, 1.0)]));
    node.write(0, batch(all.collect()));
    node.store().flush().unwrap();
    let (a, b) = (Matcher::equal("__name__", "a"), Matcher::equal("__name__", "b"));
    let (odd_instance, range) = (Matcher::equal("instance", "1"), (i64::MIN, i64::MAX));
    for (matchers, expected) in [
        (vec![vec![a.clone()]], vec!["a"]),
        (vec![vec![b]], vec!["b"]),
        (vec![vec![a.clone(), odd_instance.clone()]], vec![]),
        (vec![vec![a], vec![odd_instance]], vec!["a", "b"]),
    ] {
        for expects_file_read in [true, false] {
            let reader = node.reader();
            assert_eq!(reader.label_values("__name__", &matchers, range, 0, None).unwrap(), expected);
            assert_eq!(reader.has_attempted_file_read(), expects_file_read, "{matchers:?}");
        }
    }
}

#[test]
fn label_blocks_of_background_reads_bypass_the_block_cache() {
    let node = TestNode::new();
    let name = "x".repeat(500);
    node.write(0, batch((0..2_000).map(|instance| series(&name, instance, &[(T0, 1.0)])).collect()));
    node.store().flush().unwrap();

    for is_background in [true, false] {
        let reader = node.reader().with_background(is_background);
        assert_eq!(reader.select(&[], T0 - 1, NOW_MS, u64::MAX).unwrap().len(), 2_000);
        assert_eq!(node.store().stats().block_cache_bytes < 1_000_000, is_background);
    }
}
