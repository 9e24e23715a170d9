//! Profile type IDs, and the labels that every profile has.

use std::fmt;

use serde::{Deserialize, Serialize};
use tricord_model::{Labels, METRIC_NAME};

/// The label that holds a profile's [`ProfileType`].
pub const PROFILE_TYPE_LABEL: &str = "__profile_type__";
/// The label that holds a profile's service.
pub const SERVICE_LABEL: &str = "service_name";
/// The service of profiles that were uploaded without one.
pub const UNKNOWN_SERVICE: &str = "unknown_service";

/// The prefixes of sample types that are levels. Some runtimes separate words with hyphens.
const LEVEL_PREFIXES: [&str; 5] = ["inuse_", "inuse-", "live_", "heap-live-", "heap_live_"];
/// The other sample types that are levels. Node.js, jemalloc and gperftools call the heap in use `objects`
/// and `space`.
const LEVEL_SAMPLE_TYPES: [&str; 10] = [
    "goroutine",
    "goroutineleak",
    "goroutines",
    "heap-space",
    "live",
    "objects",
    "space",
    "thread",
    "threadcreate",
    "threads",
];

/// A type ID in Pyroscope's format, `name:sample_type:unit:period_type:period_unit`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ProfileType(String);

impl ProfileType {
    /// The ID of CPU time profiles.
    pub const CPU: &'static str = "process_cpu:cpu:nanoseconds:cpu:nanoseconds";

    /// Joins the parts of an ID. Replaces characters that have a meaning in IDs and queries with `_`, and an
    /// empty name or sample type with `unknown`.
    #[must_use]
    pub fn new(name: &str, sample_type: &str, unit: &str, period_type: &str, period_unit: &str) -> Self {
        let [name, sample_type] =
            [name, sample_type].map(|part| if part.is_empty() { "unknown" } else { part });
        let is_reserved = |c: char| matches!(c, ':' | '{' | '}') || c.is_whitespace() || c.is_control();
        let parts = [name, sample_type, unit, period_type, period_unit];
        Self(parts.map(|part| part.replace(is_reserved, "_")).join(":"))
    }

    /// Derives the ID under which an upload is stored. `name` is the client's `__name__`, or empty.
    /// `sample_type` and `period_type` are pairs of a type and its unit. `is_wall` is whether any sample type
    /// of the upload is `wall`.
    #[must_use]
    pub fn derive(name: &str, sample_type: (&str, &str), period_type: (&str, &str), is_wall: bool) -> Self {
        let (sample, unit) = sample_type;
        let (period, period_unit) = period_type;

        let name = match (name.strip_prefix("godeltaprof_").unwrap_or(name), sample) {
            ("" | "wall", "cpu") => "process_cpu",
            ("", _) if is_wall => "wall",
            ("", _) if sample.starts_with("alloc_") || sample.starts_with("inuse_") => "memory",
            ("", "contentions" | "delay") => "mutex",
            ("", "goroutine" | "goroutines") => "goroutines",
            ("", _) if period == "cpu" => "process_cpu",
            ("", _) if period == "space" => "memory",
            ("", _) => sample,
            (name, _) => name,
        };

        Self::new(name, sample, unit, period, period_unit)
    }

    /// Returns the type of CPU time profiles.
    #[must_use]
    pub fn cpu() -> Self {
        Self(Self::CPU.to_owned())
    }

    /// Parses an ID. Returns `None` unless it has five parts, of which the first two are not empty.
    #[must_use]
    pub fn parse(id: &str) -> Option<Self> {
        let is_valid = id.split(':').count() == 5 && id.split(':').take(2).all(|part| !part.is_empty());
        is_valid.then(|| Self(id.to_owned()))
    }

    /// Returns the type of a series.
    #[must_use]
    pub fn from_labels(labels: &Labels) -> Option<Self> {
        Self::parse(labels.get(PROFILE_TYPE_LABEL)?)
    }

    /// Returns the ID.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    fn part(&self, index: usize) -> &str {
        self.0.split(':').nth(index).unwrap_or_default()
    }

    /// Returns the name, such as `process_cpu` or `memory`.
    #[must_use]
    pub fn name(&self) -> &str {
        self.part(0)
    }

    /// Returns the measured quantity, such as `cpu` or `inuse_space`.
    #[must_use]
    pub fn sample_type(&self) -> &str {
        self.part(1)
    }

    /// Returns the unit of the values, such as `nanoseconds`, `bytes` or `count`.
    #[must_use]
    pub fn unit(&self) -> &str {
        self.part(2)
    }

    /// Returns the quantity that triggers a sample. It may be empty.
    #[must_use]
    pub fn period_type(&self) -> &str {
        self.part(3)
    }

    /// Returns the unit of the sampling period. It may be empty.
    #[must_use]
    pub fn period_unit(&self) -> &str {
        self.part(4)
    }

    /// Returns whether the values are levels at one instant, which queries average over time instead of
    /// adding them.
    #[must_use]
    pub fn is_level(&self) -> bool {
        let sample_type = self.sample_type();
        LEVEL_SAMPLE_TYPES.contains(&sample_type)
            || LEVEL_PREFIXES.iter().any(|prefix| sample_type.starts_with(*prefix))
    }

    /// Returns `labels` with this type's `__name__` and [`PROFILE_TYPE_LABEL`], and with [`UNKNOWN_SERVICE`]
    /// if they have no service.
    #[must_use]
    pub fn series_labels(&self, labels: &Labels) -> Labels {
        let mut builder = labels.to_builder();
        builder.set(METRIC_NAME, self.name()).set(PROFILE_TYPE_LABEL, self.as_str());
        builder.set(SERVICE_LABEL, labels.get(SERVICE_LABEL).unwrap_or(UNKNOWN_SERVICE));
        builder.finish()
    }
}

impl fmt::Display for ProfileType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
