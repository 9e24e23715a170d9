//! Replacing a Prometheus server: scraping, HA pairs, write relabeling and importing history.

mod scraping;
mod prometheus_file;
mod ha_pairs;
mod scrape_cluster;
mod kubernetes;
mod vmctl;
mod write_relabeling;
mod guide;
