//! Tag names and values for autocompletion in editors. Only the newest spans are scanned.

use std::collections::{BTreeMap, BTreeSet};

use axum::extract::{Path, State};
use futures::future::join;
use serde_json::json;
use tricord_engine::Error;
use tricord_engine::scatter::MissingShard;
use tricord_engine::tags::list_tag_names;
use tricord_engine::traceql::PartialList;
use tricord_fragment::trace::TraceqlValues;
use tricord_traceql::ast::{Attribute, Body, Intrinsic, Scope, Stage};
use tricord_traceql::spans::service_name;
use tricord_traceql::{parse, parse_attribute};

use super::error::{TempoError, invalid_query};
use super::params::parse_time_range;
use super::partial_query;
use crate::api::context::RequestContext;
use crate::api::response::ApiResponse;
use crate::state::Proxy;

/// Default limit on the number of values per tag.
const DEFAULT_VALUE_LIMIT: u64 = 1000;
/// Valid values of the `scope` parameter. `none` and the empty string select all scopes.
const SCOPES: [&str; 8] = ["", "none", "span", "resource", "instrumentation", "event", "link", "intrinsic"];

/// Returns the sorted names of the intrinsics that query editors support. Omits Tricord's extensions, and the
/// child count and nested set fields, which are not user-facing.
fn intrinsic_names() -> Vec<String> {
    let is_structural = |field: Intrinsic| {
        use Intrinsic::{ChildCount, NestedSetLeft, NestedSetParent, NestedSetRight};
        matches!(field, ChildCount | NestedSetLeft | NestedSetParent | NestedSetRight)
    };
    let fields =
        Intrinsic::NAMES.iter().filter(|(field, ..)| !is_structural(*field) && !field.is_extension());
    let names = fields.flat_map(|(_, first, second)| [*first, *second]).filter(|name| !name.is_empty());
    let mut names: Vec<String> = names.map(str::to_owned).collect();
    names.sort_unstable();
    names
}

/// Returns the tag names grouped by scope, and the missing shards.
pub(super) async fn fetch_tags_by_scope(
    proxy: &Proxy,
    context: &RequestContext,
) -> Result<(BTreeMap<String, Vec<String>>, Vec<MissingShard>), Error> {
    let (start_ns, end_ns) = parse_time_range(context)?;
    let requested_scope = context.params.get("scope");
    if !SCOPES.contains(&requested_scope) {
        return Err(Error::invalid_parameter("scope", format!("must be one of {}", SCOPES[1..].join(", "))));
    }
    let mut scopes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut missing = vec![];
    if requested_scope != "intrinsic" {
        let attribute = String::new();
        let query = span_filter(context.params.get("q"));
        let values = TraceqlValues { attribute, query, start_ns, end_ns, limit: 0 };
        let (executor, query_context) =
            (proxy.start_trace_query(context).await?, proxy.query_context(context));
        let (result, tags) =
            join(executor.list_tag_pairs(values), list_tag_names(proxy.engine(), &query_context)).await;
        let result = result?;
        missing = result.missing;
        for (scope, tag) in result.items {
            scopes.entry(scope).or_default().push(tag);
        }
        if let Some(names) = scopes.get_mut("resource") {
            names.extend(tags);
            names.sort();
            names.dedup();
        }
    }
    scopes.insert("intrinsic".to_owned(), intrinsic_names());
    if !requested_scope.is_empty() && requested_scope != "none" {
        scopes.retain(|scope, _| scope == requested_scope);
    }
    Ok((scopes, missing))
}

/// `GET /api/v2/search/tags`
pub(super) async fn tags_v2(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, TempoError> {
    let handler = async {
        let (scopes, missing) = fetch_tags_by_scope(&proxy, &context).await?;
        let scopes: Vec<_> =
            scopes.iter().map(|(name, tags)| json!({ "name": name, "tags": tags })).collect();
        Ok(ApiResponse::json(&json!({ "scopes": scopes }))
            .with_missing_shards(missing)
            .with_warning_header(context.warning()))
    };
    Ok(proxy.observe("trace", handler).await?)
}

/// Returns the tag names without scopes, and the missing shards.
pub(super) async fn fetch_tag_names(
    proxy: &Proxy,
    context: &RequestContext,
) -> Result<(BTreeSet<String>, Vec<MissingShard>), Error> {
    let (mut scopes, missing) = fetch_tags_by_scope(proxy, context).await?;
    if context.params.get("scope") != "intrinsic" {
        scopes.remove("intrinsic");
    }
    Ok((scopes.into_values().flatten().collect(), missing))
}

/// `GET /api/search/tags`
pub(super) async fn tags_v1(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<ApiResponse, TempoError> {
    let handler = async {
        let (names, missing) = fetch_tag_names(&proxy, &context).await?;
        Ok(ApiResponse::json(&json!({ "tagNames": names }))
            .with_missing_shards(missing)
            .with_warning_header(context.warning()))
    };
    Ok(proxy.observe("trace", handler).await?)
}

/// Returns the TraceQL pipeline that selects the spans whose tags are listed, or an empty string for all
/// spans. Editors send the query as typed so far, so only the complete conditions of an invalid query apply.
fn span_filter(text: &str) -> String {
    match parse(text).ok().or_else(|| partial_query::parse_complete_conditions(text)).map(|query| query.body)
    {
        Some(Body::Spans(stages)) => stages.iter().map(Stage::to_string).collect::<Vec<_>>().join(" | "),
        _ => String::new(),
    }
}

/// Returns the types and values of a scoped tag, such as `span.http.method`.
pub(super) async fn fetch_scoped_values(
    proxy: &Proxy,
    context: &RequestContext,
    tag: &str,
) -> Result<PartialList<(String, String)>, Error> {
    fetch_values(proxy, context, &parse_attribute(tag).map_err(invalid_query)?).await
}

/// Returns the values of an unscoped tag, and the missing shards.
pub(super) async fn fetch_unscoped_values(
    proxy: &Proxy,
    context: &RequestContext,
    tag: String,
) -> Result<(BTreeSet<String>, Vec<MissingShard>), Error> {
    let attribute = match tag.as_str() {
        "service.name" => service_name(),
        "root.service.name" => Attribute::Intrinsic(Intrinsic::RootService),
        "root.name" => Attribute::Intrinsic(Intrinsic::RootName),
        "status.code" => Attribute::Intrinsic(Intrinsic::Status),
        name => match Intrinsic::named(name) {
            Some(field) => Attribute::Intrinsic(field),
            None => Attribute::Named(Scope::Any, tag),
        },
    };
    let result = fetch_values(proxy, context, &attribute).await?;
    Ok((result.items.into_iter().map(|(_, value)| value).collect(), result.missing))
}

async fn fetch_values(
    proxy: &Proxy,
    context: &RequestContext,
    attribute: &Attribute,
) -> Result<PartialList<(String, String)>, Error> {
    let (start_ns, end_ns) = parse_time_range(context)?;
    let query = span_filter(context.params.get("q"));
    let limit = match context.params.count("limit")? {
        0 => DEFAULT_VALUE_LIMIT,
        limit => limit,
    };
    let attribute = attribute.to_string();
    let values = TraceqlValues { attribute, query, start_ns, end_ns, limit };
    proxy.start_trace_query(context).await?.list_tag_pairs(values).await
}

/// `GET /api/v2/search/tag/{tag}/values`
pub(super) async fn values_v2(
    State(proxy): State<Proxy>,
    Path(tag): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, TempoError> {
    let handler = async {
        let result = fetch_scoped_values(&proxy, &context, &tag).await?;
        let values: Vec<_> =
            result.items.iter().map(|(kind, value)| json!({ "type": kind, "value": value })).collect();
        Ok(ApiResponse::json(&json!({ "tagValues": values }))
            .with_missing_shards(result.missing)
            .with_warning_header(context.warning()))
    };
    Ok(proxy.observe("trace", handler).await?)
}

/// `GET /api/search/tag/{tag}/values`. The tag has no scope.
pub(super) async fn values_v1(
    State(proxy): State<Proxy>,
    Path(tag): Path<String>,
    context: RequestContext,
) -> Result<ApiResponse, TempoError> {
    let handler = async {
        let (values, missing) = fetch_unscoped_values(&proxy, &context, tag).await?;
        Ok(ApiResponse::json(&json!({ "tagValues": values }))
            .with_missing_shards(missing)
            .with_warning_header(context.warning()))
    };
    Ok(proxy.observe("trace", handler).await?)
}
