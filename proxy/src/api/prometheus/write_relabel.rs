//! `/write_relabel_configs`: reads, replaces, deletes and tries a tenant's write relabeling rules.

mod report;

use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tricord_fragment::LabelQuery;
use tricord_metadata_client::{ETag, Precondition};
use tricord_model::METRIC_NAME;
use tricord_promql::parser::parse_selector;
use tricord_proxy_engine::{Error, edit_lock, lookup};
use tricord_relabel::WriteRules;
use tricord_wire::ErrorKind as WireKind;
use tricord_wire::proto::metadata::SetWriteRulesRequest;

use super::params::parse_match_selectors;
use crate::api::context::RequestContext;
use crate::api::params::decode_pairs;
use crate::api::reply::{ErrorReply, JsonReply, error_response, to_json, with_etag};
use crate::api::snapshot_reads::reject_snapshot;
use crate::state::Proxy;
use report::DryRunReport;

/// Timeout for storing a change in the metadata group.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum wait for a change to appear in this proxy's shard map.
const MAP_UPDATE_TIMEOUT: Duration = Duration::from_secs(2);
const MAP_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Timeout for applying the rules of a dry run.
const DRY_RUN_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of series in a dry run.
const MAX_DRY_RUN_SERIES: u64 = 100_000;

/// `GET /write_relabel_configs`
pub(super) async fn get_rules(
    State(proxy): State<Proxy>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ErrorReply> {
    let context = parse_context(&uri, &headers)?;
    let map = proxy.scatter().cluster().map();
    if !map.is_placed() {
        return Err(Error::Unavailable("the proxy has no shard map yet; retry later".to_owned()).into());
    }
    let stored = map.write_rules.get(context.tenants.single()?.as_str());
    let (text, revision) = stored.map_or(("", 0), |rules| (&*rules.text, rules.revision));
    let reply = JsonReply::json(&json!({ "rules": text, "revision": revision }));
    Ok(with_etag(reply, Some(ETag::from_content(text.as_bytes()))))
}

/// `PUT /write_relabel_configs`. The body is YAML regardless of `Content-Type`, because curl declares it as a
/// form by default.
pub(super) async fn put_rules(
    State(proxy): State<Proxy>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ErrorReply> {
    proxy.check_admin()?;
    let context = parse_context(&uri, &headers)?;
    let max_bytes = WriteRules::MAX_TEXT_BYTES;
    let body = to_bytes(body, max_bytes).await.map_err(|error| {
        Error::BadData(format!("cannot read the rules, which may have up to {max_bytes} bytes: {error}"))
    })?;
    let text = String::from_utf8(body.to_vec())
        .map_err(|_| Error::BadData("the rules are not valid UTF-8".to_owned()))?;
    compile(text.clone()).await?;
    Ok(store(&proxy, &context, Some(text)).await?)
}

/// `DELETE /write_relabel_configs`
pub(super) async fn delete_rules(
    State(proxy): State<Proxy>,
    uri: Uri,
    headers: HeaderMap,
) -> Result<Response, ErrorReply> {
    proxy.check_admin()?;
    let context = parse_context(&uri, &headers)?;
    Ok(store(&proxy, &context, None).await?)
}

/// `POST /write_relabel_configs/dry_run`: applies the parameter `rules` to the tenant's recent series.
pub(super) async fn dry_run(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let execute = async {
        context.tenants.single()?;
        let query = parse_series_query(&proxy, &context)?;
        let rules = compile(context.params.get("rules").to_owned()).await?;
        // Write rules apply only to the local cluster.
        let query_context = proxy.query_context(&context).without_federation();
        let result = lookup::list_series(proxy.engine(), &query_context, query).await?;
        let (series, is_truncated, resources) =
            (result.value.items, result.value.truncated, result.resources);
        let deadline = Instant::now() + DRY_RUN_TIMEOUT;
        let report = tricord_runtime::blocking(move || {
            // The query permit limits the number of concurrent dry runs.
            let _resources = resources;
            DryRunReport::build(&rules, &series, is_truncated, || Instant::now() >= deadline)
        })
        .await;
        JsonReply::new(to_json(&report)?)
            .with_truncation(report.truncated)
            .with_missing_shards(result.missing, context.denies_partial())
    };
    Ok(proxy.observe("series", execute).await?)
}

/// Parses the tenant and the query string without reading the body.
fn parse_context(uri: &Uri, headers: &HeaderMap) -> Result<RequestContext, Error> {
    let params = decode_pairs(uri.query().unwrap_or_default().as_bytes()).collect();
    let context = RequestContext::from_headers_and_params(headers, params)?;
    reject_snapshot(headers, &context.params)?;
    Ok(context)
}

/// Returns the query for the series of a dry run: those that match and have a sample in the lookback period.
fn parse_series_query(proxy: &Proxy, context: &RequestContext) -> Result<LabelQuery, Error> {
    let mut matchers =
        parse_match_selectors(context).map_err(|reason| Error::invalid_parameter("match[]", reason))?;
    if matchers.is_empty() {
        let all_series = parse_selector(&format!("{{{METRIC_NAME}!=\"\"}}"));
        matchers.push(all_series.map_err(|error| Error::Internal(error.to_string()))?);
    }
    let limit = match context.params.count("limit")? {
        0 => MAX_DRY_RUN_SERIES,
        limit => limit.min(MAX_DRY_RUN_SERIES),
    };
    let start_ms = context.now_ms.saturating_sub(proxy.settings().lookback_ms);
    Ok(LabelQuery { matchers, start_ms, end_ms: context.now_ms, limit })
}

async fn compile(text: String) -> Result<WriteRules, Error> {
    tricord_runtime::blocking(move || WriteRules::parse(&text)).await.map_err(Error::BadData)
}

/// Replaces or deletes the tenant's rules, provided that they match `If-Match` and the parameter `revision`.
async fn store(proxy: &Proxy, context: &RequestContext, text: Option<String>) -> Result<Response, Error> {
    let tenant = context.tenants.single()?;
    let mut expected = match context.params.get("revision") {
        "" => None,
        revision => {
            Some(revision.parse::<u64>().map_err(|error| Error::invalid_parameter("revision", error))?)
        }
    };
    let cluster = proxy.scatter().cluster();
    let has_if_match = context.precondition != Precondition::Unconditional;
    if has_if_match {
        let map = cluster.map();
        let stored = map.write_rules.get(tenant.as_str());
        let (current, revision) = stored.map_or(("", 0), |rules| (&*rules.text, rules.revision));
        edit_lock::check_precondition(&context.precondition, Some(ETag::from_content(current.as_bytes())))?;
        expected = expected.or(Some(revision));
    }

    let request = SetWriteRulesRequest { tenant: tenant.as_str().to_owned(), text, expected };
    let stored = match cluster.set_write_rules(request, CHANGE_TIMEOUT).await {
        Ok(stored) => stored,
        Err(error) if error.kind == WireKind::Conflict && has_if_match => {
            return Err(Error::PreconditionFailed);
        }
        Err(error) if error.kind == WireKind::Conflict => {
            return Ok((StatusCode::CONFLICT, error_response(&Error::from(error))).into_response());
        }
        Err(error) => return Err(error.into()),
    };
    tracing::info!(%tenant, revision = stored.revision, "changed write relabeling rules");
    // Let the client read its own change from this proxy.
    let deadline = Instant::now() + MAP_UPDATE_TIMEOUT;
    while cluster.map().version < stored.map_version && Instant::now() < deadline {
        tokio::time::sleep(MAP_POLL_INTERVAL).await;
    }
    Ok(JsonReply::json(&json!({ "revision": stored.revision })).into_response())
}
