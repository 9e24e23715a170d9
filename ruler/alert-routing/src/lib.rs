//! Decides who is notified about an alert, and when.
//!
//! A [`RouteTree`] assigns an alert to receivers and groups, an [`Inhibitor`] finds the alerts that other
//! alerts suppress, and [`TimeIntervals`] mute routes at recurring times. All three are deserialized from
//! Alertmanager's configuration file and behave as in Alertmanager. Fingerprints and group keys are equal to
//! Alertmanager's byte for byte, because receivers deduplicate by them. On-call schedules determine which
//! person is on call.
//!
//! Nothing here reads a clock or performs I/O. Times are Unix milliseconds.

mod error;
mod inhibition;
mod labels;
mod matcher;
mod route;
mod schedule;
mod time_interval;

pub use error::ConfigError;
pub use inhibition::{InhibitRule, Inhibitor};
pub use labels::{Fingerprint, LabelSet, compare_alerts, format_labels};
pub use matcher::LabelMatcher;
pub use route::{RouteConfig, RouteError, RouteOptions, RouteTree};
pub use schedule::{Schedule, ScheduleConfig, ScheduleOverride, Shift, find_gaps};
pub use time_interval::{NamedTimeInterval, TimeInterval, TimeIntervals};
