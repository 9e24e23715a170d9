//! Runs simulated clients against the policy, in simulated time.

use super::*;

const MAX_DELAY: Duration = Duration::from_millis(40);
const COMMIT_TIME: Duration = Duration::from_millis(1);
const MINUTE: Duration = Duration::from_secs(60);

struct SimulatedNode {
    policy: CommitDelayPolicy,
    last_ack: Instant,
    commits: u32,
}

impl SimulatedNode {
    fn new(max_delay: Duration) -> Self {
        let now = Instant::now();
        Self { policy: CommitDelayPolicy::new(max_delay, now), last_ack: now, commits: 0 }
    }

    /// Returns the time of the acknowledgement.
    fn write(&mut self, now: Instant) -> Instant {
        let start = self.policy.record_write(now, now < self.last_ack).unwrap_or(now);
        assert!(start <= now + MAX_DELAY);

        let ack = start + COMMIT_TIME;
        self.commits += u32::from(ack != self.last_ack);
        self.last_ack = self.last_ack.max(ack);
        ack
    }

    /// Sends writes at irregular intervals, regardless of the responses.
    fn run_open_loop(&mut self, writes: u32, mean_interval_ms: u64) {
        let mut now = self.last_ack;
        for percent in [1, 150, 40, 249, 60].into_iter().cycle().take(writes as usize) {
            now += Duration::from_micros(mean_interval_ms * 10 * percent);
            self.write(now);
        }
    }

    /// Returns the number of writes in a minute, from clients that pause after each response.
    fn run_closed_loop(&mut self, clients: usize, pause_ms: u64) -> u32 {
        let end = self.last_ack + MINUTE;
        let mut next_writes = vec![self.last_ack; clients];
        let mut writes = 0;
        while let Some(next) = next_writes.iter_mut().min().filter(|next| **next < end) {
            *next = self.write(*next) + Duration::from_millis(pause_ms);
            writes += 1;
        }
        writes
    }
}

#[test]
fn independent_clients_share_commits_even_after_a_bulk_load() {
    let mut node = SimulatedNode::new(MAX_DELAY);
    node.run_closed_loop(4, 1);

    node.commits = 0;
    node.run_open_loop(60_000, 5);
    assert!(node.commits < 12_000, "{}", node.commits);
}

#[test]
fn measurements_take_a_small_share_of_the_writes_at_a_low_rate() {
    let start = Instant::now();
    let mut policy = CommitDelayPolicy::new(MAX_DELAY, start);

    let arrivals = (1..=10_000_u64).map(|index| start + Duration::from_millis(30 * index));
    let undelayed = arrivals.filter(|now| policy.record_write(*now, true).is_none()).count();
    assert!((200..500).contains(&undelayed), "{undelayed}");
}

#[test]
fn rare_writes_and_a_zero_limit_disable_the_delay() {
    for (max_delay, mean_interval_ms) in [(MAX_DELAY, 90), (Duration::ZERO, 5)] {
        let mut node = SimulatedNode::new(max_delay);
        node.run_open_loop(1_000, mean_interval_ms);
        assert_eq!(node.commits, 1_000);
    }
}

#[test]
fn a_lone_sequential_client_is_never_delayed() {
    assert_eq!(SimulatedNode::new(MAX_DELAY).run_closed_loop(1, 4), 12_000);
}

#[test]
fn closed_loop_clients_keep_their_throughput() {
    // Delayed, the eight clients have the same rate as the independent clients before them.
    for (clients, pause_ms) in [(1, 1), (2, 0), (8, 1), (16, 5), (8, 30)] {
        let undelayed = SimulatedNode::new(Duration::ZERO).run_closed_loop(clients, pause_ms);

        let mut node = SimulatedNode::new(MAX_DELAY);
        node.run_open_loop(1_000, 5);
        assert!(node.policy.phase.is_some());

        let writes = node.run_closed_loop(clients, pause_ms);
        assert!(writes * 100 >= undelayed * 97, "{clients} clients: {writes} of {undelayed}");
    }
}

#[test]
fn a_sequential_client_among_independent_clients_ends_the_delay() {
    let mut node = SimulatedNode::new(MAX_DELAY);
    // The delay starts after the first measurement.
    node.run_open_loop(MIN_MEASUREMENT_WRITES as u32 + 3, 20);
    assert!(node.policy.phase.is_some());

    let is_delayed = |_: &u32| {
        let sent = node.last_ack;
        let ack = node.write(sent);
        // An independent write arrives late in each group.
        node.write(ack - COMMIT_TIME - (ack - sent - COMMIT_TIME) / 4);
        node.policy.phase.is_some()
    };
    let delayed_writes = (0..1_000).take_while(is_delayed).count();
    assert!(delayed_writes < 15, "{delayed_writes}");
}
