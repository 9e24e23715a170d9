//! Lookups for alert enrichment: the service that an alert is about, the calls between services, and
//! troubleshooting hints. The ruler reaches them through a trait that the binary implements.

mod calls;
mod hints;
mod identity;

pub use calls::{CallCounts, list_calls};
pub use hints::{AlertHints, ErrorLines, HintRequest, find_hints};
pub use identity::{AlertCatalog, AlertSubject, ServiceMatch};
