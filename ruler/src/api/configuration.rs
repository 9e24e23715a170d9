//! The Mimir and Loki ruler configuration APIs, which mimirtool, lokitool and Grafana use to list and change
//! rule groups.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::BytesRejection;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use serde::Serialize;
use serde_json::json;
use tricord_model::Tenant;
use tricord_rules::{Language, ReadOptions, RuleFile, RuleGroup};

use crate::context::RulerContext;
use crate::groups::{Error, GroupKey, GroupSet};

/// The ruler API to emulate. The flavors differ in their default query language and in their response to an
/// empty listing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigurationOf {
    /// Mimir's API, which returns an empty map if there are no groups.
    Mimir,
    /// Loki's API, which returns 404 if there are no groups and defaults to LogQL.
    Loki,
}

/// Grafana matches this text to detect that rule groups are editable, so no other response may contain it.
const NO_GROUP: &str = "group does not exist";
const NO_GROUPS: &str = "no rule groups found";
/// Maximum size of a request body. The metadata service accepts groups of half this size.
const MAX_BODY: usize = 512 << 10;

#[derive(Clone)]
struct Api {
    context: Arc<RulerContext>,
    of: ConfigurationOf,
}

pub(crate) fn configuration_routes(context: Arc<RulerContext>, of: ConfigurationOf) -> Router {
    Router::new()
        .route("/", get(list))
        .route("/{namespace}", get(namespace).post(put).delete(remove_namespace))
        .route("/{namespace}/{group}", get(group).delete(remove))
        .layer(DefaultBodyLimit::max(MAX_BODY))
        .with_state(Api { context, of })
}

/// A status and a plain-text error message. Clients display the start of the message.
type Refused = (StatusCode, String);

impl Api {
    async fn all(&self) -> Result<Arc<GroupSet>, Refused> {
        self.context.groups.all().await.map_err(refused)
    }

    /// Returns a 404 with `text`. A read-only store uses a different message, so that clients do not offer
    /// editing.
    fn missing(&self, text: &str) -> Refused {
        match self.context.groups.is_writable() {
            true => (StatusCode::NOT_FOUND, format!("{text}\n")),
            false => (StatusCode::NOT_FOUND, "there is none, and rules cannot be changed here\n".to_owned()),
        }
    }

    async fn put(&self, key: GroupKey, group: Option<RuleGroup>) -> Result<Response, Refused> {
        self.context.groups.put(key, group).await.map_err(refused)?;
        let body = json!({ "status": "success", "data": null, "errorType": "", "error": "" });
        Ok((StatusCode::ACCEPTED, Json(body)).into_response())
    }
}

fn refused(error: Error) -> Refused {
    let status = match &error {
        Error::ReadOnly(_) => StatusCode::FORBIDDEN,
        Error::Refused(_) => StatusCode::BAD_REQUEST,
        Error::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
    };
    (status, format!("{error}\n"))
}

/// Parses the tenant header, which must contain a single tenant.
fn tenant(headers: &HeaderMap) -> Result<Tenant, Refused> {
    let name = headers.get(Tenant::HEADER).map_or(Ok(Tenant::DEFAULT), |name| name.to_str());
    let tenant = name
        .map_err(|error| error.to_string())
        .and_then(|name| Tenant::new(name).map_err(|error| error.to_string()));
    tenant.map_err(|error| (StatusCode::BAD_REQUEST, format!("X-Scope-OrgID: {error}\n")))
}

fn yaml(value: &impl Serialize) -> Result<Response, Refused> {
    let text = serde_yaml_ng::to_string(value)
        .map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")))?;
    Ok(([(header::CONTENT_TYPE, "application/yaml")], text).into_response())
}

/// Returns a tenant's groups by namespace, optionally restricted to one namespace.
fn by_namespace(set: &GroupSet, tenant: &Tenant, only: Option<&str>) -> BTreeMap<String, Vec<RuleGroup>> {
    let mut found: BTreeMap<String, Vec<RuleGroup>> = BTreeMap::new();
    let is_wanted =
        |key: &GroupKey| key.tenant == *tenant && only.is_none_or(|namespace| key.namespace == namespace);
    for (key, group) in set.groups.iter().filter(|(key, _)| is_wanted(key)) {
        found.entry(key.namespace.clone()).or_default().push(group.for_clients());
    }
    found
}

async fn list(State(api): State<Api>, headers: HeaderMap) -> Result<Response, Refused> {
    let set = api.all().await?;
    let found = by_namespace(&set, &tenant(&headers)?, None);
    match found.is_empty() && api.of == ConfigurationOf::Loki {
        true => Err(api.missing(NO_GROUPS)),
        false => yaml(&found),
    }
}

async fn namespace(
    State(api): State<Api>,
    Path(namespace): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Refused> {
    let set = api.all().await?;
    let found = by_namespace(&set, &tenant(&headers)?, Some(&namespace));
    if found.is_empty() { Err(api.missing(NO_GROUPS)) } else { yaml(&found) }
}

async fn group(
    State(api): State<Api>,
    Path((namespace, name)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Response, Refused> {
    let key = GroupKey { tenant: tenant(&headers)?, namespace, name };
    match api.all().await?.groups.get(&key) {
        Some(group) => yaml(&group.for_clients()),
        None => Err(api.missing(NO_GROUP)),
    }
}

/// Parses a rule group. The error has one line per problem.
fn read(text: &str, of: ConfigurationOf) -> Result<RuleGroup, String> {
    let group = match of {
        // Loki clients send LogQL, even if an expression is also valid PromQL.
        ConfigurationOf::Loki => RuleGroup::read_in(text, Language::LogQl).or_else(|_| RuleGroup::read(text)),
        ConfigurationOf::Mimir => RuleGroup::read(text),
    };
    group.map_err(|errors| match RuleFile::read(text, ReadOptions::default()) {
        Ok(file) if !file.groups.is_empty() => {
            "this is a file with groups: send one group alone, which begins with its name".to_owned()
        }
        _ => errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"),
    })
}

async fn put(
    State(api): State<Api>,
    Path(namespace): Path<String>,
    headers: HeaderMap,
    body: Result<Bytes, BytesRejection>,
) -> Result<Response, Refused> {
    let tenant = tenant(&headers)?;
    let body = body.map_err(|refused| match refused.status() {
        StatusCode::PAYLOAD_TOO_LARGE => {
            (StatusCode::PAYLOAD_TOO_LARGE, "the group is too large: make several groups of it\n".to_owned())
        }
        status => (status, format!("{}\n", refused.body_text())),
    })?;
    let text =
        tricord_yaml::decode(&body).map_err(|error| (StatusCode::BAD_REQUEST, format!("{error}\n")))?;
    let read = move || read(&text, api.of);
    let mut group =
        tricord_runtime::blocking(read).await.map_err(|why| (StatusCode::BAD_REQUEST, format!("{why}\n")))?;
    // Permission to change one tenant's rules must not grant read access to other tenants.
    if group.source_tenants.iter().any(|name| name != tenant.as_str()) {
        let text =
            "source_tenants: rules that read other tenants come from files alone, which --rule-files names\n";
        return Err((StatusCode::FORBIDDEN, text.to_owned()));
    }
    let key = GroupKey { tenant, namespace, name: group.name.clone() };
    if let Some(before) = api.all().await?.groups.get(&key) {
        group.keep_languages(before);
    }
    // A group that also contains PromQL or TraceQL was parsed without a default language.
    if api.of == ConfigurationOf::Loki {
        group.prefer_logql();
    }
    api.put(key, Some(group)).await
}

async fn remove(
    State(api): State<Api>,
    Path((namespace, name)): Path<(String, String)>,
    headers: HeaderMap,
) -> Result<Response, Refused> {
    let key = GroupKey { tenant: tenant(&headers)?, namespace, name };
    match api.all().await?.groups.contains_key(&key) {
        true => api.put(key, None).await,
        false => Err(api.missing(NO_GROUP)),
    }
}

async fn remove_namespace(
    State(api): State<Api>,
    Path(namespace): Path<String>,
    headers: HeaderMap,
) -> Result<Response, Refused> {
    let (tenant, set) = (tenant(&headers)?, api.all().await?);
    let is_wanted = |key: &&GroupKey| key.tenant == tenant && key.namespace == namespace;
    let mut last = Err(api.missing(NO_GROUPS));
    for key in set.groups.keys().filter(is_wanted) {
        last = Ok(api.put(key.clone(), None).await?);
    }
    last
}
