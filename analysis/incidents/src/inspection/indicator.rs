//! The figures by which the requests of a service are compared with its past.

use tricord_correlation::causes::SILENCE_SYMPTOM;
use tricord_correlation::definitions::MetricUnit;
use tricord_correlation::reader::RequestSums;
use tricord_correlation::significance::{MIN_SHARE_INCREASE, quantile};

/// A figure of a service's requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Indicator {
    /// The share of failed requests.
    Failures,
    /// The mean duration in seconds.
    Latency,
    /// The requests per second. Lower values are worse.
    Traffic,
}

impl Indicator {
    pub(super) const ALL: [Self; 3] = [Self::Failures, Self::Latency, Self::Traffic];

    /// Returns the indicator that a symptom of root cause analysis changes.
    pub(super) fn from_symptom(symptom: &str) -> Option<Self> {
        let named = Self::ALL.into_iter().find(|indicator| symptom.starts_with(indicator.symptom()));
        named.or((symptom == "extra calls").then_some(Self::Latency))
    }

    pub(super) fn symptom(self) -> &'static str {
        ["failures", "slowness", SILENCE_SYMPTOM][self as usize]
    }

    pub(super) fn check_name(self) -> &'static str {
        ["failures", "latency", "traffic"][self as usize]
    }

    pub(super) fn title(self) -> &'static str {
        ["share of failed requests", "mean latency", "request rate"][self as usize]
    }

    pub(super) fn unit(self) -> MetricUnit {
        [MetricUnit::Ratio, MetricUnit::Seconds, MetricUnit::PerSecond][self as usize]
    }

    /// Returns the smallest rise of the failures or the latency that is a problem.
    pub(super) fn min_rise(self) -> f64 {
        if self == Self::Failures { MIN_SHARE_INCREASE } else { 0.01 }
    }

    /// Returns the smallest rise of the failures or the latency that can be critical.
    pub(super) fn critical_rise(self) -> f64 {
        10.0 * self.min_rise()
    }

    /// Returns the rises of the failures or the latency that are a warning and critical even if earlier days had them too.
    pub(super) fn max_familiar_rises(self) -> [f64; 2] {
        if self == Self::Failures { [0.01, 0.1] } else { [0.05, 1.0] }
    }

    /// Returns the value for the requests of a period. Without requests, only the traffic is a number.
    pub(super) fn value(self, sums: RequestSums, duration_ms: i64) -> f64 {
        match self {
            Self::Traffic => sums.count * 1000.0 / duration_ms as f64,
            _ if sums.count == 0.0 => f64::NAN,
            Self::Failures => sums.failures / sums.count,
            Self::Latency => sums.seconds / sums.count,
        }
    }

    pub(super) fn is_worse(self, value: f64, limit: f64) -> bool {
        if self == Self::Traffic { value < limit } else { value > limit }
    }

    /// Returns the worst value that is a number, or else NaN.
    pub(super) fn worst(self, values: impl IntoIterator<Item = f64>) -> f64 {
        values.into_iter().fold(f64::NAN, if self == Self::Traffic { f64::min } else { f64::max })
    }
}

/// Returns the median of the values that are numbers, or else NaN.
pub(super) fn median(values: impl Iterator<Item = f64> + Clone) -> f64 {
    let lower = quantile(values.clone(), 0.5);
    let upper = quantile(values.map(|value| -value), 0.5);
    lower.zip(upper).map_or(f64::NAN, |(lower, upper)| lower.midpoint(-upper))
}
