//! Loads the Prometheus Operator's ServiceMonitor, PodMonitor and PrometheusRule objects from Kubernetes.
//!
//! Each object is translated to documents in a format that Tricord already reads: a monitor to one entry of
//! `scrape_configs` per endpoint, and a PrometheusRule to a rule file. The role that runs them validates the
//! documents through [`DocumentParser`].
//!
//! `watches` mirrors the objects, `monitor` translates monitors, and `references` decides which Secrets,
//! ConfigMaps and files a monitor may use. `loader` accepts or rejects each object on its own, and `report`
//! logs and counts the results. Every process does this independently and writes nothing to Kubernetes.

mod config;
mod error;
mod kind;
mod loader;
mod monitor;
mod references;
mod report;
mod watches;

pub use config::{Config, ConfigError};
pub use kind::ObjectKind;
pub use loader::{DocumentParser, LoadedObjects, watch_objects};
