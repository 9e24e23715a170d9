//! Reads the probes of an import back from the server, and finds the reason for each missing sample.
//!
//! Only timestamps are compared, because the server keeps the value that it already had for a timestamp.

use anyhow::{Result, bail};
use axum::body::Bytes;
use reqwest::header::HeaderMap;
use serde::Deserialize;
use tricord_api::client::{ApiRequest, ResponseOutcome, decode_data};
use tricord_api::routes::{admin, federation, prometheus};
use tricord_api::types::relabeling::RelabelRules;
use tricord_import::probe::{ProbeSet, SeriesProbe, read_times};
use tricord_import::remote_read;
use tricord_model::downsampling::{MAX_INTERVAL_MS, RESOLUTION_NOTICE};
use tricord_model::{Labels, Matcher, TAG_PREFIX, format_timestamp};
use tricord_promql::ast::VectorSelector;
use tricord_relabel::{RelabeledSeries, WriteRules};
use tricord_runtime::now_ms;

use super::limits::ServerLimits;
use crate::client::ApiClient;
use crate::retry;
use crate::table::format_count;

/// The result of a verification, with its description.
pub(super) enum Verification {
    Passed(String),
    Failed(String),
}

/// Fails the verification if samples are missing that write relabeling, retention and downsampling do not explain.
pub(super) async fn verify(server: &ApiClient, probes: &ProbeSet) -> Result<Verification> {
    let tenant = TenantReader::connect(server).await?;
    let (mut total, mut dropped) = (0, 0);
    let mut incomplete = Vec::new();
    for probe in probes.probes() {
        total += probe.times_ms.len();
        match tenant.find_missing(probe).await? {
            None => dropped += probe.times_ms.len(),
            Some(missing) if missing.times_ms.is_empty() => {}
            Some(missing) => incomplete.push(missing),
        }
    }

    // Fetched after the reads, so that it covers all samples that had expired by then.
    let oldest_ms = if incomplete.is_empty() {
        None
    } else {
        ServerLimits::fetch(server).await.oldest_writable_ms(now_ms())
    };
    let (mut expired, mut downsampled) = (0, 0);
    for SeriesProbe { labels, times_ms } in &incomplete {
        let expired_count = times_ms.partition_point(|t_ms| Some(*t_ms) < oldest_ms);
        expired += expired_count;

        let Some(&last_ms) = times_ms[expired_count..].last() else { continue };
        if !tenant.is_downsampled(labels, last_ms).await? {
            let time = format_timestamp(last_ms);
            return Ok(Verification::Failed(format!(
                "imported samples are missing, such as {labels} at {time}"
            )));
        }
        downsampled += times_ms.len() - expired_count;
    }

    let found = total - dropped - expired - downsampled;
    let mut summary = format!("{} checked, {found} found", format_count(total as u64, "sample"));
    for (count, reason) in
        [(dropped, "dropped by write relabeling"), (expired, "expired"), (downsampled, "downsampled")]
    {
        if count > 0 {
            summary += &format!(", {count} {reason}");
        }
    }
    Ok(Verification::Passed(summary))
}

/// The fields of the federation status that identify the server's own data.
#[derive(Deserialize)]
struct FederationMembers {
    label: String,
    members: Vec<MemberName>,
}

#[derive(Deserialize)]
struct MemberName {
    name: String,
    local: bool,
}

/// Queries the series that the server itself stores for a tenant.
struct TenantReader<'a> {
    server: &'a ApiClient,
    rules: Option<WriteRules>,
    /// Excludes the other members of a federation, which may include the source of the import.
    local_member: Matcher,
}

impl<'a> TenantReader<'a> {
    async fn connect(server: &'a ApiClient) -> Result<Self> {
        let (_, body) = fetch(server, || admin::GET_RELABELING.request(&()).returning()).await?;
        let RelabelRules { rules, .. } = decode_data(&body)?;
        let rules = (!rules.is_empty()).then(|| WriteRules::parse(&rules)).transpose()?;

        let (_, body) = fetch(server, || federation::MEMBERS.request(&()).returning()).await?;
        let FederationMembers { label, members } = decode_data(&body)?;
        let name = members.iter().find(|member| member.local).map_or("", |member| member.name.as_str());
        Ok(Self { server, rules, local_member: Matcher::equal(&label, name) })
    }

    /// Returns the missing part of a probe under its stored labels, or `None` if the rules drop its series.
    async fn find_missing(&self, probe: &SeriesProbe) -> Result<Option<SeriesProbe>> {
        let pairs: Vec<(&str, &str)> = probe.labels.iter().collect();
        let labels = match self.rules.as_ref().map(|rules| rules.apply(&pairs)) {
            Some(RelabeledSeries::Dropped) => return Ok(None),
            Some(RelabeledSeries::Changed(labels)) => Labels::from_sorted(&Vec::from_iter(labels)),
            _ => probe.labels.clone(),
        };

        let mut times_ms = probe.times_ms.clone();
        self.remove_stored(&labels, &mut times_ms).await?;
        // The rules may be newer than the samples.
        if labels != probe.labels {
            self.remove_stored(&probe.labels, &mut times_ms).await?;
        }
        Ok(Some(SeriesProbe { labels, times_ms }))
    }

    /// Removes the timestamps at which the series has a sample.
    async fn remove_stored(&self, labels: &Labels, times_ms: &mut Vec<i64>) -> Result<()> {
        let (Some(&first_ms), Some(&last_ms)) = (times_ms.first(), times_ms.last()) else { return Ok(()) };
        let (labels, matchers) = self.select(labels);
        let body = remote_read::encode_request(&[matchers], &(first_ms..=last_ms))?;
        let request = || {
            let request =
                prometheus::REMOTE_READ.request(&()).with_body("application/x-protobuf", body.clone());
            request.with_headers(&[("Content-Encoding", "snappy")])
        };

        let (headers, response) = fetch(self.server, request).await?;
        let content_type = headers.get("content-type").and_then(|value| value.to_str().ok());
        let stored = read_times(content_type.unwrap_or_default(), &response, &labels)?;
        times_ms.retain(|t_ms| !stored.contains(t_ms));
        Ok(())
    }

    /// Returns whether the series has downsampled data around `t_ms`.
    async fn is_downsampled(&self, labels: &Labels, t_ms: i64) -> Result<bool> {
        let selector = VectorSelector { matchers: self.select(labels).1, ..VectorSelector::default() };
        // Each downsampled interval keeps at least one sample.
        let query = format!("count_over_time({selector}[{}ms])", 2 * MAX_INTERVAL_MS);
        let time_s = t_ms.saturating_add(MAX_INTERVAL_MS) as f64 / 1000.0;
        let request =
            || prometheus::QUERY.request(&()).param("query", &query).param("time", time_s).into_form();

        let (_, body) = fetch(self.server, request).await?;
        let annotations = ResponseOutcome::from_body(&body).into_annotations();
        Ok(annotations.iter().any(|annotation| annotation.contains(RESOLUTION_NOTICE)))
    }

    /// Returns the labels of a stored series in query results, and matchers that select it.
    fn select(&self, stored: &Labels) -> (Labels, Vec<Matcher>) {
        // Remote read rejects matchers for tags.
        let pairs = stored.iter().filter(|(name, _)| !name.starts_with(TAG_PREFIX));
        let mut matchers: Vec<Matcher> = pairs.map(|(name, value)| Matcher::equal(name, value)).collect();

        let mut labels = stored.to_builder();
        if stored.get(&self.local_member.name).is_none() {
            labels.set(&self.local_member.name, &self.local_member.value);
            matchers.push(self.local_member.clone());
        }
        (labels.finish(), matchers)
    }
}

/// Sends a request with retries, and returns the headers and body of a successful response.
async fn fetch(server: &ApiClient, request: impl Fn() -> ApiRequest) -> Result<(HeaderMap, Bytes)> {
    let response = retry::send(|| server.send(request())).await?;
    if !response.status().is_success() {
        bail!("{}", retry::read_error(response).await);
    }

    let headers = response.headers().clone();
    Ok((headers, retry::read_body(response).await?))
}
