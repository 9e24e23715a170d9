//! Code shared by the log receivers: routing of decoded records, and plain-text responses.

use axum::response::{IntoResponse, Response};
use http::StatusCode;

use super::error_response;
use super::pipeline::RoutingContext;
use crate::decode::logs::RecordCollector;
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::outcome::{Rejections, WriteOutcome};
use crate::route::RecordIdentity;

/// Runs `decode` with a collector that routes each record, and reserves memory for the result. `size` is the
/// body size in bytes.
pub(super) fn route_records<R>(
    identity: RecordIdentity,
    size: usize,
    reservation: &mut InFlightReservation,
    routing: RoutingContext<'_>,
    decode: impl FnOnce(&mut RecordCollector<'_>) -> Result<R, Error>,
) -> Result<R, Error> {
    // The encoded log chunks are usually smaller than the body. Any excess is reserved after decoding.
    reservation.grow(size)?;
    let result = routing.router.add_records(identity, routing.decoded_limit, decode)?;
    reservation.grow(routing.router.bytes().saturating_sub(size))?;
    Ok(result)
}

/// Builds the plain-text response for log shippers.
///
/// Transient failures get 503 and permanent failures get 400, because some shippers retry other statuses
/// indefinitely, including 413 and 415.
pub(super) fn outcome_response(result: &Result<WriteOutcome, Error>) -> Response {
    let error = match result {
        Ok(WriteOutcome { rejected, .. }) if !rejected.is_failure() => {
            return StatusCode::NO_CONTENT.into_response();
        }
        Ok(WriteOutcome { written, rejected }) => {
            let message =
                format!("{} log records were written, {}\n", written.records, rejection_summary(rejected));
            return (StatusCode::BAD_REQUEST, message).into_response();
        }
        Err(error) => error,
    };
    error_response(error, (error_status(error), format!("{error}\n")))
}

/// Returns the HTTP status that log shippers get for an error.
pub(super) fn error_status(error: &Error) -> StatusCode {
    match error {
        Error::EmptyRequest(_) | Error::Internal(_) => error.http_status(),
        error if error.retryable() => error.http_status(),
        _ => StatusCode::BAD_REQUEST,
    }
}

/// Formats the number of rejected records and the reasons.
pub(super) fn rejection_summary(rejected: &Rejections) -> String {
    format!("{} rejected: {}", rejected.records, rejected.reasons.join("; "))
}
