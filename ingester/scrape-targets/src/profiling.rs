//! The target labels that opt a target in to profiling, and the endpoints of Go's `net/http/pprof`.
//!
//! Prometheus ignores unknown labels that start with `__`, so a configuration with these labels stays valid for it.

use std::time::Duration;

use reqwest::Url;
use tricord_model::parse_duration_ms;
use tricord_relabel::LabelSet;

const TYPES_LABEL: &str = "__profiles__";
const PORT_LABEL: &str = "__profiles_port__";
const PATH_LABEL: &str = "__profiles_path__";
const INTERVAL_LABEL: &str = "__profiles_interval__";

const DEFAULT_PATH: &str = "/debug/pprof";
const DEFAULT_INTERVAL_S: u32 = 15;
const MIN_INTERVAL_S: u32 = 2;
/// Up to this interval, each profile lasts until the next one starts.
const MAX_CONTINUOUS_INTERVAL_S: u32 = 60;
/// The duration of a profile if the target is not profiled continuously.
const SAMPLE_DURATION_S: u32 = 10;

/// How an endpoint measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PprofMode {
    /// It samples for `seconds`, and refuses a second request in the meantime.
    Cpu,
    /// It returns the growth of cumulative values during `seconds`.
    Delta,
    /// It returns the current values.
    Level,
}

/// An endpoint of `net/http/pprof`.
#[derive(Debug, PartialEq, Eq)]
pub struct PprofEndpoint {
    /// The profile type that enables the endpoint in `__profiles__`.
    profile_type: &'static str,
    /// The last segment of the path.
    pub path: &'static str,
    /// The first part of the IDs of the stored types.
    pub stored_name: &'static str,
    /// How the endpoint measures.
    pub mode: PprofMode,
}

/// `allocs` and `heap` return the same sample types, but the memory in use must not be a difference.
static ENDPOINTS: [PprofEndpoint; 6] = [
    PprofEndpoint { profile_type: "cpu", path: "profile", stored_name: "process_cpu", mode: PprofMode::Cpu },
    PprofEndpoint { profile_type: "memory", path: "allocs", stored_name: "memory", mode: PprofMode::Delta },
    PprofEndpoint { profile_type: "memory", path: "heap", stored_name: "memory", mode: PprofMode::Level },
    PprofEndpoint {
        profile_type: "goroutine",
        path: "goroutine",
        stored_name: "goroutines",
        mode: PprofMode::Level,
    },
    PprofEndpoint { profile_type: "mutex", path: "mutex", stored_name: "mutex", mode: PprofMode::Delta },
    PprofEndpoint { profile_type: "block", path: "block", stored_name: "block", mode: PprofMode::Delta },
];

/// The profiles to pull from a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProfileSettings {
    /// The URL that the paths of the endpoints are appended to. It ends with a slash.
    pub url: Url,
    /// The enabled endpoints.
    pub endpoints: Vec<&'static PprofEndpoint>,
    /// The time between pulls in seconds, or 0 if only incidents cause pulls.
    interval_s: u32,
}

impl ProfileSettings {
    /// Reads the labels of a target after relabeling. Returns `None` unless the target has opted in.
    pub(crate) fn from_labels(labels: &LabelSet, scrape_url: &Url) -> Result<Option<Self>, String> {
        let get = |name: &str| labels.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
        let endpoints = parse_types(get(TYPES_LABEL).unwrap_or_default())?;
        if endpoints.is_empty() {
            return Ok(None);
        }

        let mut url = scrape_url.clone();
        url.set_query(None);
        url.set_path(&format!("{}/", get(PATH_LABEL).unwrap_or(DEFAULT_PATH).trim_end_matches('/')));
        if let Some(text) = get(PORT_LABEL) {
            let port = text.parse::<u16>().ok().filter(|port| *port > 0);
            if port.is_none() || url.set_port(port).is_err() {
                return Err(format!("{PORT_LABEL} {text:?} is not a port number"));
            }
        }

        let interval_s = get(INTERVAL_LABEL).map_or(Ok(DEFAULT_INTERVAL_S), parse_interval)?;
        Ok(Some(Self { url, endpoints, interval_s }))
    }

    /// Returns the time between pulls, or `None` if only incidents cause pulls.
    #[must_use]
    pub fn interval(&self) -> Option<Duration> {
        (self.interval_s > 0).then(|| Duration::from_secs(self.interval_s.into()))
    }

    /// Returns the time that a profile covers.
    #[must_use]
    pub fn duration(&self, mode: PprofMode) -> Duration {
        let is_continuous = (MIN_INTERVAL_S..=MAX_CONTINUOUS_INTERVAL_S).contains(&self.interval_s);
        let seconds = match mode {
            PprofMode::Level => 0,
            _ if !is_continuous => SAMPLE_DURATION_S,
            // The profiler needs time to stop before the next profile.
            PprofMode::Cpu => self.interval_s - 1,
            PprofMode::Delta => self.interval_s,
        };
        Duration::from_secs(seconds.into())
    }

    /// Returns the URL of a request to an endpoint.
    #[must_use]
    pub fn endpoint_url(&self, endpoint: &PprofEndpoint) -> Url {
        let mut url = self.url.clone();
        url.set_path(&format!("{}{}", self.url.path(), endpoint.path));
        if endpoint.mode != PprofMode::Level {
            url.set_query(Some(&format!("seconds={}", self.duration(endpoint.mode).as_secs())));
        }
        url
    }
}

/// Parses `true`, `false` or a list of types. Empty items are allowed, so that relabeling can append to the list.
fn parse_types(text: &str) -> Result<Vec<&'static PprofEndpoint>, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" => return Ok(ENDPOINTS.iter().collect()),
        "false" => return Ok(Vec::new()),
        _ => {}
    }

    let names: Vec<&str> = text.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
    let is_known = |name: &str| ENDPOINTS.iter().any(|endpoint| endpoint.profile_type == name);
    if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
        return Err(format!(
            "{TYPES_LABEL} has the unknown type {unknown:?}; use true, or a list of cpu, memory, goroutine, mutex \
             and block"
        ));
    }
    Ok(ENDPOINTS.iter().filter(|endpoint| names.contains(&endpoint.profile_type)).collect())
}

fn parse_interval(text: &str) -> Result<u32, String> {
    let milliseconds = if text == "0" { Some(0) } else { parse_duration_ms(text) };
    let seconds =
        milliseconds.filter(|ms| ms.is_multiple_of(1000)).and_then(|ms| u32::try_from(ms / 1000).ok());
    seconds.filter(|seconds| *seconds == 0 || *seconds >= MIN_INTERVAL_S).ok_or_else(|| {
        format!("{INTERVAL_LABEL} {text:?} must be 0, or a duration in whole seconds of at least {MIN_INTERVAL_S}s")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(yaml: &str) -> Result<Option<ProfileSettings>, String> {
        let labels = tricord_yaml::from_str(&format!("{{{yaml}}}")).unwrap();
        ProfileSettings::from_labels(&labels, &Url::parse("https://h:1/metrics?a=b").unwrap())
    }

    #[test]
    fn labels_select_the_requests() {
        for (labels, expected) in [
            ("__profiles_port__: '2'", ""),
            ("__profiles__: 'false'", ""),
            ("__profiles__: cpu", "https://h:1/debug/pprof/profile?seconds=14"),
            ("__profiles__: cpu, __profiles_interval__: 5m", "https://h:1/debug/pprof/profile?seconds=10"),
            (
                "__profiles__: ',block', __profiles_interval__: '0'",
                "https://h:1/debug/pprof/block?seconds=10",
            ),
            ("__profiles__: goroutine, __profiles_path__: '//x/?'", "https://h:1//x/%3F/goroutine"),
            (
                "__profiles__: memory, __profiles_port__: '2', __profiles_path__: p/, __profiles_interval__: 1m",
                "https://h:2/p/allocs?seconds=60 https://h:2/p/heap",
            ),
        ] {
            let urls = parse(labels).unwrap().map_or(Vec::new(), |settings| {
                settings
                    .endpoints
                    .iter()
                    .map(|endpoint| settings.endpoint_url(endpoint).to_string())
                    .collect()
            });
            assert_eq!(urls.join(" "), expected, "{labels}");
        }
    }

    #[test]
    fn invalid_values_are_named() {
        for (labels, value) in [
            ("__profiles__: 'cpu,heap'", "heap"),
            ("__profiles__: cpu, __profiles_port__: http", "http"),
            ("__profiles__: cpu, __profiles_interval__: 1s", "1s"),
            ("__profiles__: cpu, __profiles_interval__: 2500ms", "2500ms"),
            ("__profiles__: cpu, __profiles_interval__: 999y", "999y"),
        ] {
            assert!(parse(labels).unwrap_err().contains(&format!("{value:?}")), "{labels}");
        }
    }
}
