//! Implements the lookups for alert enrichment with the correlation crate and this process's query engine.
//!
//! Correlation never joins the data of several tenants. If a rule group has several source tenants, each
//! lookup runs for one tenant after another, and the results are combined.

use std::ops::Range;
use std::sync::Arc;

use tricord_api::types::causes::Cause;
use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_correlation::alerts::{
    self, AlertCatalog, AlertSubject, CallCounts, ErrorLines, HintRequest, ServiceMatch,
};
use tricord_correlation::causes::{AnalysisHints, CausesRequest, find_causes};
use tricord_correlation::{CorrelationSession, EntityDefinitions, Period, changes};
use tricord_engine::Engine;
use tricord_engine::scatter::describe_missing;
use tricord_incidents::incidents::{self, Incident};
use tricord_model::{Labels, Tenant};
use tricord_ruler::{
    AlertIdentity, BackendError, BlamedEntity, CallEdge, CorrelationBackend, ErrorLogs, RankedCause,
    ResolvedService, ServiceCandidate, ServiceCatalog, ServiceChange, ServiceHints, ServiceId,
};

use crate::query::classify_error;

/// The window of a root cause analysis.
const WINDOW_MS: i64 = 5 * 60_000;

/// Runs the ruler's correlation lookups in the proxy's query engine.
pub struct ProxyCorrelationBackend {
    /// The query engine of this process.
    pub engine: Arc<Engine>,
    /// The entity definitions for root cause analysis.
    pub definitions: Arc<EntityDefinitions>,
}

impl ProxyCorrelationBackend {
    /// Returns a session in which a missing local shard is an error.
    fn session(&self, tenant: &Tenant) -> CorrelationSession<'_> {
        CorrelationSession::for_all_clusters(&self.engine, tenant.clone(), tricord_runtime::now_ms())
    }
}

#[async_trait::async_trait]
impl CorrelationBackend for ProxyCorrelationBackend {
    fn identify_alert(&self, alert: &Labels) -> AlertIdentity {
        to_identity(AlertCatalog::default().identify(alert))
    }

    async fn load_catalog(&self, tenants: &[Tenant], now_ms: i64) -> Result<ServiceCatalog, BackendError> {
        let mut catalog = AlertCatalog::default();
        for tenant in tenants {
            catalog.load(&self.session(tenant), now_ms).await.map_err(classify_error)?;
        }
        let services = catalog.services().into_iter().map(to_candidate).collect();
        Ok(ServiceCatalog::new(services, move |alert: &Labels| to_identity(catalog.identify(alert))))
    }

    async fn list_calls(&self, tenants: &[Tenant], now_ms: i64) -> Result<Vec<CallEdge>, BackendError> {
        let mut edges = Vec::new();
        for tenant in tenants {
            let found = alerts::list_calls(&self.session(tenant), now_ms).await.map_err(classify_error)?;
            for CallCounts { client, server, is_virtual, calls, failed } in found {
                edges.push(CallEdge { client, server, is_virtual, calls, failed });
            }
        }
        Ok(edges)
    }

    async fn list_changes(
        &self,
        tenants: &[Tenant],
        range_ms: Range<i64>,
    ) -> Result<Vec<ServiceChange>, BackendError> {
        let period = Period::new("period of an alert", range_ms.start, range_ms.end)
            .map_err(|error| classify_error(error.into()))?;
        let mut all = Vec::new();
        for tenant in tenants {
            let found = changes::list_changes(&self.session(tenant), period).await.map_err(classify_error)?;
            all.extend(found.into_iter().map(|change| ServiceChange {
                version: if change.is_deployment() { change.version } else { String::new() },
                service: change.service,
                time_ms: change.time_ms,
                description: change.description,
            }));
        }
        Ok(all)
    }

    async fn find_cause(
        &self,
        tenants: &[Tenant],
        service: &ServiceId,
        now_ms: i64,
    ) -> Result<Option<RankedCause>, BackendError> {
        // An alert must name the same cause as its incident. Only an alert that has no incident needs an analysis.
        for tenant in tenants {
            let found = incidents::find_harming(&self.session(tenant), service, now_ms).await;
            if let Some(cause) = found.ok().flatten().and_then(cause_of_incident) {
                return Ok(Some(cause));
            }
        }

        let window = Period::new("window", now_ms.saturating_sub(WINDOW_MS), now_ms)
            .map_err(|error| classify_error(error.into()))?;
        let definitions = Arc::clone(&self.definitions);
        let request = CausesRequest {
            service: service.clone(),
            window,
            baseline: None,
            onset_ms: None,
            hints: AnalysisHints::default(),
            now_ms,
            definitions,
        };
        let mut causes = Vec::new();
        for tenant in tenants {
            let session = self.session(tenant);
            let mut report = find_causes(&session, &request).await.map_err(classify_error)?;
            let known = incidents::load(&session).await.unwrap_or_default();
            for cause in &mut report.causes {
                cause.recovered = cause.recovered.or_else(|| find_recovery(cause, &known, now_ms));
            }
            causes.extend(select_cause(report.causes));
        }

        causes.sort_by(|a, b| b.score.total_cmp(&a.score));
        let selected = select_cause(causes);
        Ok(selected.map(|cause| to_ranked_cause(cause.service, cause.entity, cause.summary)))
    }

    async fn find_hints(
        &self,
        tenants: &[Tenant],
        service: &ResolvedService,
        time_ms: i64,
        max_lines: u32,
    ) -> ServiceHints {
        let selector = service.selector.clone();
        let service = service.id.clone();
        let request = HintRequest { service, selector, time_ms, max_lines };

        let mut hints = ServiceHints::default();
        for tenant in tenants {
            let session = self.session(tenant);
            let found = alerts::find_hints(&session, &request).await;
            let missing = Vec::from_iter(session.finish().missing);
            if !missing.is_empty() {
                hints.annotations.insert("enrichment_warning", describe_missing(&missing));
            }

            for error in found.errors {
                tracing::debug!(%error, "hint lookup failed; sending the alert without this hint");
            }

            let logs = found.error_lines.map(|ErrorLines { query, range_ms, lines }| ErrorLogs {
                query,
                range_ms,
                lines,
            });
            hints.error_logs = hints.error_logs.take().or(logs);
            hints.trace_id = hints.trace_id.take().or(found.trace.map(|id| id.to_string()));
            for (name, text) in found.annotations {
                hints.annotations.entry(name).or_insert(text);
            }
        }
        hints
    }
}

/// Returns when the incident of a cause recovered, in Unix seconds. The analysis itself reports no recovery if any minor
/// symptom lacks a clear end.
fn find_recovery(cause: &Cause, incidents: &[Incident], now_ms: i64) -> Option<f64> {
    let since_onset = cause.onset? as i64..=now_ms / 1000;
    let own = incidents.iter().filter(|incident| incident.cause.entity == cause.entity);
    let recovered_s =
        own.filter_map(|incident| incident.recovered_s).find(|time_s| since_onset.contains(time_s))?;
    Some(recovered_s as f64)
}

/// Returns the cause of an active alert from a ranked list. A fault that has ended can rank first for minutes, so a
/// fault that still harms requests takes its place.
fn select_cause(ranked: Vec<Cause>) -> Option<Cause> {
    let mut causes = ranked.into_iter();
    let top = causes.next()?;
    if top.recovered.is_none() {
        return Some(top);
    }

    causes.find(|cause| cause.recovered.is_none() && cause.harm.is_some()).or(Some(top))
}

fn cause_of_incident(incident: Incident) -> Option<RankedCause> {
    let EntityId { environment, namespace, name, .. } = incident.cause.nearest_service()?.clone();
    let service = ServiceId { environment, namespace, name };
    Some(to_ranked_cause(service, incident.cause.entity, incident.summary))
}

fn to_ranked_cause(service: ServiceId, entity: EntityId, summary: String) -> RankedCause {
    let entity = match entity.kind {
        EntityKind::Service => BlamedEntity::Service,
        EntityKind::Host => BlamedEntity::Host(entity.name),
        _ => BlamedEntity::Peer(entity.name),
    };
    RankedCause { service, entity, summary }
}

fn to_candidate(found: ServiceMatch) -> ServiceCandidate {
    ServiceCandidate { service: found.service, is_declared: found.is_declared }
}

fn to_identity(subject: AlertSubject) -> AlertIdentity {
    let candidates = subject.services.into_iter().map(to_candidate).collect();
    AlertIdentity { environment: subject.environment, candidates, has_pod: subject.has_pod }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tricord_api::types::inspection::Finding;

    use super::*;

    /// Returns a cause whose summary says whether it has ended, and whether it is harmless.
    fn cause(summary: &str) -> Cause {
        let recovered = summary.contains("ended").then_some(160.0);
        let harm = (!summary.contains("harmless")).then_some(0.1);
        let fields = json!({
            "kind": "service", "service": "pay", "entity": { "kind": "service", "name": "pay" }, "score": 1.0,
            "evidence": [], "summary": summary, "onset": 100.0, "recovered": recovered, "harm": harm,
        });
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn ongoing_harm_replaces_only_a_cause_that_has_ended() {
        let select =
            |summaries: &[&str]| select_cause(summaries.iter().copied().map(cause).collect()).unwrap();

        assert_eq!(select(&["ended first", "ended second", "harmless", "ongoing"]).summary, "ongoing");
        assert_eq!(select(&["ended first", "ended second", "harmless"]).summary, "ended first");
        assert_eq!(select(&["harmless", "ongoing"]).summary, "harmless");
    }

    #[test]
    fn a_cause_ends_with_its_own_incident() {
        let find = |name: &str, recovered_s: i64| {
            let entity = EntityId { name: name.to_owned(), ..EntityId::default() };
            let fields = json!({
                "id": "1", "status": "open", "severity": "critical", "summary": "", "onset": 0, "opened": 0,
                "recovered": recovered_s, "cause": Finding { entity, ..Finding::default() }, "related": [],
                "affected": [], "alerts": [], "changes": [], "baseline": { "start": 0, "end": 1 }, "timeline": [],
            });
            let incident = serde_json::from_value(fields).unwrap();
            find_recovery(&cause("ongoing"), &[incident], 200_000)
        };

        assert_eq!(find("pay", 150), Some(150.0));
        assert_eq!(find("web", 150), None, "the incident has another cause");
        assert_eq!(find("pay", 50), None, "the incident belongs to an earlier fault");
        assert_eq!(find("pay", 250), None, "the incident recovered after the analyzed time");
    }
}
