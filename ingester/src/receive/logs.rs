//! Code shared by the log receivers: routing of decoded records, and plain-text responses.

use axum::response::{IntoResponse, Response};
use http::StatusCode;

use super::arrived::Routing;
use super::failed;
use crate::decode::logs::Recorder;
use crate::error::Error;
use crate::in_flight::Held;
use crate::outcome::{Outcome, Rejected};
use crate::route::RecordIdentity;

/// Runs `decode` with a recorder that routes each record, and reserves memory for the result. `size` is the
/// body size in bytes.
pub(super) fn record<R>(
    identity: RecordIdentity,
    size: usize,
    decoded_limit: usize,
    held: &mut Held,
    routing: Routing<'_>,
    decode: impl FnOnce(&mut Recorder<'_>) -> Result<R, Error>,
) -> Result<R, Error> {
    // The chunks are usually smaller than the body. Any excess is reserved after decoding.
    held.grow(size)?;
    let result = routing.router.records(identity, decoded_limit, decode)?;
    held.grow(routing.router.bytes().saturating_sub(size))?;
    Ok(result)
}

/// Builds the plain-text response for log shippers.
///
/// Transient failures get 503 and permanent failures get 400, because some shippers retry other statuses
/// indefinitely, including 413 and 415.
pub(super) fn answer(result: &Result<Outcome, Error>) -> Response {
    let error = match result {
        Ok(Outcome { rejected, .. }) if !rejected.fails() => return StatusCode::NO_CONTENT.into_response(),
        Ok(Outcome { written, rejected }) => {
            let text = format!("{} log records were written, {}\n", written.records, refused(rejected));
            return (StatusCode::BAD_REQUEST, text).into_response();
        }
        Err(error) => error,
    };
    failed(error, (status(error), format!("{error}\n")))
}

/// Returns the HTTP status that log shippers get for an error.
pub(super) fn status(error: &Error) -> StatusCode {
    match error {
        Error::Nothing(_) | Error::Internal(_) => error.http_status(),
        error if error.retryable() => error.http_status(),
        _ => StatusCode::BAD_REQUEST,
    }
}

/// Formats the number of rejected records and the reasons.
pub(super) fn refused(rejected: &Rejected) -> String {
    format!("{} refused: {}", rejected.records, rejected.reasons.join("; "))
}
