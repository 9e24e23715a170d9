//! Runs the steps of the cold tier in random order on two real replicas, together with late writes, deletes,
//! sampling, flushes, compactions, restarts, changes of primary and a failing bucket.

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use super::*;
use crate::tests::logs::deletion as log_deletion;
use crate::tests::sampling::sample;

const DAYS: [i64; 2] = [DAY_START_MS, DAY_START_MS + DAY_MS];

struct Replicas {
    rng: StdRng,
    /// The primary comes first.
    nodes: [ColdNode; 2],
    /// Has all committed entries in memory.
    reference: TestNode,
    /// The uploads of the current primary that have no record yet.
    uploads: Vec<ColdUpload>,
    installs: u32,
}

/// Accepts the errors of a step that is not possible now or that an injected failure has interrupted.
fn attempted<T>(result: Result<T, Error>) -> Option<T> {
    match result {
        Err(Error::Cancelled | Error::Cold(BucketError::Unavailable(_))) => None,
        result => Some(result.unwrap()),
    }
}

impl Replicas {
    fn new(seed: u64) -> Self {
        let bucket = MemoryBucket::new();
        Self::with_nodes(seed, [ColdNode::new(&bucket), ColdNode::new(&bucket)])
    }

    /// Creates replicas with eight days of samples, which the primary has flushed as a month and the follower
    /// as days.
    fn with_backfill(seed: u64) -> Self {
        let bucket = MemoryBucket::new();
        let node = TestNode::with_config(|config| {
            config.max_future_ms = 1000 * WINDOW_MS;
            config.retention = RetentionPolicy::with_period_ms(None);
        });
        node.store().store_epoch(SHARD, Epoch(1)).unwrap();
        let primary = ColdNode { node, bucket: Arc::clone(&bucket) };
        let replicas = Self::with_nodes(seed, [primary, ColdNode::new(&bucket)]);

        let samples: Vec<_> = (0..8 * 48).map(|window| (DAY_START_MS + window * WINDOW_MS, -1.0)).collect();
        replicas.nodes[0].write(SHARD.0, batch(vec![series("a", 0, &samples)]));
        replicas.commit();

        for (node, generations) in replicas.nodes.iter().zip([1, 8]) {
            node.store().set_flush_clock(DAY_START_MS + 40 * DAY_MS);
            assert_eq!(node.store().flush().unwrap().windows, generations);
        }
        replicas.nodes[0].store().attach_cold_storage(bucket, CACHE_BYTES).unwrap();
        replicas
    }

    fn with_nodes(seed: u64, nodes: [ColdNode; 2]) -> Self {
        Self {
            rng: StdRng::seed_from_u64(seed),
            nodes,
            reference: TestNode::new(),
            uploads: Vec::new(),
            installs: 0,
        }
    }

    fn commit(&self) {
        self.nodes[0].commit();
        replicate(&self.nodes[0], &self.nodes[1], SHARD.0);
        replicate(&self.nodes[0], &self.reference, SHARD.0);
    }

    /// Appends a freeze or a record, and sometimes loses it in a change of primary.
    fn append(&mut self, validated: Option<ValidatedBatch>) {
        let (Some(validated), primary) = (validated, &self.nodes[0]) else { return };
        primary.append_entry(validated);
        if self.rng.random_bool(0.2) {
            primary.store().compact(LATER_MS, true, &|_| true).unwrap();
            DAYS.iter().for_each(|day_ms| _ = attempted(primary.store().install_day(SHARD, *day_ms)));
            primary.store().truncate(SHARD, primary.store().committed(SHARD)).unwrap();
            self.uploads.clear();
        }
    }

    fn step(&mut self, number: u8) {
        let day_ms = DAYS[self.rng.random_range(0..DAYS.len())];
        let time_ms = day_ms + [0, 0, 1, 13, 47][self.rng.random_range(0..5)] * WINDOW_MS;
        let index = self.rng.random_range(0..self.nodes.len());
        let (primary, store) = (&self.nodes[0], Arc::clone(self.nodes[index].store()));
        let action = self.rng.random_range(0..25);
        // The output is shown only if the test fails.
        println!("step {number}: action {action} at {time_ms} on replica {index}");
        match action {
            0..4 => primary.write_signals(time_ms + self.rng.random_range(0..3) * 1000, number, 6),
            4 => primary.delete(SHARD.0, &metric_deletion("a", time_ms, time_ms + 1000)),
            5 => primary.delete(SHARD.0, &log_deletion("a", r#"{app="a"} |= "a1""#, day_ms, time_ms)),
            6 if self.rng.random_bool(0.3) => sample(primary, (day_ms, day_ms + DAY_MS - 1)),
            6..9 => drop(store.flush().unwrap()),
            9 => drop(store.compact(LATER_MS, true, &|_| true).unwrap()),
            10 => drop(store.maintain(LATER_MS).unwrap()),
            11 => {
                store.clean_tombstones(LATER_MS, &|_| true).unwrap();
                store.cold_days_to_rewrite(SHARD, LATER_MS).unwrap();
            }
            12 | 13 => self.append(attempted(primary.store().validate_freeze(SHARD, day_ms))),
            14 | 15 => {
                primary.bucket.fail_after(self.rng.random_range(0..10));
                self.uploads.extend(attempted(primary.upload(day_ms)));
                primary.bucket.recover();
            }
            16 | 17 => {
                let upload = self.uploads.pop();
                self.append(upload.and_then(|upload| attempted(primary.store().validate_upload(&upload))));
            }
            18 | 22 | 23 => self.installs += u32::from(attempted(store.install_day(SHARD, day_ms)).is_some()),
            24 if self.nodes.iter().all(|node| node.store().cold_progress(SHARD).to_install.is_empty()) => {
                store.sweep_cold_storage(SHARD, LATER_MS, 0).unwrap();
            }
            19 => {
                self.nodes[index].checkpoint();
                drop(store);
                self.nodes[index].restart();
            }
            20 => {
                let (position, mut chunks) = primary.store().snapshot(SHARD).unwrap();
                self.nodes[1].store().install(SHARD, position, &mut chunks).unwrap();
            }
            _ => {
                self.nodes.swap(0, 1);
                self.uploads.clear();
            }
        }
        self.commit();
    }

    fn check(&self, context: &str) {
        let expected = query(&self.reference.reader()).unwrap();
        for (index, node) in self.nodes.iter().enumerate() {
            let results = node.results();
            assert_eq!(results.samples, expected.samples, "{context}, replica {index}");
            assert_eq!(results.logs, expected.logs, "{context}, replica {index}");
            assert!(results == expected, "{context}, replica {index}: the exemplars or the spans differ");
        }
    }

    /// Checks that the replicas have equal checksums in the ranges that have settled on both. Returns the number
    /// of checksums compared.
    fn compare_checksums(&self, context: &str) -> usize {
        let mut compared = 0;
        for start_ms in (DAYS[0]..DAYS[1] + DAY_MS).step_by(CHECKSUM_RANGE_MS as usize) {
            let read =
                |node: &ColdNode| node.store().checksums(SHARD, start_ms, LATER_MS, &Arc::default()).unwrap();
            let first = read(&self.nodes[0]);
            let second = read(&self.nodes[1]);

            if first.last_change_seq.max(second.last_change_seq)
                <= first.committed_seq.min(second.committed_seq)
            {
                assert_eq!(first.checksums, second.checksums, "{context}, range {start_ms}");
                assert_eq!(first.metric_groups, second.metric_groups, "{context}, range {start_ms}");
                compared += first.checksums.len();
            }
        }
        compared
    }

    /// Completes all moves, and checks that the bucket then has only the objects that the replicas refer to.
    fn finish(&mut self) {
        let install = |replicas: &Self, day_ms| {
            replicas.commit();
            replicas.nodes.iter().for_each(|node| _ = attempted(node.store().install_day(SHARD, day_ms)));
        };
        let primary = &self.nodes[0];
        for day_ms in DAYS {
            primary.write_signals(day_ms, 255, 6);
            // The first round completes an earlier freeze, if there is one.
            for _ in 0..2 {
                install(self, day_ms);
                attempted(primary.store().validate_freeze(SHARD, day_ms))
                    .into_iter()
                    .for_each(|freeze| primary.append_entry(freeze));
                self.commit();
                primary
                    .append_entry(primary.store().validate_upload(&primary.upload(day_ms).unwrap()).unwrap());
                install(self, day_ms);
            }
        }
        primary.store().sweep_cold_storage(SHARD, LATER_MS, 0).unwrap();
        for node in &self.nodes {
            node.store().flush().unwrap();
            node.store().maintain(LATER_MS).unwrap();
            assert_eq!(node.store().cold_stats().bytes, node.bucket.bytes());
            let handle = node.store().core.handle(SHARD).unwrap();
            let state = handle.state.read();
            assert!(state.manifest.values().flatten().all(|entry| entry.cold.is_some()));
            assert_eq!(state.tiering.iter().count(), 0);
        }
    }
}

#[test]
fn replicas_never_lose_or_duplicate_data() {
    let seeds = std::env::var("COLD_SEEDS").map_or(2, |seeds| seeds.parse().unwrap());
    let mut installs = 0;
    for seed in 0..seeds {
        let mut replicas = Replicas::new(seed);
        for number in 0..250 {
            replicas.step(number);
            replicas.check(&format!("seed {seed}, step {number}"));
            replicas.compare_checksums(&format!("seed {seed}, step {number}"));
        }
        replicas.finish();
        replicas.check(&format!("seed {seed}, at the end"));
        assert!(replicas.compare_checksums(&format!("seed {seed}, at the end")) > 0);
        installs += replicas.installs;
    }
    assert!(u64::from(installs) >= 2 * seeds, "only {installs} records were installed");
}

#[test]
fn replicas_with_months_and_days_stay_equal() {
    for seed in 0..3 {
        let mut replicas = Replicas::with_backfill(seed);
        assert!(replicas.compare_checksums("after the backfill") > 0);

        for number in 0..30 {
            let context = format!("seed {seed}, step {number}");
            replicas.step(number);
            replicas.check(&context);
            replicas.compare_checksums(&context);
        }
    }
}
