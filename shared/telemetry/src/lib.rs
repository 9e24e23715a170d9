//! Logging and self-monitoring.
//!
//! Logs go to stderr, as text or JSON. If self-monitoring is enabled, the process also collects its request
//! spans and log lines in bounded buffers, and periodically writes them and its metrics to a
//! [`SelfMonitoringSink`] that the binary supplies. [`current_traceparent`] propagates the trace context to
//! other processes.

mod logging;
mod self_monitoring;

pub use logging::{LogFilterError, LogFormat, check_log_filter, init_logging};
pub use self_monitoring::{
    LineBuffer, ProcessIdentity, SelfMonitoringSink, SpanBuffer, TARGET, TENANT, TelemetryBuffers,
    current_traceparent, is_collecting_spans, run_self_monitoring,
};
