//! The length of a batch, and its faults.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};

#[derive(Clone, Copy, Debug)]
pub(super) enum StopTarget {
    /// The proxy that holds the lease on notifications at that time.
    NotifyingProxy,
    Process(&'static str),
}

#[derive(Clone, Copy, Debug)]
pub(super) enum StopMethod {
    Kill,
    Pause,
    /// Restarts the process at once, as in a rolling restart.
    Terminate,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    /// The time since the cluster has recovered from the previous fault.
    pub(super) delay: Duration,
    pub(super) target: StopTarget,
    pub(super) method: StopMethod,
    pub(super) downtime: Duration,
}

pub(super) struct BatchSchedule {
    /// The plans start within this period.
    pub(super) period_ms: u64,
    pub(super) faults: Vec<Fault>,
    /// Whether the batch waits until the alerts of LogQL and TraceQL rules have resolved. After a late event, they fire
    /// for more than a minute.
    pub(super) awaits_late_alerts: bool,
}

impl BatchSchedule {
    /// Returns a schedule of less than a minute. It ends with a rolling restart of the proxies, because a new process
    /// looks for late events immediately.
    pub(super) fn short() -> Self {
        let faults = [
            (StopTarget::Process("querier-1"), StopMethod::Kill),
            (StopTarget::NotifyingProxy, StopMethod::Kill),
            (StopTarget::Process("proxy-1"), StopMethod::Terminate),
            (StopTarget::Process("proxy-2"), StopMethod::Terminate),
        ];
        let (delay, downtime) = (Duration::from_millis(500), Duration::from_secs(3));
        let faults = faults.map(|(target, method)| Fault { delay, target, method, downtime });

        Self { period_ms: 8_000, faults: faults.to_vec(), awaits_late_alerts: false }
    }

    /// Returns a schedule of about three minutes, with all kinds of faults in a random order.
    pub(super) fn full(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let mut faults = [
            (StopTarget::NotifyingProxy, StopMethod::Kill),
            (StopTarget::NotifyingProxy, StopMethod::Pause),
            (StopTarget::NotifyingProxy, StopMethod::Terminate),
            (StopTarget::Process("proxy-2"), StopMethod::Kill),
            (StopTarget::Process("querier-1"), StopMethod::Kill),
            (StopTarget::Process("querier-2"), StopMethod::Terminate),
            (StopTarget::Process("ingester-1"), StopMethod::Kill),
            (StopTarget::Process("metadata-1"), StopMethod::Kill),
        ];
        faults.shuffle(rng);
        let faults = faults.map(|(target, method)| Fault {
            delay: Duration::from_millis(rng.random_range(2_000..12_000)),
            target,
            method,
            downtime: Duration::from_millis(rng.random_range(2_500..4_000)),
        });

        Self { period_ms: 80_000, faults: faults.to_vec(), awaits_late_alerts: true }
    }
}
