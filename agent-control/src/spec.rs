//! The validation of a policy's definition, and the selection of agents.

use tricord_api::types::agents::{AgentIdentity, AgentSelector, PolicySpec};
use tricord_engine::Error;
use tricord_model::HumanDuration;
use tricord_model::text::decode_text;

/// Maximum size of a policy's JSON definition.
pub const MAX_POLICY_BYTES: usize = 128 << 10;
/// Must be well below the time for which data nodes keep a silent agent.
const MAX_SILENCE_TIMEOUT: HumanDuration = HumanDuration::from_secs(15 * 60);

fn invalid_policy(reason: impl std::fmt::Display) -> Error {
    Error::BadData(format!("invalid policy: {reason}"))
}

/// Parses and validates a definition.
///
/// # Errors
/// [`Error::BadData`] with the reason.
pub fn parse_policy(json: &[u8]) -> Result<PolicySpec, Error> {
    let json = decode_text(json).map_err(invalid_policy)?;
    let spec: PolicySpec = serde_json::from_str(&json).map_err(invalid_policy)?;
    validate_policy(&spec)?;
    Ok(spec)
}

pub(crate) fn validate_policy(spec: &PolicySpec) -> Result<(), Error> {
    if spec.config.is_none() && spec.sampling.is_none() {
        return Err(invalid_policy("set config, sampling or both"));
    }
    if spec.config.as_ref().is_some_and(|file| file.body.trim().is_empty()) {
        return Err(invalid_policy("config.body is empty, which would stop a Collector"));
    }
    let mut rates = spec.sampling.iter().flat_map(|rates| rates.operations.values().chain([&rates.rate]));
    if let Some(rate) = rates.find(|rate| !(0.0..=1.0).contains(*rate)) {
        return Err(invalid_policy(format!("sampling rate {rate} is not between 0 and 1")));
    }
    if spec.rollout.percent > 100 {
        return Err(invalid_policy(format!("rollout.percent {} exceeds 100", spec.rollout.percent)));
    }
    if spec.rollout.silence_timeout > MAX_SILENCE_TIMEOUT {
        return Err(invalid_policy(format!("rollout.silence_timeout exceeds {MAX_SILENCE_TIMEOUT}")));
    }
    validate_selector(&spec.selector)
}

/// Returns whether both definitions give the same settings to the same agents when fully rolled out.
pub(crate) fn has_same_content(spec: &PolicySpec, other: &PolicySpec) -> bool {
    spec.selector == other.selector && spec.config == other.config && spec.sampling == other.sampling
}

fn validate_selector(selector: &AgentSelector) -> Result<(), Error> {
    for bound in [&selector.min_version, &selector.max_version] {
        if !bound.is_empty() && parse_version(bound).is_none() {
            return Err(invalid_policy(format!("{bound:?} is not a version; use a value such as 1.2.0")));
        }
    }
    match parse_version(&selector.min_version).zip(parse_version(&selector.max_version)) {
        Some((min, max)) if min >= max => Err(invalid_policy("min_version must be below max_version")),
        _ => Ok(()),
    }
}

pub(crate) fn is_selected(selector: &AgentSelector, agent: &AgentIdentity) -> bool {
    let version = || parse_version(&agent.version);
    (selector.service.is_empty() || selector.service == agent.service)
        && (selector.environment.is_empty() || selector.environment == agent.environment)
        && parse_version(&selector.min_version)
            .is_none_or(|min| version().is_some_and(|version| version >= min))
        && parse_version(&selector.max_version)
            .is_none_or(|max| version().is_some_and(|version| version < max))
}

/// Returns the leading numbers of a version. Suffixes are ignored, because each ecosystem orders them
/// differently.
fn parse_version(text: &str) -> Option<[u64; 4]> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let numbers = text.split(|c: char| c != '.' && !c.is_ascii_digit()).next()?;
    let mut version = [0_u64; 4];
    for (slot, number) in version.iter_mut().zip(numbers.trim_end_matches('.').split('.')) {
        *slot = number.parse().ok()?;
    }
    Some(version)
}
