//! Replacing a Prometheus server: scraping, HA pairs, write relabeling and importing history.

mod import;
