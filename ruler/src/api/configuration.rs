//! The Mimir and Loki ruler configuration APIs, which mimirtool, lokitool and Grafana use to list and change
//! rule groups.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, FromRequestParts, Path, RawQuery};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use serde::Serialize;
use serde_json::json;
use tricord_api::{BindEndpoint, routes};
use tricord_metadata_client::Precondition;
use tricord_model::Tenant;
use tricord_rules::{QueryLanguage, ReadOptions, RuleFile, RuleGroup, ScheduledRule};

use crate::context::RulerContext;
use crate::groups::{GroupKey, GroupSet, GroupStoreError, group_etag};
use crate::rule_files::check_single_tenant;

/// The ruler API to emulate. The flavors differ in their default query language and in their response to an
/// empty listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ApiFlavor {
    /// Mimir's API, which returns an empty map if there are no groups.
    Mimir,
    /// Loki's API, which returns 404 if there are no groups and defaults to LogQL.
    Loki,
}

/// Grafana matches this text to detect that rule groups are editable, so no other response may contain it.
const GROUP_NOT_FOUND: &str = "group does not exist";
const NO_GROUPS_FOUND: &str = "no rule groups found";
/// Maximum size of a request body. This is twice the metadata service's limit for a stored group.
const MAX_BODY_BYTES: usize = 512 << 10;

#[derive(Clone)]
struct ConfigApi {
    context: Arc<RulerContext>,
    flavor: ApiFlavor,
}

impl FromRequestParts<Arc<RulerContext>> for ConfigApi {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, context: &Arc<RulerContext>) -> Result<Self, Infallible> {
        let is_mimir = parts.uri.path().trim_start_matches("/prometheus").starts_with("/config/");
        let flavor = if is_mimir { ApiFlavor::Mimir } else { ApiFlavor::Loki };
        Ok(Self { context: Arc::clone(context), flavor })
    }
}

pub(super) fn routes() -> Router<Arc<RulerContext>> {
    Router::new()
        .bind(&routes::rules::LIST_GROUPS, list_groups)
        .bind(&routes::rules::GET_NAMESPACE, get_namespace)
        .bind(&routes::rules::SET_GROUP, post_group)
        .bind(&routes::rules::DELETE_NAMESPACE, delete_namespace)
        .bind(&routes::rules::GET_GROUP, get_group)
        .bind(&routes::rules::DELETE_GROUP, delete_group)
        .layer(DefaultBodyLimit::max(MAX_BODY_BYTES))
}

/// A status and a plain-text error message. Clients display the start of the message.
type PlainTextError = (StatusCode, String);

impl ConfigApi {
    async fn all_groups(&self) -> Result<Arc<GroupSet>, PlainTextError> {
        self.context.groups.all().await.map_err(store_error_response)
    }

    /// Returns a 404 with `text`. A read-only store uses a different message, so that clients do not offer
    /// editing.
    fn not_found(&self, text: &str) -> PlainTextError {
        match self.context.groups.is_writable() {
            true => (StatusCode::NOT_FOUND, format!("{text}\n")),
            false => {
                (StatusCode::NOT_FOUND, "not found; rule groups are read-only on this server\n".to_owned())
            }
        }
    }

    async fn set_group(
        &self,
        key: GroupKey,
        group: Option<RuleGroup>,
        headers: &HeaderMap,
    ) -> Result<Response, PlainTextError> {
        let precondition = match headers.get(header::IF_NONE_MATCH) {
            Some(tag) if tag == "*" => Precondition::Absent,
            _ => Precondition::from_if_match(headers.get_all(header::IF_MATCH)),
        };
        self.context.groups.put(key, group, &precondition).await.map_err(store_error_response)?;
        let body = json!({ "status": "success", "data": null, "errorType": "", "error": "" });
        Ok((StatusCode::ACCEPTED, Json(body)).into_response())
    }
}

fn store_error_response(error: GroupStoreError) -> PlainTextError {
    let status = match &error {
        GroupStoreError::ReadOnly(_) => StatusCode::FORBIDDEN,
        GroupStoreError::Rejected(_) => StatusCode::BAD_REQUEST,
        GroupStoreError::PreconditionFailed => StatusCode::PRECONDITION_FAILED,
        GroupStoreError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, format!("{error}\n"))
}

/// Parses the tenant header, which must contain a single tenant.
fn request_tenant(headers: &HeaderMap) -> Result<Tenant, PlainTextError> {
    let name = headers.get(Tenant::HEADER).map_or(Ok(Tenant::DEFAULT), |name| name.to_str());
    let tenant = name
        .map_err(|error| error.to_string())
        .and_then(|name| Tenant::new(name).map_err(|error| error.to_string()));
    tenant.map_err(|error| (StatusCode::BAD_REQUEST, format!("X-Scope-OrgID: {error}\n")))
}

fn yaml_response(value: &impl Serialize) -> Result<Response, PlainTextError> {
    let text = serde_yaml_ng::to_string(value)
        .map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")))?;
    Ok(([(header::CONTENT_TYPE, "application/yaml")], text).into_response())
}

/// Returns a tenant's groups by namespace, optionally restricted to one namespace. Groups of SQL rules and
/// roll-ups are omitted unless `query` contains `sql=true` or `rollups=true`, because Grafana rejects a
/// listing with unknown fields.
fn groups_by_namespace(
    set: &GroupSet,
    tenant: &Tenant,
    namespace_filter: Option<&str>,
    query: Option<&str>,
) -> BTreeMap<String, Vec<RuleGroup>> {
    let mut groups: BTreeMap<String, Vec<RuleGroup>> = BTreeMap::new();
    let is_wanted = |key: &GroupKey| {
        key.tenant == *tenant && namespace_filter.is_none_or(|namespace| key.namespace == namespace)
    };
    let is_requested = |rule: &ScheduledRule| {
        let parameter = if rule.rollup().is_some() { "rollups=true" } else { "sql=true" };
        query.is_some_and(|query| query.split('&').any(|pair| pair == parameter))
    };

    let listed = set.groups.iter().filter(|(_, group)| {
        group.scheduled_rules.is_empty() || group.scheduled_rules.iter().any(is_requested)
    });
    for (key, group) in listed.filter(|(key, _)| is_wanted(key)) {
        groups.entry(key.namespace.clone()).or_default().push(group.for_api_clients());
    }
    groups
}

async fn list_groups(
    api: ConfigApi,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, PlainTextError> {
    let set = api.all_groups().await?;
    let groups = groups_by_namespace(&set, &request_tenant(&headers)?, None, query.as_deref());
    match groups.is_empty() && api.flavor == ApiFlavor::Loki {
        true => Err(api.not_found(NO_GROUPS_FOUND)),
        false => yaml_response(&groups),
    }
}

async fn get_namespace(
    api: ConfigApi,
    Path(namespace): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, PlainTextError> {
    let set = api.all_groups().await?;
    let groups = groups_by_namespace(&set, &request_tenant(&headers)?, Some(&namespace), query.as_deref());
    if groups.is_empty() { Err(api.not_found(NO_GROUPS_FOUND)) } else { yaml_response(&groups) }
}

async fn get_group(
    api: ConfigApi,
    Path((namespace, name)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Response, PlainTextError> {
    let key = GroupKey { tenant: request_tenant(&headers)?, namespace, name };
    match api.all_groups().await?.groups.get(&key) {
        Some(group) => {
            let etag = [(header::ETAG, group_etag(group).to_string())];
            Ok((etag, yaml_response(&group.for_api_clients())?).into_response())
        }
        None => Err(api.not_found(GROUP_NOT_FOUND)),
    }
}

/// Parses a rule group. The error has one line per problem.
fn parse_group(text: &str, flavor: ApiFlavor) -> Result<RuleGroup, String> {
    let group = match flavor {
        // Loki clients send LogQL, even if an expression is also valid PromQL.
        ApiFlavor::Loki => {
            RuleGroup::parse_with_language(text, QueryLanguage::LogQl).or_else(|_| RuleGroup::parse(text))
        }
        ApiFlavor::Mimir => RuleGroup::parse(text),
    };
    group.map_err(|errors| match RuleFile::parse(text, ReadOptions::default()) {
        Ok(file) if !file.groups.is_empty() => {
            "the body is a rule file with a groups list; send a single rule group, with name at the top \
             level"
                .to_owned()
        }
        _ => errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"),
    })
}

async fn post_group(
    api: ConfigApi,
    Path(namespace): Path<String>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, PlainTextError> {
    let tenant = request_tenant(&headers)?;
    let body = body.map_err(|rejection| match rejection.status() {
        StatusCode::PAYLOAD_TOO_LARGE => (
            StatusCode::PAYLOAD_TOO_LARGE,
            format!(
                "the rule group is too large (over {MAX_BODY_BYTES} bytes); split it into several groups\n"
            ),
        ),
        status => (status, format!("{}\n", rejection.body_text())),
    })?;

    let text =
        tricord_yaml::decode(&body).map_err(|error| (StatusCode::BAD_REQUEST, format!("{error}\n")))?;
    let parse = move || parse_group(&text, api.flavor);
    let mut group = tricord_runtime::blocking(parse)
        .await
        .map_err(|message| (StatusCode::BAD_REQUEST, format!("{message}\n")))?;
    tricord_auth::audit_detail("group", &group.name);

    check_single_tenant(&group, &tenant).map_err(|error| (StatusCode::FORBIDDEN, format!("{error}\n")))?;

    let key = GroupKey { tenant, namespace, name: group.name.clone() };
    if let Some(previous) = api.all_groups().await?.groups.get(&key) {
        group.inherit_languages(previous);
    }
    // If the group also contains PromQL or TraceQL, `parse_group` could not use LogQL as the default
    // language, so switch the ambiguous rules to LogQL here.
    if api.flavor == ApiFlavor::Loki {
        group.prefer_logql();
    }

    api.set_group(key, Some(group), &headers).await
}

async fn delete_group(
    api: ConfigApi,
    Path((namespace, name)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Response, PlainTextError> {
    let key = GroupKey { tenant: request_tenant(&headers)?, namespace, name };
    match api.all_groups().await?.groups.contains_key(&key) {
        true => api.set_group(key, None, &headers).await,
        false => Err(api.not_found(GROUP_NOT_FOUND)),
    }
}

async fn delete_namespace(
    api: ConfigApi,
    Path(namespace): Path<String>,
    headers: HeaderMap,
) -> Result<Response, PlainTextError> {
    let tenant = request_tenant(&headers)?;
    let set = api.all_groups().await?;
    let is_wanted = |key: &&GroupKey| key.tenant == tenant && key.namespace == namespace;
    let mut response = Err(api.not_found(NO_GROUPS_FOUND));
    for key in set.groups.keys().filter(is_wanted) {
        response = Ok(api.set_group(key.clone(), None, &headers).await?);
    }
    response
}
