//! The primary's record of each peer's replication progress.

use std::collections::VecDeque;

use tricord_model::Seq;

/// A heartbeat that the peer has acked.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AckedHeartbeat {
    pub(crate) number: u64,
    pub(crate) sent_ms: u64,
    pub(crate) received_ms: u64,
}

/// The primary's state for one in-sync follower or joining replica.
#[derive(Debug)]
pub(crate) struct PeerProgress {
    /// The next entry to send.
    pub(crate) next: Seq,
    /// Entries up to this one are known to be durable on the peer.
    pub(crate) matched: Seq,
    /// Set until the peer has accepted a message in this epoch. While set, the peer gets a message even if
    /// there are no entries to send.
    pub(crate) needs_probe: bool,
    /// When `needs_probe` was last set.
    pub(crate) probe_since_ms: u64,
    /// The message in flight, if any. Only one is sent at a time, so that messages cannot be reordered.
    pub(crate) ticket: Option<u64>,
    pub(crate) retry_at_ms: u64,
    /// Whether a snapshot transfer is in progress.
    pub(crate) snapshot_in_flight: bool,
    /// Whether the peer reported that it cannot store entries, or has lost entries.
    pub(crate) failed: bool,
    pub(crate) last_heartbeat: Option<AckedHeartbeat>,
    /// Whether the peer's latest heartbeat ack reported that it is shutting down.
    pub(crate) leaving: bool,
    /// The time since which the peer has been within `MAX_JOIN_LAG` entries of the commit position.
    pub(crate) kept_up_since_ms: Option<u64>,
    /// Whether the peer is joining and has requested a new epoch.
    pub(crate) requests_new_epoch: bool,
    /// Set when the peer is about to be proposed for the in-sync set. Entries after this one are committed
    /// only once the peer has stored them too.
    pub(crate) required_after: Option<Seq>,
}

impl PeerProgress {
    pub(crate) fn new(now_ms: u64, last: Seq) -> Self {
        Self {
            next: last.next(),
            matched: Seq(0),
            needs_probe: true,
            probe_since_ms: now_ms,
            ticket: None,
            retry_at_ms: 0,
            snapshot_in_flight: false,
            failed: false,
            last_heartbeat: None,
            leaving: false,
            kept_up_since_ms: None,
            requests_new_epoch: false,
            required_after: None,
        }
    }

    /// Starts a new epoch under the same primary. The known state of the peer's log remains valid.
    pub(crate) fn reset_for_epoch(&mut self, now_ms: u64) {
        self.needs_probe = true;
        self.probe_since_ms = now_ms;
        self.ticket = None;
        self.retry_at_ms = 0;
        self.failed = false;
        self.requests_new_epoch = false;
    }

    pub(crate) fn record_stored(&mut self, seq: Seq) {
        self.matched = self.matched.max(seq);
        self.next = self.matched.next();
        self.needs_probe = false;
        self.failed = false;
    }

    /// Returns whether the peer should be removed: it has failed, is leaving, or is overdue by more than
    /// `timeout_ms`.
    pub(crate) fn is_failing(&self, now_ms: u64, append_times: &AppendTimes, timeout_ms: u64) -> bool {
        self.failed || self.leaving || self.overdue_ms(now_ms, append_times) > timeout_ms
    }

    pub(crate) fn schedule_retry(&mut self, at_ms: u64) {
        self.ticket = None;
        self.retry_at_ms = at_ms;
    }

    /// Returns how long the peer's oldest outstanding heartbeat, probe or entry has been waiting, in
    /// milliseconds.
    pub(crate) fn overdue_ms(&self, now_ms: u64, append_times: &AppendTimes) -> u64 {
        let last_contact_ms = self.last_heartbeat.map_or(self.probe_since_ms, |heartbeat| heartbeat.sent_ms);
        let mut since_ms = last_contact_ms.min(now_ms);
        if self.needs_probe {
            since_ms = since_ms.min(self.probe_since_ms);
        }
        if let Some(appended_ms) = append_times.appended_ms(self.matched.next()) {
            since_ms = since_ms.min(appended_ms.max(self.probe_since_ms));
        }
        now_ms.saturating_sub(since_ms)
    }
}

/// The times at which entries were appended, accurate to [`AppendTimes::RESOLUTION_MS`].
#[derive(Debug, Default)]
pub(crate) struct AppendTimes {
    times: VecDeque<(Seq, u64)>,
    end: Seq,
}

impl AppendTimes {
    const RESOLUTION_MS: u64 = 10;
    const MAX_APPEND_TIMES: usize = 4096;

    pub(crate) fn append(&mut self, seq: Seq, now_ms: u64) {
        self.end = seq;
        let is_recent = self.times.back().is_some_and(|(_, time_ms)| now_ms < time_ms + Self::RESOLUTION_MS);
        if !is_recent && self.times.len() < Self::MAX_APPEND_TIMES {
            self.times.push_back((seq, now_ms));
        }
    }

    /// Drops the times of the entries up to `matched`, which all required replicas have stored.
    pub(crate) fn trim(&mut self, matched: Seq) {
        if matched >= self.end {
            self.times.clear();
        }
        while self.times.get(1).is_some_and(|(seq, _)| *seq <= matched.next()) {
            self.times.pop_front();
        }
    }

    /// Returns when the entry `seq` was appended, or `None` if that was not during this tenure.
    pub(crate) fn appended_ms(&self, seq: Seq) -> Option<u64> {
        if seq > self.end {
            return None;
        }
        let after = self.times.partition_point(|(first, _)| *first <= seq);
        self.times.get(after.saturating_sub(1)).map(|(_, time_ms)| *time_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overdue_time_is_age_of_oldest_unacked_entry() {
        let mut append_times = AppendTimes::default();
        for (seq, time_ms) in [(5, 100), (6, 105), (7, 200), (8, 400)] {
            append_times.append(Seq(seq), time_ms);
        }
        let mut progress = PeerProgress::new(0, Seq(4));
        progress.record_stored(Seq(5));
        progress.last_heartbeat = Some(AckedHeartbeat { number: 1, sent_ms: 490, received_ms: 495 });
        assert_eq!(progress.overdue_ms(500, &append_times), 400);
        progress.record_stored(Seq(7));
        assert_eq!(progress.overdue_ms(500, &append_times), 100);
        append_times.trim(Seq(8));
        progress.record_stored(Seq(8));
        assert_eq!(progress.overdue_ms(500, &append_times), 10, "only the last heartbeat counts");
    }
}
