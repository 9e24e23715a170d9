//! Query fragment execution on the data node.
//!
//! Dependencies point from the async shell to the synchronous core.
//!
//! The shell schedules the requests that `tricord_querier` has validated. A fragment that `fast_path` knows to be
//! cheap runs on the receiving thread, and any other fragment runs on the thread pools in `workers`. In both
//! cases a `task` splits the shards into batches and merges their partials. `response_stream` encodes the result.
//!
//! The core evaluates a fragment over one storage reader, with no async code and no clock. `dispatch` selects
//! the module for the fragment's signal: `metric`, `log`, `trace` or `profile`, or `catalog` and `sql` for
//! several signals. `limit` applies result limits across batches.

mod catalog;
mod dispatch;
mod fast_path;
mod limit;
mod log;
mod metric;
mod profile;
mod response_stream;
#[cfg(feature = "sql")]
mod sql;
mod task;
#[cfg(test)]
mod test_store;
mod trace;
mod workers;

use tricord_wire::{Error, ErrorKind};

pub use fast_path::{FastPathCache, FragmentFingerprint, INLINE_TIME_BUDGET};
pub use response_stream::EncodedResponse;
pub use task::FragmentTask;
pub use trace::sample;
pub use workers::{QueryPools, run_parallel};

/// Converts a time, duration or count, saturating at the maximum.
#[inline]
fn to_int(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Returns the error for a result that exceeds `limit` bytes.
fn too_many_bytes(limit: u64) -> Error {
    let message = format!(
        "query result exceeds the limit of {limit} bytes on one data node; aggregate more, use a \
         shorter range or a longer step, or raise the proxy's max_partial_bytes"
    );
    Error::new(ErrorKind::Limit, message)
}

/// Returns the error for an invalid request.
pub fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Invalid, message)
}
