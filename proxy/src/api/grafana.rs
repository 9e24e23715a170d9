//! The part of Grafana's HTTP API that manages dashboards. The web UI uses it too.

use axum::body::Body;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json, Router};
use serde::{Deserialize, Serialize};
use serde_json::json;
use serde_json::value::RawValue;
use tricord_api::BindEndpoint;
use tricord_api::routes::dashboards as routes;
use tricord_auth::{ClientName, audit_detail};
use tricord_engine::Error;
use tricord_model::text::truncate_chars;
use tricord_model::{Tenant, format_timestamp};
use tricord_runtime::now_ms;

use super::context::read_tenants;
use super::reply::error_response_with_body;
use super::request_body::read_request_body;
use crate::dashboards::{
    DashboardChange, DashboardDocument, DashboardSubmission, DashboardVersion, numeric_id,
};
use crate::state::Proxy;

const MAX_BODY_BYTES: usize = 8 << 20;
const MAX_MESSAGE_CHARS: usize = 500;
const MAX_FOLDER_BYTES: usize = 128;

pub(super) fn routes() -> Router<Proxy> {
    Router::new()
        .bind(&routes::SEARCH, search)
        .bind(&routes::SAVE, save)
        .bind(&routes::GET_DASHBOARD, find)
        .bind(&routes::DELETE_DASHBOARD, delete)
        .bind(&routes::LIST_VERSIONS, list_versions)
        .bind(&routes::GET_VERSION, find_version)
}

/// An error in Grafana's format.
struct GrafanaError(Error);

type GrafanaResult = Result<Response, GrafanaError>;

impl From<Error> for GrafanaError {
    fn from(error: Error) -> Self {
        Self(error)
    }
}

impl IntoResponse for GrafanaError {
    fn into_response(self) -> Response {
        if matches!(self.0, Error::PreconditionFailed) {
            let message =
                "the stored dashboard has another version; reload it, or set overwrite to replace it";
            let body = json!({"status": "version-mismatch", "message": message});
            return (StatusCode::PRECONDITION_FAILED, Json(body)).into_response();
        }
        error_response_with_body(&self.0, |_| Json(json!({"message": self.0.to_string()})))
    }
}

fn read_tenant(headers: &HeaderMap) -> Result<Tenant, Error> {
    read_tenants(headers)?.single().cloned()
}

fn dashboard_url(uid: &str) -> String {
    format!("/ui/dashboard?uid={uid}")
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SearchParams {
    query: String,
    tag: Option<String>,
    deleted: bool,
    #[serde(rename = "type")]
    kind: Option<String>,
    limit: Option<usize>,
    /// The first page is 1.
    page: usize,
}

async fn search(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    Query(params): Query<SearchParams>,
) -> GrafanaResult {
    let mut summaries = proxy.dashboards().list(&read_tenant(&headers)?, params.deleted, now_ms()).await?;

    let query = params.query.to_lowercase();
    summaries.retain(|summary| {
        params.kind.as_deref().is_none_or(|kind| kind == "dash-db")
            && summary.title.to_lowercase().contains(&query)
            && params.tag.as_ref().is_none_or(|tag| summary.tags.contains(tag))
    });

    let limit = params.limit.filter(|limit| *limit > 0).unwrap_or(usize::MAX);
    let page = summaries.into_iter().skip(params.page.saturating_sub(1).saturating_mul(limit)).take(limit);
    let hits = page.map(|summary| {
        json!({
            "id": numeric_id(&summary.uid), "uid": summary.uid, "title": summary.title, "url": dashboard_url(&summary.uid),
            "type": "dash-db", "tags": summary.tags, "folderUid": summary.folder, "folderTitle": summary.folder,
        })
    });
    Ok(Json(hits.collect::<Vec<_>>()).into_response())
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct SaveRequest<'a> {
    #[serde(borrow)]
    dashboard: &'a RawValue,
    folder_uid: Option<String>,
    overwrite: Option<bool>,
    message: Option<String>,
}

fn parse_submission(body: &[u8], author: String) -> Result<DashboardSubmission, Error> {
    let invalid = |error| {
        Error::BadData(format!("expected JSON with the dashboard in the field \"dashboard\": {error}"))
    };
    let request: SaveRequest<'_> = serde_json::from_slice(body).map_err(invalid)?;

    let folder = request.folder_uid.unwrap_or_default();
    if folder.len() > MAX_FOLDER_BYTES {
        return Err(Error::BadData(format!("folderUid may have up to {MAX_FOLDER_BYTES} bytes")));
    }

    let message = truncate_chars(&request.message.unwrap_or_default(), MAX_MESSAGE_CHARS).to_owned();
    Ok(DashboardSubmission {
        document: DashboardDocument::parse(
            request.dashboard.get(),
            &format!("{:016x}", rand::random::<u64>()),
        )?,
        folder,
        change: DashboardChange { time_ms: now_ms(), author, message },
        overwrites: request.overwrite.unwrap_or_default(),
    })
}

async fn save(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    client: Option<Extension<ClientName>>,
    body: Body,
) -> GrafanaResult {
    let tenant = read_tenant(&headers)?;
    let body = read_request_body(&headers, body, MAX_BODY_BYTES).await;
    let body = body.map_err(|reason| Error::BadData(format!("cannot read the dashboard: {reason}")))?;

    let author = client.map(|Extension(name)| name.0).unwrap_or_default();
    let submission = tricord_runtime::blocking(move || parse_submission(&body, author)).await?;
    let uid = submission.document.uid();
    audit_detail("uid", &uid);

    let version = proxy.dashboards().save(&tenant, submission).await?;
    let saved = json!({"id": numeric_id(&uid), "uid": uid, "url": dashboard_url(&uid), "version": version, "status": "success"});
    Ok(Json(saved).into_response())
}

/// `json!` would sort the fields of the dashboard and round its numbers.
#[derive(Serialize)]
struct DashboardResponse {
    dashboard: DashboardDocument,
    meta: serde_json::Value,
}

async fn find(State(proxy): State<Proxy>, headers: HeaderMap, Path(uid): Path<String>) -> GrafanaResult {
    let current = proxy.dashboards().find(&read_tenant(&headers)?, &uid).await?;

    let is_provisioned = current.change.is_none();
    let change = current.change.unwrap_or_default();
    let meta = json!({
        "url": dashboard_url(&uid), "folderUid": current.folder, "folderTitle": current.folder, "provisioned": is_provisioned,
        "version": current.document.version(), "updated": format_timestamp(change.time_ms), "updatedBy": change.author,
    });
    Ok(Json(DashboardResponse { dashboard: current.document, meta }).into_response())
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct DeleteParams {
    permanent: bool,
}

async fn delete(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    Path(uid): Path<String>,
    Query(params): Query<DeleteParams>,
) -> GrafanaResult {
    let summary =
        proxy.dashboards().delete(&read_tenant(&headers)?, &uid, params.permanent, now_ms()).await?;

    let message = format!("Dashboard {} deleted", summary.title);
    Ok(Json(json!({"id": numeric_id(&uid), "title": summary.title, "message": message})).into_response())
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct VersionResponse {
    version: u64,
    created: String,
    created_by: String,
    message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    data: Option<DashboardDocument>,
}

impl VersionResponse {
    fn new(version: DashboardVersion, data: Option<DashboardDocument>) -> Self {
        let DashboardChange { time_ms, author, message } = version.change;
        Self {
            version: version.number,
            created: format_timestamp(time_ms),
            created_by: author,
            message,
            data,
        }
    }
}

async fn list_versions(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    Path(uid): Path<String>,
) -> GrafanaResult {
    let record = proxy.dashboards().find_record(&read_tenant(&headers)?, &uid).await?;

    let versions: Vec<_> =
        record.versions.into_iter().map(|version| VersionResponse::new(version, None)).collect();
    Ok(Json(json!({"versions": versions})).into_response())
}

async fn find_version(
    State(proxy): State<Proxy>,
    headers: HeaderMap,
    Path((uid, number)): Path<(String, u64)>,
) -> GrafanaResult {
    let record = proxy.dashboards().find_record(&read_tenant(&headers)?, &uid).await?;
    let version = record.versions.into_iter().find(|version| version.number == number);
    let version =
        version.ok_or_else(|| Error::NotFound(format!("version {number} of the dashboard is not stored")))?;

    let decode = move || version.decode().map(|document| VersionResponse::new(version, Some(document)));
    Ok(Json(tricord_runtime::blocking(decode).await?).into_response())
}
