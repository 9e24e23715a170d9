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
use tricord_model::text::decode_text;
use tricord_model::{HumanDuration, Tenant};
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
/// Starts the expression of a [`PlaceholderRule`]. No query language accepts it, so Grafana cannot save the rule as a
/// recording rule.
const PLACEHOLDER_NOTICE: &str = "-- Grafana cannot edit SQL rules and roll-ups.";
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
    async fn all_groups(&self) -> Arc<GroupSet> {
        self.context.groups.refresh_for_read().await;
        self.context.groups.all()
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

fn not_found(text: &str) -> PlainTextError {
    (StatusCode::NOT_FOUND, format!("{text}\n"))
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
    let text = tricord_yaml::to_string(value)
        .map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")))?;
    Ok(([(header::CONTENT_TYPE, "application/yaml")], text).into_response())
}

/// A group as a client can decode it.
#[derive(Serialize)]
#[serde(untagged)]
enum ListedGroup {
    Complete(RuleGroup),
    /// SQL rules and roll-ups in the form of recording rules.
    Placeholder {
        name: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        interval: Option<HumanDuration>,
        rules: Vec<PlaceholderRule>,
    },
}

#[derive(Serialize)]
struct PlaceholderRule {
    record: String,
    expr: String,
    labels: BTreeMap<String, String>,
}

impl ListedGroup {
    /// Grafana rejects unknown fields, and shows a group that only `/api/v1/rules` lists as being deleted.
    fn new(group: &RuleGroup, headers: &HeaderMap) -> Self {
        if group.scheduled_rules.is_empty() || !is_grafana(headers) {
            return Self::Complete(group.for_api_clients());
        }

        let rules = group.scheduled_rules.iter().map(|rule| PlaceholderRule {
            record: rule.name.clone(),
            expr: format!("{PLACEHOLDER_NOTICE}\n{}", rule.query),
            labels: rule.labels.clone(),
        });
        Self::Placeholder {
            name: group.name.clone(),
            interval: group.interval_ms.map(|ms| HumanDuration::from_millis(ms.unsigned_abs())),
            rules: rules.collect(),
        }
    }
}

fn is_grafana(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Grafana/"))
}

/// Returns a tenant's groups by namespace, optionally restricted to one namespace. Except for Grafana, groups of
/// SQL rules and roll-ups are omitted unless `query` contains `sql=true` or `rollups=true`, because the `sync`
/// commands of Mimir's and Loki's tools would delete them.
fn groups_by_namespace(
    set: &GroupSet,
    headers: &HeaderMap,
    namespace_filter: Option<&str>,
    query: Option<&str>,
) -> Result<BTreeMap<String, Vec<ListedGroup>>, PlainTextError> {
    let tenant = request_tenant(headers)?;
    let mut groups: BTreeMap<String, Vec<ListedGroup>> = BTreeMap::new();
    let is_wanted = |key: &GroupKey| {
        key.tenant == tenant && namespace_filter.is_none_or(|namespace| key.namespace == namespace)
    };
    let is_requested = |rule: &ScheduledRule| {
        let parameter = if rule.rollup().is_some() { "rollups=true" } else { "sql=true" };
        is_grafana(headers) || query.is_some_and(|query| query.split('&').any(|pair| pair == parameter))
    };

    let listed = set.groups.iter().filter(|(_, group)| {
        group.scheduled_rules.is_empty() || group.scheduled_rules.iter().any(is_requested)
    });
    for (key, group) in listed.filter(|(key, _)| is_wanted(key)) {
        groups.entry(key.namespace.clone()).or_default().push(ListedGroup::new(group, headers));
    }
    Ok(groups)
}

async fn list_groups(
    api: ConfigApi,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, PlainTextError> {
    let set = api.all_groups().await;
    let groups = groups_by_namespace(&set, &headers, None, query.as_deref())?;
    if groups.is_empty() && api.flavor == ApiFlavor::Loki {
        Err(not_found(NO_GROUPS_FOUND))
    } else {
        yaml_response(&groups)
    }
}

async fn get_namespace(
    api: ConfigApi,
    Path(namespace): Path<String>,
    RawQuery(query): RawQuery,
    headers: HeaderMap,
) -> Result<Response, PlainTextError> {
    let set = api.all_groups().await;
    let groups = groups_by_namespace(&set, &headers, Some(&namespace), query.as_deref())?;
    if groups.is_empty() { Err(not_found(NO_GROUPS_FOUND)) } else { yaml_response(&groups) }
}

async fn get_group(
    api: ConfigApi,
    Path((namespace, name)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Response, PlainTextError> {
    let key = GroupKey { tenant: request_tenant(&headers)?, namespace, name };
    match api.all_groups().await.groups.get(&key) {
        Some(group) => {
            let etag = [(header::ETAG, group_etag(group).to_string())];
            Ok((etag, yaml_response(&ListedGroup::new(group, &headers))?).into_response())
        }
        None => Err(not_found(GROUP_NOT_FOUND)),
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
        decode_text(&body).map_err(|error| (StatusCode::BAD_REQUEST, format!("{error}\n")))?.into_owned();
    let parse = move || parse_group(&text, api.flavor);
    let mut group = tricord_runtime::blocking(parse)
        .await
        .map_err(|message| (StatusCode::BAD_REQUEST, format!("{message}\n")))?;
    tricord_auth::audit_detail("group", &group.name);

    check_single_tenant(&group, &tenant).map_err(|error| (StatusCode::FORBIDDEN, format!("{error}\n")))?;

    let key = GroupKey { tenant, namespace, name: group.name.clone() };
    if let Some(previous) = api.all_groups().await.groups.get(&key) {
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
    if api.all_groups().await.groups.contains_key(&key) {
        api.set_group(key, None, &headers).await
    } else {
        Err(not_found(GROUP_NOT_FOUND))
    }
}

async fn delete_namespace(
    api: ConfigApi,
    Path(namespace): Path<String>,
    headers: HeaderMap,
) -> Result<Response, PlainTextError> {
    let tenant = request_tenant(&headers)?;
    let set = api.all_groups().await;
    let is_wanted = |key: &&GroupKey| key.tenant == tenant && key.namespace == namespace;
    let mut response = Err(not_found(NO_GROUPS_FOUND));
    for key in set.groups.keys().filter(is_wanted) {
        response = Ok(api.set_group(key.clone(), None, &headers).await?);
    }
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grafana_can_decode_scheduled_groups_but_not_save_them() {
        let group = RuleGroup::parse("{name: g, interval: 1h, rules: [{table: t, sql: SELECT 1}]}").unwrap();
        let key = GroupKey { tenant: Tenant::default(), namespace: "n".to_owned(), name: "g".to_owned() };
        let set = GroupSet { revision: 0, groups: BTreeMap::from([(key, Arc::new(group))]) };
        let mut headers = HeaderMap::new();
        assert!(groups_by_namespace(&set, &headers, None, None).unwrap().is_empty());

        headers.insert(header::USER_AGENT, "Grafana/12.4.0".parse().unwrap());
        let listed = json!(groups_by_namespace(&set, &headers, None, None).unwrap()["n"][0]);
        let rule = json!({ "record": "t", "expr": format!("{PLACEHOLDER_NOTICE}\nSELECT 1"), "labels": {} });
        assert_eq!(listed, json!({ "name": "g", "interval": "1h", "rules": [rule] }));

        let saved =
            json!({ "name": "g", "rules": [{ "record": "t", "expr": format!("{PLACEHOLDER_NOTICE}\nup") }] });
        assert!(parse_group(&saved.to_string(), ApiFlavor::Mimir).is_err());
    }
}
