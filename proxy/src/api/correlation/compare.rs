//! `GET /api/v1/compare`: finds the attributes that distinguish a selection of spans or log lines.

use axum::extract::State;
use tricord_correlation::Period;
use tricord_correlation::compare::{self, CompareRequest, Signal};
use tricord_proxy_engine::Error;

use super::request::{parse_baseline, reply, start_session};
use crate::api::context::RequestContext;
use crate::api::reply::{ErrorReply, JsonReply};
use crate::state::Proxy;

const DEFAULT_RANGE_MS: i64 = 3_600_000;
const DEFAULT_LIMIT: usize = 10;
const MAX_LIMIT: u64 = 100;

fn parse_request(context: &RequestContext) -> Result<CompareRequest, Error> {
    let params = &context.params;
    let signal = match params.get("signal") {
        "traces" => Signal::Traces,
        "logs" => Signal::Logs,
        other => {
            return Err(Error::invalid_parameter(
                "signal",
                format!("expected traces or logs, got {other:?}"),
            ));
        }
    };
    let limit = match params.count("limit")? {
        0 => DEFAULT_LIMIT,
        limit @ 1..=MAX_LIMIT => limit as usize,
        limit => {
            return Err(Error::invalid_parameter(
                "limit",
                format!("{limit} exceeds the maximum of {MAX_LIMIT}"),
            ));
        }
    };
    let query = |name: &str| Some(params.get(name).trim().to_owned()).filter(|query| !query.is_empty());
    let end_ms = params.time("end")?.unwrap_or(context.now_ms);
    let start_ms = params.time("start")?.unwrap_or(end_ms.saturating_sub(DEFAULT_RANGE_MS));
    Ok(CompareRequest {
        signal,
        selection: query("selection")
            .ok_or_else(|| Error::invalid_parameter("selection", "a query is required"))?,
        scope: query("baseline"),
        period: Period::new("time range", start_ms, end_ms)?,
        baseline_period: parse_baseline(context)?,
        limit,
    })
}

pub(super) async fn compare(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let query = async {
        let request = parse_request(&context)?;
        let session = start_session(&proxy, &context)?;
        let report = compare::compare(&session, &request).await?;
        reply(&report, session, &context)
    };
    Ok(proxy.observe("correlation", query).await?)
}
