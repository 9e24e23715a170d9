//! The receiver for Prometheus remote write 1.0 and 2.0.

use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, StatusCode};

use super::arrived::{self, Routing};
use super::body;
use super::{Observed, failed, header, tenant};
use crate::decode::{Allowance, remote_write, remote_write_v2};
use crate::error::Error;
use crate::in_flight::Held;
use crate::ingester::Ingester;
use crate::outcome::{Outcome, Written};

/// The protocol version, which determines the protobuf message in the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    /// `prometheus.WriteRequest`.
    V1,
    /// `io.prometheus.write.v2.Request`.
    V2,
}

impl Version {
    /// Returns the version that a content type specifies. The default is 1.0 if the content type or its
    /// `proto` parameter is missing.
    pub(super) fn from_content_type(text: &str) -> Option<Self> {
        let mut parts = text.split(';').map(str::trim);
        let kind = parts.next().unwrap_or_default();
        if !kind.is_empty() && !kind.eq_ignore_ascii_case("application/x-protobuf") {
            return None;
        }
        let proto = parts.find_map(|part| {
            let (name, value) = part.split_once('=')?;
            name.trim().eq_ignore_ascii_case("proto").then(|| value.trim().trim_matches('"'))
        });
        match proto {
            None | Some("prometheus.WriteRequest") => Some(Self::V1),
            Some("io.prometheus.write.v2.Request") => Some(Self::V2),
            Some(_) => None,
        }
    }
}

/// Handles `POST /api/v1/write`.
pub(super) async fn write(ingester: Arc<Ingester>, request: Request) -> Response {
    let version = Version::from_content_type(header(request.headers(), &CONTENT_TYPE));
    let protocol = if version == Some(Version::V2) { "remote_write_v2" } else { "remote_write" };
    let observed = Observed::new(&ingester, protocol);
    let result = received(&observed, version, request).await;
    observed.response(answer(version, result))
}

async fn received(
    observed: &Observed<'_>,
    version: Option<Version>,
    request: Request,
) -> Result<Outcome, Error> {
    let ingester = observed.ingester;
    let config = ingester.config();
    let (parts, body) = request.into_parts();
    let version = version.ok_or_else(|| {
        let given = header(&parts.headers, &CONTENT_TYPE);
        let known = "use application/x-protobuf, for 2.0 with proto=io.prometheus.write.v2.Request";
        Error::Unsupported(format!(
            "content type {given:?}: {known}; send OTLP to /v1/metrics and the text format to /api/v1/import/prometheus"
        ))
    })?;
    snappy(&parts.headers)?;
    let tenant = tenant(&parts.headers)?;
    let mut held = ingester.in_flight.begin();
    let limit = config.max_remote_write_bytes.as_usize();
    let body = body::read(body, limit, config.body_timeout.into(), &mut held).await?;
    let decoded_limit = config.max_decoded_bytes.as_usize();
    // Snappy compresses most requests by a factor of about 4.
    let cost = body.len().saturating_mul(4);
    let decode = move |held: &mut Held, mut routing: Routing<'_>| {
        body::unsnapped(&body, limit, held, |body, held| {
            let mut allowance = Allowance::new(decoded_limit);
            // The batches are usually smaller than the body. Any excess is reserved after decoding.
            held.grow(body.len())?;
            routing.recalling(|sink| match version {
                Version::V1 => remote_write::decode(body, &mut allowance, sink),
                Version::V2 => remote_write_v2::decode(body, &mut allowance, sink),
            })?;
            held.grow(routing.router.bytes().saturating_sub(body.len()))?;
            Ok(body.len())
        })
    };
    arrived::write(observed, &tenant, cost, held, decode).await
}

/// Checks that the content encoding is Snappy, the only one that remote write supports. A missing header also
/// means Snappy.
fn snappy(headers: &HeaderMap) -> Result<(), Error> {
    match header(headers, &CONTENT_ENCODING) {
        "" => Ok(()),
        given if given.eq_ignore_ascii_case("snappy") => Ok(()),
        given => Err(Error::Unsupported(format!(
            "content encoding {given:?}: use snappy, or /v1/metrics for OTLP"
        ))),
    }
}

fn answer(version: Option<Version>, result: Result<Outcome, Error>) -> Response {
    let (mut response, written) = match &result {
        Ok(Outcome { written, rejected }) if !rejected.fails() => {
            (StatusCode::NO_CONTENT.into_response(), *written)
        }
        Ok(Outcome { written, rejected }) => {
            // The valid data has been written. On a 400, the client drops the request and logs the reasons.
            let text = format!(
                "{} samples and {} exemplars were refused: {}\n",
                rejected.samples,
                rejected.exemplars,
                rejected.reasons.join("; ")
            );
            ((StatusCode::BAD_REQUEST, text).into_response(), *written)
        }
        Err(error) => {
            let written = match error {
                Error::Unavailable { written, .. } => **written,
                _ => Written::default(),
            };
            (failed(error, (error.http_status(), format!("{error}\n"))), written)
        }
    };
    if version == Some(Version::V2) {
        for (name, count) in [
            ("x-prometheus-remote-write-samples-written", written.samples),
            ("x-prometheus-remote-write-histograms-written", written.histograms),
            ("x-prometheus-remote-write-exemplars-written", written.exemplars),
        ] {
            response.headers_mut().insert(name, count.into());
        }
    }
    response
}
