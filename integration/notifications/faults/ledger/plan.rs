//! Generates the events and silences of a seed.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

use super::inbox::AlertKey;
use super::source::Source;

/// The `repeat_interval` of the seeds with repeats.
pub(super) const REPEAT_INTERVAL_MS: i64 = 6_000;

/// The life of one alert.
#[derive(Debug)]
pub(super) struct AlertPlan {
    pub(super) seed: u64,
    pub(super) source: Source,
    /// When the plan starts, in thousandths of the batch's period.
    pub(super) start_permille: u64,
    /// Whether the events are of a kind that the rule does not select.
    pub(super) is_harmless: bool,
    pub(super) writes: Vec<WritePlan>,
    pub(super) silence: Option<SilencePlan>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct WritePlan {
    /// The pause before the write.
    pub(super) pause_ms: u64,
    pub(super) count: i64,
    pub(super) lateness_ms: i64,
    /// If set, the request is repeated this long after its acknowledgement, as if the response had been lost.
    pub(super) retry_after_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SilencePlan {
    /// Whether the silence starts before the first event, instead of after the first notification.
    pub(super) is_early: bool,
    pub(super) end: SilenceEnd,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SilenceEnd {
    Never,
    Expiry { after_ms: i64 },
    Deletion { after_ms: u64 },
}

impl AlertPlan {
    /// Returns one plan for each source.
    pub(super) fn for_seed(seed: u64) -> [Self; Source::ALL.len()] {
        let rng = &mut StdRng::seed_from_u64(seed);
        Source::ALL.map(|source| {
            let write_count = if rng.random_bool(0.3) { 2 } else { 1 };
            Self {
                seed,
                source,
                start_permille: rng.random_range(0..1000),
                is_harmless: rng.random_bool(0.1),
                writes: (1..=write_count).map(|n| random_write(rng, source, n == write_count)).collect(),
                silence: random_silence(rng, source),
            }
        })
    }

    pub(super) fn key(&self) -> AlertKey {
        AlertKey { alertname: self.source.name(), seed: self.seed.to_string() }
    }

    /// Returns whether the alert's route repeats notifications during the test.
    pub(super) fn has_repeats(&self) -> bool {
        self.seed.is_multiple_of(5)
    }

    /// Returns whether the alert must never notify.
    pub(super) fn is_quiet(&self) -> bool {
        self.is_harmless
            || self.silence.is_some_and(|silence| silence.is_early && silence.end == SilenceEnd::Never)
    }
}

fn random_write(rng: &mut StdRng, source: Source, is_last: bool) -> WritePlan {
    let max_lateness_ms = match source.is_metric() {
        true if is_last => 1_000,
        // The series is then silent for longer than the lookback.
        true => 20 * 60_000,
        // The longest leaves time for a failover before the five minutes are over.
        false => *[0, 3_000, 30_000, 285_000].choose(rng).unwrap(),
    };
    // Each profile is a request of its own.
    let max_burst = if source == Source::SqlProfiles { 3 } else { 40 };

    WritePlan {
        pause_ms: rng.random_range(1_100..2_000),
        count: if rng.random_bool(0.3) { rng.random_range(2..=max_burst) } else { 1 },
        lateness_ms: rng.random_range(max_lateness_ms / 3..=max_lateness_ms),
        retry_after_ms: rng.random_bool(0.3).then(|| rng.random_range(0..2_500)),
    }
}

/// Only the silences of lasting alerts end, because another alert might resolve at the same moment.
fn random_silence(rng: &mut StdRng, source: Source) -> Option<SilencePlan> {
    let ends = [
        SilenceEnd::Never,
        SilenceEnd::Expiry { after_ms: rng.random_range(3_000..9_000) },
        SilenceEnd::Deletion { after_ms: rng.random_range(2_000..7_000) },
    ];
    let (probability, end) =
        if source.is_lasting() { (0.7, *ends.choose(rng).unwrap()) } else { (0.2, SilenceEnd::Never) };

    rng.random_bool(probability).then(|| SilencePlan { is_early: rng.random_bool(0.5), end })
}
