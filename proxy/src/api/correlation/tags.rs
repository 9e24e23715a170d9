//! `/api/v1/tags`: uploads, downloads, lists and deletes tag tables.

use axum::body::{Body, HttpBody, to_bytes};
use axum::http::header;
use axum::response::IntoResponse;
use tricord_api::types::tags::{
    DeletedTagTable, TagDownloadParams, TagTableExport, TagTableSummary, TagUploadParams,
};
use tricord_correlation::tags::{self, DateOptions, ExportFormat, MAX_UPLOAD_BYTES};
use tricord_engine::Error;
use tricord_engine::resources::QueryResources;

use super::request::{reply, start_session};
use crate::api::form::declared_charset;
use crate::api::reply::JsonReply;
use crate::api::response::ApiResponse;
use crate::api::sql::read_parquet;
use crate::api::typed_handler::{ApiCall, ApiResult, TypedReply};
use crate::response_body::bytes_writer;

pub(super) async fn list_tables(call: ApiCall, (): ()) -> ApiResult<Vec<TagTableSummary>> {
    let query = async {
        let session = start_session(&call.proxy, &call.context)?;
        let tables = tags::list_tables(&session).await?;
        reply(&tables, session, &call.context)
    };
    call.proxy.observe("correlation", query).await.map(TypedReply::from_rendered)
}

pub(super) async fn get_table(call: ApiCall, params: TagDownloadParams) -> ApiResult<TagTableExport> {
    let format = match params.format.as_str() {
        "" | "json" => ExportFormat::Json,
        "csv" => ExportFormat::Csv,
        _ => return Err(Error::invalid_parameter("format", "expected json or csv")),
    };
    call.proxy.observe("correlation", export_table(&call, format)).await
}

async fn export_table(call: &ApiCall, format: ExportFormat) -> ApiResult<TagTableExport> {
    let session = start_session(&call.proxy, &call.context)?;
    let (body, etag) = tags::export_table(&session, &call.name, format).await?;
    drop(session);

    let mut memory = QueryResources::default();
    memory.resize(body.len() as u64, call.proxy.engine().memory())?;

    let download = match format {
        ExportFormat::Json => TypedReply::from_rendered(JsonReply::streamed(bytes_writer(body), memory)),
        ExportFormat::Csv => {
            let response = ApiResponse::streamed("text/csv; charset=utf-8", bytes_writer(body));
            TypedReply::from_response(response.with_resources(memory).into_response())
        }
    };
    Ok(download.with_header(header::ETAG, etag))
}

pub(super) async fn put_table(
    call: ApiCall,
    params: TagUploadParams,
    body: Body,
) -> ApiResult<TagTableSummary> {
    let ApiCall { proxy, context, name, headers, .. } = call;
    let charset = declared_charset(&headers);
    let dates = DateOptions::from_parameters(&params.date_order, &params.timezone)?;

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
            tags::upload_table(&session, &name, file, charset, dates, &context.precondition).await?
        };
        reply(&summary, session, &context)
    };
    proxy.observe("correlation", upload).await.map(TypedReply::from_rendered)
}

pub(super) async fn delete_table(call: ApiCall, (): ()) -> ApiResult<DeletedTagTable> {
    let ApiCall { proxy, context, name, .. } = call;
    let deletion = async {
        let session = start_session(&proxy, &context)?;
        tags::delete_table(&session, &name, &context.precondition).await?;
        reply(&DeletedTagTable { name }, session, &context)
    };
    proxy.observe("correlation", deletion).await.map(TypedReply::from_rendered)
}
