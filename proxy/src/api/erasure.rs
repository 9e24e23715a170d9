//! The routes that erase traces and report the progress. Searched values are personal data, so they are never
//! logged.

use tricord_api::parameters::Parameters;
use tricord_api::time::TimeParam;
use tricord_api::types::erasure::{ErasureParams, ErasureReport, ErasureStatus};
use tricord_auth::audit_detail;
use tricord_engine::Error;
use tricord_engine::erasure::{self, TraceSelection};
use tricord_traceql::ast::Body;

use super::deletion::{TimeUnits, reject_ambiguous_times};
use super::traces::parse_trace_id;
use super::typed_handler::{ApiCall, ApiResult, TypedReply};

const MAX_TRACE_IDS: usize = 1_000;

/// `POST /api/v1/admin/traces/erase`
pub(super) async fn erase_traces(call: ApiCall, params: ErasureParams) -> ApiResult<ErasureReport> {
    call.proxy.check_admin()?;
    call.context.reject_clusters()?;
    let tenant = call.context.tenants.single()?;
    reject_ignored_parameters(call.context.params.as_slice())?;
    reject_ambiguous_times(&call.context.params, TimeUnits::Seconds)?;

    let is_dry_run = params.dry_run.unwrap_or(false);
    let selection = parse_selection(params)?;
    audit_detail("dry_run", &is_dry_run.to_string());
    match &selection {
        TraceSelection::Ids(_) => audit_detail("selector", "trace_id"),
        TraceSelection::Attribute { name, .. } => audit_detail("attribute", name),
        TraceSelection::Query { .. } => audit_detail("selector", "q"),
    }

    let report =
        tricord_incidents::deletion::erase_traces(call.proxy.engine(), tenant, &selection, is_dry_run)
            .await?;
    audit_detail("traces", &report.trace_count.to_string());
    let warning = call.proxy.engine().federation().local_only_warning(tenant);
    Ok(TypedReply::new(&report)?.with_warning(warning))
}

/// `GET /api/v1/admin/traces/erasure_status`
pub(super) async fn status(call: ApiCall, (): ()) -> ApiResult<ErasureStatus> {
    call.context.reject_clusters()?;
    let tenant = call.context.tenants.single()?;
    let progress = erasure::progress(call.proxy.engine(), tenant).await?;

    let status = ErasureStatus {
        complete: progress.on_disk + progress.in_cold_storage + progress.unverified_nodes == 0,
        replicas_on_disk: progress.on_disk,
        replicas_in_cold_storage: progress.in_cold_storage,
        unverified_nodes: progress.unverified_nodes,
    };
    let warning = call.proxy.engine().federation().local_only_warning(tenant);
    Ok(TypedReply::new(&status)?.with_warning(warning))
}

/// Rejects the parameters that other routes ignore. A misspelled `dry_run` or an empty `end` would otherwise erase
/// more than the client intended.
fn reject_ignored_parameters(pairs: &[(String, String)]) -> Result<(), Error> {
    let known = ErasureParams::specs();
    for (name, value) in pairs {
        let reason = if !known.iter().any(|spec| spec.name == name.as_str()) {
            "is unknown; use trace_id, attribute, q, start, end or dry_run"
        } else if value.is_empty() {
            "is empty"
        } else if name != "trace_id" && pairs.iter().filter(|pair| pair.0 == *name).count() > 1 {
            "is repeated"
        } else {
            continue;
        };
        return Err(Error::BadData(format!("the parameter \"{name:.64}\" {reason}")));
    }
    Ok(())
}

fn parse_selection(params: ErasureParams) -> Result<TraceSelection, Error> {
    let ErasureParams { trace_ids, attribute, query, start, end, .. } = params;

    let to_ns = |time: TimeParam| u64::try_from(time.0).unwrap_or(0).saturating_mul(1_000_000);
    // An end of 0 would mean unlimited.
    let range = (start.map_or(0, to_ns), end.map_or(0, |end| to_ns(end).max(1)));
    if end.is_some() && range.1 < range.0 {
        return Err(Error::invalid_parameter("end", "end must not be before start"));
    }

    match (trace_ids.is_empty(), attribute.is_empty(), query.is_empty()) {
        (false, true, true) if start.is_some() || end.is_some() => {
            Err(Error::BadData("start and end apply only to attribute and q".to_owned()))
        }
        (false, true, true) if trace_ids.len() > MAX_TRACE_IDS => {
            Err(Error::invalid_parameter("trace_id", format!("at most {MAX_TRACE_IDS} IDs are allowed")))
        }
        (false, true, true) => {
            let ids: Result<Vec<_>, Error> = trace_ids.iter().map(|text| parse_trace_id(text)).collect();
            let mut ids = ids?;
            ids.sort_unstable();
            ids.dedup();
            Ok(TraceSelection::Ids(ids))
        }
        (true, false, true) => match attribute.split_once('=') {
            Some((name, value)) if !name.is_empty() && !value.is_empty() => {
                Ok(TraceSelection::Attribute { name: name.to_owned(), value: value.to_owned(), range })
            }
            _ => Err(Error::invalid_parameter("attribute", "expected NAME=VALUE")),
        },
        (true, true, false) => {
            let parsed =
                tricord_traceql::parse(&query).map_err(|error| Error::invalid_parameter("q", error))?;
            match parsed.body {
                Body::Spans(_) => Ok(TraceSelection::Query { query, range }),
                Body::Series(_) => {
                    Err(Error::invalid_parameter("q", "expected a trace search, not a metrics query"))
                }
            }
        }
        _ => Err(Error::BadData("set exactly one of trace_id, attribute and q".to_owned())),
    }
}
