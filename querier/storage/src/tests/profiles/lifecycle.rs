//! Profiles must read the same from the head, from disk and from copies of a shard, until they expire.

use std::sync::atomic::AtomicBool;

use tricord_fragment::catalog::CatalogQuery;
use tricord_model::{RetentionClass, Signal};

use super::*;
use crate::manifest::{ManifestEntry, decode_manifest_entry, encode_manifest_entry};
use crate::signal::RecordCounts;
use crate::tests::replicas::replicate;

/// Returns the profiles of one chunk: two services, two types, and one profile in the next window.
fn round_profiles(round: u8) -> Vec<TestProfile> {
    let (time_ms, cpu) = (DAY_START_MS + i64::from(round) * WINDOW_MS / 3, ProfileType::cpu());
    let rows = |service: &str| {
        vec![
            (format!("main;{service};round_{round}"), Some(span_ref(round + 1)), 70),
            (format!("main;{service};round_{round}"), Some(span_ref(round + 2)), 7),
            ("main;shared".to_owned(), None, 14 * (u64::from(round) + 1)),
        ]
    };
    vec![
        profile(&cpu, "cart", 1, time_ms, rows("cart")),
        profile(&cpu, "bank", 1, time_ms + 5, rows("bank")),
        profile(&cpu, "cart", 2, time_ms + WINDOW_MS + 1, rows("cart")),
        profile(&heap_type(), "cart", 1, time_ms, vec![("main;alloc".to_owned(), None, 4097)]),
        profile(&cpu, "idle", u32::from(round), time_ms + 9, vec![]),
    ]
}

fn write_rounds(node: &TestNode, rounds: std::ops::Range<u8>, model: &mut Vec<TestProfile>) {
    for profiles in rounds.map(round_profiles) {
        assert_eq!(node.write_profiles(&profiles).profiles, 5);
        model.extend(profiles);
    }
}

#[track_caller]
fn assert_matches_model(node: &TestNode, model: &[TestProfile]) {
    let service = |name: &str| Matcher::equal("service_name", name);
    let selectors = [
        select_all(),
        ProfileSelector::new(DAY_START_MS + 5, DAY_START_MS + WINDOW_MS),
        // These ranges are within the bounds of several series, with and without one of their profiles.
        ProfileSelector::new(DAY_START_MS + 10, DAY_START_MS + 20),
        ProfileSelector::new(DAY_START_MS + WINDOW_MS / 3, DAY_START_MS + WINDOW_MS / 3),
        ProfileSelector::new(DAY_START_MS + 1, DAY_START_MS),
        ProfileSelector { profile_type: Some(heap_type()), ..select_all() },
        ProfileSelector { matchers: vec![vec![service("cart"), Matcher::equal("pod", "2")]], ..select_all() },
        ProfileSelector {
            matchers: vec![vec![service("bank")], vec![Matcher::equal("pod", "2")]],
            ..select_all()
        },
        ProfileSelector { profile_ids: BTreeSet::from([model[0].0.id]), ..select_all() },
        ProfileSelector { span_ids: BTreeSet::from([[2; 8], [99; 8]]), ..select_all() },
        ProfileSelector { trace_ids: BTreeSet::from([[2; 16]]), ..select_all() },
    ];
    for selector in &selectors {
        assert_selects(&node.reader(), selector, model);
    }
    let other = node.store().reader(&[SHARD], &Tenant::new("other").unwrap(), i64::MIN);
    assert_selects(&other, &select_all(), &[]);

    let mut expected: BTreeMap<Labels, (i64, i64)> = BTreeMap::new();
    for (header, _) in model {
        let identity = header.labels.filtered(|name| !name.starts_with("__"));
        let times = expected.entry(identity).or_insert((i64::MAX, i64::MIN));
        *times = (times.0.min(header.time_ms), times.1.max(header.time_ms));
    }
    let (query, mut found) = (CatalogQuery { start_ms: DAY_START_MS, end_ms: LATER_MS }, BTreeMap::new());
    for record in node.reader().catalog_records(query, usize::MAX).unwrap().unwrap() {
        if record.signal == Signal::Profiles {
            let bounds = record.times.finish(query).unwrap();
            found.insert(record.labels, (bounds.first_ms, bounds.last_ms));
        }
    }
    assert_eq!(found, expected);
}

#[test]
fn profiles_are_equal_after_replay_flush_and_compaction() {
    let (mut node, mut model) = (TestNode::new(), Vec::new());
    let empty_bytes = node.store().memory();
    write_rounds(&node, 0..5, &mut model);
    assert!(node.store().memory() > empty_bytes && node.store().has_client_data(SHARD));
    assert_matches_model(&node, &model);
    node.reopen();
    assert_matches_model(&node, &model);
    assert_eq!(flush(&node).profiles, 25);
    assert_eq!(node.store().core.handle(SHARD).unwrap().state.read().memtable_bytes, 0);
    write_rounds(&node, 5..9, &mut model);
    assert_matches_model(&node, &model);
    flush(&node);
    assert_matches_model(&node, &model);
    compact(&node);
    assert_matches_model(&node, &model);
    assert_eq!(scan(&node.reader(), &select_all()).unwrap().table_count, 3, "one table per service");

    model.push(cpu_profile(7, DAY_START_MS + 3));
    node.write_profiles(&model[45..]);
    flush(&node);
    assert_matches_model(&node, &model);
    compact(&node);
    let report = close_and_check(&mut node);
    assert_eq!((report.findings, report.looked.profiles), (vec![], 46));
    node.open().unwrap();
    assert_matches_model(&node, &model);
}

#[test]
fn replay_skips_the_flushed_window_of_an_entry() {
    let (mut node, mut model) = (TestNode::new(), Vec::new());
    write_rounds(&node, 0..2, &mut model);
    let report = node.store().flusher.flush(&|_, window_ms| window_ms == DAY_START_MS).unwrap();
    assert_eq!(report.profiles, 8);
    node.reopen();
    assert_matches_model(&node, &model);
}

#[test]
fn checkpoint_replays_entries_with_profiles() {
    let (mut node, mut model) = (TestNode::new(), Vec::new());
    for round in 0..3 {
        write_rounds(&node, round..round + 1, &mut model);
        node.write(0, batch(vec![series("a", 1, &[(DAY_START_MS + i64::from(round), 1.0)])]));
    }
    node.checkpoint();
    write_rounds(&node, 3..4, &mut model);
    node.reopen();
    assert_eq!(node.store().core.handle(SHARD).unwrap().state.read().checkpoint.through, Some(Seq(6)));
    assert_matches_model(&node, &model);
    assert_eq!(node.sample_count(&Tenant::default()), 3);
}

#[test]
fn followers_and_snapshots_have_the_profiles_and_detect_retries() {
    let (node, follower, mut joiner) = (TestNode::new(), TestNode::new(), TestNode::new());
    let mut model = Vec::new();
    write_rounds(&node, 0..3, &mut model);
    replicate(&node, &follower, 0);
    assert_matches_model(&follower, &model);
    assert_eq!(follower.write_profiles(&model).duplicates, 15);

    flush(&node);
    write_rounds(&node, 3..5, &mut model);
    let (position, mut chunks) = node.store().snapshot(SHARD).unwrap();
    joiner.store().install(SHARD, position, &mut chunks).unwrap();
    joiner.reopen();
    assert_eq!(joiner.write_profiles(&model).duplicates, 25);
    assert_matches_model(&joiner, &model);
}

#[test]
fn expired_profiles_are_hidden_and_then_dropped() {
    let (node, mut model) = (TestNode::new(), Vec::new());
    write_rounds(&node, 0..4, &mut model);
    let horizon_ms = DAY_START_MS + WINDOW_MS / 3 + 5;
    model.retain(|(header, _)| header.time_ms >= horizon_ms);
    for _ in 0..2 {
        assert_selects(&node.store().reader(&[SHARD], &Tenant::default(), horizon_ms), &select_all(), &model);
        flush(&node);
    }
    node.store().maintain(DAY_START_MS + WINDOW_MS + 30 * 86_400_000).unwrap();
    model.retain(|(header, _)| header.time_ms >= DAY_START_MS + WINDOW_MS);
    assert_selects(&node.reader(), &select_all(), &model);
    assert_eq!(node.store().class_stats()[0].profiles, model.len() as u64);
}

#[test]
fn deleting_an_archive_removes_only_its_profiles() {
    let (mut node, model) = (TestNode::new(), round_profiles(0));
    let [deleted, kept] = ["deleted", "kept"].map(|name| Tenant::default().archive(name).unwrap());
    for tenant in [&Tenant::default(), &deleted, &kept] {
        assert_eq!(node.write_chunks(tenant, &[encode_chunk(&model)], None).unwrap().duplicates, 0);
    }
    node.delete_as(&deleted, 0, &DeletionSpec::whole_archive());
    flush(&node);
    node.store().clean_tombstones(LATER_MS, &|_| true).unwrap();
    assert!(close_and_check(&mut node).findings.is_empty());
    node.open().unwrap();
    assert_selects(&node.reader(), &select_all(), &model);
    assert_selects(&node.store().reader(&[SHARD], &kept, i64::MIN), &select_all(), &model);
    assert_selects(&node.store().reader(&[SHARD], &deleted, i64::MIN), &select_all(), &[]);
    let stats = node.store().class_stats();
    assert_eq!(stats.iter().find(|class| class.name == RetentionClass::ARCHIVE).unwrap().profiles, 5);
}

/// Writes to the store during a scan, and then stops the scan.
struct WritingVisitor<'a> {
    node: &'a TestNode,
    visits: u32,
}

impl ProfileVisitor for WritingVisitor<'_> {
    fn needs_spans(&self) -> bool {
        false
    }

    fn visit_profile(&mut self, _: &Symbols, _: &Profile) -> ControlFlow<()> {
        self.visits += 1;
        self.node.write_profiles(&round_profiles(1));
        ControlFlow::Break(())
    }

    fn end_symbols(&mut self, _: &Symbols) -> ControlFlow<()> {
        panic!("the scan continued after it was stopped");
    }
}

#[test]
fn scans_allow_writes_and_can_be_stopped() {
    let (node, mut model) = (TestNode::new(), Vec::new());
    write_rounds(&node, 0..1, &mut model);
    model.extend(round_profiles(1));
    for _ in 0..2 {
        let mut visitor = WritingVisitor { node: &node, visits: 0 };
        node.reader().scan_profiles(&select_all(), &mut visitor).unwrap();
        assert_eq!(visitor.visits, 1);
        assert_matches_model(&node, &model);
        let canceled = node.reader().with_cancel(Arc::new(AtomicBool::new(true)));
        assert!(matches!(scan(&canceled, &select_all()), Err(Error::Cancelled)));
        flush(&node);
    }
}

#[test]
fn manifest_entries_without_profiles_keep_their_bytes() {
    let generation = keys::GenerationId { class: 0, window_ms: 0, number: 1 };
    let cases: [([u64; 4], &[u8]); 3] = [
        ([5, 0, 0, 0], &[1, 9, 5, 0]),
        ([5, 0, 6, 0], &[4, 9, 5, 0, 6]),
        ([5, 0, 0, 8], &[7, 9, 5, 0, 0, 8]),
    ];
    for (counts, bytes) in cases {
        let entry = ManifestEntry {
            records: RecordCounts::new(counts),
            ..ManifestEntry::from_flush(generation, Seq(9))
        };
        assert_eq!(encode_manifest_entry(&entry, &[]), bytes);
        assert_eq!(decode_manifest_entry(generation, bytes).unwrap().0, entry);
    }
    for version in [0, 10] {
        assert!(decode_manifest_entry(generation, &[version, 9, 0, 0, 0, 0, 0]).is_err());
    }
}
