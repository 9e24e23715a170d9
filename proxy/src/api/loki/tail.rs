//! Live tail: streams new log lines over a WebSocket or in an HTTP response.
//!
//! Both transports use the same poller, which queries the data nodes for the newest lines. The polled time
//! ranges overlap because lines can arrive late, and a window of sent lines ensures that each line is sent
//! once. Each poll goes through admission like any other query, and holds no query permit between polls, so
//! hundreds of tails do not block other queries.

pub(super) mod http;
mod poller;
pub(super) mod websocket;
mod window;

use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A tail ends if sending a message takes longer than this.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);
