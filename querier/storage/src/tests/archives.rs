//! Tests of archives: their built-in retention class and their deletion.

use tricord_model::RetentionClass;

use super::*;

fn write_sample_and_span(node: &TestNode, archive: &Tenant, trace: u8) {
    let (series, spans) = (vec![series("a", 1, &[(T0 + 10, 1.0)])], vec![span(trace, 1, T0 + 10)]);
    node.write_as(archive, 0, Batch { series, spans, ..Batch::default() });
}

/// Returns the number of samples and spans of all archives on disk.
fn archived_counts(node: &TestNode) -> (u64, u64) {
    let stats = node.store().class_stats();
    let archived = stats.iter().find(|class| class.name == RetentionClass::ARCHIVE).unwrap();
    (archived.samples, archived.spans)
}

#[test]
fn deletion_removes_all_data_of_the_archive_and_nothing_else() {
    for is_flushed in [false, true] {
        let (mut node, owner) = (TestNode::new(), Tenant::default());
        let [deleted, kept] = ["deleted", "kept"].map(|name| owner.archive(name).unwrap());
        node.write(0, batch(vec![series("a", 1, &[(T0 + 10, 1.0)])]));
        write_sample_and_span(&node, &deleted, 1);
        write_sample_and_span(&node, &kept, 2);
        if is_flushed {
            node.store().flush().unwrap();
        }
        // The deletion has no effect on an ordinary tenant.
        node.delete_as(&owner, 0, &DeletionSpec::whole_archive());
        node.delete_as(&deleted, 0, &DeletionSpec::whole_archive());
        // This write is in the same window, and the same flush covers it.
        node.write(0, batch(vec![series("a", 1, &[(T0 + 20, 2.0)])]));
        node.store().flush().unwrap();
        node.store().clean_tombstones(NOW_MS, &|_| true).unwrap();
        node.reopen();
        assert_eq!([&owner, &deleted, &kept].map(|tenant| node.sample_count(tenant)), [2, 0, 1]);
        assert_eq!((archived_counts(&node), node.store().stats().tombstones), ((1, 1), 0));
    }
}

#[test]
fn shard_snapshot_includes_archives() {
    let (node, mut joiner, shard) = (TestNode::new(), TestNode::new(), ShardId(0));
    let archive = Tenant::default().archive("a").unwrap();
    write_sample_and_span(&node, &archive, 1);
    node.store().flush().unwrap();
    let (position, mut chunks) = node.store().snapshot(shard).unwrap();
    joiner.store().install(shard, position, &mut chunks).unwrap();
    joiner.reopen();
    assert_eq!((joiner.sample_count(&archive), archived_counts(&joiner)), (1, (1, 1)));
}

#[test]
fn internal_spans_are_not_client_data() {
    let node = TestNode::new();
    let store = node.store();
    let shard = ShardId(0);
    let archive = Tenant::default().archive("a").unwrap();
    store.store_epoch(shard, Epoch(1)).unwrap();

    let encoded = Batch { spans: vec![span(1, 1, T0 + 10)], ..Batch::default() }.encode();
    let view = BatchView::read(&encoded).unwrap();
    let payload = store
        .validate_with_limits(shard, &archive, view, SeriesLimits::default(), true, NOW_MS)
        .unwrap()
        .payload;
    let entry = WalEntry { shard, seq: Seq(1), epoch: Epoch(1), payload };
    store.append(vec![entry]).blocking_recv().unwrap().unwrap();
    assert!(!store.has_client_data(shard));

    write_sample_and_span(&node, &archive, 2);
    assert!(store.has_client_data(shard));

    store.flush().unwrap();
    assert_eq!(archived_counts(&node), (1, 2));
}
