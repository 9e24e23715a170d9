//! The receivers and scrape jobs that administrators add through the API, without a file or a restart.
//!
//! Each is an `entry` of the configuration store, with the fields that its `kind` lists. The entries of a `section` are
//! rendered as an Alertmanager or Prometheus file, which the usual parsers validate and load. That file is also the export.
//!
//! The fields are an allow list, so an entry can refer to no file and no proxy. Its secrets are encrypted together with the
//! addresses that they are sent to, with the keys in a [`SecretKeyFile`].

mod api;
mod entry;
mod kind;
mod receivers;
mod scrape_jobs;
mod secret_key;
mod section;

pub use api::routes;
pub use receivers::StoredReceivers;
pub use scrape_jobs::{ScrapeJobTexts, StoredScrapeJobs};
pub use secret_key::SecretKeyFile;
