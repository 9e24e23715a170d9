//! `/write_relabel_configs`: reads, replaces, deletes and tries a tenant's write relabeling rules.

mod report;

use std::time::{Duration, Instant};

use axum::body::{Body, to_bytes};
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use tricord_api::types::relabeling::{
    RelabelChangeParams, RelabelDryRunParams, RelabelReport, RelabelRevision, RelabelRules,
};
use tricord_engine::{Error, edit_lock, lookup};
use tricord_fragment::LabelQuery;
use tricord_metadata_client::{ETag, Precondition};
use tricord_model::METRIC_NAME;
use tricord_promql::parser::parse_selector;
use tricord_relabel::{WriteRules, to_original_text, to_portable_text};
use tricord_routing::not_finalized_message;
use tricord_wire::ErrorKind as WireKind;
use tricord_wire::proto::metadata::SetWriteRulesRequest;

use super::params::parse_match_selectors;
use crate::api::context::RequestContext;
use crate::api::reply::{JsonReply, error_response, to_json};
use crate::api::snapshot_reads::read_only_error;
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};
use crate::state::Proxy;
use report::build_report;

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
pub(super) async fn get_rules(call: ApiCall, (): ()) -> ApiResult<RelabelRules> {
    let tenant = call.context.tenants.single()?;
    if tenant.is_archive() {
        return Err(read_only_error());
    }

    let map = call.proxy.scatter().cluster().latest_map().await;
    if !map.is_placed() {
        return Err(Error::Unavailable("the proxy has no shard map yet; retry later".to_owned()));
    }

    let stored = map.write_rules.get(tenant.as_str());
    let (text, revision) = stored.map_or(("", 0), |rules| (&*rules.text, rules.revision));
    let etag = ETag::from_content(text.as_bytes());

    let text = text.to_owned();
    let rules = tricord_runtime::blocking(move || to_original_text(&text)).await;
    let reply = TypedReply::new(&RelabelRules { revision, rules })?;
    Ok(reply.with_header(header::ETAG, etag))
}

/// `PUT /write_relabel_configs`. The body is YAML.
pub(super) async fn put_rules(
    call: ApiCall,
    params: RelabelChangeParams,
    body: Body,
) -> ApiResult<RelabelRevision> {
    call.proxy.check_admin()?;

    let max_bytes = WriteRules::MAX_TEXT_BYTES;
    let body = to_bytes(body, max_bytes).await.map_err(|error| {
        Error::BadData(format!("cannot read the rules, which may have up to {max_bytes} bytes: {error}"))
    })?;
    let text = String::from_utf8(body.to_vec())
        .map_err(|_| Error::BadData("the rules are not valid UTF-8".to_owned()))?;
    compile(text.clone()).await?;

    let is_finalized = call.proxy.scatter().cluster().map().is_finalized();
    let text = if is_finalized { text } else { make_portable(text).await? };
    store(&call, Some(text), params.revision).await
}

/// `DELETE /write_relabel_configs`
pub(super) async fn delete_rules(call: ApiCall, params: RelabelChangeParams) -> ApiResult<RelabelRevision> {
    call.proxy.check_admin()?;
    store(&call, None, params.revision).await
}

/// `POST /write_relabel_configs/dry_run`: applies the parameter `rules` to the tenant's recent series.
pub(super) async fn dry_run(call: ApiCall, params: RelabelDryRunParams) -> ApiResult<RelabelReport> {
    let ApiCall { proxy, context, .. } = call;
    let execute = async {
        context.tenants.single()?;
        let query = parse_series_query(&proxy, &context, params.limit)?;
        let rules = compile(params.rules).await?;
        // Write rules apply only to the local cluster.
        let query_context = proxy.query_context(&context).without_federation();
        let result = lookup::list_series(proxy.engine(), &query_context, query).await?;
        let (series, is_truncated, resources) =
            (result.value.items, result.value.truncated, result.resources);
        let deadline = Instant::now() + DRY_RUN_TIMEOUT;
        let report = tricord_runtime::blocking(move || {
            // The query permit limits the number of concurrent dry runs.
            let _resources = resources;
            build_report(&rules, &series, is_truncated, || Instant::now() >= deadline)
        })
        .await;
        JsonReply::new(to_json(&report)?)
            .with_truncation(report.truncated)
            .with_missing_shards(result.missing, context.allows_partial)
    };
    proxy.observe("series", execute).await.map(TypedReply::from_rendered)
}

/// Returns the query for the series of a dry run: those that match and have a sample in the lookback period.
fn parse_series_query(
    proxy: &Proxy,
    context: &RequestContext,
    limit: Option<u64>,
) -> Result<LabelQuery, Error> {
    let mut matchers =
        parse_match_selectors(context).map_err(|reason| Error::invalid_parameter("match[]", reason))?;
    if matchers.is_empty() {
        let all_series = parse_selector(&format!("{{{METRIC_NAME}!=\"\"}}"));
        matchers.push(all_series.map_err(|error| Error::Internal(error.to_string()))?);
    }
    let limit = match limit.unwrap_or(0) {
        0 => MAX_DRY_RUN_SERIES,
        limit => limit.min(MAX_DRY_RUN_SERIES),
    };
    let start_ms = context.now_ms.saturating_sub(proxy.settings().lookback_ms);
    Ok(LabelQuery { matchers, start_ms, end_ms: context.now_ms, limit })
}

async fn compile(text: String) -> Result<WriteRules, Error> {
    let rules = tricord_runtime::blocking(move || WriteRules::parse(&text)).await;
    let rules = rules.map_err(|error| Error::BadData(error.0))?;
    rules.filter_labels().try_for_each(tricord_logql::certain::check_label)?;
    Ok(rules)
}

async fn make_portable(text: String) -> Result<String, Error> {
    let portable = tricord_runtime::blocking(move || to_portable_text(&text)).await;
    let feature = "nonstandard YAML syntax in rules that are this large or have control characters";
    portable.ok_or_else(|| Error::BadData(not_finalized_message(feature)))
}

/// Replaces or deletes the tenant's rules, provided that they match `If-Match` and the `expected` revision.
async fn store(
    call: &ApiCall,
    text: Option<String>,
    mut expected: Option<u64>,
) -> ApiResult<RelabelRevision> {
    let ApiCall { proxy, context, .. } = call;
    let tenant = context.tenants.single()?;

    let cluster = proxy.scatter().cluster();
    let has_if_match = context.precondition != Precondition::Unconditional;
    if has_if_match {
        let map = cluster.latest_map().await;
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
            let conflict = (StatusCode::CONFLICT, error_response(&Error::from(error)));
            return Ok(TypedReply::from_response(conflict.into_response()));
        }
        Err(error) => return Err(error.into()),
    };
    tracing::info!(%tenant, revision = stored.revision, "changed write relabeling rules");
    // Let the rules apply to the client's next write to this process.
    let deadline = Instant::now() + MAP_UPDATE_TIMEOUT;
    while cluster.map().version < stored.map_version && Instant::now() < deadline {
        tokio::time::sleep(MAP_POLL_INTERVAL).await;
    }
    TypedReply::new(&RelabelRevision { revision: stored.revision })
}
