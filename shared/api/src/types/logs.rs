//! The parameters of log export and live tail. Times are text, because they keep Loki's nanosecond precision.

use crate::parameters::parameters;
use crate::time::DurationParam;

parameters! {
    /// The parameters that select log lines. The server reads them with the parsers of the Loki API.
    pub struct LogLineParams {
        /// A LogQL log query.
        pub query: String,
        /// Unix seconds, Unix nanoseconds or RFC 3339. Defaults to `since` before `end`.
        pub start: String,
        /// Unix seconds, Unix nanoseconds or RFC 3339. Defaults to now. A tail does not stop there.
        pub end: String,
        /// Defaults to one hour.
        pub since: Option<DurationParam>,
        /// Maximum number of existing lines. Defaults to 100 in a tail, and to no limit in an export.
        pub limit: Option<u64>,
    }
}

parameters! {
    /// A request for all matching log lines.
    pub struct LogExportParams {
        /// The lines to export.
        pub lines: LogLineParams,
        /// `forward` (the default) or `backward`.
        pub direction: String,
        /// Continues after the line that has this cursor.
        pub cursor: String,
        /// `deny` (the default) or `allow`.
        pub partial_response: String,
    }
}

parameters! {
    /// A request for new log lines.
    pub struct LogTailParams {
        /// The lines to follow.
        pub lines: LogLineParams,
        /// The number of seconds by which lines are delayed, at most 5.
        pub delay_for: Option<u64>,
        /// The duration of the response. The default and maximum is 5 minutes.
        pub duration: Option<DurationParam>,
        /// Continues at this checkpoint of an earlier tail.
        pub resume: String,
    }
}
