//! Lists attribute names, attribute values and operations.

use std::collections::BTreeSet;

use serde::Deserialize;
use tricord_fragment::trace::{ServiceOperation, TraceqlValues};
use tricord_fragment::{Partial, PartialBody};
use tricord_traceql::value::Value;

use super::SearchRequests;
use crate::error::Error;
use crate::request::{ApiRequest, path_segment};
use crate::session::BackendSession;

/// Maximum number of items in a list, as on a data node.
const MAX_LIST_ITEMS: u64 = 10_000;
/// Listing operations takes one request per service and span kind, so the number of services is limited.
const MAX_OPERATION_SERVICES: usize = 20;
pub(super) const TRUNCATION_WARNING: &str =
    "Tempo may have truncated this list; shorten the time range or add a filter";
const SPAN_KINDS: [&str; 6] = ["unspecified", "internal", "server", "client", "producer", "consumer"];

#[derive(Default, Deserialize)]
#[serde(default)]
struct TagsResponse {
    scopes: Vec<TagScope>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct TagScope {
    name: String,
    tags: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ValuesResponse {
    tag_values: Vec<TagValue>,
}

#[derive(Default, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(default)]
struct TagValue {
    #[serde(rename = "type")]
    kind: String,
    value: String,
}

/// Lists the values of the query's attribute, or all attribute names if it has none.
pub(super) async fn list_tags(
    session: &mut BackendSession<'_>,
    query: &TraceqlValues,
) -> Result<Partial, Error> {
    let limit = if query.limit == 0 { MAX_LIST_ITEMS } else { query.limit.min(MAX_LIST_ITEMS) };
    let range = (query.start_ns, query.end_ns);
    let mut entries = Vec::new();
    if query.attribute.is_empty() {
        let request = with_filter(ApiRequest::get("/api/v2/search/tags"), &query.query);
        let mut requests = SearchRequests::new(request, range, session.now_ms);
        while let Some((_, response)) = requests.fetch_next::<TagsResponse>(session).await? {
            // The proxy adds the intrinsics itself.
            for scope in response.scopes.iter().filter(|scope| scope.name != "intrinsic") {
                entries.extend(scope.tags.iter().map(|tag| format!("{}\0{tag}", scope.name)));
            }
        }
    } else {
        let values = fetch_values(session, &query.attribute, &query.query, range, limit + 1).await?;
        entries.extend(values.iter().map(|value| format!("{}\0{}", value.kind, value.value)));
    }
    session.list_partial(entries, limit, PartialBody::Names).await
}

/// Lists the operations of `service`, or of all services if it is empty.
pub(super) async fn list_operations(
    session: &mut BackendSession<'_>,
    service: &str,
    range: (u64, u64),
) -> Result<Partial, Error> {
    let mut services = vec![service.to_owned()];
    if service.is_empty() {
        let values = fetch_values(session, "resource.service.name", "", range, MAX_LIST_ITEMS).await?;
        services = values.into_iter().map(|value| value.value).collect();
    }
    if services.len() > MAX_OPERATION_SERVICES {
        return Err(Error::Rejected(format!(
            "a Tempo member has more than {MAX_OPERATION_SERVICES} services; list the operations of one \
             service"
        )));
    }
    let mut operations = Vec::new();
    for service in services {
        for kind in SPAN_KINDS {
            let filter = format!("{{ resource.service.name = {} && kind = {kind} }}", Value::text(&service));
            for name in fetch_values(session, "name", &filter, range, MAX_LIST_ITEMS).await? {
                let kind = if kind == "unspecified" { String::new() } else { kind.to_owned() };
                operations.push(ServiceOperation { service: service.clone(), name: name.value, kind });
            }
        }
    }
    session.list_partial(operations, MAX_LIST_ITEMS, PartialBody::Operations).await
}

fn with_filter(request: ApiRequest, filter: &str) -> ApiRequest {
    if filter.is_empty() { request } else { request.param("q", filter) }
}

async fn fetch_values(
    session: &mut BackendSession<'_>,
    attribute: &str,
    filter: &str,
    range: (u64, u64),
    limit: u64,
) -> Result<BTreeSet<TagValue>, Error> {
    let request = ApiRequest::get(format!("/api/v2/search/tag/{}/values", path_segment(attribute)?));
    let request = with_filter(request, filter).param("limit", limit);
    let mut requests = SearchRequests::new(request, range, session.now_ms);

    let mut values = BTreeSet::new();
    while let Some((_, response)) = requests.fetch_next::<ValuesResponse>(session).await? {
        if response.tag_values.len() as u64 >= MAX_LIST_ITEMS {
            session.warn(TRUNCATION_WARNING);
        }
        values.extend(response.tag_values);
    }
    Ok(values)
}
