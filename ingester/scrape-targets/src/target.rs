//! Turns the labels of a discovered target into the URL, timing and labels of its scrapes, as Prometheus 3
//! does.

#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use reqwest::Url;
use tricord_model::{HumanDuration, parse_duration_ms};
use tricord_relabel::{LabelSet, relabel};
use tricord_runtime::redact_url;

use super::config::ScrapeJob;
use crate::error::ConfigError;
use crate::profiling::ProfileSettings;

const ADDRESS_LABEL: &str = "__address__";
const SCHEME_LABEL: &str = "__scheme__";
const PATH_LABEL: &str = "__metrics_path__";
const INTERVAL_LABEL: &str = "__scrape_interval__";
const TIMEOUT_LABEL: &str = "__scrape_timeout__";
const PARAM_PREFIX: &str = "__param_";

/// A target after relabeling.
#[derive(Clone, Debug, PartialEq)]
pub struct ScrapeTarget {
    /// The URL to scrape or probe, with its parameters.
    pub url: Url,
    /// The labels that are added to every sample. No name starts with `__`.
    pub labels: LabelSet,
    /// The time between scrapes.
    pub interval: Duration,
    /// The timeout of one scrape.
    pub timeout: Duration,
    /// The profiles to pull, if the target has opted in. Invalid profile labels do not prevent scrapes.
    pub profiles: Option<Result<Arc<ProfileSettings>, String>>,
}

/// Returns the input of relabeling: the discovered labels, with the job's values for those that are missing.
pub(crate) fn discovered_labels(job: &ScrapeJob, discovered: &LabelSet) -> LabelSet {
    let mut labels = discovered.clone();
    labels.retain(|_, value| !value.is_empty());

    let mut set_default = |name: &str, value: &str| {
        if !value.is_empty() && !labels.contains_key(name) {
            labels.insert(name.to_owned(), value.to_owned());
        }
    };
    set_default("job", &job.name);
    set_default(SCHEME_LABEL, &job.scheme);
    set_default(PATH_LABEL, &job.metrics_path);
    set_default(INTERVAL_LABEL, &format_duration(job.timing.interval));
    set_default(TIMEOUT_LABEL, &format_duration(job.timing.timeout));

    for (name, values) in &job.params {
        if let Some(first) = values.first() {
            set_default(&format!("{PARAM_PREFIX}{name}"), first);
        }
    }
    labels
}

/// Relabels and validates a discovered target. Returns `None` if relabeling drops it.
///
/// # Errors
/// The reason why the target is invalid.
pub fn build_target(job: &ScrapeJob, discovered: &LabelSet) -> Result<Option<ScrapeTarget>, ConfigError> {
    let mut labels = discovered_labels(job, discovered);
    if !relabel(&job.relabel, &mut labels) {
        return Ok(None);
    }
    let address =
        labels.get(ADDRESS_LABEL).ok_or_else(|| "target has no __address__ label".to_owned())?.clone();
    let with_address = |problem: String| {
        // An invalid address may be a URL with credentials in its user information or its query.
        let redacted = redact_url(&address);
        format!("target {:?}: {problem}", redacted.split('?').next().unwrap_or_default())
    };
    let url = match &job.settings.probe {
        Some(probe) => probe.parse_target(&address),
        None => build_url(job, &address, &labels),
    };
    let url = url.map_err(with_address)?;
    let (interval, timeout) = parse_timing(&labels).map_err(with_address)?;
    reject_unsupported_labels(job, &labels).map_err(with_address)?;
    let profiles = ProfileSettings::from_labels(&labels, &url).map_err(with_address).transpose();
    let profiles = profiles.map(|settings| settings.map(Arc::new));

    // The scheme distinguishes the probes of one port from each other, and from the process that is scraped there.
    let instance = if job.settings.probe.is_some() { url.to_string() } else { address };
    labels.retain(|name, _| !name.starts_with("__"));
    labels.entry("instance".to_owned()).or_insert(instance);
    Ok(Some(ScrapeTarget { url, labels, interval, timeout, profiles }))
}

fn label_value<'a>(labels: &'a LabelSet, name: &str) -> &'a str {
    labels.get(name).map_or("", String::as_str)
}

fn build_url(job: &ScrapeJob, address: &str, labels: &LabelSet) -> Result<Url, String> {
    let scheme = label_value(labels, SCHEME_LABEL).to_ascii_lowercase();
    if !matches!(scheme.as_str(), "http" | "https") {
        return Err(format!("{SCHEME_LABEL} must be http or https"));
    }
    // The URL parser would drop these characters, or read the text around them as another part of the URL.
    if address.contains(|c: char| c.is_whitespace() || c.is_control() || "/\\@?#".contains(c)) {
        return Err("the address must be HOST or HOST:PORT".to_owned());
    }

    // As in Go, a port without a host refers to this machine.
    let default_host = if address.starts_with(':') { "localhost" } else { "" };
    let mut url = Url::parse(&format!("{scheme}://{default_host}{address}"))
        .map_err(|error| format!("invalid address: {error}"))?;
    // The label holds the decoded path, and `set_path` does not escape these two characters.
    url.set_path(&label_value(labels, PATH_LABEL).replace('%', "%25").replace('\\', "%5C"));

    let mut params = job.params.clone();
    for (name, value) in labels {
        let Some(name) = name.strip_prefix(PARAM_PREFIX) else { continue };
        let values = params.entry(name.to_owned()).or_default();
        match values.first_mut() {
            Some(first) => first.clone_from(value),
            None => values.push(value.clone()),
        }
    }

    for (name, values) in &params {
        for value in values {
            url.query_pairs_mut().append_pair(name, value);
        }
    }
    Ok(url)
}

/// Returns the interval and the timeout.
fn parse_timing(labels: &LabelSet) -> Result<(Duration, Duration), String> {
    let parse = |name: &str| {
        let text = label_value(labels, name);
        let ms = parse_duration_ms(text).filter(|ms| *ms > 0);
        ms.map(HumanDuration::from_millis)
            .ok_or_else(|| format!("{name} {text:?} is not a duration greater than 0"))
    };
    let interval = parse(INTERVAL_LABEL)?;
    let timeout = parse(TIMEOUT_LABEL)?;
    if timeout > interval {
        return Err(format!("scrape timeout {timeout} is greater than scrape interval {interval}"));
    }
    Ok((interval.into(), timeout.into()))
}

/// Rejects the labels with which Prometheus scrapes one target differently from the rest of its job.
fn reject_unsupported_labels(job: &ScrapeJob, labels: &LabelSet) -> Result<(), String> {
    if labels.contains_key("__unix_socket__") {
        return Err("the label __unix_socket__ is not supported".to_owned());
    }
    let options = &job.settings.exposition;
    for (name, job_value) in [
        ("__scrape_native_histograms__", options.native_histograms),
        ("__always_scrape_classic_histograms__", options.always_scrape_classic_histograms),
        ("__convert_classic_histograms_to_nhcb__", false),
    ] {
        if labels.get(name).is_some_and(|value| value.to_ascii_lowercase().parse::<bool>() != Ok(job_value)) {
            return Err(format!("overriding the job's setting with the label {name} is not supported"));
        }
    }
    Ok(())
}

/// Formats a duration as Prometheus does, such as `1m30s`, because relabeling rules can match the text.
pub(super) fn format_duration(duration: impl Into<Duration>) -> String {
    tricord_model::text::format_duration(duration.into().as_millis() as i64)
}
