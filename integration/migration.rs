//! Replacing a Prometheus server: scraping, HA pairs, write relabeling and importing history.

mod guide;
mod ha_pairs;
mod import;
pub(crate) mod kubernetes;
mod probes;
mod prometheus_file;
mod scrape_cluster;
mod scrape_differential;
mod scrape_staleness;
mod scraping;
mod vmctl;
mod write_relabeling;
