//! Pushed groups: series that keep their values until a client replaces or deletes them. The groups of the Pushgateway API and
//! the schedules of jobs are both pushed groups.
//!
//! A group is one record in the configuration store. `store` changes the record, and writes the new samples and the staleness
//! markers before the client gets a response. `publisher` repeats the samples of all groups, as a scrape of a Pushgateway would,
//! so that queries, rules and inspection need no knowledge of groups. `heartbeat` records the runs of jobs as samples.
//!
//! Timestamps order the two writers. Each change of a group has a later timestamp than the previous one. The publisher writes
//! [`PUBLISH_DELAY_MS`] in the past, so a value that it read just before a change cannot hide the change.

mod group;
pub(crate) mod heartbeat;
mod parse;
mod publisher;
mod store;

pub(crate) use group::{MAX_DECODED_BYTES, PushedGroup, group_key, heartbeat_key};
pub(crate) use parse::parse_push;
pub use publisher::publish_pushed_groups;
pub(crate) use store::GroupStore;

const PUBLISH_INTERVAL_MS: i64 = 15_000;
/// The publisher waits this long before it writes a timestamp. It covers the duration of a change and the clock skew.
const PUBLISH_DELAY_MS: i64 = 5_000;
/// The label value in the ingester's metrics.
const PROTOCOL: &str = "pushed_groups";
/// The size of a group is unknown until it is decompressed, so that work always runs on the blocking pool.
const DECODE_COST_BYTES: usize = usize::MAX;
