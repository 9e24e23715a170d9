//! Detects replicas and nodes that respond, but are consistently slow.

use std::collections::BTreeMap;

use tricord_model::NodeId;

/// Detects a replica whose responses are all slow. While such a replica is in sync, it delays every write.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SlownessDetector {
    /// Start time of the first request in the current run of slow responses.
    slow_since_ms: Option<u64>,
    last_response_ms: u64,
    is_slow: bool,
}

impl SlownessDetector {
    /// A response is slow if it takes longer than the follower timeout divided by this value.
    const SLOW_TIMEOUT_DIVISOR: u64 = 4;

    /// Returns whether all responses have been slow for longer than `timeout_ms`. Returns `false` if the last
    /// response is older than that, because the current latency is then unknown.
    pub(crate) fn is_slow(self, now_ms: u64, timeout_ms: u64) -> bool {
        self.is_slow && now_ms <= self.last_response_ms + timeout_ms
    }

    /// Returns whether the last response was fast and is recent.
    pub(crate) fn is_fast(self, now_ms: u64, timeout_ms: u64) -> bool {
        self.last_response_ms > 0
            && self.slow_since_ms.is_none()
            && now_ms <= self.last_response_ms + timeout_ms
    }

    /// Records a response to a request that started at `start_ms`.
    pub(crate) fn record(&mut self, now_ms: u64, start_ms: u64, timeout_ms: u64) {
        let was_idle = self.last_response_ms + timeout_ms < start_ms;
        self.slow_since_ms = match self.slow_since_ms {
            _ if now_ms.saturating_sub(start_ms) <= timeout_ms / Self::SLOW_TIMEOUT_DIVISOR => None,
            Some(since_ms) if !was_idle => Some(since_ms),
            _ => Some(start_ms),
        };
        self.last_response_ms = now_ms;
        self.is_slow = self.slow_since_ms.is_some_and(|since_ms| now_ms > since_ms + timeout_ms);
    }
}

/// Heartbeat latencies between this node and each peer, in both directions. A node has one instance, because
/// a slow link affects all shards.
#[derive(Debug)]
pub struct PeerLatencies {
    timeout_ms: u64,
    peers: BTreeMap<NodeId, PeerLatency>,
}

#[derive(Clone, Copy, Debug, Default)]
struct PeerLatency {
    /// Latency from sending a heartbeat to receiving its ack. A primary uses it to measure a follower.
    outbound: SlownessDetector,
    /// Latency from sending an ack to receiving the heartbeat that confirms it, which exceeds the round trip
    /// by up to one heartbeat interval. A follower uses it to measure a primary.
    inbound: SlownessDetector,
}

impl PeerLatencies {
    /// Creates an empty tracker. A peer counts as slow once all its responses have been slow for
    /// `timeout_ms`.
    #[must_use]
    pub fn new(timeout_ms: u64) -> Self {
        Self { timeout_ms, peers: BTreeMap::new() }
    }

    /// Records the ack of a heartbeat that was sent to `peer` at `sent_ms`.
    pub fn record_ack(&mut self, now_ms: u64, peer: NodeId, sent_ms: u64) {
        self.peers.entry(peer).or_default().outbound.record(now_ms, sent_ms, self.timeout_ms);
    }

    /// Records a heartbeat from `peer` that confirms the ack sent at `ack_sent_ms`.
    pub fn record_confirmation(&mut self, now_ms: u64, peer: NodeId, ack_sent_ms: u64) {
        // A longer gap means that the peer was down or had no heartbeats to send, not that it is slow.
        if now_ms.saturating_sub(ack_sent_ms) <= self.timeout_ms {
            self.peers.entry(peer).or_default().inbound.record(now_ms, ack_sent_ms, self.timeout_ms);
        }
    }

    /// Returns whether `peer` is slow while another peer is fast. If all peers are slow, the cause is this
    /// node's own link.
    #[must_use]
    pub fn is_peer_slow(&self, now_ms: u64, peer: NodeId) -> bool {
        let is_slow = |link: &PeerLatency| {
            link.outbound.is_slow(now_ms, self.timeout_ms) || link.inbound.is_slow(now_ms, self.timeout_ms)
        };
        let is_fast = |link: &PeerLatency| {
            link.outbound.is_fast(now_ms, self.timeout_ms) || link.inbound.is_fast(now_ms, self.timeout_ms)
        };
        let mut others = self.peers.iter().filter(|(other, _)| **other != peer);
        self.peers.get(&peer).is_some_and(is_slow) && others.any(|(_, link)| is_fast(link) && !is_slow(link))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requires_sustained_slow_responses() {
        let mut detector = SlownessDetector::default();
        let mut is_slow_after = |appended_ms: u64, latency_ms: u64| {
            detector.record(appended_ms + latency_ms, appended_ms, 2_000);
            detector.is_slow(appended_ms + latency_ms, 2_000)
        };
        assert!(!is_slow_after(1_000, 900) && !is_slow_after(1_900, 900), "not slow for long enough yet");
        assert!(is_slow_after(2_200, 900));
        assert!(!is_slow_after(3_200, 500), "one fast response resets the detector");
        assert!(!is_slow_after(4_000, 900) && !is_slow_after(5_000, 900));
        assert!(!is_slow_after(9_000, 900), "slow responses before an idle period do not count");
        assert!(!is_slow_after(10_000, 900) && is_slow_after(10_500, 900));
        assert!(
            detector.is_slow(13_400, 2_000) && !detector.is_slow(13_401, 2_000),
            "the slow state expires"
        );
    }

    #[test]
    fn peer_is_slow_only_if_another_is_fast() {
        let (fast, slow) = (NodeId(1), NodeId(2));
        let mut latencies = PeerLatencies::new(2_000);
        let heartbeats = |latencies: &mut PeerLatencies, from_ms: u64, fast_latency_ms: u64| {
            for sent_ms in (from_ms..from_ms + 4_000).step_by(250) {
                latencies.record_ack(sent_ms + 700, slow, sent_ms);
                latencies.record_ack(sent_ms + fast_latency_ms, fast, sent_ms);
            }
            from_ms + 4_450
        };
        let now_ms = heartbeats(&mut latencies, 1_000, 1);
        assert!(latencies.is_peer_slow(now_ms, slow) && !latencies.is_peer_slow(now_ms, fast));
        let now_ms = heartbeats(&mut latencies, 10_000, 600);
        assert!(!latencies.is_peer_slow(now_ms, slow), "all peers are slow, so the local link is the cause");
        assert!(!latencies.is_peer_slow(now_ms + 60_000, slow), "the measurements have expired");
    }

    #[test]
    fn detects_slow_primary_from_late_confirmations() {
        let (fast, slow) = (NodeId(1), NodeId(2));
        let mut latencies = PeerLatencies::new(2_000);
        for sent_ms in (1_000..5_000).step_by(250) {
            latencies.record_confirmation(sent_ms + 250, fast, sent_ms);
            latencies.record_confirmation(sent_ms + 600, slow, sent_ms);
        }
        assert!(latencies.is_peer_slow(5_350, slow) && !latencies.is_peer_slow(5_350, fast));
        latencies.record_confirmation(60_000, fast, 4_750);
        assert!(!latencies.is_peer_slow(60_000, fast), "an idle minute is not slowness");
    }
}
