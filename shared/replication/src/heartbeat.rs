//! Numbers the heartbeats between two nodes, so that each lease is measured on its holder's clock.
//!
//! The sender measures its lease from the time at which it sent a heartbeat, and uses the lease only after
//! the ack arrives. The receiver measures its read lease from the time at which it sent its *ack*. The next
//! heartbeat identifies that ack and states how much of the sender's lease remained when the ack arrived. A
//! delayed message can therefore never extend a lease.

use std::collections::VecDeque;

/// Number of heartbeats or acks to track. Anything beyond this is older than the longest lease.
const HISTORY_LEN: usize = 64;

/// The header of one heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeartbeatHeader {
    /// Random ID of the sender's process. Heartbeat numbers are only meaningful within one session.
    pub session: u64,
    /// Sequence number of the heartbeat, starting at 1.
    pub number: u64,
    /// The newest heartbeat for which the sender has received an ack, or 0 if none.
    pub last_acked: u64,
    /// Session ID of the process that sent that ack, or 0 if unknown. This is needed because a restarted
    /// receiver may ack a duplicate of the heartbeat again, at a later time.
    pub acked_by: u64,
}

/// The sender's heartbeat state for one peer.
#[derive(Debug)]
pub struct HeartbeatSender {
    session: u64,
    next_number: u64,
    /// The number and send time of each recent heartbeat.
    sent: VecDeque<(u64, u64)>,
    last_acked: u64,
    acked_by: u64,
}

impl HeartbeatSender {
    /// Creates a sender. `session` is the random ID that the process chose at startup.
    #[must_use]
    pub fn new(session: u64) -> Self {
        Self { session, next_number: 1, sent: VecDeque::new(), last_acked: 0, acked_by: 0 }
    }

    /// Returns the header for a heartbeat that is sent at `now_ms`.
    pub fn send(&mut self, now_ms: u64) -> HeartbeatHeader {
        let number = self.next_number;
        self.next_number += 1;
        self.sent.push_back((number, now_ms));
        if self.sent.len() > HISTORY_LEN {
            self.sent.pop_front();
        }
        let Self { session, last_acked, acked_by, .. } = *self;
        HeartbeatHeader { session, number, last_acked, acked_by }
    }

    /// Records an ack for heartbeat `number`, and returns when that heartbeat was sent if it is still
    /// tracked.
    pub fn record_ack(&mut self, number: u64, responder_session: u64) -> Option<u64> {
        let sent_ms = self.sent.iter().find(|(sent_number, _)| *sent_number == number)?.1;
        if number > self.last_acked {
            (self.last_acked, self.acked_by) = (number, responder_session);
        }
        Some(sent_ms)
    }
}

/// The receiver's heartbeat state for one peer.
#[derive(Debug, Default)]
pub struct HeartbeatReceiver {
    session: u64,
    /// The number of each recent heartbeat, and the time at which its ack was sent.
    acks: VecDeque<(u64, u64)>,
}

impl HeartbeatReceiver {
    /// Returns the session of the peer's latest heartbeat. It changes when the peer restarts.
    #[must_use]
    pub fn session(&self) -> u64 {
        self.session
    }

    /// Records that this process acks a heartbeat at `now_ms`. Returns the send time of the earlier ack that
    /// the heartbeat confirms, if this process (`local_session`) sent it.
    pub fn record_heartbeat(
        &mut self,
        header: HeartbeatHeader,
        now_ms: u64,
        local_session: u64,
    ) -> Option<u64> {
        if header.session != self.session {
            self.session = header.session;
            self.acks.clear();
        }

        let confirmed = self
            .acks
            .iter()
            .find(|(number, _)| *number == header.last_acked)
            .map(|(_, ack_sent_ms)| *ack_sent_ms);

        // A duplicate heartbeat must not advance the recorded time of its ack.
        if self.acks.back().is_none_or(|(number, _)| *number < header.number) {
            self.acks.push_back((header.number, now_ms));
        }
        if self.acks.len() > HISTORY_LEN {
            self.acks.pop_front();
        }

        confirmed.filter(|_| [0, local_session].contains(&header.acked_by))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_heartbeat_confirms_ack() {
        let (mut sender, mut receiver) = (HeartbeatSender::new(7), HeartbeatReceiver::default());
        let first = sender.send(100);
        assert_eq!(receiver.record_heartbeat(first, 1_010, 8), None);
        assert_eq!(sender.record_ack(first.number, 8), Some(100));
        let second = sender.send(200);
        assert_eq!(
            receiver.record_heartbeat(second, 9_000, 8),
            Some(1_010),
            "the result does not depend on the delay of the second heartbeat"
        );
        assert_eq!(sender.record_ack(99, 8), None);
        // The receiver restarts and gets a duplicate of the first heartbeat.
        let mut restarted = HeartbeatReceiver::default();
        restarted.record_heartbeat(first, 9_100, 9);
        assert_eq!(sender.record_ack(first.number, 9), Some(100));
        assert_eq!(restarted.record_heartbeat(sender.send(300), 9_200, 9), None);
    }

    #[test]
    fn ignores_numbers_from_previous_session() {
        let mut receiver = HeartbeatReceiver::default();
        receiver.record_heartbeat(
            HeartbeatHeader { session: 1, number: 1, last_acked: 0, acked_by: 0 },
            10,
            8,
        );
        assert_eq!(
            receiver.record_heartbeat(
                HeartbeatHeader { session: 2, number: 2, last_acked: 1, acked_by: 8 },
                20,
                8
            ),
            None
        );
    }
}
