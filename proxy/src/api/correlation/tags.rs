//! `/api/v1/tags`: uploads, downloads, lists and deletes tag tables.

use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::{Path, State};
use axum::http::{HeaderMap, Uri};
use axum::response::{IntoResponse, Response};
use tricord_correlation::tags::{self, DateOptions, ExportFormat, MAX_UPLOAD_BYTES};
use tricord_metadata_client::ETag;
use tricord_proxy_engine::Error;
use tricord_proxy_engine::resources::QueryResources;

use super::request::{reply, start_session};
use crate::api::context::RequestContext;
use crate::api::params::decode_pairs;
use crate::api::reply::{ErrorReply, JsonReply, with_etag};
use crate::api::response::ApiResponse;
use crate::api::snapshot_reads::reject_snapshot;
use crate::api::sql::read_parquet;
use crate::response_body::bytes_writer;
use crate::state::Proxy;

pub(super) async fn list_tables(
    State(proxy): State<Proxy>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let query = async {
        let session = start_session(&proxy, &context)?;
        let tables = tags::list_tables(&session).await?;
        reply(&tables, session, &context)
    };
    Ok(proxy.observe("correlation", query).await?)
}

pub(super) async fn get_table(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> Result<Response, ErrorReply> {
    let mut etag = None;
    let response = match context.params.get("format") {
        "" | "json" => {
            let query = async {
                let (body, memory) =
                    export_table(&proxy, &context, &name, ExportFormat::Json, &mut etag).await?;
                Ok::<_, Error>(JsonReply::streamed(bytes_writer(body), memory))
            };
            proxy.observe("correlation", query).await?.into_response()
        }
        "csv" => {
            let query = async {
                let (body, memory) =
                    export_table(&proxy, &context, &name, ExportFormat::Csv, &mut etag).await?;
                let response = ApiResponse::streamed("text/csv; charset=utf-8", bytes_writer(body));
                Ok::<_, Error>(response.with_resources(memory))
            };
            proxy.observe("correlation", query).await?.into_response()
        }
        _ => return Err(Error::invalid_parameter("format", "expected json or csv").into()),
    };
    Ok(with_etag(response, etag))
}

/// Returns a rendered table and its memory reservation, and sets `etag`.
async fn export_table(
    proxy: &Proxy,
    context: &RequestContext,
    name: &str,
    format: ExportFormat,
    etag: &mut Option<ETag>,
) -> Result<(Vec<u8>, QueryResources), Error> {
    let session = start_session(proxy, context)?;
    let (body, table_etag) = tags::export_table(&session, name, format).await?;
    *etag = Some(table_etag);
    drop(session);
    let mut memory = QueryResources::default();
    memory.resize(body.len() as u64, proxy.engine().memory())?;
    Ok((body, memory))
}

/// The body is the file regardless of `Content-Type`, because curl declares it as a form by default.
pub(super) async fn put_table(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Result<JsonReply, ErrorReply> {
    let params = decode_pairs(uri.query().unwrap_or_default().as_bytes()).collect();
    let context = RequestContext::from_headers_and_params(&headers, params)?;
    reject_snapshot(&headers, &context.params)?;
    let dates =
        DateOptions::from_parameters(context.params.get("date_order"), context.params.get("timezone"))?;
    let upload = async {
        let max_bytes = MAX_UPLOAD_BYTES as u64;
        let declared_bytes = body.size_hint().upper().unwrap_or(max_bytes);
        if declared_bytes > max_bytes {
            return Err(Error::BadData(format!(
                "the file has {declared_bytes} bytes, which exceeds the limit of {max_bytes}"
            )));
        }
        let mut memory = QueryResources::default();
        memory.resize(declared_bytes, proxy.engine().memory())?;
        let file = to_bytes(body, MAX_UPLOAD_BYTES).await.map_err(|error| {
            Error::BadData(format!("cannot read the file, which may have up to {max_bytes} bytes: {error}"))
        })?;
        let session = start_session(&proxy, &context)?;
        let summary = if tags::is_parquet(&file) {
            let (cells, _memory) = read_parquet(&proxy, file).await?;
            tags::upload_cells(&session, &name, cells, dates, &context.precondition).await?
        } else {
            tags::upload_table(&session, &name, file, dates, &context.precondition).await?
        };
        reply(&summary, session, &context)
    };
    Ok(proxy.observe("correlation", upload).await?)
}

pub(super) async fn delete_table(
    State(proxy): State<Proxy>,
    Path(name): Path<String>,
    context: RequestContext,
) -> Result<JsonReply, ErrorReply> {
    let deletion = async {
        let session = start_session(&proxy, &context)?;
        tags::delete_table(&session, &name, &context.precondition).await?;
        reply(&serde_json::json!({ "name": name }), session, &context)
    };
    Ok(proxy.observe("correlation", deletion).await?)
}
