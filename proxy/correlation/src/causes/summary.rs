//! Writes the sentences that describe symptoms and their impact, and chooses the next step.

use tricord_api::types::changes::Change;
use tricord_api::types::entities::{EntityKind, MetricRole};
use tricord_fragment::operation_stats::OperationRole;
use tricord_model::text::truncate_chars;

use super::failure_text::describe_example;
use super::harm::{EntryHarm, Harm};
use super::suspect::{BlameContext, Suspect, target_entity};
use super::symptom::{Symptom, SymptomKind};
use crate::definitions::FailureClass;
use crate::reader::{CallTarget, Operation};
use crate::wording::{describe_entity, format_number, format_percent, format_seconds};

const MAX_STATEMENT_CHARS: usize = 160;
/// Requests that rose by this factor are mentioned as a possible reason for a slowdown.
const MIN_TRAFFIC_FACTOR: f64 = 2.0;

/// Returns ` for "STATEMENT"`, or nothing if the operation has no statement.
fn statement_suffix(operation: &Operation) -> String {
    let Some(statement) = operation.statement() else { return String::new() };
    let shown = truncate_chars(statement, MAX_STATEMENT_CHARS);
    format!(" for \"{shown}{}\"", if shown.len() < statement.len() { "…" } else { "" })
}

/// Returns the inbound work of an operation, such as `POST /orders requests`.
pub(super) fn describe_requests(operation: &Operation) -> String {
    let noun = if operation.role == OperationRole::Consume { "messages" } else { "requests" };
    let name = if operation.endpoint.is_empty() { &operation.name } else { &operation.endpoint };
    format!("{name} {noun}").trim_start().to_owned()
}

pub(super) fn describe_change(change: &Change) -> String {
    let kind = change.kind.replace('_', " ");
    let noun = if change.is_deployment() { kind } else { format!("{kind} change") };
    format!("the {noun} of {} {}", change.service, change.version).trim_end().to_owned()
}

impl BlameContext<'_> {
    /// Describes a symptom as a clause that starts in lowercase.
    pub(super) fn describe_symptom(&self, symptom: &Symptom) -> String {
        let operation = symptom.typical_operation(self.graph, self.periods);
        let service = &symptom.site.service;
        let target = target_entity(&symptom.site.target).map(|entity| describe_entity(&entity));
        let share = format_percent(symptom.share(self.periods));

        match symptom.kind {
            SymptomKind::Failures => self.describe_failures(symptom, operation, target, &share),
            SymptomKind::Slowness => self.describe_slowness(symptom, operation, target),
            SymptomKind::ExtraCalls => {
                let group = &self.graph.groups[symptom.groups[0]];
                let node = &self.graph.nodes[group.node];
                let steps = symptom.deviation.affected_steps(self.periods);
                let [calls, requests] = [&symptom.groups, &node.inbound]
                    .map(|groups| self.graph.totals(groups, |step| steps.contains(&step)));
                format!(
                    "{service} makes {} calls instead of {} to {}{} in each of its {}",
                    format_number(requests.mean(calls.count)),
                    format_number(node.baseline.mean(group.baseline.count)),
                    target.unwrap_or_else(|| operation.name.to_string()),
                    statement_suffix(operation),
                    describe_requests(self.graph.operation(node.inbound[0]))
                )
            }
            SymptomKind::Silence if operation.role == OperationRole::Consume => {
                let queue = operation
                    .target
                    .peer()
                    .map_or("its queue".to_owned(), |queue| describe_entity(&queue.id));
                format!("{service} does not consume {share} of the messages of {queue}, so the backlog grows")
            }
            SymptomKind::Silence => {
                format!(
                    "{service} reports {share} fewer requests than usual, so it is down, unreachable or sends no telemetry"
                )
            }
        }
    }

    fn describe_failures(
        &self,
        symptom: &Symptom,
        operation: &Operation,
        target: Option<String>,
        share: &str,
    ) -> String {
        let service = &symptom.site.service;
        let class = self.classify(symptom).map(|failure| failure.class);
        // A service's own exception says more than the status with which it responds.
        let prefers_exception = target.is_none() && !symptom.example.exception.is_empty();
        let failure =
            describe_example(if prefers_exception { "" } else { symptom.failure() }, &symptom.example);
        let with_failure = if failure.is_empty() { failure.clone() } else { format!(" with {failure}") };

        let Some(target) = target else {
            let work = match operation.role.is_inbound() {
                true if symptom.groups.len() > 1 => {
                    format!(
                        "the requests to {} endpoints, such as its {},",
                        symptom.groups.len(),
                        describe_requests(operation)
                    )
                }
                true => format!("its {}", describe_requests(operation)),
                false => format!("its {} calls", operation.name),
            };
            return format!("{service} fails {share} of {work}{with_failure}")
                .trim_end_matches(',')
                .to_owned();
        };
        match class {
            Some(FailureClass::Pool) => format!(
                "{service} has no free pooled connection to {target}: {share} of its attempts fail{with_failure}"
            ),
            Some(FailureClass::Unreachable) => {
                format!("{target} is unreachable: {share} of the calls from {service} fail{with_failure}")
            }
            _ if symptom.failure().starts_with("status ") => {
                format!("{target} returns {failure} to {share} of the calls from {service}")
            }
            _ => format!(
                "{target} fails {share} of the calls from {service}{}{with_failure}",
                statement_suffix(operation)
            ),
        }
    }

    fn describe_slowness(&self, symptom: &Symptom, operation: &Operation, target: Option<String>) -> String {
        let service = &symptom.site.service;
        let [seconds, normal] = symptom.mean_seconds(self.graph, self.periods).map(format_seconds);
        let time = format!("{seconds} instead of {normal}");
        let is_linked = self.graph.groups[symptom.groups[0]].is_linked;

        match (&symptom.site.target, target) {
            (CallTarget::Connection(_), Some(target)) => {
                format!("{service} waits {time} for a pooled connection to {target}")
            }
            (_, Some(target)) if self.is_caller_delayed(&symptom.site) => {
                format!(
                    "the calls of {service} are slow whatever their target: those to {target} take {time}"
                )
            }
            (CallTarget::Service(..), Some(target)) if is_linked => {
                format!("calls from {service} to {target} are slow in transit, which takes {time}")
            }
            (_, Some(target)) => {
                format!("{target} is slow: calls from {service}{} take {time}", statement_suffix(operation))
            }
            (_, None) if !operation.role.is_inbound() => {
                format!("{service} is slow: its {} calls take {time}", operation.name)
            }
            (_, None) => {
                let own = if is_linked { " without their calls" } else { "" };
                format!("{service} is slow: its {} take {time}{own}", describe_requests(operation))
            }
        }
    }

    /// Returns the factor by which the requests of a slow service rose, if that may explain the slowdown.
    pub(super) fn traffic_growth(&self, symptom: &Symptom) -> Option<f64> {
        let nodes = self
            .graph
            .services
            .get(&symptom.site.service)
            .filter(|_| symptom.kind == SymptomKind::Slowness)?;
        let groups: Vec<usize> =
            nodes.iter().flat_map(|node| self.graph.nodes[*node].inbound.iter().copied()).collect();
        let steps = self.graph.totals_by_step(&groups, self.periods);

        let rate = |selected: &mut dyn Iterator<Item = usize>| {
            let durations = selected
                .map(|step| [steps[step].count, self.periods.timeline.steps[step].duration_ms() as f64]);
            let [count, ms] = durations.fold([0.0; 2], |sums, step| [sums[0] + step[0], sums[1] + step[1]]);
            count / ms
        };
        let normal = rate(&mut self.periods.baseline_steps().skip_while(|step| steps[*step].count == 0.0));
        Some(rate(&mut symptom.deviation.affected_steps(self.periods)) / normal)
            .filter(|growth| *growth >= MIN_TRAFFIC_FACTOR)
    }

    /// Describes the harm to the most affected entry service, as in `failing 11% of the requests of web`.
    pub(super) fn describe_harm(&self, harm: &Harm) -> Option<String> {
        let (worst, worst_harm) = harm.entries.iter().max_by(|a, b| a.1.total().total_cmp(&b.1.total()))?;
        let worst = &self.graph.nodes[*worst];
        let noun = if worst.is_consumer { "messages" } else { "requests" };

        if worst_harm.failed_share < 0.1 * worst_harm.time_share {
            let work = format!("{} {noun}", worst.endpoint);
            let added = format_seconds(worst_harm.added_seconds);
            return Some(format!("adding {added} to the {} of {}", work.trim_start(), worst.service));
        }

        let nodes = self.graph.services.get(&worst.service)?;
        let failed =
            |node: &usize| harm.entries.get(node).map_or(0.0, |entry: &EntryHarm| entry.failed_share);
        let requests = |node: &usize| self.graph.nodes[*node].window.count;
        let total: f64 = nodes.iter().map(requests).sum();
        let share = nodes.iter().map(|node| failed(node) * requests(node)).sum::<f64>() / total.max(1.0);

        let endpoint = if worst.endpoint.is_empty() || nodes.len() == 1 {
            String::new()
        } else {
            format!(", mostly {}", worst.endpoint)
        };
        Some(format!("failing {} of the {noun} of {}{endpoint}", format_percent(share), worst.service))
    }

    /// Returns what to do first about a suspect that no change explains.
    pub(super) fn next_step(&self, suspect: &Suspect) -> String {
        let name = &suspect.entity.name;
        let symptom = suspect.symptoms.first();
        let advice = |is_wanted: &dyn Fn(Option<MetricRole>) -> bool| {
            let mut findings = suspect.findings.iter();
            findings
                .find(|finding| is_wanted(finding.role) && !finding.next_step.is_empty())
                .map(|finding| finding.next_step.clone())
        };
        let failure = symptom.and_then(|symptom| self.classify(symptom));
        let is_timeout = failure.is_some_and(|failure| failure.class == FailureClass::Timeout);
        let is_failing = symptom.is_some_and(|symptom| symptom.kind == SymptomKind::Failures);

        let specific = advice(&|role| matches!(role, Some(MetricRole::Restarts | MetricRole::Up)))
            .or_else(|| advice(&|role| is_timeout && role == Some(MetricRole::Waiting)))
            .or_else(|| Some(failure?.next_step.replace("$name", name)))
            .or_else(|| advice(&|_| !is_failing));
        specific.unwrap_or_else(|| {
            let Some(symptom) = symptom else { return format!("check the abnormal metrics of {name}") };
            match (symptom.kind, suspect.entity.kind, &symptom.site.target) {
                (_, EntityKind::Host, _) => {
                    format!("move the services off {name}, and check its CPU, disk and network")
                }
                (_, EntityKind::External, _) => format!("check the status of {name} with its provider"),
                (SymptomKind::Silence, ..) => {
                    format!("check whether {name} is running or stuck, and restart it")
                }
                (SymptomKind::ExtraCalls, ..) => {
                    format!("find the loop, retry or cache miss in {name} that repeats the call")
                }
                (SymptomKind::Failures, ..)
                    if !symptom.example.frame.is_empty() && symptom.site.target == CallTarget::Unknown =>
                {
                    format!("check the input and the data of {}", symptom.example.frame)
                }
                (SymptomKind::Failures, ..) => format!("read the failed traces and the logs of {name}"),
                _ if self.traffic_growth(symptom).is_some() => {
                    format!("add capacity to {name}, or limit the traffic")
                }
                (_, EntityKind::Database, _) => {
                    format!("check {name} for blocked sessions and for a changed query plan")
                }
                (_, EntityKind::Service, CallTarget::Connection(_)) => {
                    format!("find what holds the pooled connections of {name}")
                }
                (_, EntityKind::Service, CallTarget::Unknown) => {
                    format!("profile {name}, and check its CPU and memory")
                }
                _ => format!("check the load and the network of {name}"),
            }
        })
    }
}
