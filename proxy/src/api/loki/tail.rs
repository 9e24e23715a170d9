//! Live tail: streams new log lines over a WebSocket or in an HTTP response.
//!
//! Both transports use the same poller, which finds new lines in two ways. It rereads a window of the newest
//! timestamps with ordinary queries, which are cheap and which every member of a federation supports. Lines that
//! are older than the window are found by their WAL positions, which are the same on all replicas. The cursors of
//! the sent lines ensure that each line is sent once.
//!
//! Each poll goes through admission like any other query, and holds no query permit between polls, so
//! hundreds of tails do not block other queries.

mod checkpoint;
pub(super) mod http;
mod late_scan;
mod poller;
pub(super) mod websocket;
mod window;

use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A tail ends if sending a message takes longer than this.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
