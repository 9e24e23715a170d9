//! The syntax of the on-call file, its defaults and limits, and its conversion to an [`OnCallConfig`].

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::Deserialize;
use tricord_alert_routing::{Schedule, ScheduleConfig};
use tricord_http_client::{HttpClientConfig, InlineOrFile, Secret};
use tricord_model::HumanDuration;
use tricord_receivers::{Receiver, WebhookEndpoint};

use super::{EscalationChain, EscalationStep, OnCallConfig, Person, RemediationHook};
use crate::config::ConfigSource;
use crate::config::validation::{FieldPath, redact_error};

const MIN_LINK_SECRET_BYTES: usize = 16;
const MAX_SEVERITIES: usize = 20;
/// The limit for each of the sections `people`, `schedules`, `hooks` and `escalation_chains`.
const MAX_DEFINITIONS: usize = 1_000;
const MAX_RECEIVERS_PER_PERSON: usize = 10;
const MAX_STEPS: usize = 20;
const MAX_TARGETS_PER_STEP: usize = 20;
const MAX_REPEAT: u32 = 20;
const MAX_HOOK_RUNS: usize = 1_000;
const MIN_PERIOD: HumanDuration = HumanDuration::from_secs(1);
const MAX_DURATION: HumanDuration = HumanDuration::from_days(30);
/// The valid values of a duration that zero disables.
const DELAY_RANGE: RangeInclusive<HumanDuration> = HumanDuration::ZERO..=MAX_DURATION;
/// The valid values of a timeout or period.
const PERIOD_RANGE: RangeInclusive<HumanDuration> = MIN_PERIOD..=MAX_DURATION;

const DEFAULT_WAIT: HumanDuration = HumanDuration::from_secs(5 * 60);
const DEFAULT_ACKNOWLEDGEMENT_TIMEOUT: HumanDuration = HumanDuration::from_secs(4 * 3_600);
const DEFAULT_WEBHOOK_TIMEOUT: HumanDuration = HumanDuration::from_secs(25 * 3_600);
const DEFAULT_HOOK_TIMEOUT: HumanDuration = HumanDuration::from_secs(5 * 60);
const MAX_HOOK_TIMEOUT: HumanDuration = HumanDuration::from_secs(3_600);
const DEFAULT_COOLDOWN: HumanDuration = HumanDuration::from_secs(30 * 60);
const DEFAULT_MAX_RUNS: usize = 3;
const DEFAULT_MAX_RUNS_PERIOD: HumanDuration = HumanDuration::from_days(1);
const DEFAULT_SNAPSHOT_RANGE: HumanDuration = HumanDuration::from_secs(30 * 60);

type ReceiverMap = BTreeMap<String, Receiver>;

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct OnCallFile {
    link_secret: Option<Secret>,
    link_secret_file: Option<PathBuf>,
    severities: Option<Vec<String>>,
    people: BTreeMap<String, Person>,
    schedules: BTreeMap<String, ScheduleConfig>,
    hooks: BTreeMap<String, HookConfig>,
    escalation_chains: BTreeMap<String, ChainConfig>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct HookConfig {
    url: Option<Secret>,
    url_file: Option<PathBuf>,
    http_config: Option<HttpClientConfig>,
    timeout: Option<HumanDuration>,
    cooldown: Option<HumanDuration>,
    max_runs: Option<usize>,
    max_runs_period: Option<HumanDuration>,
    dry_run: bool,
    snapshot_range: Option<HumanDuration>,
    require_snapshot: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ChainConfig {
    #[serde(default)]
    receivers: Vec<String>,
    steps: Vec<StepConfig>,
    #[serde(default)]
    repeat: u32,
    fallback_receiver: String,
    acknowledgement_timeout: Option<HumanDuration>,
    webhook_timeout: Option<HumanDuration>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct StepConfig {
    hook: Option<String>,
    schedules: Vec<String>,
    people: Vec<String>,
    receivers: Vec<String>,
    wait: Option<HumanDuration>,
}

/// Returns the receivers that a file names. [`parse`] reports the errors of the file.
pub(in crate::config) fn receiver_names(source: &ConfigSource) -> Vec<String> {
    let file: OnCallFile = tricord_yaml::from_str(&source.text).unwrap_or_default();
    let mut names: Vec<String> = file.people.into_values().flat_map(|person| person.receivers).collect();
    for chain in file.escalation_chains.into_values() {
        names.extend(chain.receivers);
        names.extend(chain.steps.into_iter().flat_map(|step| step.receivers));
        names.push(chain.fallback_receiver);
    }
    names
}

/// Converts the sections in dependency order, so that each can refer to the previous ones.
pub(super) fn parse(source: &ConfigSource, receivers: &ReceiverMap) -> Result<OnCallConfig, String> {
    let file: Option<OnCallFile> =
        tricord_yaml::from_str(&source.text).map_err(|error| redact_error(&error))?;
    // A file is empty while it is being rewritten, and loading it then would close all pages.
    let file = file.ok_or("the file is empty; write `{}` to configure nothing")?;
    let root = FieldPath::root(&source.text);
    let link_secret = read_link_secret(file.link_secret, file.link_secret_file, &source.dir)?;
    let mut config = OnCallConfig { link_secret, ..OnCallConfig::default() };
    if let Some(severities) = file.severities {
        check_severities(&root.join("severities"), &severities)?;
        config.severities = severities;
    }
    config.people = convert_section(&root.join("people"), file.people, |path, _, person| {
        check_person(&path.join("receivers"), &person, receivers).map(|()| person)
    })?;
    config.schedules = convert_section(&root.join("schedules"), file.schedules, |path, name, schedule| {
        let schedule = Schedule::new(name, schedule).map_err(|message| path.error(message))?;
        for person in schedule.people() {
            path.join("people").resolve("person", person, &config.people)?;
        }
        Ok(schedule)
    })?;
    config.hooks = convert_section(&root.join("hooks"), file.hooks, |path, _, hook| {
        hook.build(path, &source.dir).map(Arc::new)
    })?;
    let chains_path = root.join("escalation_chains");
    config.chains = convert_section(&chains_path, file.escalation_chains, |path, _, chain| {
        chain.build(path, &config, receivers)
    })?;
    check_one_chain_per_receiver(&chains_path, &config.chains)?;
    Ok(config)
}

/// Checks the size and the names of a section, and converts each entry with its path and name.
fn convert_section<T, U>(
    path: &FieldPath<'_>,
    entries: BTreeMap<String, T>,
    convert: impl Fn(&FieldPath<'_>, &str, T) -> Result<U, String>,
) -> Result<BTreeMap<String, U>, String> {
    path.check_length(entries.len(), MAX_DEFINITIONS)?;
    let convert_entry = |(name, entry): (String, T)| {
        let path = path.join(&name);
        path.check_name(&name)?;
        convert(&path, &name, entry).map(|converted| (name, converted))
    };
    entries.into_iter().map(convert_entry).collect()
}

fn read_link_secret(
    inline: Option<Secret>,
    file: Option<PathBuf>,
    dir: &Path,
) -> Result<Option<Secret>, String> {
    let Some(source) = InlineOrFile::from_config("link_secret", inline, file, dir)? else { return Ok(None) };
    let secret = source.read().map_err(|error| format!("cannot read link_secret_file: {error}"))?;
    if secret.len() < MIN_LINK_SECRET_BYTES {
        return Err(format!(
            "the link secret is shorter than {MIN_LINK_SECRET_BYTES} bytes; generate one with `openssl rand -hex 32`"
        ));
    }
    Ok(Some(Secret(secret)))
}

fn check_severities(path: &FieldPath<'_>, severities: &[String]) -> Result<(), String> {
    path.check_length(severities.len(), MAX_SEVERITIES)?;
    match severities.iter().enumerate().find(|(index, severity)| severities[..*index].contains(severity)) {
        Some((_, severity)) => Err(path.error(format!("{severity:?} is listed twice"))),
        None => Ok(()),
    }
}

fn check_person(path: &FieldPath<'_>, person: &Person, receivers: &ReceiverMap) -> Result<(), String> {
    if person.receivers.is_empty() {
        return Err(path.error("the list is empty; add a receiver of the Alertmanager file"));
    }
    path.check_length(person.receivers.len(), MAX_RECEIVERS_PER_PERSON)?;
    person.receivers.iter().try_for_each(|name| path.check_target_receiver(name, receivers))
}

fn check_one_chain_per_receiver(
    path: &FieldPath<'_>,
    chains: &BTreeMap<String, EscalationChain>,
) -> Result<(), String> {
    let mut chain_by_receiver = BTreeMap::new();
    for (name, chain) in chains {
        for receiver in &chain.receivers {
            if let Some(other) = chain_by_receiver.insert(receiver, name) {
                return Err(path.join(name).join("receivers").error(format!(
                    "receiver {receiver:?} is already listed in chain {other:?}; list it only once"
                )));
            }
        }
    }
    Ok(())
}

/// Returns a duration in milliseconds if it is within `range`.
fn check_duration(
    path: &FieldPath<'_>,
    duration: HumanDuration,
    range: RangeInclusive<HumanDuration>,
) -> Result<i64, String> {
    Ok(path.check_range(duration, range)?.as_millis().cast_signed())
}

impl HookConfig {
    fn build(self, path: &FieldPath<'_>, dir: &Path) -> Result<RemediationHook, String> {
        let timeout = self.timeout.unwrap_or(DEFAULT_HOOK_TIMEOUT);
        let cooldown = self.cooldown.unwrap_or(DEFAULT_COOLDOWN);
        let max_runs = self.max_runs.unwrap_or(DEFAULT_MAX_RUNS);
        let max_runs_period = self.max_runs_period.unwrap_or(DEFAULT_MAX_RUNS_PERIOD);
        let snapshot_range = self.snapshot_range.unwrap_or(DEFAULT_SNAPSHOT_RANGE);
        if self.require_snapshot && snapshot_range.is_zero() {
            return Err(path.error("require_snapshot needs a snapshot_range above 0s"));
        }
        Ok(RemediationHook {
            endpoint: WebhookEndpoint::new(self.url, self.url_file, self.http_config, dir)
                .map_err(|message| path.error(message))?,
            timeout: path.join("timeout").check_range(timeout, MIN_PERIOD..=MAX_HOOK_TIMEOUT)?.into(),
            cooldown_ms: check_duration(&path.join("cooldown"), cooldown, DELAY_RANGE)?,
            max_runs: path.join("max_runs").check_range(max_runs, 1..=MAX_HOOK_RUNS)?,
            max_runs_period_ms: check_duration(&path.join("max_runs_period"), max_runs_period, PERIOD_RANGE)?,
            dry_run: self.dry_run,
            snapshot_range_ms: check_duration(&path.join("snapshot_range"), snapshot_range, DELAY_RANGE)?,
            require_snapshot: self.require_snapshot,
        })
    }
}

impl ChainConfig {
    fn build(
        self,
        path: &FieldPath<'_>,
        config: &OnCallConfig,
        receivers: &ReceiverMap,
    ) -> Result<EscalationChain, String> {
        // These receivers only select groups, so they need no integration.
        for name in &self.receivers {
            path.join("receivers").resolve("receiver", name, receivers)?;
        }
        path.join("fallback_receiver").check_target_receiver(&self.fallback_receiver, receivers)?;
        let steps_path = path.join("steps");
        if self.steps.is_empty() {
            return Err(steps_path.error("the list is empty; add at least one step"));
        }
        steps_path.check_length(self.steps.len(), MAX_STEPS)?;
        let steps = self.steps.into_iter().enumerate();
        let steps = steps.map(|(index, step)| step.build(&steps_path.join(index), config, receivers));
        let steps = steps.collect::<Result<Vec<_>, _>>()?;
        let repeat = path.join("repeat").check_range(self.repeat, 0..=MAX_REPEAT)?;
        let round_ms: i64 = steps.iter().map(|step| step.wait_ms).sum();
        if repeat > 0 && round_ms < MIN_PERIOD.as_millis().cast_signed() {
            return Err(path.join("repeat").error(format!(
                "all rounds would run at once, because the waits add up to less than {MIN_PERIOD}; \
                 raise a step's wait or remove repeat"
            )));
        }
        let timeout_ms = |name: &str, timeout| check_duration(&path.join(name), timeout, PERIOD_RANGE);
        Ok(EscalationChain {
            receivers: self.receivers,
            steps,
            repeat,
            fallback_receiver: self.fallback_receiver,
            acknowledgement_timeout_ms: timeout_ms(
                "acknowledgement_timeout",
                self.acknowledgement_timeout.unwrap_or(DEFAULT_ACKNOWLEDGEMENT_TIMEOUT),
            )?,
            webhook_timeout_ms: timeout_ms(
                "webhook_timeout",
                self.webhook_timeout.unwrap_or(DEFAULT_WEBHOOK_TIMEOUT),
            )?,
        })
    }
}

impl StepConfig {
    fn build(
        self,
        path: &FieldPath<'_>,
        config: &OnCallConfig,
        known_receivers: &ReceiverMap,
    ) -> Result<EscalationStep, String> {
        let Self { hook, schedules, people, receivers, wait } = self;
        let target_count = schedules.len() + people.len() + receivers.len();
        match (&hook, target_count) {
            (None, 0) => {
                return Err(path.error("the step does nothing; set hook, schedules, people or receivers"));
            }
            (None, _) => path.check_length(target_count, MAX_TARGETS_PER_STEP)?,
            (Some(name), 0) => {
                path.join("hook").resolve("hook", name, &config.hooks)?;
            }
            (Some(_), _) => {
                return Err(
                    path.error("a step cannot both call a hook and notify; use two steps, with `wait: 0s`")
                );
            }
        }
        for name in &schedules {
            path.join("schedules").resolve("schedule", name, &config.schedules)?;
        }
        for name in &people {
            path.join("people").resolve("person", name, &config.people)?;
        }
        for name in &receivers {
            path.join("receivers").check_target_receiver(name, known_receivers)?;
        }
        let wait_ms = check_duration(&path.join("wait"), wait.unwrap_or(DEFAULT_WAIT), DELAY_RANGE)?;
        Ok(EscalationStep { hook, schedules, people, receivers, wait_ms })
    }
}
