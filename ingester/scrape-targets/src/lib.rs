//! Decides what an ingester scrapes: parses scrape jobs, relabels discovered targets, shares them among the
//! scrapers and reports their state. The ingester runs the scrapes, so no code here runs per sample.

mod config;
mod error;
mod membership;
mod probe;
mod profiling;
mod status;
mod target;

pub use config::{ScrapeConfig, ScrapeJob, ScrapeSettings};
pub use error::ConfigError;
pub use membership::{ScraperMembership, TargetOwnership};
pub use probe::{ProbeKind, ProbeSettings};
pub use profiling::{PprofEndpoint, PprofMode, ProfileSettings};
pub use status::{ActiveTarget, ScrapePoolStatus, ScrapeReport, TargetRegistry};
pub use target::{ScrapeTarget, build_target};
