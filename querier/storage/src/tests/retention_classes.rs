//! Tests of retention classes. Each class expires independently, and a tenant that changes class keeps its
//! data.

use tricord_model::{HumanDuration, RetentionSettings};

use super::compaction::{DAY_START_MS, LATER_MS};
use super::*;

fn tenant(name: &str) -> Tenant {
    Tenant::new(name).unwrap()
}

/// Builds a policy whose default retention is 100 windows. `classes` lists additional classes as `(name,
/// retention in windows)`, and `tenants` lists `(tenant, class)` pairs.
pub(super) fn retention(classes: &[(&str, i64)], tenants: &[(&str, &str)]) -> RetentionPolicy {
    let settings = RetentionSettings {
        classes: classes
            .iter()
            .map(|(name, windows)| ((*name).to_owned(), duration_of_windows(*windows)))
            .collect(),
        tenants: tenants.iter().map(|(name, class)| ((*name).to_owned(), (*class).to_owned())).collect(),
        ..RetentionSettings::default()
    };
    RetentionPolicy::from_settings(duration_of_windows(100), &settings).unwrap()
}

fn duration_of_windows(windows: i64) -> HumanDuration {
    HumanDuration::from_millis((windows * WINDOW_MS).cast_unsigned())
}

const CLASSES: [(&str, i64); 2] = [("long", 400), ("short", 10)];

fn node(tenants: &[(&str, &str)]) -> TestNode {
    TestNode::with_config(|config| {
        config.retention = retention(&CLASSES, tenants);
        config.max_future_ms = 1000 * WINDOW_MS;
    })
}

/// Writes a sample and a span for the tenant `name` in each window, then flushes.
fn fill(node: &TestNode, name: &str, windows: std::ops::Range<i64>, value: f64) {
    append_windows(node, name, windows, value);
    node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
    node.store().flush().unwrap();
}

fn append_windows(node: &TestNode, name: &str, windows: std::ops::Range<i64>, value: f64) {
    for window in windows {
        let t_ms = DAY_START_MS + window * WINDOW_MS;
        let batch = Batch {
            spans: vec![span(window as u8, 1, t_ms)],
            ..batch(vec![series("a", 1, &[(t_ms, value)])])
        };
        node.append_as(&tenant(name), 0, batch, DAY_START_MS);
    }
}

fn count_spans(node: &TestNode, name: &str) -> usize {
    let (mut count, store) = (0, node.store());
    let visit = &mut |_: &SpanRecord| {
        count += 1;
        ControlFlow::Continue(())
    };
    store.reader(&store.shards(), &tenant(name), i64::MIN).scan_spans(0, u64::MAX, visit).unwrap();
    count
}

/// Returns the sample values of tenant `a`.
fn values(node: &TestNode) -> Vec<f64> {
    let store = node.store();
    let reader = store.reader(&store.shards(), &tenant("a"), i64::MIN);
    let found = reader.select(&[], i64::MIN, i64::MAX - 1, 100).unwrap();
    found.into_iter().flat_map(|(_, points)| points.floats).collect()
}

fn class_stats(node: &TestNode) -> Vec<(String, u64, u64)> {
    let summarize = |class: ClassStats| (class.name, class.samples, class.dropped);
    node.store().class_stats().into_iter().map(summarize).collect()
}

#[test]
fn each_class_expires_independently() {
    let mut node = node(&[("a", "long"), ("b", "short")]);
    ["a", "b", "c"].into_iter().for_each(|name| fill(&node, name, 0..4, 1.0));
    let to_stats = |list: [(&str, u64, u64); 3]| {
        list.map(|(name, samples, dropped)| (name.to_owned(), samples, dropped))
    };
    assert_eq!(class_stats(&node), to_stats([("default", 4, 0), ("long", 4, 0), ("short", 4, 0)]));
    for (now, remaining, dropped) in [
        (10, [4, 4, 4], [0, 0, 0]),
        (12, [4, 2, 4], [0, 0, 2]),
        (104, [4, 0, 0], [4, 0, 4]),
        (404, [0, 0, 0], [4, 4, 4]),
    ] {
        node.store().maintain(DAY_START_MS + now * WINDOW_MS).unwrap();
        let check = |node: &TestNode| {
            let found = ["a", "b", "c"].map(|name| node.sample_count(&tenant(name)));
            assert_eq!(found, remaining, "{now}");
            assert_eq!(["a", "b", "c"].map(|name| count_spans(node, name)), remaining, "{now}");
        };
        check(&node);
        assert_eq!(
            class_stats(&node),
            to_stats([
                ("default", remaining[2] as u64, dropped[0]),
                ("long", remaining[0] as u64, dropped[1]),
                ("short", remaining[1] as u64, dropped[2]),
            ])
        );
        let (position, mut chunks) = node.store().snapshot(ShardId(0)).unwrap();
        let copy = TestNode::with_config(|config| config.retention = node.config.retention.clone());
        copy.store().install(ShardId(0), position, &mut chunks).unwrap();
        check(&copy);
    }
    node.reopen();
    assert_eq!(node.sample_count(&tenant("a")), 0);
}

#[test]
fn tenant_keeps_existing_data_after_changing_class() {
    let mut node = node(&[("a", "long")]);
    fill(&node, "a", 0..2, 1.0);
    node.config.retention = retention(&CLASSES, &[("a", "short")]);
    node.reopen();
    fill(&node, "a", 2..4, 2.0);
    // A late value for an existing timestamp is ignored, whichever class holds the first value.
    fill(&node, "a", 0..4, 3.0);
    assert_eq!(values(&node), [1.0, 1.0, 2.0, 2.0]);
    let samples =
        |node: &TestNode| class_stats(node).into_iter().map(|(_, samples, _)| samples).collect::<Vec<_>>();
    assert_eq!(samples(&node), [0, 4, 4], "late data goes to the class that already holds its window");
    node.store().compact(LATER_MS, false, &|_| true).unwrap();
    assert_eq!((values(&node), samples(&node)), (vec![1.0, 1.0, 2.0, 2.0], vec![0, 2, 4]));
    node.delete_as(
        &tenant("a"),
        0,
        &DeletionSpec {
            selectors: vec![vec![Matcher::equal("__name__", "a")]],
            start_ms: DAY_START_MS + WINDOW_MS,
            end_ms: DAY_START_MS + 2 * WINDOW_MS,
            ..DeletionSpec::default()
        },
    );
    for step in 0..3 {
        assert_eq!(values(&node), [1.0, 2.0], "in both classes, step {step}");
        match step {
            0 => node.reopen(),
            _ => {
                node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
                node.store().flush().unwrap();
                assert_eq!(node.store().clean_tombstones(NOW_MS, &|_| true).unwrap().pending_deletes, 0);
            }
        }
    }
    node.store().maintain(DAY_START_MS + 60 * WINDOW_MS).unwrap();
    assert_eq!(values(&node), [1.0], "data in the new class has expired");
}

#[test]
fn cleanup_does_not_affect_other_classes_in_window() {
    let mut node = node(&[("a", "long"), ("b", "short")]);
    let names = ["a", "b", "c"];
    for name in names {
        node.append_as(
            &tenant(name),
            0,
            batch(vec![series("a", 1, &[(DAY_START_MS, 1.0), (DAY_START_MS + 1, 2.0)])]),
            DAY_START_MS,
        );
    }
    node.store().commit(ShardId(0), node.store().position(ShardId(0)).seq);
    node.store().flush().unwrap();
    let selectors = vec![vec![Matcher::equal("__name__", "a")]];
    node.delete_as(
        &tenant("b"),
        0,
        &DeletionSpec { selectors, start_ms: DAY_START_MS, end_ms: DAY_START_MS, ..DeletionSpec::default() },
    );
    node.store().flush().unwrap();
    assert_eq!(node.store().clean_tombstones(NOW_MS, &|_| true).unwrap().pending_deletes, 0);
    for _ in 0..2 {
        assert_eq!(names.map(|name| node.sample_count(&tenant(name))), [2, 1, 2]);
        node.reopen();
    }
}

#[test]
fn late_data_gets_full_retention_of_current_class() {
    let mut node = node(&[("a", "short")]);
    fill(&node, "a", 0..2, 1.0);
    node.config.retention = retention(&CLASSES, &[]);
    node.reopen();
    fill(&node, "a", 0..3, 3.0);
    let samples: Vec<u64> = class_stats(&node).into_iter().map(|(_, samples, _)| samples).collect();
    assert_eq!(samples, [3, 0, 2]);
    for _ in 0..2 {
        assert_eq!(values(&node), [1.0, 1.0, 3.0], "the first value wins regardless of its class");
        node.reopen();
    }
    node.store().maintain(DAY_START_MS + 50 * WINDOW_MS).unwrap();
    assert_eq!(values(&node), [1.0, 1.0, 3.0], "the first values have the longer retention too");
    node.store().maintain(DAY_START_MS + 104 * WINDOW_MS).unwrap();
    assert_eq!(node.sample_count(&tenant("a")), 0);
}

#[test]
fn longer_class_keeps_only_the_stored_data_of_its_tenant() {
    let mut node = node(&[]);
    // The tenants share generations only if they are flushed together.
    append_windows(&node, "a", 1..3, 1.0);
    // This shard has no data of `a`, so its replicas on other nodes hold nothing.
    let other_shard = batch(vec![series("a", 2, &[(DAY_START_MS + WINDOW_MS, 1.0)])]);
    node.append_as(&tenant("b"), 1, other_shard, DAY_START_MS);
    node.store().commit(ShardId(1), node.store().position(ShardId(1)).seq);
    fill(&node, "b", 0..5, 1.0);
    node.config.retention = retention(&CLASSES, &[("a", "long")]);
    node.reopen();
    let counts =
        |node: &TestNode| ["a", "b"].map(|name| (node.sample_count(&tenant(name)), count_spans(node, name)));

    let now_ms = DAY_START_MS + 200 * WINDOW_MS;
    node.store().maintain(now_ms).unwrap();
    assert_eq!(counts(&node), [(2, 2), (2, 2)], "only the shared generations are held");

    node.store().clean_tombstones(now_ms, &|_| true).unwrap();
    for _ in 0..2 {
        node.store().maintain(now_ms).unwrap();
        assert_eq!(counts(&node), [(2, 2), (0, 0)]);
        node.reopen();
    }

    node.store().maintain(DAY_START_MS + 403 * WINDOW_MS).unwrap();
    assert_eq!(counts(&node), [(0, 0), (0, 0)]);
}

#[test]
fn snapshot_install_remaps_class_numbers() {
    let node = node(&[("a", "long"), ("b", "short")]);
    ["a", "b", "c"].into_iter().for_each(|name| fill(&node, name, 0..2, 1.0));
    let copy_to = |joiner: &TestNode| {
        let (position, mut chunks) = node.store().snapshot(ShardId(0)).unwrap();
        joiner.store().install(ShardId(0), position, &mut chunks)
    };
    // Create the joiner with different classes, so that its class numbers differ.
    let mut joiner =
        TestNode::with_config(|config| config.retention = retention(&[("old", 5), ("short", 10)], &[]));
    let error = copy_to(&joiner).unwrap_err().to_string();
    assert!(error.contains("\"long\"") && error.contains("retention_classes"), "{error}");
    assert!(joiner.store().shards().iter().all(|shard| shard.0 != 0), "the failed install leaves no shard");
    joiner.config.retention = node.config.retention.clone();
    joiner.reopen();
    copy_to(&joiner).unwrap();
    let samples = |node: &TestNode| ["a", "b", "c"].map(|name| node.sample_count(&tenant(name)));
    for _ in 0..2 {
        assert_eq!(samples(&joiner), [2, 2, 2]);
        joiner.reopen();
    }
    joiner.store().maintain(DAY_START_MS + 50 * WINDOW_MS).unwrap();
    assert_eq!(samples(&joiner), [2, 0, 2]);
}

#[test]
fn open_fails_if_class_with_data_is_removed() {
    let mut node = node(&[("b", "short")]);
    fill(&node, "b", 0..1, 1.0);
    let (original, without_short) = (node.config.retention.clone(), retention(&CLASSES[..1], &[]));
    node.store = None;
    node.config.retention = without_short.clone();
    let error = node.open().unwrap_err().to_string();
    assert!(error.contains("\"short\"") && error.contains("add it back"), "{error}");
    node.config.retention = original;
    node.reopen();
    assert_eq!(node.sample_count(&tenant("b")), 1);
    node.store().maintain(DAY_START_MS + 50 * WINDOW_MS).unwrap();
    node.config.retention = without_short;
    node.reopen();
    fill(&node, "b", 0..1, 1.0);
    assert_eq!(node.sample_count(&tenant("b")), 1, "in the default class now");
}

#[test]
fn missing_classes_file_is_not_recreated() {
    let mut node = node(&[("a", "long")]);
    fill(&node, "a", 0..2, 1.0);
    node.store = None;
    let path = node.config.dir.join("CLASSES");
    let bytes = std::fs::read(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    // Both the ledger and the manifest entries reveal that other classes have data.
    for has_ledger in [true, false] {
        if !has_ledger {
            std::fs::remove_file(node.config.dir.join("LEDGER")).unwrap();
        }
        let error = node.open().expect_err("open must fail");
        assert!(error.is_corruption() && error.to_string().contains("CLASSES is missing"), "{error}");
        assert!(!path.exists(), "the file must not be recreated");
    }
    std::fs::write(&path, bytes).unwrap();
    node.open().unwrap();
    assert_eq!(values(&node).len(), 2);
    // If only the default class has data, the class numbers can safely be reassigned.
    let mut other = self::node(&[]);
    fill(&other, "a", 0..2, 1.0);
    other.store = None;
    std::fs::remove_file(other.config.dir.join("CLASSES")).unwrap();
    other.open().unwrap();
    assert_eq!(values(&other).len(), 2);
}
