//! The time bounds of a chunk's streams, divided by window and by catalog bucket.

use std::collections::BTreeMap;

use tricord_fragment::catalog::{TimeBounds, bucket_number};
use tricord_model::logs::LogsChunk;

use super::entry::ns_to_ms;
use crate::Error;

/// The index of a stream in its chunk, and the bounds of its records within one window and bucket.
pub(super) type StreamBounds = (u32, TimeBounds);

/// The time bounds of all streams of a chunk.
pub(super) struct StreamTimes {
    /// Sorted by first timestamp.
    streams: Vec<StreamBounds>,
    window_len_ms: i64,
}

impl StreamTimes {
    /// Uses the chunk's stream summaries. The timestamps of individual records are decoded only if a stream
    /// crosses the boundary of a window or bucket.
    pub(super) fn from_chunk(chunk: &LogsChunk, window_len_ms: i64) -> Result<Self, Error> {
        let period = |time_ms: i64| (time_ms.div_euclid(window_len_ms), bucket_number(time_ms));
        let summaries = chunk.streams().iter();
        let bounds = summaries
            .map(|stream| TimeBounds { first_ms: ns_to_ms(stream.min_ns), last_ms: ns_to_ms(stream.max_ns) });
        let mut streams: Vec<StreamBounds> = (0..).zip(bounds).collect();
        if streams.iter().any(|(_, bounds)| period(bounds.first_ms) != period(bounds.last_ms)) {
            let mut divided = BTreeMap::new();
            for (stream, time_ns) in chunk.row_keys()? {
                let time_ms = ns_to_ms(time_ns);
                let bounds = divided.entry((stream, period(time_ms))).or_insert(TimeBounds::EMPTY);
                bounds.include(TimeBounds::from_time(time_ms));
            }
            streams = divided.into_iter().map(|((stream, _), bounds)| (stream, bounds)).collect();
        }
        streams.sort_unstable_by_key(|(_, bounds)| bounds.first_ms);
        Ok(Self { streams, window_len_ms })
    }

    /// Returns the bounds within the window that starts at `window_ms`.
    pub(super) fn in_window(&self, window_ms: i64) -> &[StreamBounds] {
        let position = |time_ms: i64| self.streams.partition_point(|(_, bounds)| bounds.first_ms < time_ms);
        &self.streams[position(window_ms)..position(window_ms.saturating_add(self.window_len_ms))]
    }
}
