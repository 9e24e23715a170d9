//! `POST /read`: Prometheus remote read.

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use tricord_engine::Error;

use crate::api::context::{read_clusters, read_tenants, with_clusters_header};
use crate::api::params::RequestParams;
use crate::api::reply::{ErrorReply, set_warning_headers};
use crate::api::snapshot_reads::resolve_tenants;
use crate::remote_read::{self, ReadRequest, ResponseFormat};
use crate::state::Proxy;

/// Maximum size of a request body.
const MAX_BODY_BYTES: usize = 4 << 20;

/// `POST /read`
pub(super) async fn handle_remote_read(
    State(proxy): State<Proxy>,
    request: Request,
) -> Result<Response, ErrorReply> {
    let (parts, body) = request.into_parts();
    let params = RequestParams::parse(&[parts.uri.query().unwrap_or_default().as_bytes()]);
    let tenants = resolve_tenants(&proxy, &parts, &params, read_tenants(&parts.headers)?).await?;
    let body = to_bytes(body, MAX_BODY_BYTES).await;
    let body = body.map_err(|error| Error::BadData(format!("cannot read the request body: {error}")))?;
    let mut request = ReadRequest::decode(tenants, &body)?;
    request.clusters = read_clusters(&with_clusters_header(params, &parts.headers));

    let (mut response, warning) = match request.format {
        ResponseFormat::Samples => {
            let (body, warning) = remote_read::samples_body(&proxy, request).await?;
            let headers = [("content-type", "application/x-protobuf"), ("content-encoding", "snappy")];
            ((headers, body).into_response(), warning)
        }
        ResponseFormat::Chunks => {
            let (frames, warning) = remote_read::stream_chunks(&proxy, request).await?;
            let headers =
                [("content-type", "application/x-streamed-protobuf; proto=prometheus.ChunkedReadResponse")];
            ((headers, Body::from_stream(frames)).into_response(), warning)
        }
    };
    set_warning_headers(response.headers_mut(), &warning);
    Ok(response)
}
