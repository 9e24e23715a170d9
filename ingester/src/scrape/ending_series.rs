//! Tracks the series of removed targets until their staleness markers are due.
//!
//! Another target can continue such a series, for example with `honor_labels`. Prometheus then rejects the
//! marker as out of order. Tricord stores late samples, so the scraper must leave the marker out.

use std::sync::atomic::{AtomicI64, Ordering};

use foldhash::{HashMap, HashSet};
use parking_lot::RwLock;

use crate::route::SeriesRoute;

/// The series of one scraper that wait for a staleness marker.
#[derive(Default)]
pub(super) struct EndingSeries(RwLock<HashMap<SeriesRoute, EndingEntry>>);

#[derive(Default)]
struct EndingEntry {
    /// The number of calls of [`EndingSeries::watch`] that have not been finished.
    watchers: usize,
    /// The time of the newest scrape that had the series while it was watched.
    scraped_ms: AtomicI64,
}

impl EndingSeries {
    /// Starts watching the series of a removed target. The caller must pass them to [`Self::finish`] later.
    pub(super) fn watch(&self, routes: impl Iterator<Item = SeriesRoute>) {
        let mut entries = self.0.write();
        for route in routes {
            entries.entry(route).or_default().watchers += 1;
        }
    }

    /// Records that a scrape at `time_ms` had these series.
    pub(super) fn record_scrape(&self, routes: impl Iterator<Item = SeriesRoute>, time_ms: i64) {
        let entries = self.0.read();
        if entries.is_empty() {
            return;
        }
        for entry in routes.filter_map(|route| entries.get(&route)) {
            entry.scraped_ms.fetch_max(time_ms, Ordering::Relaxed);
        }
    }

    /// Stops watching the series, and returns those that a target has exposed after `last_scrape_ms`.
    pub(super) fn finish(
        &self,
        routes: impl Iterator<Item = SeriesRoute>,
        last_scrape_ms: i64,
    ) -> HashSet<SeriesRoute> {
        let mut entries = self.0.write();
        let mut continued = HashSet::default();
        for route in routes {
            let Some(entry) = entries.get_mut(&route) else { continue };
            if *entry.scraped_ms.get_mut() > last_scrape_ms {
                continued.insert(route);
            }

            entry.watchers -= 1;
            if entry.watchers == 0 {
                entries.remove(&route);
            }
        }

        if entries.is_empty() {
            entries.shrink_to_fit();
        }
        continued
    }
}
