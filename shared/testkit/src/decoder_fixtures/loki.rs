//! The protobuf messages of Loki's push API.

use prost::Message;

#[derive(Clone, PartialEq, Message)]
pub struct PushRequest {
    #[prost(message, repeated, tag = "1")]
    pub streams: Vec<PushStream>,
}

#[derive(Clone, PartialEq, Message)]
pub struct PushStream {
    #[prost(string, tag = "1")]
    pub labels: String,
    #[prost(message, repeated, tag = "2")]
    pub entries: Vec<PushEntry>,
    #[prost(uint64, tag = "3")]
    pub hash: u64,
}

#[derive(Clone, PartialEq, Message)]
pub struct PushEntry {
    #[prost(message, optional, tag = "1")]
    pub timestamp: Option<Timestamp>,
    #[prost(string, tag = "2")]
    pub line: String,
    #[prost(message, repeated, tag = "3")]
    pub metadata: Vec<LabelPair>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Timestamp {
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

#[derive(Clone, PartialEq, Message)]
pub struct LabelPair {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

pub fn push_entry(time_ns: i64, line: &str, metadata: &[(&str, &str)]) -> PushEntry {
    let time = Timestamp {
        seconds: time_ns.div_euclid(1_000_000_000),
        nanos: time_ns.rem_euclid(1_000_000_000) as i32,
    };
    let pair = |(name, value): &(&str, &str)| LabelPair { name: (*name).into(), value: (*value).into() };
    PushEntry { timestamp: Some(time), line: line.into(), metadata: metadata.iter().map(pair).collect() }
}

/// Returns an uncompressed request with three entries in two streams.
pub fn push_protobuf() -> Vec<u8> {
    let stream = |labels: &str, entries| PushStream { labels: labels.into(), entries, hash: 1 };
    let first =
        vec![push_entry(5, "one\n\"two\"", &[]), push_entry(6, "three", &[("id", "7"), ("x.y", "é")])];
    let second = vec![push_entry(7, "four", &[])];
    let streams = vec![stream(r#"{app="a", level="Warn"}"#, first), stream(r#"{job="b", empty=""}"#, second)];
    PushRequest { streams }.encode_to_vec()
}
