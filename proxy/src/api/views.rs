//! `/api/v1/views`: named links to the screens of the web UI.

use axum::Router;
use axum::body::Body;
use serde::{Deserialize, Serialize};
use tricord_api::routes::dashboards as routes;
use tricord_api::types::views::{SavedView, SavedViewList, ViewDefinition};
use tricord_engine::Error;
use tricord_metadata_client::namespaces::{Namespace, VIEWS};
use tricord_metadata_client::{ObjectCollection, Precondition, StoredObject};

use super::request_body::read_request_body;
use super::typed_handler::{ApiCall, ApiResult, BindTyped, TypedReply};
use crate::state::Proxy;

const MAX_NAME_BYTES: usize = 200;
const MAX_SCREEN_BYTES: usize = 32;
const MAX_QUERY_BYTES: usize = 32 << 10;

#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct ViewRecord(SavedView);

impl StoredObject for ViewRecord {
    const NAMESPACE: &'static Namespace = &VIEWS;
}

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind_typed(&routes::LIST_VIEWS, list)
        .bind_upload(&routes::PUT_VIEW, put)
        .bind_typed(&routes::DELETE_VIEW, delete)
}

fn open(call: &ApiCall) -> Result<ObjectCollection<ViewRecord>, Error> {
    Ok(ObjectCollection::new(call.proxy.scatter().cluster().clone(), call.context.tenants.single()?))
}

async fn load(call: &ApiCall) -> Result<ObjectCollection<ViewRecord>, Error> {
    let mut views = open(call)?;
    views.refresh().await?;
    Ok(views)
}

async fn list(call: ApiCall, (): ()) -> ApiResult<SavedViewList> {
    let records = load(&call).await?;
    let views = records.objects().map(|found| found.map(|(record, _)| record.0)).collect::<Result<_, _>>()?;
    TypedReply::new(&SavedViewList { views })
}

fn parse_definition(name: &str, body: &[u8]) -> Result<ViewDefinition, String> {
    if name.trim().is_empty() || name.len() > MAX_NAME_BYTES || name.contains(char::is_control) {
        return Err(format!("the name must have 1 to {MAX_NAME_BYTES} bytes and no control characters"));
    }

    let definition: ViewDefinition = serde_json::from_slice(body).map_err(|error| error.to_string())?;
    let screen = &definition.screen;
    let is_word = screen.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-');
    if !is_word || !(1..=MAX_SCREEN_BYTES).contains(&screen.len()) {
        return Err("the screen must be a name such as logs".to_owned());
    }
    if definition.query.len() > MAX_QUERY_BYTES {
        return Err(format!("the query may have up to {MAX_QUERY_BYTES} bytes"));
    }
    Ok(definition)
}

async fn put(call: ApiCall, (): (), body: Body) -> ApiResult<SavedView> {
    let precondition = call.creation_precondition()?;
    let body = read_request_body(&call.headers, body, 2 * MAX_QUERY_BYTES).await;
    let definition = body.and_then(|body| parse_definition(&call.name, &body));
    let ViewDefinition { screen, query } =
        definition.map_err(|reason| Error::BadData(format!("invalid view: {reason}")))?;

    let author = call.client_name.clone().unwrap_or_default();
    let record = ViewRecord(SavedView {
        name: call.name.clone(),
        screen,
        query,
        author,
        updated_s: call.context.now_ms / 1000,
    });
    if !open(&call)?.write(&call.name, Some(&record), &precondition).await? {
        return Err(Error::PreconditionFailed);
    }
    TypedReply::new(&record.0)
}

async fn delete(call: ApiCall, (): ()) -> ApiResult<SavedView> {
    let mut views = load(&call).await?;
    let not_found =
        || Error::NotFound("the view does not exist; GET /api/v1/views lists the views".to_owned());
    let (record, etag) = views.get(&call.name)?.ok_or_else(not_found)?;

    if !views.write(&call.name, None, &Precondition::Matches(vec![etag])).await? {
        return Err(Error::PreconditionFailed);
    }
    TypedReply::new(&record.0)
}
