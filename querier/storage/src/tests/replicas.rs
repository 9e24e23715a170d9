//! Tests of the operations that replication needs: identical replicas, truncation, snapshots, and creating
//! and dropping shards.

use super::*;

/// Copies a shard's entries from one node to another, as replication does.
pub(super) fn replicate(from: &TestNode, to: &TestNode, shard: u32) {
    let shard = ShardId(shard);
    loop {
        let after = to.store().position(shard).seq;
        let entries = from.store().entries(shard, after, 1 << 20).unwrap().expect("not trimmed");
        if entries.is_empty() {
            break;
        }
        to.store().append(entries).blocking_recv().unwrap().unwrap();
    }
    to.store().commit(shard, from.store().committed(shard));
}

fn fill(node: &TestNode, shard: u32, rounds: std::ops::Range<i64>) {
    for n in rounds {
        let list =
            (0..5).map(|i| series("a", i, &[(T0 + n * 1000, n as f64), (T0 - WINDOW_MS + n, 0.5)])).collect();
        let spans = vec![span(n as u8, 1, T0 + n)];
        node.write(shard, Batch { series: list, spans, ..Batch::default() });
    }
}

#[test]
fn follower_matches_primary_and_can_take_over() {
    let (primary, follower) = (TestNode::new(), TestNode::new());
    primary.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    fill(&primary, 0, 0..10);
    replicate(&primary, &follower, 0);
    assert_eq!((follower.all_samples(), follower.spans()), (primary.all_samples(), primary.spans()));
    // The replicas stay identical even if they flush at different times.
    follower.store().flush().unwrap();
    fill(&primary, 0, 10..20);
    replicate(&primary, &follower, 0);
    primary.store().flush().unwrap();
    assert_eq!(follower.all_samples(), primary.all_samples());
    follower.store().store_epoch(ShardId(0), Epoch(2)).unwrap();
    fill(&follower, 0, 20..25);
    replicate(&follower, &primary, 0);
    assert_eq!(follower.all_samples(), primary.all_samples());
    assert_eq!(primary.store().position(ShardId(0)), follower.store().position(ShardId(0)));
}

#[test]
fn replication_does_not_wait_for_the_shard_lock() {
    let node = TestNode::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    node.append(0, batch(vec![series("a", 1, &[(T0, 1.0)])]), NOW_MS);
    node.append(0, batch(vec![series("a", 2, &[(T0, 1.0)])]), NOW_MS);
    // The truncation replaces the shard's state, which must still share its commit position.
    node.store().truncate(ShardId(0), Seq(1)).unwrap();

    let handle = node.store().core.find(ShardId(0)).unwrap();
    let locked = handle.state.write();
    let store = Arc::clone(node.store());
    let (sender, receiver) = std::sync::mpsc::channel();
    let caller = std::thread::spawn(move || {
        store.commit(ShardId(0), Seq(1));
        sender.send((store.committed(ShardId(0)), store.corruption(ShardId(0)).is_some())).unwrap();
    });
    assert_eq!(receiver.recv_timeout(std::time::Duration::from_secs(60)), Ok((Seq(1), false)));

    drop(locked);
    caller.join().unwrap();
    assert_eq!(node.store().flush().unwrap().samples, 1);
}

#[test]
fn truncation_is_durable() {
    let mut node = TestNode::new();
    fill(&node, 0, 0..5);
    let expected = (node.all_samples(), node.spans());
    node.append(0, batch(vec![series("gone", 1, &[(T0, 1.0)]), series("a", 1, &[(T0 + 999, 1.0)])]), NOW_MS);
    node.append(0, Batch { spans: vec![span(99, 1, T0)], ..Batch::default() }, NOW_MS);
    assert_eq!(node.all_samples().len(), 6);
    assert!(
        matches!(node.store().truncate(ShardId(0), Seq(4)), Err(Error::Invalid(_))),
        "entry 5 is committed"
    );
    node.store().truncate(ShardId(0), Seq(5)).unwrap();
    assert_eq!((node.all_samples(), node.spans()), expected);
    assert_eq!(node.store().position(ShardId(0)).seq, Seq(5));
    node.reopen();
    assert_eq!((node.all_samples(), node.spans()), expected);
    node.write(0, batch(vec![series("new", 1, &[(T0, 7.0)])]));
    node.reopen();
    assert_eq!(floats(&node.all_samples()[&labels("new", 1)]), [(T0, 7.0)]);
}

#[test]
fn snapshot_creates_identical_replica() {
    let (source, mut joiner) = (TestNode::new(), TestNode::new());
    source.store().store_epoch(ShardId(1), Epoch(3)).unwrap();
    fill(&source, 1, 0..20);
    source.store().flush().unwrap();
    source.store().maintain(NOW_MS).unwrap();
    fill(&source, 1, 20..30);
    // The install replaces the joiner's data for this shard and keeps its other shards.
    fill(&joiner, 1, 5..7);
    joiner.store().flush().unwrap();
    fill(&joiner, 1, 7..9);
    joiner.write(0, batch(vec![series("own", 1, &[(T0, 1.0)])]));
    let (position, mut chunks) = source.store().snapshot(ShardId(1)).unwrap();
    assert_eq!(position.seq, Seq(30));
    // Entries appended after the snapshot was taken are not part of it.
    fill(&source, 1, 30..31);
    joiner.store().install(ShardId(1), position, &mut chunks).unwrap();
    drop(chunks);
    assert_eq!(joiner.store().position(ShardId(1)), position);
    for _ in 0..2 {
        replicate(&source, &joiner, 1);
        let mut expected = source.all_samples();
        expected.insert(labels("own", 1), vec![Sample::float(T0, 1.0)]);
        assert_eq!(joiner.all_samples(), expected);
        assert_eq!(joiner.spans(), source.spans());
        joiner.store().flush().unwrap();
        joiner.reopen();
        fill(&source, 1, 31..33);
    }
    joiner.store().store_epoch(ShardId(1), Epoch(9)).unwrap();
    fill(&joiner, 1, 50..51);
}

#[test]
fn flushes_and_compactions_run_while_a_snapshot_arrives() {
    let (source, mut joiner) = (TestNode::new(), TestNode::new());
    fill(&source, 1, 0..20);
    source.store().flush().unwrap();
    fill(&source, 1, 20..30);
    let (position, stream) = source.store().snapshot(ShardId(1)).unwrap();
    let bytes: Vec<u8> = stream.flat_map(Result::unwrap).collect();

    // The joiner's own generations get the same windows and numbers as those of the snapshot.
    let mut expected = source.all_samples();
    let mut chunks = bytes.chunks(bytes.len() / 4).zip(0_i64..).map(|(chunk, n)| {
        joiner.write(0, batch(vec![series("own", 1, &[(T0 + n, 1.0)])]));
        expected.entry(labels("own", 1)).or_default().push(Sample::float(T0 + n, 1.0));
        assert_eq!(joiner.store().flush().unwrap().samples, 1);
        joiner.store().compact(T0 + 100 * WINDOW_MS, true, &|_| true).unwrap();
        joiner.store().maintain(NOW_MS).unwrap();
        Ok(chunk.to_vec())
    });
    joiner.store().install(ShardId(1), position, &mut chunks).unwrap();

    assert_eq!(std::fs::read_dir(joiner.config.staging_dir()).unwrap().count(), 0);
    for _ in 0..2 {
        assert_eq!(joiner.all_samples(), expected);
        joiner.reopen();
    }
}

#[test]
fn snapshot_pins_only_the_wal_that_it_needs() {
    let source = TestNode::with_config(|config| config.max_retained_segments = 0);
    let store = source.store();
    let has_entries_after = |shard, seq| store.entries(ShardId(shard), Seq(seq), 1).unwrap().is_some();
    fill(&source, 1, 0..5);
    store.flush().unwrap();
    let pin = store.pin_wal(ShardId(1));
    let (position, chunks) = store.snapshot(ShardId(1)).unwrap();
    pin.release_wal_through(position.seq);

    source.write(0, batch(vec![series("other", 1, &[(T0, 1.0)])]));
    store.flush().unwrap();
    assert!(!has_entries_after(0, 0), "an open snapshot does not stop all trimming");

    drop(chunks);
    for round in 5..8 {
        fill(&source, 1, round..round + 1);
        store.flush().unwrap();
    }
    assert!(has_entries_after(1, 5));

    pin.release_wal_through(Seq(6));
    store.flush().unwrap();
    assert!(!has_entries_after(1, 5) && has_entries_after(1, 6));

    drop(pin);
    store.flush().unwrap();
    assert!(!has_entries_after(1, 7));
}

#[test]
fn failed_snapshot_install_leaves_no_shard() {
    let (source, mut joiner) = (TestNode::new(), TestNode::new());
    fill(&source, 1, 0..20);
    source.store().flush().unwrap();
    fill(&source, 1, 20..22);
    let chunks = || source.store().snapshot(ShardId(1)).unwrap();
    let (position, stream) = chunks();
    let bytes: Vec<u8> = stream.flat_map(Result::unwrap).collect();
    for len in [0, 1, bytes.len() / 2, bytes.len() - 1] {
        let mut truncated = [Ok(bytes[..len].to_vec())].into_iter();
        assert!(
            joiner.store().install(ShardId(1), position, &mut truncated).is_err(),
            "truncated to {len} bytes"
        );
        assert!(!joiner.store().shards().contains(&ShardId(1)));
    }
    let (position, stream) = chunks();
    let lost = Err(Error::Io("connection lost".into()));
    let mut failing = stream.take(0).chain([Ok(bytes[..200].to_vec()), lost]);
    assert!(joiner.store().install(ShardId(1), position, &mut failing).is_err());
    joiner.reopen();
    assert_eq!(joiner.store().shards(), [ShardId(0), ShardId(2)]);
    let (position, mut stream) = chunks();
    joiner.store().install(ShardId(1), position, &mut stream).unwrap();
    assert_eq!(joiner.all_samples(), source.all_samples());
}

#[test]
fn crash_during_snapshot_install_leaves_no_shard() {
    let (source, mut joiner) = (TestNode::new(), TestNode::new());
    fill(&source, 1, 0..20);
    source.store().flush().unwrap();
    let (position, mut chunks) = source.store().snapshot(ShardId(1)).unwrap();
    joiner.store().install(ShardId(1), position, &mut chunks).unwrap();
    // Simulate a crash before the last step, which clears the install marker.
    let rocks = &joiner.store().core.rocks;
    let mut marker = rocks.batch();
    marker.put(keys::STATE, &keys::row(ShardId(1), keys::StateRowKind::Installing), &[1]);
    rocks.write(marker, true).unwrap();
    joiner.reopen();
    assert_eq!(joiner.store().shards(), [ShardId(0), ShardId(2)]);
    assert!(joiner.all_samples().is_empty());
    joiner.reopen();
    assert_eq!(joiner.store().shards(), [ShardId(0), ShardId(2)]);
}

#[test]
fn dropped_shard_can_be_recreated() {
    let mut node = TestNode::new();
    fill(&node, 0, 0..5);
    fill(&node, 1, 0..5);
    node.store().flush().unwrap();
    fill(&node, 0, 5..8);
    node.store().drop_shard(ShardId(0)).unwrap();
    let expected = node.all_samples();
    assert_eq!(expected.len(), 5);
    node.reopen();
    assert_eq!(node.store().shards(), [ShardId(1), ShardId(2)]);
    node.store().create_shard(ShardId(0)).unwrap();
    assert_eq!(node.store().position(ShardId(0)), WalPosition::default());
    assert_eq!(node.all_samples(), expected);
    node.write(0, batch(vec![series("new", 1, &[(T0, 7.0)])]));
    node.reopen();
    assert_eq!(node.store().position(ShardId(0)).seq, Seq(1));
    assert_eq!(node.all_samples().len(), 6);
}

#[test]
fn stored_epoch_is_durable_and_monotonic() {
    let mut node = TestNode::new();
    node.store().store_epoch(ShardId(0), Epoch(7)).unwrap();
    node.store().store_epoch(ShardId(0), Epoch(5)).unwrap();
    node.write(0, batch(vec![series("a", 1, &[(T0, 1.0)])]));
    assert_eq!(node.store().epoch_at(ShardId(0), Seq(1)), Some(Epoch(7)));
    node.reopen();
    assert_eq!(node.store().stored_epoch(ShardId(0)), Epoch(7));
    assert_eq!(node.store().position(ShardId(0)), WalPosition { seq: Seq(1), epoch: Epoch(7) });
    assert!(matches!(node.store().store_epoch(ShardId(9), Epoch(1)), Err(Error::UnknownShard(_))));
}

#[test]
fn backup_install_discards_source_epochs() {
    let (source, mut target) = (TestNode::new(), TestNode::new());
    source.store().store_epoch(ShardId(1), Epoch(37)).unwrap();
    fill(&source, 1, 0..20);
    source.store().flush().unwrap();
    fill(&source, 1, 20..30);
    let (position, mut chunks) = source.store().snapshot(ShardId(1)).unwrap();
    assert_eq!(position, WalPosition { seq: Seq(30), epoch: Epoch(37) });
    target.store().store_epoch(ShardId(1), Epoch(2)).unwrap();
    target.store().install_backup(ShardId(1), position.seq, &mut chunks).unwrap();
    drop(chunks);
    let restored = WalPosition { seq: Seq(30), epoch: Epoch(0) };
    assert_eq!(target.store().committed(ShardId(1)), restored.seq);
    for _ in 0..2 {
        assert_eq!((target.all_samples(), target.spans()), (source.all_samples(), source.spans()));
        assert_eq!(target.store().position(ShardId(1)), restored);
        assert_eq!(target.store().stored_epoch(ShardId(1)), Epoch(2), "the replica keeps its own epoch");
        target.reopen();
    }
    // The restored shard continues with its own epochs, and a joining replica receives all labels.
    fill(&source, 1, 30..33);
    fill(&target, 1, 30..33);
    let mut joiner = TestNode::new();
    let (position, mut chunks) = target.store().snapshot(ShardId(1)).unwrap();
    assert_eq!(position, WalPosition { seq: Seq(33), epoch: Epoch(2) });
    joiner.store().install(ShardId(1), position, &mut chunks).unwrap();
    drop(chunks);
    target.store().flush().unwrap();
    for node in [&mut target, &mut joiner] {
        node.reopen();
        assert_eq!((node.all_samples(), node.spans()), (source.all_samples(), source.spans()));
    }

    // A backup that ends before the expected entry leaves no shard.
    let (position, mut chunks) = source.store().snapshot(ShardId(1)).unwrap();
    assert!(joiner.store().install_backup(ShardId(1), position.seq.next(), &mut chunks).is_err());
    assert!(!joiner.store().shards().contains(&ShardId(1)));
}

#[test]
fn snapshot_fails_if_shard_is_dropped() {
    for (is_flushed, is_recreated) in [(true, false), (true, true), (false, false), (false, true)] {
        let (source, joiner) = (TestNode::new(), TestNode::new());
        fill(&source, 1, 0..20);
        if is_flushed {
            source.store().flush().unwrap();
        }
        let (position, mut chunks) = source.store().snapshot(ShardId(1)).unwrap();
        source.store().drop_shard(ShardId(1)).unwrap();
        if is_recreated {
            source.store().create_shard(ShardId(1)).unwrap();
            fill(&source, 1, 0..30);
        }
        let error = joiner.store().install(ShardId(1), position, &mut chunks).unwrap_err();
        assert!(matches!(error, Error::Removed { .. }), "{error}");
        assert!(
            chunks.next().is_some_and(|chunk| chunk.is_err()),
            "the stream must not end as if it were complete"
        );
    }
}
