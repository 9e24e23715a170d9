//! Tests of increments (OTLP delta temporality). Each is counted exactly once, in any arrival order.

use tricord_model::{BucketSpan, FloatHistogram, MetricMetadata, SampleValue};

use super::*;

/// Builds a batch with increments of one series, each given as start, end and value.
fn delta_batch(points: &[(i64, i64, f64)]) -> Batch {
    let sample =
        |(start_ms, t_ms, v): &(i64, i64, f64)| Sample { start_ms: *start_ms, ..Sample::float(*t_ms, *v) };
    let samples = points.iter().map(sample).collect();
    batch(vec![SeriesBatch { samples, delta: true, ..series("d", 1, &[]) }])
}

#[test]
fn running_total_survives_restart() {
    let mut node = TestNode::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    node.write(0, delta_batch(&[(T0, T0 + 10, 1.0), (T0 + 10, T0 + 20, 2.0)]));
    assert_eq!(node.write(0, delta_batch(&[(T0 + 10, T0 + 20, 2.0)])).duplicates, 1);
    for round in 0..4 {
        node.reopen();
        let t_ms = T0 + 30 + round * 10;
        node.write(0, delta_batch(&[(t_ms - 10, t_ms, 4.0)]));
        if round % 2 == 0 {
            node.store().flush().unwrap();
        }
        if round == 2 {
            node.store().maintain(NOW_MS).unwrap();
        }
    }
    let found = node.all_samples();
    let expected = [
        (T0, 0.0),
        (T0 + 10, 1.0),
        (T0 + 20, 3.0),
        (T0 + 30, 7.0),
        (T0 + 40, 11.0),
        (T0 + 50, 15.0),
        (T0 + 60, 19.0),
    ];
    assert_eq!(floats(&found[&labels("d", 1)]), expected);
    assert!(found[&labels("d", 1)].iter().all(|sample| sample.start_ms == T0));
}

#[test]
fn rare_increments_follow_a_baseline_despite_retries_and_restarts() {
    let mut node = TestNode::new();
    let first_ms = T0 - 1_200_000;
    for increment in [(first_ms - 60_000, first_ms, 5.0), (T0 - 60_000, T0, 3.0)] {
        assert_eq!(node.write(0, delta_batch(&[increment])).samples, 1);
        node.reopen();
        assert_eq!(node.write(0, delta_batch(&[increment])).duplicates, 1);
    }

    let expected = [(first_ms - 60_000, 0.0), (first_ms, 5.0), (T0 - 60_000, 5.0), (T0, 8.0)];
    assert_eq!(floats(&node.all_samples()[&labels("d", 1)]), expected);
}

/// A zero among the restored samples would be a counter reset.
#[test]
fn restored_total_and_rollup_get_no_baseline() {
    let batch = delta_batch(&[(T0 - 3_600_000, T0, 500.0)]).encode();
    let (shard, tenant) = (ShardId(0), Tenant::default());

    for is_restored in [true, false] {
        let node = TestNode::new();
        let (store, batch) = (node.store(), BatchView::read(&batch).unwrap());
        let validated = if is_restored {
            store.validate_restored(shard, &tenant, batch, false, NOW_MS)
        } else {
            store.validate_with_limits(shard, &tenant, batch, SeriesLimits::default(), true, NOW_MS)
        };

        let entry = WalEntry { shard, seq: Seq(1), epoch: Epoch(1), payload: validated.unwrap().payload };
        store.append(vec![entry]).blocking_recv().unwrap().unwrap();
        assert_eq!(floats(&node.all_samples()[&labels("d", 1)]), [(T0, 500.0)]);
    }
}

#[test]
fn late_and_duplicate_increments_count_once_across_restarts() {
    let mut node = TestNode::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    let increment = |step: i64| (T0 + step * 10, T0 + step * 10 + 10, step as f64);
    // Simulate ten senders that share a queue and reorder batches. Some rejected batches are retried much
    // later.
    let mut order: Vec<i64> = (1..=200).filter(|step| ![7, 8, 50].contains(step)).collect();
    order.chunks_mut(10).for_each(|ten| ten.rotate_left(3));
    order.extend([8, 50, 7, 120, 200]);
    let (mut sent, mut last) = (std::collections::BTreeSet::new(), 0.0);
    for (round, step) in order.into_iter().enumerate() {
        let counts = node.write(0, delta_batch(&[increment(step)]));
        let is_new = sent.insert(step);
        assert_eq!((counts.samples, counts.duplicates), (u64::from(is_new), u64::from(!is_new)), "{step}");
        assert_eq!(counts.rejected_samples, 0, "{:?}", counts.reasons);
        match round % 60 {
            20 => node.reopen(),
            40 => drop(node.store().flush().unwrap()),
            59 => {
                node.store().flush().unwrap();
                node.store().maintain(NOW_MS).unwrap();
                node.reopen();
            }
            _ => {}
        }
    }
    for (_, total) in floats(&node.all_samples()[&labels("d", 1)]) {
        assert!(total >= last, "totals must not decrease: {total} follows {last}");
        last = total;
    }
    assert_eq!(last, sent.iter().sum::<i64>() as f64);
    assert_eq!(sent.len(), 200);
}

#[test]
fn restart_does_not_change_which_increments_of_several_clients_count() {
    let mut node = TestNode::new();
    node.store().store_epoch(ShardId(0), Epoch(1)).unwrap();
    let write = |node: &TestNode, start: i64, end: i64, value: f64| {
        node.write(0, delta_batch(&[(T0 + start, T0 + end, value)]))
    };

    for (start, end) in [(0, 10), (10, 20), (5, 10)] {
        write(&node, start, end, 1.0);
    }
    node.store().flush().unwrap();
    node.store().maintain(NOW_MS).unwrap();
    node.reopen();

    assert_eq!(write(&node, 10, 20, 1.0).duplicates, 1, "a retry");
    assert_eq!(write(&node, 10, 20, 7.0).rejected_samples, 1, "a conflicting value");
    assert_eq!(write(&node, 12, 18, 1.0).samples, 1, "a third client");
    assert_eq!(floats(&node.all_samples()[&labels("d", 1)]).last(), Some(&(T0 + 22, 4.0)));
}

#[test]
fn delete_leaves_the_totals_in_the_wal() {
    let mut node = TestNode::new();
    node.write(0, delta_batch(&[(T0, T0 + 10, 1.0)]));
    node.delete(0, &super::deletes::metric_deletion("other", T0, T0 + 10));

    let core = &node.store().core;
    core.state_rows.write_rows(core.wal().unwrap(), &core.handles()).unwrap();
    assert_eq!(core.handles()[0].state.read().registry.totals.rows_through(Seq(2)).count(), 1);

    node.store().flush().unwrap();
    node.reopen();
    node.write(0, delta_batch(&[(T0 + 10, T0 + 20, 4.0)]));
    assert_eq!(floats(&node.all_samples()[&labels("d", 1)]), [(T0, 0.0), (T0 + 10, 1.0), (T0 + 20, 5.0)]);
}

#[test]
fn truncation_restores_the_committed_total_from_its_row() {
    let node = TestNode::new();
    node.write(0, delta_batch(&[(T0, T0 + 10, 1.0)]));

    // Seal the first entry's memtable, so that a flush moves the base past that entry.
    let handle = node.store().core.shards.find(ShardId(0)).unwrap();
    handle.state.write().seal(&|_, _| true);
    node.append(0, delta_batch(&[(T0 + 10, T0 + 20, 2.0)]), NOW_MS);
    node.store().flush().unwrap();
    assert_eq!(handle.state.read().base.seq, Seq(1));

    node.store().truncate(ShardId(0), Seq(1)).unwrap();
    node.write(0, delta_batch(&[(T0 + 10, T0 + 20, 4.0)]));
    assert_eq!(floats(&node.all_samples()[&labels("d", 1)]), [(T0, 0.0), (T0 + 10, 1.0), (T0 + 20, 5.0)]);
}

/// When a follower leaves or joins, a new epoch starts while validated entries are not yet durable.
#[test]
fn replay_keeps_one_total_per_series() {
    let total_bytes = |node: &TestNode| {
        let handle = node.store().core.shards.find(ShardId(0)).unwrap();
        handle.state.read().registry.totals.bytes()
    };

    for has_checkpoint in [false, true] {
        let mut node = TestNode::new();
        for step in 0..10 {
            node.write(0, delta_batch(&[(T0 + step * 10, T0 + step * 10 + 10, 1.0)]));
        }
        if has_checkpoint {
            node.checkpoint();
        }
        let expected = total_bytes(&node);

        node.reopen();
        assert_eq!(total_bytes(&node), expected, "after a restart");

        node.store().truncate(ShardId(0), Seq(9)).unwrap();
        assert_eq!(total_bytes(&node), expected, "after a truncation");
    }
}

#[test]
fn wal_keeps_a_committed_total_that_the_replay_discarded() {
    let base_seq = |node: &TestNode| {
        let handle = node.store().core.shards.find(ShardId(0)).unwrap();
        handle.state.read().base.seq
    };

    let mut node = TestNode::new();
    node.write(0, delta_batch(&[(T0, T0 + 10, 1.0)]));

    // Simulate the replay after a crash between the flush of the first entry and the write of its state rows.
    let handle = node.store().core.shards.find(ShardId(0)).unwrap();
    handle.state.write().seal(&|_, _| true);
    node.append(0, delta_batch(&[(T0 + 10, T0 + 20, 2.0)]), NOW_MS);
    handle.state.write().registry.totals.discard_replaced(Seq(2));
    drop(handle);

    node.store().flush().unwrap();
    assert_eq!(base_seq(&node), Seq(0));

    node.store().truncate(ShardId(0), Seq(1)).unwrap();
    node.write(0, delta_batch(&[(T0 + 10, T0 + 20, 4.0)]));
    assert_eq!(floats(&node.all_samples()[&labels("d", 1)]), [(T0, 0.0), (T0 + 10, 1.0), (T0 + 20, 5.0)]);

    node.reopen();
    node.store().commit(ShardId(0), Seq(2));
    node.store().flush().unwrap();
    assert_eq!(base_seq(&node), Seq(2));
}

#[test]
fn snapshot_includes_unwritten_totals_and_metadata() {
    let source = TestNode::new();
    let metadata = vec![("d".to_owned(), MetricMetadata::default())];
    source.write(0, Batch { metadata, ..delta_batch(&[(T0, T0 + 10, 1.0)]) });
    source.write(0, delta_batch(&[(T0 + 10, T0 + 20, 2.0)]));

    let mut target = TestNode::new();
    let (position, mut chunks) = source.store().snapshot(ShardId(0)).unwrap();
    target.store().install(ShardId(0), position, &mut chunks).unwrap();
    target.store().flush().unwrap();
    target.reopen();

    target.write(0, delta_batch(&[(T0 + 20, T0 + 30, 4.0)]));
    assert_eq!(floats(&target.all_samples()[&labels("d", 1)]).last(), Some(&(T0 + 30, 7.0)));
    assert_eq!(target.reader().metadata("", 0).unwrap().len(), 1);
}

/// When a follower leaves or joins, a new epoch starts while validated entries are not yet durable.
#[test]
fn running_total_continues_in_new_epoch() {
    let node = TestNode::new();
    let (store, shard) = (node.store(), ShardId(0));
    let mut entries = Vec::new();
    for (seq, value) in [(1, 1.0), (2, 2.0), (3, 4.0)] {
        store.store_epoch(shard, Epoch(seq)).unwrap();
        let t_ms = T0 + seq as i64 * 10;
        let validated =
            validate(store, shard, &Tenant::default(), &delta_batch(&[(t_ms - 10, t_ms, value)]), NOW_MS);
        entries.push(WalEntry {
            shard,
            seq: Seq(seq),
            epoch: Epoch(seq),
            payload: validated.unwrap().payload,
        });
    }
    store.append(entries).blocking_recv().unwrap().unwrap();
    assert_eq!(
        floats(&node.all_samples()[&labels("d", 1)]),
        [(T0, 0.0), (T0 + 10, 1.0), (T0 + 20, 3.0), (T0 + 30, 7.0)]
    );
}

#[test]
fn stale_marker_does_not_hide_late_increment() {
    let node = TestNode::new();
    node.write(0, delta_batch(&[(T0, T0 + 10, 1.0), (T0 + 20, T0 + 30, 2.0)]));
    node.write(0, delta_batch(&[(T0 + 10, T0 + 20, 4.0), (0, T0 + 40, tricord_model::STALE_NAN)]));
    let found = floats(&node.all_samples()[&labels("d", 1)]);
    assert_eq!(found[..4], [(T0, 0.0), (T0 + 10, 1.0), (T0 + 30, 3.0), (T0 + 31, 7.0)]);
    assert_eq!((found.len(), found[4].0), (5, T0 + 40));
}

#[test]
fn rejects_conflicting_increment_with_reason() {
    let node = TestNode::new();
    node.write(0, delta_batch(&[(T0, T0 + 10, 1.0)]));
    let counts = node.write(0, delta_batch(&[(T0, T0 + 10, 2.0)]));
    assert_eq!((counts.samples, counts.duplicates, counts.rejected_samples), (0, 0, 1));
    assert!(counts.reasons[0].contains("service.instance.id"), "{:?}", counts.reasons);
}

#[test]
fn histogram_total_survives_schema_change() {
    let mut node = TestNode::new();
    let histogram = |schema: i32, t_ms: i64, offset: i32, buckets: &[f64]| Sample {
        t_ms,
        start_ms: t_ms - 10,
        value: SampleValue::Histogram(Arc::new(FloatHistogram {
            schema,
            count: buckets.iter().sum(),
            zero_threshold: 1e-128,
            positive_spans: vec![BucketSpan { offset, length: buckets.len() as u32 }],
            positive_buckets: buckets.to_vec(),
            ..FloatHistogram::default()
        })),
    };
    let write = |node: &TestNode, sample: Sample| {
        node.write(0, batch(vec![SeriesBatch { samples: vec![sample], delta: true, ..series("h", 1, &[]) }]))
    };
    write(&node, histogram(1, T0 + 10, 1, &[1.0, 2.0]));
    write(&node, histogram(0, T0 + 20, 2, &[4.0]));
    node.reopen();
    write(&node, histogram(1, T0 + 30, 3, &[8.0]));
    let found = &node.all_samples()[&labels("h", 1)];
    let SampleValue::Histogram(last) = &found[3].value else { panic!("expected a histogram") };
    assert_eq!((last.schema, last.count, &last.positive_buckets), (0, 15.0, &vec![3.0, 12.0]));
    assert!(found.iter().all(|sample| sample.start_ms == T0), "the total must keep its start timestamp");
}

#[test]
fn decodes_legacy_delta_row() {
    let mut row = vec![1];
    let total = Sample { start_ms: T0, ..Sample::float(T0 + 30, 6.0) };
    tricord_model::encode_samples(&[total], &mut tricord_model::codec::Writer::new(&mut row));
    let state = crate::shard::state::decode_delta_row(&row).unwrap();
    assert_eq!((state.start_ms, state.end_ms, state.total), (T0, T0 + 30, SampleValue::Float(6.0)));
    let find = |start_ms, t_ms| state.counted.status(&Sample { start_ms, ..Sample::float(t_ms, 1.0) });
    assert_eq!(find(T0 + 10, T0 + 20), crate::metrics::intervals::IntervalStatus::Counted);
    assert_eq!(find(T0 + 30, T0 + 40), crate::metrics::intervals::IntervalStatus::New);
}
