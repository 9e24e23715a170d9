//! Counts calls, durations, errors and the edges of the service graph in spans, and converts the counts to series.
//!
//! [`SpanCounter`] counts the spans of one shard, and [`PeriodOutbox`] batches the counts of all shards. Neither reads a
//! clock or does I/O. `tricord_querier` supplies the spans, ends the periods and delivers the batches.

mod counter;
mod directory;
mod durations;
mod edge_key;
mod edges;
mod labels;
mod outbox;
mod pairing;
mod peers;
mod roots;
mod series;
mod settings;
mod span;

pub use counter::{CounterConfig, SpanCounter};
pub use directory::ServiceDirectory;
pub use edges::remove_scopes;
pub use outbox::{PendingPeriod, PeriodOutbox, TARGET_GROUP_BYTES, TenantMessage};
pub use settings::{Histograms, SpanMetricsConfig};
