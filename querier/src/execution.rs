//! Query fragment execution on the data node.
//!
//! Dependencies point from the async shell to the synchronous core.
//!
//! The shell handles requests and schedules work. `handler` validates a request and applies its timeout. A
//! fragment that `fast_path` knows to be cheap runs on the receiving thread, and any other fragment runs on
//! the thread pools in `workers`. In both cases a `task` splits the shards into batches and merges their
//! partials. `response_stream` encodes the result.
//!
//! The core evaluates a fragment over one storage reader, with no async code and no clock. `dispatch` selects
//! the module for the fragment's signal: `metric`, `log`, `trace` or `profile`, or `catalog` and `sql` for
//! several signals. `limit` applies result limits across batches.

mod catalog;
mod dispatch;
mod fast_path;
mod handler;
mod limit;
mod log;
mod metric;
mod profile;
mod response_stream;
#[cfg(feature = "sql")]
mod sql;
mod task;
mod trace;
mod workers;

use tricord_wire::{Error, ErrorKind};

pub(crate) use handler::{ExecutorLimits, FragmentExecutor};
pub(crate) use trace::sample;

/// Returns the error for a result that exceeds `limit` bytes.
fn too_many_bytes(limit: u64) -> Error {
    let message = format!(
        "query result exceeds the limit of {limit} bytes on one data node; aggregate more, use a \
         shorter range or a longer step, or raise the proxy's max_partial_bytes"
    );
    Error::new(ErrorKind::Limit, message)
}

/// Returns the error for an invalid request.
fn invalid(message: impl Into<String>) -> Error {
    Error::new(ErrorKind::Invalid, message)
}
