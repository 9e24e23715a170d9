//! The checks and the response that the routes for deleting data share.

use std::ops::Range;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tricord_model::{DeletionSpec, Tenant};
use tricord_proxy_engine::Error;

use super::params::RequestParams;
use super::reply::WARNING_HEADER;
use crate::state::Proxy;

/// Numbers that read as dates, such as 20260501. As Unix times, they are in 1970.
const COMPACT_DATES: Range<f64> = 19_700_101.0..21_000_101.0;

/// The units in which a route accepts Unix times.
#[derive(Clone, Copy)]
pub(super) enum TimeUnits {
    Seconds,
    SecondsOrNanoseconds,
}

/// Rejects a `start` or `end` that was probably meant in another unit, and would select far too much data.
pub(super) fn reject_ambiguous_times(params: &RequestParams, units: TimeUnits) -> Result<(), Error> {
    let (other_units, advice) = match units {
        TimeUnits::Seconds => (1e12..f64::INFINITY, "Unix seconds"),
        TimeUnits::SecondsOrNanoseconds => (1e10..1e17, "Unix seconds, Unix nanoseconds"),
    };

    for name in ["start", "end"] {
        let text = params.get(name);
        if params.all(name).any(|other| other != text) {
            return Err(Error::invalid_parameter(name, "it is repeated with different values"));
        }

        if text.parse().is_ok_and(|time: f64| other_units.contains(&time) || COMPACT_DATES.contains(&time)) {
            let reason =
                format!("the time {text:.32} is ambiguous, so nothing was deleted; use {advice} or RFC 3339");
            return Err(Error::invalid_parameter(name, reason));
        }
    }
    Ok(())
}

/// Deletes samples, log lines or profiles. Clients expect status 204 in any case, so a header reports that nothing matched.
pub(super) async fn delete_records(
    proxy: &Proxy,
    tenant: &Tenant,
    deletion: &DeletionSpec,
) -> Result<Response, Error> {
    if tricord_incidents::deletion::delete_records(proxy.engine(), tenant, deletion).await? {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }

    let warning = "the delete matched nothing; check the tenant, the selector and the time range";
    tracing::warn!(%tenant, "{warning}");
    Ok((StatusCode::NO_CONTENT, [(WARNING_HEADER, warning)]).into_response())
}
