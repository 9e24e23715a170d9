//! Logging and self-monitoring. Logs go to stderr. With self-monitoring on, the process also buffers its
//! request spans and log lines and writes them, with its metrics, to a [`SelfMonitoringSink`] that the binary
//! supplies.

mod logging;
mod self_monitoring;

pub use logging::{LogFilterError, LogFormat, check_log_filter, init_logging};
pub use self_monitoring::{
    LineBuffer, SelfMonitoringSink, Source, SpanBuffer, TARGET, TENANT, TelemetryBuffers, current_trace_id,
    current_traceparent, is_collecting_spans, run_self_monitoring,
};
