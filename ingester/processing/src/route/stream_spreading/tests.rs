//! Tests of stream spreading through the router, with a simulated clock.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tricord_model::{LogRow, Tenant};

use super::*;
use crate::config::TenantLimits;
use crate::decode::logs::RecordSink;
use crate::route::{BatchRounds, ShardRouter};

const SHARDS: u32 = 64;
const STREAM: [(&str, &str); 1] = [("service_name", "heavy")];
/// Maximum rate of one stream on one shard.
const MAX_BYTES_PER_S: u64 = 1000;
const LINE: &str =
    "0123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789";
/// Unix time at which the simulated clock starts.
const START_MS: i64 = 1_766_000_000_000;

fn new_spreader() -> Arc<StreamSpreader> {
    StreamSpreader::new(MAX_BYTES_PER_S, Counter::default()).unwrap()
}

/// Routes a request that arrives at `now_ms` and has one line for each of `times_ms`. All times are relative
/// to [`START_MS`].
fn route(spreader: &Arc<StreamSpreader>, now_ms: i64, times_ms: &[i64]) -> BatchRounds {
    let now = Duration::from_millis(now_ms as u64);
    let request = spreader.for_request(SHARDS, now, (START_MS + now_ms) * 1_000_000);
    let router = ShardRouter::new(Tenant::default(), SHARDS, TenantLimits::default(), 1 << 10);
    let mut router = router.with_spreader(Some(request));
    for time_ms in times_ms {
        let time_ns = (START_MS + time_ms) * 1_000_000;
        router.push_record(&STREAM, &LogRow { time_ns, line: LINE, metadata: &[] });
    }
    router.finish().rounds
}

/// Sends lines at a constant rate for `seconds`. Returns the number of lines that each shard received in the
/// last 100 seconds.
fn send(
    spreader: &Arc<StreamSpreader>,
    from_ms: i64,
    seconds: i64,
    lines_per_s: i64,
) -> BTreeMap<ShardId, u64> {
    let mut shards = BTreeMap::new();
    for second in 0..seconds {
        let now_ms = from_ms + second * 1000;
        let times: Vec<i64> = (0..lines_per_s).map(|line| now_ms + line * 1000 / lines_per_s).collect();
        for shard_batch in
            route(spreader, now_ms, &times).into_iter().flatten().filter(|_| second + 100 >= seconds)
        {
            *shards.entry(shard_batch.shard).or_default() += shard_batch.records;
        }
    }
    shards
}

#[test]
fn shard_count_follows_stream_rate() {
    let spreader = new_spreader();
    let home = send(&spreader, 10_000, 100, 9);
    assert_eq!(home.len(), 1, "900 bytes per second need one shard");
    let shards = send(&spreader, 110_000, 110, 70);
    assert_eq!(shards.len(), 8, "7000 bytes per second need eight shards: {shards:?}");
    assert!(shards.values().all(|lines| (600..1200).contains(lines)), "{shards:?}");
    assert!(home.keys().all(|shard| shards.contains_key(shard)));
    assert!(spreader.spread_records.get() > 5000);
    // The shard count decreases slowly, so that short pauses do not change it.
    assert_eq!(send(&spreader, 220_000, 590, 9).len(), 8);
    assert_eq!(send(&spreader, 810_000, 400, 9).len(), 4);
    assert_eq!(send(&spreader, 1_210_000, 1300, 9), home);
}

#[test]
fn shard_count_change_applies_only_to_later_timestamps() {
    let spreader = new_spreader();
    // Despite the high rate, timestamps that were already seen stay on their shard.
    let times: Vec<i64> = (0..500_000).step_by(100).collect();
    let home = route(&spreader, 2000, &times[..10]);
    let shard = home[0][0].shard;
    for second in 3..20 {
        let rounds = route(&spreader, second * 1000, &times);
        assert!(
            rounds.iter().flatten().all(|shard_batch| shard_batch.shard == shard),
            "timestamps that were already seen must keep their shard"
        );
    }
    let later: Vec<i64> = times.iter().map(|time| time + 500_000).collect();
    assert!(route(&spreader, 21_000, &later)[0].len() > 8);
    assert_eq!(route(&spreader, 21_000, &[700_001; 100])[0].len(), 1);
    // Timestamps far in the future do not postpone a change.
    let spreader = self::new_spreader();
    for second in 1..5 {
        route(&spreader, second * 1000, &[i64::from(i32::MAX) * 100; 100]);
    }
    assert!(route(&spreader, 5000, &times)[0].len() > 8);
}

#[tokio::test]
async fn shard_count_does_not_change_without_a_metadata_quorum() {
    let spreader = new_spreader();
    let cluster = spreader.cluster.get_or_init(|| ClusterHandle::fixed(tricord_routing::ShardMap::default()));
    assert_eq!(send(&spreader, 10_000, 110, 18).len(), 2);

    while cluster.map_age() <= exchange::MAX_MAP_AGE {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(send(&spreader, 120_000, 110, 70).len(), 2);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn retried_request_is_routed_identically(
        steps in proptest::collection::vec(
            (prop_oneof![0i64..2000, 0i64..60_000], 1usize..80, 0i64..60_000, any::<prop::sample::Index>()),
            1..150,
        ),
    ) {
        let (spreader, mut now_ms, mut sent) = (new_spreader(), 0, Vec::new());
        for (pause_ms, lines, late_ms, repeated) in steps {
            now_ms += pause_ms;
            let times: Vec<i64> = (0..lines as i64).map(|line| now_ms - late_ms + line * 37).collect();
            sent.push((now_ms, route(&spreader, now_ms, &times), times));
            let (sent_ms, rounds, times) = &sent[repeated.index(sent.len())];
            if now_ms - sent_ms < 15 * 60_000 {
                prop_assert_eq!(&route(&spreader, now_ms, times), rounds);
            }
        }
    }
}
