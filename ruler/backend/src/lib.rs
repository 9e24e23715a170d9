//! Implements the traits of the ruler and the notifier with the query engine and correlation, and runs the loop that
//! inspects tenants.
//!
//! The ruler always runs in a proxy, but its core does not depend on the engine. Features that need both belong here.

mod correlation;
mod inspection;
mod notification_backend;
mod query;
mod rollup;
mod scheduled;
#[cfg(feature = "sql")]
mod sql;

pub use correlation::ProxyCorrelationBackend;
pub use inspection::Inspector;
pub use notification_backend::ProxyNotificationBackend;
pub use query::ProxyQueryBackend;
pub use scheduled::ProxyScheduledBackend;
#[cfg(feature = "sql")]
pub use sql::SqlRuleRunner;
