//! The receivers for Pyroscope's `POST /push.v1.PusherService/Push` and `POST /ingest`, and the write path that
//! all profile protocols share.
//!
//! Pyroscope's SDKs do not retry, so a failed upload is lost. A write therefore has its own timeout, which
//! outlasts a failover, and continues if the client disconnects.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Query, Request};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, StatusCode};
use tokio::time::Instant;
use tracing::Instrument;
use tricord_model::{METRIC_NAME, Tenant};
use tricord_runtime::since_epoch;

use super::body::{self, ContentEncoding};
use super::otlp::parse_content_encoding;
use super::{RequestMetricsGuard, error_response, header_value, tenant_from_headers};
use crate::decode::DecodeBudget;
use crate::decode::profiles::params::{ProfileFormat, UploadParams, parse_query};
use crate::decode::profiles::{ProfileLimits, ProfileSink, folded, jfr, multipart, pprof, push, speedscope};
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::outcome::WriteOutcome;

/// The memory that decoding needs for tables and lookup maps, as a multiple of the upload's size.
const DECODING_MEMORY_FACTOR: usize = 4;

/// Decodes, routes and forwards a request with profiles. `decode` passes the uploads to the sink and returns
/// the decompressed size of the request. `estimated_bytes` is an estimate of that size.
pub(super) async fn write_profiles<D>(
    metrics_guard: &RequestMetricsGuard<'_>,
    tenant: &Tenant,
    estimated_bytes: usize,
    mut reservation: InFlightReservation,
    decode: D,
) -> Result<WriteOutcome, Error>
where
    D: Fn(&mut InFlightReservation, &mut dyn ProfileSink) -> Result<usize, Error> + Send + Sync + 'static,
{
    let ingester = metrics_guard.ingester;
    let config = ingester.config();
    let deadline = Instant::now() + Duration::from(config.profile_timeout);
    let mut router = ingester.new_router(tenant, estimated_bytes, deadline).await?;

    let decoded_limit = config.max_decoded_bytes.as_usize();
    // Uploads are decoded one at a time.
    let upload_bytes = estimated_bytes.min(config.max_profile_bytes.as_usize());
    reservation.grow(upload_bytes.saturating_mul(DECODING_MEMORY_FACTOR))?;

    let work = move || {
        let size = router.add_profiles(decoded_limit, |sink| decode(&mut reservation, sink))?;
        Ok::<_, Error>((router.finish(), size))
    };
    // A small upload can expand greatly, so decoding always runs on the blocking pool.
    let (routed, size) = ingester.run_cpu_work(tenant, usize::MAX, work).await?;
    metrics_guard.record_body_size(size);

    // The body and its reservation are gone, so a write that waits for a failover holds only its batches.
    let mut reservation = ingester.in_flight.begin();
    reservation.grow(routed.bytes())?;
    let forwarded = ingester.send(tenant, routed, deadline).await?;
    ingester.finish(forwarded, metrics_guard.protocol)
}

/// Handles `POST /push.v1.PusherService/Push`, a unary Connect method.
pub(super) async fn push_profiles(ingester: Arc<Ingester>, request: Request) -> Response {
    run_detached(async move {
        let metrics_guard = RequestMetricsGuard::new(&ingester, "pyroscope_push");
        let content_type = header_value(request.headers(), &CONTENT_TYPE).to_ascii_lowercase();
        let media_type = content_type.split(';').next().unwrap_or_default().trim();
        let is_json = media_type == "application/json";
        let result = match media_type {
            "application/json" | "application/proto" | "application/protobuf" | "application/x-protobuf" => {
                receive_push(&metrics_guard, request, is_json).await.and_then(require_no_rejections)
            }
            _ => Err(Error::Unsupported(format!(
                "unsupported content type {media_type:?}; use application/proto or application/json"
            ))),
        };

        let response = match result {
            Ok(()) if is_json => ([(CONTENT_TYPE, "application/json")], "{}").into_response(),
            Ok(()) => ([(CONTENT_TYPE, "application/proto")], "").into_response(),
            Err(error) => {
                let code = match error {
                    Error::Internal(_) => "internal",
                    _ if error.retryable() => "unavailable",
                    _ => "invalid_argument",
                };
                let body = Json(serde_json::json!({"code": code, "message": error.to_string()}));
                error_response(&error, (error.http_status(), body))
            }
        };

        metrics_guard.record_response(response)
    })
    .await
}

/// Handles `POST /ingest`.
pub(super) async fn ingest_profile(ingester: Arc<Ingester>, request: Request) -> Response {
    run_detached(async move {
        let metrics_guard = RequestMetricsGuard::new(&ingester, "pyroscope_ingest");
        let response = match receive_ingest(&metrics_guard, request).await.and_then(require_no_rejections) {
            Ok(()) => StatusCode::OK.into_response(),
            Err(error) => error_response(&error, (error.http_status(), format!("{error}\n"))),
        };
        metrics_guard.record_response(response)
    })
    .await
}

/// Runs a handler in its own task, which continues if the client's timeout expires during a failover.
async fn run_detached(handler: impl Future<Output = Response> + Send + 'static) -> Response {
    tokio::spawn(handler.in_current_span()).await.unwrap_or_else(|error| {
        (StatusCode::INTERNAL_SERVER_ERROR, format!("profile write failed: {error}\n")).into_response()
    })
}

/// Converts rejections to an error, because neither protocol can report a partial success.
fn require_no_rejections(outcome: WriteOutcome) -> Result<(), Error> {
    let WriteOutcome { written, rejected } = outcome;
    if !rejected.is_failure() {
        return Ok(());
    }
    let reasons = rejected.reasons.join("; ");
    Err(Error::Invalid(format!(
        "{} profiles were written, {} rejected: {reasons}",
        written.profiles, rejected.profiles
    )))
}

fn content_encoding(headers: &HeaderMap) -> Result<ContentEncoding, Error> {
    parse_content_encoding(header_value(headers, &CONTENT_ENCODING))
}

fn now_ns() -> i64 {
    i64::try_from(since_epoch().as_nanos()).unwrap_or(i64::MAX)
}

/// Reads the body of a request and writes its profiles. `decode` receives the body without its
/// `Content-Encoding`.
async fn receive<D>(
    metrics_guard: &RequestMetricsGuard<'_>,
    request: Request,
    decode: D,
) -> Result<WriteOutcome, Error>
where
    D: Fn(Bytes, &mut UploadDecompressor<'_>, &mut dyn ProfileSink) -> Result<(), Error>
        + Send
        + Sync
        + 'static,
{
    let (parts, body) = request.into_parts();
    let compression = content_encoding(&parts.headers)?;
    let tenant = tenant_from_headers(&parts.headers)?;

    let (body, reservation) = body::receive(metrics_guard.ingester, body).await?;
    write_body(metrics_guard, &tenant, body, compression, reservation, decode).await
}

/// Writes a pprof profile that the scraper has pulled from a target.
pub(crate) async fn write_pulled_profile(
    ingester: &Ingester,
    tenant: &Tenant,
    body: Bytes,
    reservation: InFlightReservation,
    params: UploadParams,
) -> Result<(), Error> {
    let decode = upload_decoder(ProfileFormat::Pprof, params, None);

    let metrics_guard = RequestMetricsGuard::new(ingester, "pprof");
    let result = write_body(&metrics_guard, tenant, body, ContentEncoding::None, reservation, decode).await;
    metrics_guard.record_result(result.and_then(require_no_rejections))
}

/// Decompresses a body, and writes the profiles that `decode` finds in it.
async fn write_body<D>(
    metrics_guard: &RequestMetricsGuard<'_>,
    tenant: &Tenant,
    body: Bytes,
    compression: ContentEncoding,
    reservation: InFlightReservation,
    decode: D,
) -> Result<WriteOutcome, Error>
where
    D: Fn(Bytes, &mut UploadDecompressor<'_>, &mut dyn ProfileSink) -> Result<(), Error>
        + Send
        + Sync
        + 'static,
{
    let config = metrics_guard.ingester.config();
    let limit = config.max_body_bytes.as_usize();
    let limits = config.profile_limits();
    let decoded_limit = config.max_decoded_bytes.as_usize();

    // Most uploads are compressed, with or without a header that declares it.
    let estimated_bytes = body.len().saturating_mul(4);
    let decode_body = move |reservation: &mut InFlightReservation, sink: &mut dyn ProfileSink| {
        let body = body::decompress(compression, body.clone(), limit, reservation)?;
        let size = body.len();
        let mut uploads =
            UploadDecompressor { limits, budget: DecodeBudget::new(decoded_limit), reservation };
        decode(body, &mut uploads, sink)?;
        Ok::<_, Error>(size.max(uploads.budget.used()))
    };

    write_profiles(metrics_guard, tenant, estimated_bytes, reservation, decode_body).await
}

/// Decompresses the uploads inside a body, which clients may compress with gzip without declaring it.
struct UploadDecompressor<'a> {
    limits: ProfileLimits,
    /// Limits the total size of the uploads.
    budget: DecodeBudget,
    reservation: &'a mut InFlightReservation,
}

impl UploadDecompressor<'_> {
    fn decompress(&mut self, upload: Bytes) -> Result<Bytes, Error> {
        let is_gzip = upload.starts_with(&[0x1f, 0x8b]);
        let compression = if is_gzip { ContentEncoding::Gzip } else { ContentEncoding::None };
        let upload = match body::decompress(compression, upload, self.limits.max_bytes, self.reservation) {
            Err(Error::TooLarge(_)) => return Err(self.limits.size_error()),
            result => result?,
        };
        self.budget.charge(upload.len())?;
        Ok(upload)
    }
}

async fn receive_push(
    metrics_guard: &RequestMetricsGuard<'_>,
    request: Request,
    is_json: bool,
) -> Result<WriteOutcome, Error> {
    let arrival_ns = now_ns();
    let decode = move |mut body: Bytes, uploads: &mut UploadDecompressor<'_>, sink: &mut dyn ProfileSink| {
        if is_json {
            uploads.reservation.grow(body.len())?;
            let converted = push::json_to_protobuf(&String::from_utf8_lossy(&body))?;
            body = Bytes::from(converted);
        }
        push::decode(&body, arrival_ns, sink, |upload, params| {
            let message = uploads.decompress(body.slice_ref(upload))?;
            pprof::decode(&message, params, uploads.limits)
        })
    };
    receive(metrics_guard, request, decode).await
}

async fn receive_ingest(
    metrics_guard: &RequestMetricsGuard<'_>,
    request: Request,
) -> Result<WriteOutcome, Error> {
    let Query(pairs) = Query::<Vec<(String, String)>>::try_from_uri(request.uri())
        .map_err(|error| Error::Invalid(format!("invalid query string: {error}")))?;
    let boundary =
        multipart::parse_boundary(header_value(request.headers(), &CONTENT_TYPE))?.map(str::to_owned);
    let (format, params) = parse_query(&pairs, boundary.is_some(), now_ns())?;
    receive(metrics_guard, request, upload_decoder(format, params, boundary)).await
}

/// Returns the decoder for a body with one upload. `boundary` is set if the body is multipart.
fn upload_decoder(
    format: ProfileFormat,
    params: UploadParams,
    boundary: Option<String>,
) -> impl Fn(Bytes, &mut UploadDecompressor<'_>, &mut dyn ProfileSink) -> Result<(), Error> + Send + Sync + 'static
{
    move |body: Bytes, uploads: &mut UploadDecompressor<'_>, sink: &mut dyn ProfileSink| {
        let mut upload =
            IngestUpload { format: format.clone(), params: params.clone(), body, jfr_labels: None };
        if let Some(boundary) = &boundary {
            upload = upload.with_parts(boundary)?;
        }
        upload.decode(uploads, sink)
    }
}

/// An upload to `/ingest`.
struct IngestUpload {
    format: ProfileFormat,
    params: UploadParams,
    body: Bytes,
    /// The sample labels that accompany a JFR recording.
    jfr_labels: Option<Bytes>,
}

impl IngestUpload {
    /// Replaces a multipart body with the profile that it contains.
    fn with_parts(self, boundary: &str) -> Result<Self, Error> {
        let Self { format, mut params, body, .. } = self;
        let names = ["profile", "prev_profile", "sample_type_config", "jfr", "labels"];
        let [profile, previous, type_config, recording, labels] =
            multipart::find_parts(&body, boundary, names)?;

        if previous.is_some_and(|previous| !previous.is_empty()) {
            return Err(Error::Invalid(
                "cumulative profiles with the part prev_profile are not supported; upgrade the SDK so that it \
                 sends deltas"
                    .to_owned(),
            ));
        }

        // Go's block and mutex profiles have the same sample types, and differ only in their display names.
        if type_config.is_some_and(|config| memchr::memmem::find(config, b"\"block_").is_some()) {
            params.labels = params.labels.to_builder().set(METRIC_NAME, "block").finish();
        }

        let (format, content) = match (recording, profile) {
            (Some(recording), _) => (ProfileFormat::Jfr, recording),
            (None, Some(profile)) => (format, profile),
            (None, None) => {
                return Err(Error::Invalid("multipart body has no part named profile or jfr".to_owned()));
            }
        };
        let jfr_labels = labels.map(|labels| body.slice_ref(labels));
        Ok(Self { format, params, body: body.slice_ref(content), jfr_labels })
    }

    fn decode(self, uploads: &mut UploadDecompressor<'_>, sink: &mut dyn ProfileSink) -> Result<(), Error> {
        let Self { format, params, body, jfr_labels } = self;
        let body = uploads.decompress(body)?;
        let limits = uploads.limits;
        let decoded = match format {
            ProfileFormat::Pprof => pprof::decode(&body, &params, limits),
            ProfileFormat::Folded(profile_type) => folded::decode(&body, profile_type, true, &params, limits),
            ProfileFormat::Lines(profile_type) => folded::decode(&body, profile_type, false, &params, limits),
            ProfileFormat::Speedscope(named_type) => {
                speedscope::decode(&body, named_type.as_ref(), &params, limits)
            }
            ProfileFormat::Jfr => {
                let labels = jfr_labels.map(|labels| uploads.decompress(labels)).transpose()?;
                let upload = params.to_upload(&[&body[..], labels.as_deref().unwrap_or_default()], 0, 0);
                return jfr::decode(&body, labels.as_deref(), &upload, limits, sink);
            }
        };

        match decoded {
            Err(Error::Invalid(reason)) => {
                sink.reject_profile(reason);
                Ok(())
            }
            decoded => sink.push_profile(decoded?),
        }
    }
}
