//! Numbers the heartbeats between two nodes, so that each lease is measured on its holder's clock.
//!
//! The sender measures its lease from the time at which it sent a heartbeat, and uses the lease only after
//! the ack arrives. The receiver measures its read lease from the time at which it sent its *ack*: the next
//! heartbeat identifies that ack and states how much of the sender's lease remained when it arrived. A
//! delayed message can therefore never extend a lease.

use std::collections::VecDeque;

/// Number of heartbeats or acks to track. Anything beyond this is older than the longest lease.
const REMEMBERED: usize = 64;

/// The header of one heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pulse {
    /// Random ID of the sender's process. Heartbeat numbers are only meaningful within one session.
    pub session: u64,
    /// Sequence number of the heartbeat, starting at 1.
    pub number: u64,
    /// The newest heartbeat for which the sender has received an ack, or 0 if none.
    pub answered: u64,
    /// Session ID of the process that sent that ack, or 0 if unknown. This is needed because a restarted
    /// receiver may ack a duplicate of the heartbeat again, at a later time.
    pub answered_by: u64,
}

/// The sender's heartbeat state for one peer.
#[derive(Debug)]
pub struct Pulses {
    session: u64,
    next: u64,
    sent: VecDeque<(u64, u64)>,
    answered: u64,
    answered_by: u64,
}

impl Pulses {
    /// Creates a sender. `session` is the random ID that the process chose at startup.
    #[must_use]
    pub fn new(session: u64) -> Self {
        Self { session, next: 1, sent: VecDeque::new(), answered: 0, answered_by: 0 }
    }

    /// Returns the header for a heartbeat that is sent at `now_ms`.
    pub fn send(&mut self, now_ms: u64) -> Pulse {
        let number = self.next;
        self.next += 1;
        self.sent.push_back((number, now_ms));
        if self.sent.len() > REMEMBERED {
            self.sent.pop_front();
        }
        let Self { session, answered, answered_by, .. } = *self;
        Pulse { session, number, answered, answered_by }
    }

    /// Records an ack for heartbeat `number`, and returns when that heartbeat was sent if it is still
    /// tracked.
    pub fn answered(&mut self, number: u64, by: u64) -> Option<u64> {
        let sent_ms = self.sent.iter().find(|(sent, _)| *sent == number)?.1;
        if number > self.answered {
            (self.answered, self.answered_by) = (number, by);
        }
        Some(sent_ms)
    }
}

/// The receiver's heartbeat state for one peer.
#[derive(Debug, Default)]
pub struct Answers {
    session: u64,
    answers: VecDeque<(u64, u64)>,
}

impl Answers {
    /// Records that this process acks a heartbeat at `now_ms`. Returns the send time of the earlier ack that
    /// the heartbeat confirms, if this process (`local_session`) sent it.
    pub fn answer(&mut self, pulse: Pulse, now_ms: u64, own: u64) -> Option<u64> {
        if pulse.session != self.session {
            self.session = pulse.session;
            self.answers.clear();
        }
        let confirmed = self.answers.iter().find(|(number, _)| *number == pulse.answered).map(|(_, at)| *at);
        // A duplicate heartbeat must not advance the recorded time of its ack.
        if self.answers.back().is_none_or(|(number, _)| *number < pulse.number) {
            self.answers.push_back((pulse.number, now_ms));
        }
        if self.answers.len() > REMEMBERED {
            self.answers.pop_front();
        }
        confirmed.filter(|_| [0, own].contains(&pulse.answered_by))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_is_confirmed_by_a_later_heartbeat() {
        let (mut sender, mut receiver) = (Pulses::new(7), Answers::default());
        let first = sender.send(100);
        assert_eq!(receiver.answer(first, 1_010, 8), None);
        assert_eq!(sender.answered(first.number, 8), Some(100));
        let second = sender.send(200);
        assert_eq!(receiver.answer(second, 9_000, 8), Some(1_010), "however late the second one comes");
        assert_eq!(sender.answered(99, 8), None);
        // The receiver restarts and gets a duplicate of the first heartbeat.
        let mut next = Answers::default();
        next.answer(first, 9_100, 9);
        assert_eq!(sender.answered(first.number, 9), Some(100));
        assert_eq!(next.answer(sender.send(300), 9_200, 9), None);
    }

    #[test]
    fn numbers_of_a_former_process_mean_nothing() {
        let mut receiver = Answers::default();
        receiver.answer(Pulse { session: 1, number: 1, answered: 0, answered_by: 0 }, 10, 8);
        assert_eq!(
            receiver.answer(Pulse { session: 2, number: 2, answered: 1, answered_by: 8 }, 20, 8),
            None
        );
    }
}
