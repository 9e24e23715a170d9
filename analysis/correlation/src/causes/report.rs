//! Turns a suspect into a cause, with its summary and evidence.

use futures::future::try_join_all;
use tricord_api::types::causes::{
    AffectedEndpoint, Cause, CauseConfidence, CauseEvidence, CauseKind, EvidenceKind,
};
use tricord_api::types::changes::Change;
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_engine::Error;
use tricord_model::format_timestamp;

use super::SILENCE_SYMPTOM;
use super::confidence::AlternativeCause;
use super::evidence::EvidenceDraft;
use super::finding::{Finding, select_reported};
use super::harm::HARM_THRESHOLD;
use super::location::{DominantValue, FaultLocation};
use super::periods::AnalysisPeriods;
use super::summary::describe_change;
use super::suspect::{BlameContext, Suspect};
use super::symptom::SymptomKind;
use crate::reader::{CallTarget, service_entity};
use crate::session::CorrelationSession;
use crate::wording::{describe_entity, format_number, format_period};

/// The most symptoms and affected endpoints that a cause lists.
const MAX_SYMPTOMS: usize = 3;
const MAX_AFFECTED: usize = 10;

fn round(value: f64, decimals: i32) -> f64 {
    (value * 10f64.powi(decimals)).round() / 10f64.powi(decimals)
}

fn change_evidence(change: &Change) -> CauseEvidence {
    let (language, query, period) = change.evidence_query();
    let description = format!("{} was at {}", describe_change(change), format_timestamp(change.time_ms));
    CauseEvidence { kind: EvidenceKind::Change, description, language, query, period, count: None }
}

fn change_next_step(change: &Change) -> String {
    match change.previous_version.as_str() {
        _ if !change.is_deployment() => format!("revert {}", describe_change(change)),
        "" => format!("roll back {}", change.service),
        previous => format!("roll back {} to {previous}", change.service),
    }
}

/// Moves the onsets back to the start of a change's rollout, in which the symptoms were still weak.
fn include_rollout(suspect: &mut Suspect, change: &Change, periods: &AnalysisPeriods) {
    let earliest = periods.recent_step_at(change.time_ms);
    for symptom in suspect.symptoms.iter_mut().chain(&mut suspect.consequences) {
        symptom.deviation.onset = symptom.deviation.ramp_start(earliest);
    }
}

/// Builds the cause of one suspect.
pub(super) struct CauseBuilder<'a> {
    context: BlameContext<'a>,
    suspect: Suspect,
    change: Option<&'a Change>,
    location: FaultLocation,
    alternative: Option<AlternativeCause>,
}

impl<'a> CauseBuilder<'a> {
    /// `suspect` is one of `suspects`, and `changes` are sorted newest first.
    pub(super) fn new(
        context: BlameContext<'a>,
        suspect: &Suspect,
        suspects: &[Suspect],
        changes: &'a [Change],
    ) -> Self {
        let change = context.find_change(suspect, changes);
        let alternative = context.find_alternative(suspect, suspects, change.is_some());
        let location = context.locate(suspect);

        let mut suspect = suspect.clone();
        if let Some(change) = change {
            include_rollout(&mut suspect, change, context.periods);
        }
        Self { context, suspect, change, location, alternative }
    }

    /// Returns the faulty instance if the service has healthy ones too.
    fn faulty_instance(&self) -> Option<&str> {
        let instance = self.location.instance.as_ref().filter(|instance| instance.has_healthy_siblings)?;
        // A host name is more useful than a generated ID.
        let node = self
            .location
            .node
            .as_ref()
            .filter(|node| node.has_healthy_siblings && instance.value.len() >= 32);
        Some(&node.unwrap_or(instance).value)
    }

    fn kind(&self) -> CauseKind {
        let is_in_transit = self.suspect.symptoms.first().is_some_and(|symptom| {
            symptom.kind == SymptomKind::Slowness
                && matches!(symptom.site.target, CallTarget::Service(..) | CallTarget::Peer(_))
        });
        match self.suspect.entity.kind {
            _ if self.change.is_some() => CauseKind::Change,
            EntityKind::Host => CauseKind::Node,
            EntityKind::Service if self.faulty_instance().is_some() => CauseKind::Instance,
            EntityKind::Service if !is_in_transit => CauseKind::Service,
            _ => CauseKind::Call,
        }
    }

    fn onset_ms(&self) -> Option<i64> {
        let symptom = self.suspect.main_symptom();
        let of_symptom = symptom.map(|symptom| self.context.periods.step_start_ms(symptom.deviation.onset));
        of_symptom.or_else(|| self.suspect.findings.first()?.onset_ms)
    }

    /// Returns the time by which all symptoms had ended, if they have.
    fn recovered_ms(&self) -> Option<i64> {
        let periods = self.context.periods;
        let Suspect { symptoms, consequences, .. } = &self.suspect;
        let observed = if symptoms.is_empty() { consequences } else { symptoms };
        let ends = observed.iter().map(|symptom| symptom.deviation.certain_end(periods));
        let ends: Vec<usize> = ends.collect::<Option<_>>()?;
        ends.into_iter().max().map(|step| periods.step_start_ms(step))
    }

    /// Returns a short text that stays the same while the problem lasts.
    fn symptom_name(&self) -> String {
        let Suspect { symptoms, consequences, findings, .. } = &self.suspect;
        let Some(symptom) = symptoms.first().or(consequences.first()) else {
            let is_logged = findings.first().is_some_and(|one| one.evidence.kind == EvidenceKind::ErrorLogs);
            return if is_logged { "error logs" } else { "abnormal behavior" }.to_owned();
        };

        match symptom.kind {
            SymptomKind::Failures => format!("failures {}", symptom.failure()).trim_end().to_owned(),
            SymptomKind::Slowness => "slowness".to_owned(),
            SymptomKind::ExtraCalls => "extra calls".to_owned(),
            SymptomKind::Silence => SILENCE_SYMPTOM.to_owned(),
        }
    }

    /// Describes the harm, unless the symptom already does.
    fn impact(&self) -> Option<String> {
        let harm = &self.suspect.harm;
        let is_silence =
            self.suspect.main_symptom().is_some_and(|symptom| symptom.kind == SymptomKind::Silence);
        self.context.describe_harm(harm).filter(|_| harm.is_reported() && !is_silence)
    }

    /// Describes the fault as clauses that start in lowercase.
    fn describe_fault(&self) -> String {
        let Suspect { entity, symptoms, findings, consequences, .. } = &self.suspect;
        // Error lines repeat what a symptom already says.
        let adds_detail =
            |finding: &&Finding| finding.score >= 1.0 && finding.evidence.kind != EvidenceKind::ErrorLogs;
        let mut findings = select_reported(findings)
            .into_iter()
            .filter(|finding| symptoms.is_empty() || adds_detail(finding));
        let mut clauses = Vec::new();

        clauses.extend(self.change.map(|change| format!("after {}", describe_change(change))));
        if entity.kind == EntityKind::Host && !symptoms.is_empty() {
            clauses.push(format!(
                "{} services are abnormal only on host {}; for example",
                symptoms.len(),
                entity.name
            ));
        } else if let Some(instance) = self.faulty_instance().filter(|_| self.change.is_none()) {
            clauses.push(format!("only on {instance}"));
        } else if symptoms.first().is_some_and(|symptom| {
            symptom.site.target == CallTarget::Unknown && service_entity(&symptom.site.service) != *entity
        }) {
            clauses.push(format!("through a fault of {}", describe_entity(entity)));
        }

        let main = symptoms.first().map(|symptom| self.context.describe_symptom(symptom));
        clauses.extend(main.or_else(|| Some(findings.next()?.evidence.description.clone())));
        let consequence = consequences.first().filter(|_| symptoms.is_empty());
        clauses.extend(consequence.map(|symptom| format!("and {}", self.context.describe_symptom(symptom))));

        let growth = symptoms.first().and_then(|symptom| self.context.traffic_growth(symptom));
        let mut remarks = vec![clauses.join(", ")];
        remarks.extend(growth.map(|growth| format!("traffic is {} times the usual", format_number(growth))));
        remarks.extend(findings.next().map(|finding| finding.evidence.description.clone()));
        remarks.extend(
            self.alternative.iter().map(|other| format!("the cause may also be {}", other.candidates)),
        );
        remarks.join("; ")
    }

    /// Returns a sentence for the harm, one for the cause and one for the next step.
    fn summary(&self, next_step: &str) -> String {
        // The figures describe only the window, which can start long after the onset.
        let time = format!("In a sample {}", format_period(self.context.periods.window));
        let fault = self.describe_fault();
        let label = if self.alternative.is_some() { "Possible cause" } else { "Cause" };

        match self.impact() {
            Some(impact) => format!("{time}, {impact}. {label}: {fault}. Next: {next_step}."),
            None if self.suspect.harm.is_reported() => format!("{time}, {fault}. Next: {next_step}."),
            None => format!("{time}, {fault}. So far, no harm to requests was measured. Next: {next_step}."),
        }
    }

    fn evidence(&self) -> Vec<EvidenceDraft> {
        let Suspect { symptoms, findings, consequences, harm, .. } = &self.suspect;
        let context = &self.context;
        let service = self.suspect.service();

        let mut drafts: Vec<_> =
            symptoms.iter().take(MAX_SYMPTOMS).map(|symptom| context.symptom_evidence(symptom)).collect();
        drafts.extend(select_reported(findings).into_iter().map(|finding| finding.evidence.clone().into()));
        drafts.extend(self.change.map(|change| change_evidence(change).into()));
        drafts.extend(consequences.first().map(|symptom| context.symptom_evidence(symptom)));
        if findings.is_empty()
            && !symptoms.iter().take(MAX_SYMPTOMS).any(|symptom| symptom.site.service == service)
        {
            let description = format!("the requests that {service} itself reports");
            drafts.extend(
                context.request_chart(&service, EvidenceKind::Silence, description).map(EvidenceDraft::from),
            );
        }

        let worst = harm.entries.iter().max_by(|a, b| a.1.total().total_cmp(&b.1.total()));
        if let Some(((entry, entry_harm), impact)) = worst.zip(self.impact()) {
            drafts.extend(context.impact_evidence(*entry, entry_harm.is_mostly_failures(), impact));
        }
        drafts
    }

    fn path(&self, entity: &EntityId) -> Vec<EntityId> {
        let nodes = self.suspect.harm.path.iter().filter(|_| self.suspect.harm.is_reported());
        let mut path: Vec<EntityId> =
            nodes.map(|node| service_entity(&self.context.graph.nodes[*node].service)).collect();
        path.push(entity.clone());
        path.dedup();
        path
    }

    fn affected(&self) -> Vec<AffectedEndpoint> {
        let mut entries =
            Vec::from_iter(self.suspect.harm.entries.iter().filter(|_| self.suspect.harm.is_reported()));
        entries.sort_by(|a, b| b.1.total().total_cmp(&a.1.total()));

        let affected = entries.into_iter().take(MAX_AFFECTED).map(|(node, harm)| AffectedEndpoint {
            service: self.context.graph.nodes[*node].service.clone(),
            endpoint: self.context.graph.nodes[*node].endpoint.to_string(),
            failed_share: round(harm.failed_share, 4),
            missing_share: round(harm.missing_share, 4),
            added_seconds: round(harm.added_seconds, 4),
        });
        affected.collect()
    }

    /// Returns the cause. `strength` is its score if no harm was measured.
    pub(super) async fn build(self, session: &CorrelationSession<'_>, strength: f64) -> Result<Cause, Error> {
        let suspect = &self.suspect;
        let evidence = try_join_all(self.evidence().into_iter().map(|draft| draft.finish(session))).await?;
        let check = self.alternative.as_ref().map(|alternative| alternative.check.clone());
        let next_step =
            check.or(self.change.map(change_next_step)).unwrap_or_else(|| self.context.next_step(suspect));
        let harm = suspect.harm.is_reported().then(|| suspect.harm.total());

        let service = suspect.service();
        let entity = if self.change.is_some() { service_entity(&service) } else { suspect.entity.clone() };
        let name_if = |is_named: bool| is_named.then(|| entity.name.clone());
        let value =
            |dominant: &Option<DominantValue>| dominant.as_ref().map(|dominant| dominant.value.clone());
        let changed_version =
            self.change.map(|change| change.version.clone()).filter(|version| !version.is_empty());

        Ok(Cause {
            kind: self.kind(),
            confidence: if harm.is_some() && self.alternative.is_none() {
                CauseConfidence::High
            } else {
                CauseConfidence::Low
            },
            peer: name_if(!matches!(entity.kind, EntityKind::Service | EntityKind::Host)),
            instance: value(&self.location.instance),
            node: name_if(entity.kind == EntityKind::Host).or_else(|| value(&self.location.node)),
            version: changed_version.or_else(|| value(&self.location.version)),
            change: self.change.cloned(),
            onset: self.onset_ms().map(|onset_ms| (onset_ms / 1000) as f64),
            recovered: self.recovered_ms().map(|recovered_ms| (recovered_ms / 1000) as f64),
            symptom: self.symptom_name(),
            harm: harm.map(|harm| round(harm, 4)),
            path: self.path(&entity),
            affected: self.affected(),
            score: round(harm.map_or(strength, |harm| harm / HARM_THRESHOLD), 2),
            summary: self.summary(&next_step),
            service,
            entity,
            next_step,
            evidence,
        })
    }
}
