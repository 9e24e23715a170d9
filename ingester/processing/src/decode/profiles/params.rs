//! The properties of an upload that a Pyroscope client sends next to the profile, and the query parameters of
//! `/ingest`.

use tricord_model::Labels;
use tricord_profile::{ProfileId, ProfileType, SERVICE_LABEL};

use super::ProfileUpload;
use super::labels::check_label_count;
use crate::decode::labels::truncate_for_message;
use crate::decode::logs::LabelPairs;
use crate::decode::logs::time::{parse_epoch_timestamp, parse_rfc3339};
use crate::error::Error;

const DEFAULT_SAMPLE_RATE_HZ: u32 = 100;

/// The sample types of a pprof profile that are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleSelection {
    /// All types, except for the levels in a recognizable difference of two heap profiles.
    All,
    /// Only the levels, because the other values are totals since the start of the process.
    Levels,
    /// No levels, because the profile is the difference of two profiles. It must have a duration.
    Differences,
}

/// The properties of an upload that the request specifies outside the profile.
#[derive(Clone, Debug)]
pub struct UploadParams {
    /// The labels as the client sent them. `__name__`, if present, is the name of the profile types.
    pub labels: Labels,
    /// The client's ID for the upload; empty if it has none.
    pub client_id: String,
    /// The start in nanoseconds. It takes precedence over the profile's own timestamp.
    pub from_ns: Option<i64>,
    /// The end in nanoseconds.
    pub until_ns: Option<i64>,
    /// The sampling frequency. It is not 0.
    pub sample_rate_hz: u32,
    /// The arrival time in nanoseconds, which applies if no other time is known.
    pub arrival_ns: i64,
    /// The sample types to store, if the upload is a pprof profile.
    pub selection: SampleSelection,
}

impl UploadParams {
    /// Creates parameters that specify only the labels.
    #[must_use]
    pub fn new(labels: Labels, arrival_ns: i64) -> Self {
        Self {
            labels,
            client_id: String::new(),
            from_ns: None,
            until_ns: None,
            sample_rate_hz: DEFAULT_SAMPLE_RATE_HZ,
            arrival_ns,
            selection: SampleSelection::All,
        }
    }

    /// Combines the parameters with a profile's own timestamp and duration, which are 0 if it has none.
    ///
    /// Without a UUID from the client, the ID is a hash of `content`, the parameters and the time. The time has
    /// nanosecond precision, so that equal uploads without a timestamp are not mistaken for retries.
    #[must_use]
    pub fn to_upload(&self, content: &[&[u8]], time_ns: i64, duration_ns: i64) -> ProfileUpload {
        let duration_ns = match (self.from_ns, self.until_ns) {
            (Some(from), Some(until)) if duration_ns <= 0 => until.saturating_sub(from).max(0),
            _ => duration_ns.max(0),
        };
        let start_ns = self.from_ns.or((time_ns > 0).then_some(time_ns));
        let start_ns =
            start_ns.unwrap_or_else(|| self.until_ns.unwrap_or(self.arrival_ns).saturating_sub(duration_ns));

        let uuid = ProfileId::parse(&self.client_id).filter(|id| *id != ProfileId::default());
        let id = uuid.unwrap_or_else(|| {
            let times = [start_ns, duration_ns, i64::from(self.sample_rate_hz)].map(i64::to_le_bytes);
            let labels = self.labels.fingerprint().to_le_bytes();
            let mut parts: Vec<&[u8]> = vec![times.as_flattened(), &labels, self.client_id.as_bytes()];
            parts.extend_from_slice(content);
            ProfileId::from_content(&parts)
        });

        ProfileUpload {
            labels: self.labels.clone(),
            time_ms: start_ns.div_euclid(1_000_000),
            duration_ns: duration_ns.unsigned_abs(),
            id,
            sample_rate_hz: self.sample_rate_hz,
        }
    }
}

/// The format of an upload to `/ingest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProfileFormat {
    /// A pprof message.
    Pprof,
    /// A Java Flight Recorder recording.
    Jfr,
    /// Lines of a stack and its count, with the type that the name's suffix or the units select.
    Folded(ProfileType),
    /// Like [`ProfileFormat::Folded`], but each line is one sample and has no count.
    Lines(ProfileType),
    /// A speedscope file, with the type that the name's suffix or the units select, if any.
    Speedscope(Option<ProfileType>),
}

/// Parses the query parameters of `/ingest`. The default format is pprof for a multipart body, and otherwise
/// folded stacks.
///
/// # Errors
/// [`Error::Invalid`], naming the parameter, or [`Error::Unsupported`] for an unsupported format.
pub fn parse_query(
    pairs: &[(String, String)],
    is_multipart: bool,
    arrival_ns: i64,
) -> Result<(ProfileFormat, UploadParams), Error> {
    let get = |name: &str| pairs.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value.trim());
    let (application, mut labels) = parse_name(get("name"))?;
    let (text_service, named_type) = split_type_suffix(application);
    let units = get("units");
    let text_type = || apply_units(named_type.clone(), units, get("aggregationType") == "average");

    let (format, service) = match get("format") {
        "" if is_multipart => (ProfileFormat::Pprof, application),
        "pprof" => (ProfileFormat::Pprof, application),
        "jfr" => (ProfileFormat::Jfr, application),
        "" | "folded" | "collapsed" => {
            (ProfileFormat::Folded(text_type()?.unwrap_or_else(ProfileType::cpu)), text_service)
        }
        "lines" => (ProfileFormat::Lines(text_type()?.unwrap_or_else(ProfileType::cpu)), text_service),
        "speedscope" => (ProfileFormat::Speedscope(text_type()?), text_service),
        other => {
            return Err(Error::Unsupported(format!(
                "unsupported profile format {:?}; use pprof, jfr, speedscope, folded or lines",
                truncate_for_message(other)
            )));
        }
    };

    // The last value of a label wins, so an explicit service label replaces the application name.
    labels.insert(0, (SERVICE_LABEL, service));
    let labels = Labels::from_pairs(labels);
    if labels.get(SERVICE_LABEL).is_none() {
        return Err(Error::Invalid(
            "the parameter name has no service; set it as in name=cart or name=cart{env=prod}".to_owned(),
        ));
    }

    let sample_rate_hz = match parse_sample_rate(get("sampleRate")) {
        // pprof has its own units.
        Err(_) if format == ProfileFormat::Pprof => DEFAULT_SAMPLE_RATE_HZ,
        result => result?,
    };
    let is_text = !matches!(format, ProfileFormat::Pprof | ProfileFormat::Jfr);
    let sample_rate_hz = units_per_second(units).filter(|_| is_text).unwrap_or(sample_rate_hz);
    let from_ns = parse_time("from", get("from"))?;
    let until_ns = parse_time("until", get("until"))?;
    Ok((format, UploadParams { from_ns, until_ns, sample_rate_hz, ..UploadParams::new(labels, arrival_ns) }))
}

/// Splits `application{name=value,…}`.
fn parse_name(name: &str) -> Result<(&str, LabelPairs<'_>), Error> {
    let invalid = || {
        let name = truncate_for_message(name);
        Error::Invalid(format!("invalid name {name:?}; expected service{{label=value,label=value}}"))
    };
    let Some((application, rest)) = name.split_once('{') else { return Ok((name, Vec::new())) };
    let mut labels = Vec::new();
    for pair in rest.strip_suffix('}').ok_or_else(invalid)?.split(',').filter(|pair| !pair.trim().is_empty())
    {
        let (label, value) = pair.split_once('=').ok_or_else(invalid)?;
        // The syntax has no quotes, but users add them as in a selector.
        labels.push((label.trim(), value.trim().trim_matches('"')));
        check_label_count(labels.len())?;
    }
    Ok((application.trim_end(), labels))
}

/// Splits the application name of a text upload into the service and the type that its suffix selects. An
/// unknown suffix is part of the service.
fn split_type_suffix(application: &str) -> (&str, Option<ProfileType>) {
    let (service, suffix) = application.rsplit_once('.').unwrap_or((application, ""));
    suffix_type(suffix).map_or((application, None), |profile_type| (service, Some(profile_type)))
}

fn suffix_type(suffix: &str) -> Option<ProfileType> {
    const CONTENTIONS: (&str, &str) = ("contentions", "count");
    let (name, sample_type, period_type) = match suffix {
        "cpu" | "itimer" => return Some(ProfileType::cpu()),
        "wall" => ("wall", ("wall", "nanoseconds"), ("wall", "nanoseconds")),
        "alloc_objects" | "inuse_objects" => ("memory", (suffix, "count"), ("space", "bytes")),
        "alloc_space" | "inuse_space" => ("memory", (suffix, "bytes"), ("space", "bytes")),
        "goroutines" => ("goroutines", ("goroutine", "count"), ("goroutine", "count")),
        "mutex_count" => ("mutex", CONTENTIONS, CONTENTIONS),
        "mutex_duration" => ("mutex", ("delay", "nanoseconds"), CONTENTIONS),
        "block_count" => ("block", CONTENTIONS, CONTENTIONS),
        "block_duration" => ("block", ("delay", "nanoseconds"), CONTENTIONS),
        _ => return None,
    };
    Some(ProfileType::derive(name, sample_type, period_type, false))
}

/// Returns the type of a text upload: the type that its name selects, or else the type that `units` implies.
/// `is_average` is whether the client declares its values as levels.
fn apply_units(
    named: Option<ProfileType>,
    units: &str,
    is_average: bool,
) -> Result<Option<ProfileType>, Error> {
    let invalid =
        |reason: &str| Error::Invalid(format!("invalid units {:?}; {reason}", truncate_for_message(units)));
    let suffix = match units {
        // Clients send these for every type.
        "" | "samples" | "count" => return Ok(named),
        "bytes" if is_average => "inuse_space",
        "bytes" => "alloc_space",
        "objects" if is_average => "inuse_objects",
        "objects" => "alloc_objects",
        "goroutines" => "goroutines",
        "lock_samples" => "mutex_count",
        "lock_nanoseconds" => "mutex_duration",
        _ if units_per_second(units).is_some() => "cpu",
        _ => {
            return Err(invalid(
                "use samples, bytes, objects, goroutines or a unit of time such as nanoseconds",
            ));
        }
    };

    let implied = suffix_type(suffix);
    let Some(named) = named else { return Ok(implied) };
    // Only CPU and wall time are converted to nanoseconds.
    let is_convertible = suffix != "cpu" || units == "nanoseconds" || named.sample_type() != "delay";
    if !is_convertible || implied.is_some_and(|implied| implied.unit() != named.unit()) {
        return Err(invalid(&format!("the suffix of the name selects the type {named}")));
    }
    Ok(Some(named))
}

/// Returns the sampling frequency at which one sample equals a unit of time.
fn units_per_second(units: &str) -> Option<u32> {
    match units {
        "nanoseconds" | "lock_nanoseconds" => Some(1_000_000_000),
        "microseconds" => Some(1_000_000),
        "milliseconds" => Some(1000),
        "seconds" => Some(1),
        _ => None,
    }
}

fn parse_sample_rate(text: &str) -> Result<u32, Error> {
    match text.parse::<u32>() {
        Ok(rate @ 1..=1_000_000_000) => Ok(rate),
        // SDKs send 0 for profiles that are not sampled by time.
        _ if matches!(text, "" | "0") => Ok(DEFAULT_SAMPLE_RATE_HZ),
        _ => Err(Error::Invalid(format!(
            "invalid sampleRate {:?}; expected a whole number of samples per second",
            truncate_for_message(text)
        ))),
    }
}

fn parse_time(name: &str, text: &str) -> Result<Option<i64>, Error> {
    if matches!(text, "" | "0" | "now") {
        return Ok(None);
    }
    parse_epoch_timestamp(text).or_else(|| parse_rfc3339(text)).map(Some).ok_or_else(|| {
        let text = truncate_for_message(text);
        Error::Invalid(format!("invalid {name} {text:?}; expected a Unix timestamp or an RFC 3339 time"))
    })
}
