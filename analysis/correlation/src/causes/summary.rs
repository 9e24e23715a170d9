//! Writes the sentences that describe symptoms and their impact, and chooses the next step.

use tricord_api::types::causes::loss_verb;
use tricord_api::types::changes::Change;
use tricord_api::types::entities::{EntityKind, MetricRole};
use tricord_fragment::operation_stats::OperationRole;
use tricord_model::text::truncate_chars;

use super::failure_text::describe_example;
use super::harm::{EntryHarm, Harm};
use super::suspect::{BlameContext, Suspect, target_entity};
use super::symptom::{Symptom, SymptomKind};
use crate::definitions::FailureClass;
use crate::reader::{CallTarget, FailureExample, Operation};
use crate::wording::{describe_entity, format_number, format_percent, format_seconds};

const MAX_STATEMENT_CHARS: usize = 160;
const MAX_COLUMN_CHARS: usize = 50;
/// Requests that rose by this factor are mentioned as a possible reason for a slowdown.
const MIN_TRAFFIC_FACTOR: f64 = 2.0;

/// Replaces a long list of selected columns, because the tables and the conditions identify a statement.
fn abbreviate_columns(statement: &str) -> String {
    const SELECT: &str = "select ";
    let lowercase = statement.to_ascii_lowercase();
    match lowercase.find(" from ").filter(|end| lowercase.starts_with(SELECT) && *end > MAX_COLUMN_CHARS) {
        Some(end) => format!("{}…{}", &statement[..SELECT.len()], &statement[end..]),
        None => statement.to_owned(),
    }
}

/// Returns ` for "STATEMENT"`, or nothing if the operation has no statement.
fn statement_suffix(operation: &Operation) -> String {
    let Some(statement) = operation.statement() else { return String::new() };
    let statement = abbreviate_columns(statement);
    let shown = truncate_chars(&statement, MAX_STATEMENT_CHARS);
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
            SymptomKind::Failures => self.describe_failures(symptom, operation, target),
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
                    "the traffic of {service} has dropped, and it reports {share} fewer requests than usual"
                )
            }
        }
    }

    fn describe_failures(&self, symptom: &Symptom, operation: &Operation, target: Option<String>) -> String {
        let service = &symptom.site.service;
        let class = self.classify(symptom).map(|failure| failure.class);
        // A service's own exception says more than the status with which it responds.
        let prefers_exception = target.is_none() && !symptom.example.exception.is_empty();
        // The code location of a failed call is usually in a client library.
        let frame = if target.is_none() { symptom.example.frame.clone() } else { String::new() };
        let example = FailureExample { frame, ..symptom.example.clone() };
        let failure = describe_example(if prefers_exception { "" } else { symptom.failure() }, &example);

        // The share must have the denominator that the sentence names.
        let is_one_operation = match target {
            Some(_) => {
                operation.statement().is_some()
                    && !matches!(class, Some(FailureClass::Pool | FailureClass::Unreachable))
            }
            None => symptom.groups.len() == 1 || !operation.role.is_inbound(),
        };
        let is_same_role = |group: &&usize| self.graph.operation(**group).role == operation.role;
        let groups: Vec<usize> = if is_one_operation {
            vec![symptom.groups[0]]
        } else {
            self.sites[&symptom.site].iter().filter(is_same_role).copied().collect()
        };
        let share = format_percent(symptom.share_among(&groups, self.graph, self.periods));
        let with_failure = if failure.is_empty() { failure.clone() } else { format!(" with {failure}") };

        let Some(target) = target else {
            let work = match operation.role.is_inbound() {
                true if !is_one_operation => "its requests".to_owned(),
                true => format!("its {}", describe_requests(operation)),
                false => format!("its {} calls", operation.name),
            };
            return format!("{service} fails {share} of {work}{with_failure}");
        };
        match class {
            Some(FailureClass::Pool) => format!(
                "{service} has no free pooled connection to {target}: {share} of its attempts fail{with_failure}"
            ),
            Some(FailureClass::Unreachable) => {
                format!("{target} is unreachable: {share} of the calls from {service} fail{with_failure}")
            }
            _ if self.is_premature_timeout(symptom) => {
                format!(
                    "{service} abandons {share} of its calls to {target}{with_failure}, although they are no slower than usual"
                )
            }
            _ if symptom.failure().starts_with("status ") => {
                format!(
                    "{target} returns {failure} to {share} of the calls from {service}{}",
                    statement_suffix(operation)
                )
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
        let growth =
            self.traffic_factor(&symptom.site.service, symptom.deviation.affected_steps(self.periods));
        (symptom.kind == SymptomKind::Slowness && growth >= MIN_TRAFFIC_FACTOR).then_some(growth)
    }

    /// Describes the harm to the most affected entry service, as in `11% of the requests of web fail`.
    pub(super) fn describe_harm(&self, harm: &Harm) -> Option<String> {
        let (worst, worst_harm) = harm.entries.iter().max_by(|a, b| a.1.total().total_cmp(&b.1.total()))?;
        let worst = &self.graph.nodes[*worst];
        let noun = if worst.is_consumer { "messages" } else { "requests" };

        if !worst_harm.is_mostly_failures() {
            let work = format!("{} {noun}", worst.endpoint);
            let added = format_seconds(worst_harm.added_seconds);
            return Some(format!("the {} of {} take {added} longer", work.trim_start(), worst.service));
        }

        let nodes = self.graph.services.get(&worst.service)?;
        let requests = |node: &usize| self.graph.nodes[*node].window.count;
        let total: f64 = nodes.iter().map(requests).sum();
        let mean = |share: fn(&EntryHarm) -> f64| {
            let lost = nodes.iter().map(|node| harm.entries.get(node).map_or(0.0, share) * requests(node));
            lost.sum::<f64>() / total.max(1.0)
        };
        let share = mean(|entry| entry.failed_share);
        let verb = loss_verb(share, mean(|entry| entry.missing_share));

        let endpoint = if worst.endpoint.is_empty() || worst_harm.failed_share <= 2.0 * share {
            String::new()
        } else {
            format!(", especially {}", worst.endpoint)
        };
        Some(format!("{} of the {noun} of {} {verb}{endpoint}", format_percent(share), worst.service))
    }

    /// Returns what to do first about a suspect that no change explains.
    pub(super) fn next_step(&self, suspect: &Suspect) -> String {
        let name = &suspect.entity.name;
        let symptom = suspect.symptoms.first();
        if symptom.is_some_and(|symptom| self.is_premature_timeout(symptom)) {
            return format!("check the timeouts of {name} and of its callers");
        }

        let advice = |is_wanted: &dyn Fn(Option<MetricRole>) -> bool| {
            let mut findings = suspect.findings.iter();
            findings
                .find(|finding| is_wanted(finding.role) && !finding.next_step.is_empty())
                .map(|finding| finding.next_step.clone())
        };
        let failure = symptom.and_then(|symptom| self.classify(symptom));
        let is_timeout = failure.is_some_and(|failure| failure.class == FailureClass::Timeout);
        let is_failing = symptom.is_some_and(|symptom| symptom.kind == SymptomKind::Failures);

        // A callee that rejects a request is running, even if its probe fails.
        let is_rejected = failure.is_some_and(|failure| failure.class == FailureClass::Rejected);
        let specific =
            advice(&|role| !is_rejected && matches!(role, Some(MetricRole::Restarts | MetricRole::Up)))
                .or_else(|| advice(&|role| is_timeout && role == Some(MetricRole::Waiting)))
                .or_else(|| Some(failure?.next_step.replace("$name", name)))
                .or_else(|| advice(&|_| !is_failing));
        specific.unwrap_or_else(|| {
            let Some(symptom) = symptom else { return format!("check the abnormal metrics of {name}") };
            match (symptom.kind, suspect.entity.kind, &symptom.site.target) {
                (_, EntityKind::Host, _) => {
                    format!("move the services off {name}, and check its CPU, disk and network")
                }
                (_, EntityKind::External, target) if !target.is_unresolved() => {
                    format!("check the status of {name} with its provider")
                }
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
