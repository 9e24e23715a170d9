//! Tests of the identities of records that log rules change.

use std::sync::Arc;

use serde_json::json;
use tricord_model::{BatchView, LogsChunk, Tenant};

use super::RecordIdentity;
use crate::config::TenantLimits;
use crate::decode::logs::push::decode_json;
use crate::log_rules::{LogRules, RetryKey};
use crate::route::ShardRouter;

const MASK: &str = r"{name: mask, action: {mask: {find: 'password=(\S+)'}}}";
const KEEP_HALF: &str = "{name: keep, action: {keep: 0.5}}";

/// Routes a request that has `lines` with one timestamp. Returns the row count and hash of the stream in each chunk.
fn route(rules: &[&str], key: &str, is_loki: bool, lines: &[impl AsRef<str>]) -> Vec<(u64, u64)> {
    let values: Vec<[&str; 2]> = lines.iter().map(|line| ["1", line.as_ref()]).collect();
    let body = json!({"streams": [{"stream": {"app": "shop"}, "values": values}]}).to_string();
    let identity = if is_loki { RecordIdentity::Content } else { RecordIdentity::from_body(body.as_bytes()) };

    let rules = LogRules::new(&format!("rules: [{}]", rules.join(",")), None).unwrap();
    let mut router = ShardRouter::new(Tenant::default(), 1, TenantLimits::default(), body.len())
        .with_retry_key(RetryKey::from_hash_key(key.as_bytes()))
        .with_log_rules(Some(Arc::new(rules)), &Tenant::default());
    router.add_records(identity, 64 << 20, |out| decode_json(&body, out)).unwrap();

    let mut streams = Vec::new();
    for shard_batch in router.finish().rounds.iter().flatten() {
        for chunk in BatchView::read(&shard_batch.batch).unwrap().logs {
            let chunk = LogsChunk::read(chunk.to_vec().into()).unwrap();
            streams.extend(chunk.streams().iter().map(|stream| (stream.rows, stream.hash)));
        }
    }
    streams
}

#[test]
fn only_records_that_were_sent_equal_are_merged() {
    let lines = ["password=1", "password=2", "password=1", "password="];
    assert_eq!(route(&[MASK], "key", true, &lines)[0].0, 3);
    assert_eq!(route(&[MASK], "key", false, &lines)[0].0, 4);
}

#[test]
fn hashes_of_changed_requests_depend_on_the_original_and_the_key() {
    for is_loki in [true, false] {
        let hashes = |key: &str, line: &str| route(&[MASK], key, is_loki, &[line]);
        assert_eq!(hashes("key", "password=1"), hashes("key", "password=1"));
        assert_ne!(hashes("key", "password=1"), hashes("key", "password=2"));
        assert_ne!(hashes("key", "password=1"), hashes("other", "password=1"));
        assert_eq!(hashes("key", "hello"), route(&[], "other", is_loki, &["hello"]));
    }
}

#[test]
fn chunk_before_the_first_change_does_not_reveal_the_hash_of_the_body() {
    let long = "y".repeat(3 << 20);
    let lines = [long.as_str(), long.as_str(), "password=1"];
    let (chunks, other_chunks) =
        (route(&[MASK], "key", false, &lines), route(&[MASK], "other", false, &lines));
    assert_eq!(chunks.len(), 2);
    assert_ne!(chunks[0], other_chunks[0]);
}

#[test]
fn sampling_depends_on_the_original_and_the_key() {
    let lines: Vec<String> = (0..1000).map(|guess| format!("password={guess}")).collect();
    let kept = route(&[MASK, KEEP_HALF], "key", true, &lines);
    assert!((400..600).contains(&kept[0].0), "{kept:?}");
    assert_eq!(kept, route(&[KEEP_HALF, MASK], "key", true, &lines));

    let decisions = |key: &str| -> Vec<usize> {
        lines[..40].iter().map(|line| route(&[KEEP_HALF, MASK], key, true, &[line]).len()).collect()
    };
    assert_ne!(decisions("key"), decisions("other"));
}
