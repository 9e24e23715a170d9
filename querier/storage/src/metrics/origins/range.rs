//! Consecutive data points of one OTLP input, and the rules for which input can follow which.

use tricord_model::{Origin, SeriesView};

/// The times within one export differ by less than this. A sender reads its clock for each metric.
const EXPORT_DURATION_MS: i64 = 1000;
/// The assumed export interval, if neither of two inputs has sent two points.
const DEFAULT_INTERVAL_MS: i64 = 10_000;
/// An input that reports less often is assumed to report only on events.
const MAX_INTERVAL_MS: i64 = 120_000;
/// Start times this close can be readings of the same time. One that is computed from an uptime is off by up to two
/// seconds in either direction.
const START_TOLERANCE_MS: u64 = 4000;
/// Readings of an uptime in seconds differ by whole seconds, plus or minus this.
const CLOCK_SKEW_MS: u64 = 20;

/// Consecutive data points of one origin in a series. Unless they are deltas, they also have one start time.
#[derive(Clone, Copy)]
pub(crate) struct OriginRange {
    /// Its `start_ms` is the start time of the first point, or 0 if that is unknown.
    pub(crate) origin: Origin,
    pub(super) first_ms: i64,
    pub(super) last_ms: i64,
    /// The shortest known time between two points of the origin, or 0 if there is only one.
    interval_ms: u32,
    is_delta: bool,
    /// Whether the samples have no start time, although the points do.
    is_gauge: bool,
    /// Whether ranges with different start times were merged into this one.
    is_merged: bool,
}

impl OriginRange {
    /// Returns the range of the data point in `view`, or `None` if it has no origin or no sample.
    #[inline]
    pub(crate) fn from_point(origin: Origin, view: &SeriesView<'_>) -> Option<Self> {
        if origin == Origin::NONE {
            return None;
        }
        let sample = view.samples().iter().next()?;
        Some(Self::new(origin, sample.t_ms, sample.start_ms, view.is_delta()))
    }

    pub(super) fn new(origin: Origin, t_ms: i64, sample_start_ms: i64, is_delta: bool) -> Self {
        let is_gauge = origin.start_ms != 0;
        let start_ms = if is_gauge { origin.start_ms } else { sample_start_ms };
        // A start after the point is invalid, as when it was converted from the staleness marker of a `_created` series.
        let origin = Origin { start_ms: if start_ms <= t_ms { start_ms } else { 0 }, ..origin };
        Self { origin, first_ms: t_ms, last_ms: t_ms, interval_ms: 0, is_delta, is_gauge, is_merged: false }
    }

    /// Returns the time of the last point.
    pub(crate) fn last_ms(&self) -> i64 {
        self.last_ms
    }

    /// Returns the start time that distinguishes senders with the same origin, or 0 if there is none.
    #[inline]
    pub(crate) fn sender_start_ms(&self) -> i64 {
        if self.is_delta { 0 } else { self.origin.start_ms }
    }

    /// Returns whether the origins are equal apart from their start times.
    #[inline]
    pub(crate) fn has_same_origin(&self, other: &Self) -> bool {
        self.origin == Origin { start_ms: self.origin.start_ms, ..other.origin }
    }

    /// Returns whether `point` has this range's origin, and no other start time.
    #[inline]
    pub(super) fn has_sender_of(&self, point: &Self) -> bool {
        let start_ms = point.sender_start_ms();
        self.has_same_origin(point) && (start_ms == 0 || start_ms == self.origin.start_ms)
    }

    pub(super) fn covers(&self, point: &Self) -> bool {
        (self.first_ms..=self.last_ms).contains(&point.last_ms)
    }

    /// Returns whether the range's points may have any start time.
    pub(super) fn has_unknown_starts(&self) -> bool {
        self.is_merged || self.sender_start_ms() == 0
    }

    /// Returns whether several points have shown that the start time does not change with each export.
    pub(super) fn has_stable_start(&self) -> bool {
        self.first_ms < self.last_ms && !self.has_unknown_starts()
    }

    /// Returns the start time if it precedes the first point. Some senders use each point's timestamp as its start.
    fn known_start_ms(&self) -> Option<i64> {
        Some(self.origin.start_ms).filter(|start_ms| *start_ms != 0 && *start_ms < self.first_ms)
    }

    /// Returns the export interval of `earlier`, or else of this range.
    fn known_interval_ms(&self, earlier: &Self) -> Option<i64> {
        [earlier.interval_ms, self.interval_ms]
            .into_iter()
            .find(|interval_ms| *interval_ms > 0)
            .map(i64::from)
    }

    /// Returns the known or assumed export interval, within the bounds for periodic exports.
    fn clamped_interval_ms(&self, earlier: &Self) -> i64 {
        self.known_interval_ms(earlier)
            .unwrap_or(DEFAULT_INTERVAL_MS)
            .clamp(EXPORT_DURATION_MS, MAX_INTERVAL_MS)
    }

    #[inline]
    fn observe_interval(&mut self, distance_ms: u64) {
        let distance_ms = u32::try_from(distance_ms).unwrap_or(u32::MAX);
        if distance_ms > 0 && (self.interval_ms == 0 || distance_ms < self.interval_ms) {
            self.interval_ms = distance_ms;
        }
    }

    #[inline]
    pub(super) fn add(&mut self, point: &Self) {
        let t_ms = point.last_ms;
        self.observe_interval(t_ms.abs_diff(self.first_ms));
        self.observe_interval(t_ms.abs_diff(self.last_ms));

        self.last_ms = self.last_ms.max(t_ms);
        if t_ms < self.first_ms {
            self.first_ms = t_ms;
            if self.is_delta {
                self.origin.start_ms = point.origin.start_ms;
            }
        }
    }

    /// Takes over the export interval of an earlier range with the same origin.
    pub(super) fn inherit_interval(&mut self, earlier: &Self) {
        self.observe_interval(earlier.interval_ms.into());
        self.observe_interval(self.first_ms.abs_diff(earlier.last_ms));
    }

    /// Extends this range over the next one, which has the same origin.
    pub(super) fn merge(&mut self, next: &Self) {
        self.last_ms = next.last_ms;
        self.is_merged = true;
        self.observe_interval(next.interval_ms.into());
    }

    /// Returns whether this range can continue `earlier`, which has the same origin but another start time: the sender
    /// has restarted, or its start time varies. `own` is the last range with this start time before `earlier`.
    pub(super) fn can_continue(&self, earlier: &Self, own: Option<&Self>) -> bool {
        let start_ms = self.origin.start_ms;
        let gap_ms = self.first_ms.saturating_sub(earlier.last_ms);
        if gap_ms <= 0 {
            return false;
        }
        if start_ms == 0 || earlier.origin.start_ms == 0 || start_ms >= earlier.last_ms {
            return true;
        }

        // Workers that start together also export together, whereas one sender exports once per interval.
        let is_next_export = gap_ms >= self.clamped_interval_ms(earlier) * 9 / 20;
        let shift_ms = start_ms.abs_diff(earlier.origin.start_ms);
        let is_jitter = is_next_export && shift_ms <= START_TOLERANCE_MS;

        if let Some(own) = own {
            let is_rounding = shift_ms.saturating_add(CLOCK_SKEW_MS) % 1000 <= 2 * CLOCK_SKEW_MS;
            let interval_ms = self.known_interval_ms(earlier).unwrap_or(DEFAULT_INTERVAL_MS);
            let is_punctual = (gap_ms - interval_ms).abs() <= interval_ms / 20;
            // If `earlier` has not replaced one of this sender's exports, it is another sender.
            return is_jitter && (is_rounding || is_punctual) && self.has_missed_export(own) != Some(false);
        }

        // A start moves when a Collector recomputes it, and a successor can start before its predecessor's last point.
        // If the senders are concurrent after all, the earlier one returns and collides.
        if earlier.has_stable_start() && gap_ms >= EXPORT_DURATION_MS {
            return true;
        }

        let starts_at_previous_export = is_next_export && start_ms >= earlier.last_ms - EXPORT_DURATION_MS;
        is_jitter || starts_at_previous_export || gap_ms > MAX_INTERVAL_MS
    }

    /// Returns whether this range's origin can have replaced that of `earlier`, which is a different one.
    pub(super) fn can_follow(&self, earlier: &Self) -> bool {
        let gap_ms = self.first_ms.saturating_sub(earlier.last_ms);
        let is_same_resource = self.origin.resource == earlier.origin.resource;
        // The first point that the Collector scrapes starts at its timestamp.
        let has_restarted = self.origin.start_ms >= earlier.last_ms.max(1)
            && (self.known_start_ms().is_some() || earlier.has_stable_start());

        if gap_ms <= 0 {
            return false;
        }
        if is_same_resource && self.origin.names != earlier.origin.names {
            // A start time that is new in every point does not show that the metric was renamed. Deltas have one, as do
            // the gauges of a delta reader.
            return has_restarted && !self.is_delta && (!self.is_gauge || earlier.has_stable_start());
        }
        if has_restarted {
            return true;
        }
        if let (Some(start_ms), Some(earlier_start_ms)) = (self.known_start_ms(), earlier.known_start_ms())
            && start_ms.abs_diff(earlier_start_ms) > START_TOLERANCE_MS
        {
            return false;
        }
        if is_same_resource {
            return gap_ms >= EXPORT_DURATION_MS;
        }

        // A successor first exports one interval after its start, when its predecessor's next point is due.
        gap_ms >= self.clamped_interval_ms(earlier) * 9 / 10
    }

    /// Returns whether the origin was inactive between `earlier` and this range, as before a rollback. `other` is between
    /// them. A delta sender is also silent while it has nothing to report.
    pub(super) fn can_resume(&self, earlier: &Self, other: &Self) -> bool {
        let start_ms = self.known_start_ms();
        // Collectors behind a load balancer may add different attributes to the same counter.
        let is_same_counter = start_ms.is_some() && start_ms == other.known_start_ms();
        let has_restarted = start_ms.is_some_and(|start_ms| start_ms > earlier.last_ms)
            && (!self.is_gauge || earlier.has_stable_start() || other.has_stable_start());

        !self.is_delta && (is_same_counter || has_restarted || self.has_missed_export(earlier) == Some(true))
    }

    /// Returns whether an export was due between `earlier` and this range, or `None` if the interval is unknown.
    fn has_missed_export(&self, earlier: &Self) -> Option<bool> {
        let interval_ms = self.known_interval_ms(earlier)?;
        Some(self.first_ms.saturating_sub(earlier.last_ms) > interval_ms * 3 / 2)
    }
}
