//! The Pushgateway's API: `/metrics/job/…` and `/api/v1/metrics`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{Method, StatusCode};
use percent_encoding::percent_decode_str;
use serde::Serialize;
use tricord_api::Envelope;
use tricord_model::text::{format_float, is_plain_label};
use tricord_model::{Batch, Labels, Tenant, format_timestamp};
use tricord_relabel::LabelSet;

use super::body::{self, ContentEncoding};
use super::{RequestMetricsGuard, api_response, error_response, header_value, tenant_from_headers};
use crate::decode::exposition::ExpositionFormat;
use crate::error::Error;
use crate::in_flight::InFlightReservation;
use crate::ingester::Ingester;
use crate::pushed::{GroupStore, MAX_DECODED_BYTES, PushedGroup, group_key, parse_push};

const PUSH_TIME: &str = "push_time_seconds";
const FAILURE_TIME: &str = "push_failure_time_seconds";
const MAX_PATH_BYTES: usize = 4 << 10;
/// The memory that a push uses while it is stored, as a multiple of its body.
const MEMORY_FACTOR: usize = 16;

/// Replaces a group (`PUT`), replaces some of its metric families (`POST`), or deletes it.
pub(super) async fn change(groups: Arc<GroupStore>, request: Request) -> Response {
    let metrics_guard = RequestMetricsGuard::new(&groups.ingester, "pushgateway");
    let response = match apply(&groups, request).await {
        Ok(status) => status.into_response(),
        Err(error) => error_response(&error, (error.http_status(), format!("{error}\n"))),
    };
    metrics_guard.record_response(response)
}

async fn apply(groups: &GroupStore, request: Request) -> Result<StatusCode, Error> {
    let tenant = tenant_from_headers(request.headers())?;
    let grouping = parse_grouping(request.uri().path()).map_err(Error::Invalid)?;
    let labels = Labels::from_pairs(grouping.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let key = group_key(&labels);

    if request.method() == Method::DELETE {
        groups.update(&tenant, &key, |_, _| Ok(None)).await?;
        // Go's client accepts no other status.
        return Ok(StatusCode::ACCEPTED);
    }

    let result = push(groups, &tenant, labels, grouping, request).await;
    if result.as_ref().is_err_and(|error| !error.retryable()) {
        // The client must get the reason for the rejection, even if this fails too.
        let _ = groups.update(&tenant, &key, mark_as_failed).await;
    }
    result.map(|()| StatusCode::OK)
}

fn mark_as_failed(mut group: Option<PushedGroup>, time_ms: i64) -> Result<Option<PushedGroup>, Error> {
    if let Some(group) = &mut group {
        group.set_gauge(FAILURE_TIME, time_ms as f64 / 1000.0);
    }
    Ok(group)
}

async fn push(
    groups: &GroupStore,
    tenant: &Tenant,
    labels: Labels,
    grouping: LabelSet,
    request: Request,
) -> Result<(), Error> {
    let key = group_key(&labels);
    let replaces_all = request.method() == Method::PUT;
    let (pushed, _reservation) = read_series(&groups.ingester, tenant, grouping, request).await?;

    let change = move |previous: Option<PushedGroup>, time_ms: i64| -> Result<Option<PushedGroup>, Error> {
        let mut group = previous.unwrap_or_else(|| PushedGroup::new(labels.clone()));
        if replaces_all {
            group.replace_series(&pushed)?;
        } else {
            group.merge_series(&pushed)?;
        }

        group.set_gauge(PUSH_TIME, time_ms as f64 / 1000.0);
        group.gauges.entry(FAILURE_TIME.to_owned()).or_default();
        Ok(Some(group))
    };
    groups.update(tenant, &key, change).await.map(drop)
}

async fn read_series(
    ingester: &Ingester,
    tenant: &Tenant,
    grouping: LabelSet,
    request: Request,
) -> Result<(Batch, InFlightReservation), Error> {
    let (parts, body) = request.into_parts();
    // curl declares a form.
    let format = ExpositionFormat::from_content_type(header_value(&parts.headers, &CONTENT_TYPE))
        .unwrap_or(ExpositionFormat::Text);
    let encoding = header_value(&parts.headers, &CONTENT_ENCODING);
    let compression = ContentEncoding::from_otlp_name(encoding).ok_or_else(|| {
        Error::Unsupported(format!("unsupported content encoding {encoding:?}; use none, gzip or snappy"))
    })?;

    let (body, mut reservation) = body::receive(ingester, body).await?;
    ingester.check_throttled(tenant)?;

    let cost = compression.estimate_size(&body).saturating_mul(32);
    let decode = move || -> Result<(Batch, InFlightReservation), Error> {
        let body = body::decompress(compression, body, MAX_DECODED_BYTES, &mut reservation)?;
        reservation.grow(body.len() * MEMORY_FACTOR)?;

        let mut batch = parse_push(&body, format, &grouping)?;
        batch.series.retain(|series| !matches!(series.labels.name(), PUSH_TIME | FAILURE_TIME));
        Ok((batch, reservation))
    };
    ingester.run_cpu_work(tenant, cost, decode).await
}

/// Returns the labels in a path such as `/metrics/job/backup/instance/db-1`. Their values can be empty.
fn parse_grouping(path: &str) -> Result<LabelSet, String> {
    if path.len() > MAX_PATH_BYTES {
        return Err(format!("the grouping labels exceed the limit of {MAX_PATH_BYTES} bytes"));
    }

    let mut labels = LabelSet::new();
    let mut segments = path.split('/').filter(|segment| !segment.is_empty()).skip(1);
    while let Some(name) = segments.next() {
        let name = percent_decode_str(name).decode_utf8_lossy();
        let value = segments.next().ok_or_else(|| format!("the grouping label {name:?} has no value"))?;
        let mut value: Vec<u8> = percent_decode_str(value).collect();

        let encoded_name = name.strip_suffix("@base64");
        if encoded_name.is_some() {
            let text = String::from_utf8_lossy(&value).into_owned();
            let decoded = URL_SAFE_NO_PAD.decode(text.trim_end_matches('='));
            value = decoded.map_err(|error| format!("invalid {name}: {error}"))?;
        }

        let name = encoded_name.unwrap_or(&name);
        if !is_plain_label(name) || name.starts_with("__") {
            return Err(format!("invalid grouping label name {name:?}"));
        }
        let value =
            String::from_utf8(value).map_err(|_| format!("the value of {name} is not valid UTF-8"))?;
        labels.insert(name.to_owned(), value);
    }

    if labels.get("job").is_none_or(String::is_empty) {
        return Err("the job name is missing".to_owned());
    }
    Ok(labels)
}

#[derive(Serialize)]
struct ListedGroup {
    labels: Labels,
    last_push_successful: bool,
    #[serde(flatten)]
    families: BTreeMap<&'static str, ListedFamily>,
}

#[derive(Serialize)]
struct ListedFamily {
    time_stamp: String,
    #[serde(rename = "type")]
    kind: &'static str,
    metrics: [ListedSample; 1],
}

#[derive(Serialize)]
struct ListedSample {
    labels: Labels,
    value: String,
}

fn describe_group(group: &PushedGroup) -> ListedGroup {
    let describe_gauge = |name: &'static str| {
        let time_s = group.gauge(name);
        let metrics = [ListedSample { labels: group.labels.clone(), value: format_float(time_s) }];
        let time_stamp = format_timestamp((time_s * 1000.0).round() as i64);
        (name, ListedFamily { time_stamp, kind: "GAUGE", metrics })
    };

    ListedGroup {
        labels: group.labels.clone(),
        last_push_successful: group.gauge(PUSH_TIME) > group.gauge(FAILURE_TIME),
        families: [PUSH_TIME, FAILURE_TIME].map(describe_gauge).into(),
    }
}

/// Lists the groups with their push times. Their other series can be large, and are left to queries.
pub(super) async fn list(groups: Arc<GroupStore>, request: Request) -> Response {
    let listed = match tenant_from_headers(request.headers()) {
        Ok(tenant) => groups.list(&tenant).await,
        Err(error) => Err(error),
    };
    api_response(
        listed.map(|listed| Envelope::new(Vec::from_iter(listed.iter().map(describe_group)), Vec::new())),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_grouping_labels() {
        for (path, expected) in [
            ("/metrics/job/a%20b+c/zone/1", Some(r#"{"job": "a b+c", "zone": "1"}"#)),
            ("/metrics/job@base64/YS9i/dir@base64/L3RtcA==", Some(r#"{"dir": "/tmp", "job": "a/b"}"#)),
            ("/metrics/job/a/dir%40base64/L3RtcA%3D%3D", Some(r#"{"dir": "/tmp", "job": "a"}"#)),
            ("/metrics/job/a/instance@base64/=", Some(r#"{"instance": "", "job": "a"}"#)),
            ("/metrics/job@base64/=", None),
            ("/metrics/job/a/instance", None),
            ("/metrics/job/a/__name__/b", None),
            ("/metrics/job/a/b-c/d", None),
            ("/metrics/job/a/b@base64/!", None),
            ("/metrics/job/%FF", None),
        ] {
            let parsed = parse_grouping(path).ok().map(|labels| format!("{labels:?}"));
            assert_eq!(parsed.as_deref(), expected, "{path}");
        }
    }
}
