//! What the receivers of log records share: from a decoder into a request's routing, and the answers in plain text.

use axum::response::{IntoResponse, Response};
use http::StatusCode;

use super::arrived::Routing;
use super::failed;
use crate::decode::logs::Recorder;
use crate::error::Error;
use crate::in_flight::Held;
use crate::outcome::{Outcome, Rejected};
use crate::route::RecordIdentity;

/// Hands a decoder of a body of so many bytes what takes its records, and reserves what those take.
pub(super) fn record<R>(
    identity: RecordIdentity,
    size: usize,
    decoded_limit: usize,
    held: &mut Held,
    routing: Routing<'_>,
    decode: impl FnOnce(&mut Recorder<'_>) -> Result<R, Error>,
) -> Result<R, Error> {
    // Chunks are mostly smaller than the request; what is beyond is reserved once known.
    held.grow(size)?;
    let result = routing.router.records(identity, decoded_limit, decode)?;
    held.grow(routing.router.bytes().saturating_sub(size))?;
    Ok(result)
}

/// The answer for shippers that read a status and perhaps a text. What may succeed later is 503, what never will is 400:
/// some of them repeat everything else for ever, 413 and 415 among it.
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

/// The status of an error for shippers.
pub(super) fn status(error: &Error) -> StatusCode {
    match error {
        Error::Nothing(_) | Error::Internal(_) => error.http_status(),
        error if error.retryable() => error.http_status(),
        _ => StatusCode::BAD_REQUEST,
    }
}

/// How many records were refused, and why.
pub(super) fn refused(rejected: &Rejected) -> String {
    format!("{} refused: {}", rejected.records, rejected.reasons.join("; "))
}
