//! The checks and the response that the routes for deleting data share.

use std::ops::Range;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use tricord_engine::{Error, delete};
use tricord_logql::ast::Expr;
use tricord_logql::certain;
use tricord_model::{DeletionSpec, Tenant};

use super::params::RequestParams;
use super::reply::set_warning_headers;
use crate::state::Proxy;

/// Numbers that read as dates, such as 20260501. As Unix times, they are in 1970.
const COMPACT_DATES: Range<f64> = 19_700_101.0..21_000_101.0;

/// Maximum number of uncertain lines that a delete counts.
const MAX_COUNTED_LINES: u16 = 1000;
const UNCERTAIN_LINES: &str = "uncertain lines, which have a pipeline error or no stated level; run the query to list \
                               them, and delete them with a line filter";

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

/// Deletes the samples, log lines or profiles that certainly match. Clients expect status 204 in any case, so a header
/// reports that uncertain lines or remote federation members were left, that downsampled intervals were split, or that
/// nothing matched.
pub(super) async fn delete_records(
    proxy: &Proxy,
    tenant: &Tenant,
    requested: &DeletionSpec,
) -> Result<Response, Error> {
    let engine = proxy.engine();
    delete::check(engine, tenant, requested).await?;
    let deletion = restrict_to_certain_matches(requested)?;
    let downsampled = delete::downsampling_warning(engine, tenant, &deletion).await;
    let has_matched = tricord_incidents::deletion::delete_records(engine, tenant, &deletion).await?;

    let left_count = if deletion.log_query == requested.log_query {
        Some(0)
    } else {
        delete::count_matches(engine, tenant, requested, MAX_COUNTED_LINES).await
    };
    let warning = match left_count {
        Some(0) if has_matched => None,
        Some(0) => {
            Some("the delete matched nothing; check the tenant, the selector and the time range".to_owned())
        }
        Some(count) if count < usize::from(MAX_COUNTED_LINES) => {
            Some(format!("the delete left {count} {UNCERTAIN_LINES}"))
        }
        Some(count) => Some(format!("the delete left at least {count} {UNCERTAIN_LINES}")),
        None => Some(format!("the delete may have left {UNCERTAIN_LINES}")),
    };
    if let Some(warning) = &warning {
        tracing::warn!(%tenant, "{warning}");
    }

    let local_only = engine.federation().local_only_warning(tenant);
    let mut response = StatusCode::NO_CONTENT.into_response();
    set_warning_headers(response.headers_mut(), downsampled.iter().chain(&warning).chain(&local_only));
    Ok(response)
}

/// Returns the deletion to store. Only a new request is restricted, so that a restore repeats an old one unchanged.
fn restrict_to_certain_matches(requested: &DeletionSpec) -> Result<DeletionSpec, Error> {
    certain::check_matchers(requested.selectors.iter().flatten())?;

    let mut deletion = requested.clone();
    if let Some(query) = &requested.log_query
        && let Expr::Log(log) = tricord_logql::parse(query)?
    {
        deletion.log_query = Some(certain::restrict(&log)?.to_string());
    }
    Ok(deletion)
}
