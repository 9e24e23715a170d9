//! Tricord's own routes for logs and traces.

use crate::Opaque;
use crate::types::admin::PinParams;
use crate::types::logs::{LogExportParams, LogTailParams};
use crate::types::trace_analysis::{TraceAnalysisParams, TraceAnalysisView};

crate::endpoint::endpoints! {
    group "signals";

    under ["/api/v1"] {
        /// [Export all matching log lines](query-apis.md#exporting-logs)
        EXPORT_LOGS(LogExportParams) -> Opaque = GET|POST ["/logs/export"], Read;
        /// [Live tail as newline-delimited JSON](query-apis.md#live-tail)
        TAIL_LOGS(LogTailParams) -> Opaque = GET|POST ["/logs/tail"], Read;
        /// [Trace analysis](trace-queries.md#trace-analysis)
        ANALYZE_TRACE(TraceAnalysisParams) -> TraceAnalysisView = GET ["/traces/{id}/analysis"], Read;
        /// [Pin traces](retention.md#pinning-traces)
        PIN_TRACES(PinParams) -> () = POST|PUT ["/traces/pin"], Admin;
    }
}
