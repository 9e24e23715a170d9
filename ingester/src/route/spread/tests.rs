//! Tests of stream spreading through the router, with a simulated clock.

use std::collections::BTreeMap;

use proptest::prelude::*;
use tricord_model::{LogRow, Tenant};

use super::*;
use crate::config::TenantLimits;
use crate::decode::logs::Records;
use crate::route::{Rounds, Router};

const SHARDS: u32 = 64;
const STREAM: [(&str, &str); 1] = [("service_name", "heavy")];
/// Maximum rate of one stream on one shard.
const ALLOWED: u64 = 1000;
const LINE: &str =
    "0123456789012345678901234567890123456789012345678901234567890123456789012345678901234567890123456789";
/// Unix time at which the simulated clock starts.
const BEGIN_MS: i64 = 1_766_000_000_000;

fn spread() -> Arc<Spread> {
    Spread::new(ALLOWED, Counter::default()).unwrap()
}

/// Routes a request that arrives at `now_ms` and has one line for each of `times_ms`. All times are relative
/// to [`START_MS`].
fn route(spread: &Arc<Spread>, now_ms: i64, times_ms: &[i64]) -> Rounds {
    let now = Duration::from_millis(now_ms as u64);
    let request = spread.request(SHARDS, now, (BEGIN_MS + now_ms) * 1_000_000);
    let router = Router::new(Tenant::default(), SHARDS, TenantLimits::default(), 1 << 10);
    let mut router = router.spreading(Some(request));
    for time_ms in times_ms {
        let time_ns = (BEGIN_MS + time_ms) * 1_000_000;
        router.record(&STREAM, &LogRow { time_ns, line: LINE, metadata: &[] });
    }
    router.finish().rounds
}

/// Sends lines at a constant rate for `seconds`. Returns the number of lines that each shard received in the
/// last 100 seconds.
fn send(spread: &Arc<Spread>, from_ms: i64, seconds: i64, lines: i64) -> BTreeMap<ShardId, u64> {
    let mut shards = BTreeMap::new();
    for second in 0..seconds {
        let now_ms = from_ms + second * 1000;
        let times: Vec<i64> = (0..lines).map(|line| now_ms + line * 1000 / lines).collect();
        for piece in route(spread, now_ms, &times).into_iter().flatten().filter(|_| second + 100 >= seconds) {
            *shards.entry(piece.shard).or_default() += piece.records;
        }
    }
    shards
}

#[test]
fn a_stream_has_as_many_shards_as_it_needs() {
    let spread = spread();
    let own = send(&spread, 10_000, 100, 9);
    assert_eq!(own.len(), 1, "900 bytes a second are for one shard");
    let shards = send(&spread, 110_000, 110, 70);
    assert_eq!(shards.len(), 8, "7000 are for eight: {shards:?}");
    assert!(shards.values().all(|lines| (600..1200).contains(lines)), "{shards:?}");
    assert!(own.keys().all(|shard| shards.contains_key(shard)));
    assert!(spread.away.get() > 5000);
    // The shard count decreases slowly, so that short pauses do not change it.
    assert_eq!(send(&spread, 220_000, 590, 9).len(), 8);
    assert_eq!(send(&spread, 810_000, 400, 9).len(), 4);
    assert_eq!(send(&spread, 1_210_000, 1300, 9), own);
}

#[test]
fn lines_of_one_moment_stay_together_and_a_change_is_for_later_ones() {
    let spread = spread();
    // Despite the high rate, timestamps that were already seen stay on their shard.
    let times: Vec<i64> = (0..500_000).step_by(100).collect();
    let own = route(&spread, 2000, &times[..10]);
    let shard = own[0][0].shard;
    for second in 3..20 {
        let rounds = route(&spread, second * 1000, &times);
        assert!(rounds.iter().flatten().all(|piece| piece.shard == shard), "lines of these times lie there");
    }
    let later: Vec<i64> = times.iter().map(|time| time + 500_000).collect();
    assert!(route(&spread, 21_000, &later)[0].len() > 8);
    assert_eq!(route(&spread, 21_000, &[700_001; 100])[0].len(), 1);
    // Timestamps far in the future do not postpone a change.
    let spread = self::spread();
    for second in 1..5 {
        route(&spread, second * 1000, &[i64::from(i32::MAX) * 100; 100]);
    }
    assert!(route(&spread, 5000, &times)[0].len() > 8);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn a_repeated_request_goes_where_it_went(
        steps in proptest::collection::vec(
            (prop_oneof![0i64..2000, 0i64..60_000], 1usize..80, 0i64..60_000, any::<prop::sample::Index>()),
            1..150,
        ),
    ) {
        let (spread, mut now_ms, mut sent) = (spread(), 0, Vec::new());
        for (pause_ms, lines, late_ms, repeated) in steps {
            now_ms += pause_ms;
            let times: Vec<i64> = (0..lines as i64).map(|line| now_ms - late_ms + line * 37).collect();
            sent.push((now_ms, route(&spread, now_ms, &times), times));
            let (at_ms, rounds, times) = &sent[repeated.index(sent.len())];
            if now_ms - at_ms < 15 * 60_000 {
                prop_assert_eq!(&route(&spread, now_ms, times), rounds);
            }
        }
    }
}
