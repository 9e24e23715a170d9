//! Recognizes the hosts and services that are gone on purpose, such as a drained node or a workload without replicas.

use tricord_api::types::entities::{EntityId, EntityKind};
use tricord_api::types::inspection::{Finding, FindingKind, Severity};
use tricord_correlation::causes::SILENCE_SYMPTOM;
use tricord_correlation::changes::entry_query;
use tricord_correlation::definitions::{CLUSTER_LABELS, RemovalDefinition};
use tricord_correlation::period::MINUTE_MS;
use tricord_correlation::resource::ServiceId;
use tricord_engine::Error;
use tricord_engine::catalog::resolve_labels;
use tricord_model::{Labels, Signal, is_compatible};
use tricord_promql::value::{EvalGrid, SeriesColumn};

use super::context::{InspectionContext, WINDOW_MS};
use super::lower_severity;
use super::sources::source_entity;

/// Signs are searched for as long as a removed source can be in the baseline.
const HISTORY_MS: i64 = 100 * MINUTE_MS;
/// A sign counts if it exists at most this long after the onset. Cordoning a node that has failed does not excuse the failure.
const MAX_SIGN_DELAY_MS: i64 = 3 * MINUTE_MS;
/// Missing requests with an onset of this age may have started earlier.
const MAX_KNOWN_ONSET_MS: i64 = 28 * MINUTE_MS;
/// The most resources of a silent source whose clusters are looked up.
const MAX_RESOURCES: usize = 20;

/// Returns the Kubernetes cluster of a series, or an empty string.
pub(super) fn cluster_name(labels: &Labels) -> &str {
    CLUSTER_LABELS.iter().find_map(|name| labels.get(name)).unwrap_or_default()
}

/// Returns a query for the clusters in which a service or a host sent its last metrics. The catalog does not record clusters.
fn build_cluster_query(context: &InspectionContext<'_>, entity: &EntityId) -> Option<(String, EvalGrid)> {
    let entries = context.resources.directory.entries().iter();
    let measured = entries.filter(|entry| entry.signal == Signal::Metrics && !entry.is_span_metrics());
    let own = measured.filter(|entry| source_entity(entry) == *entity);

    let end_ms = own.clone().map(|entry| entry.last_seen_ms).max()?;
    let grid = EvalGrid { start_ms: end_ms - MAX_SIGN_DELAY_MS, end_ms, step_ms: MINUTE_MS };

    let last = own.filter(|entry| entry.last_seen_ms >= grid.start_ms);
    let selectors = Vec::from_iter(last.filter(|entry| entry.labels.name().is_empty()).map(entry_query));
    if !(1..=MAX_RESOURCES).contains(&selectors.len()) {
        return None;
    }

    // In other metrics, `cluster` can be that of a database or a proxy.
    let targets =
        Vec::from_iter(selectors.iter().map(|selector| format!("up{selector} or target_info{selector}")));
    Some((format!("group by ({}) ({})", CLUSTER_LABELS.join(", "), targets.join(" or ")), grid))
}

/// Returns whether the signs in `clusters` cover each cluster that has the problem. If that cluster is unknown, the removal
/// must be global, which means that it also holds for all clusters together.
async fn is_covered(
    context: &InspectionContext<'_>,
    finding: &Finding,
    clusters: &[&str],
    is_global: bool,
) -> Result<bool, Error> {
    if clusters.is_empty() || (is_global && clusters.contains(&"")) {
        return Ok(!clusters.is_empty());
    }

    let has_sign = |cluster: &str| if cluster.is_empty() { is_global } else { clusters.contains(&cluster) };
    if finding.kind != FindingKind::Silence && finding.symptom != SILENCE_SYMPTOM {
        return Ok(has_sign(&finding.cluster));
    }

    let Some((query, grid)) = build_cluster_query(context, &finding.entity) else { return Ok(is_global) };
    let result = context.session.evaluate_promql(&query, grid).await;
    let series = context.session.skip_over_limit("planned removals", result)?.unwrap_or_default();
    Ok((is_global || !series.is_empty()) && series.iter().all(|one| has_sign(cluster_name(&one.labels))))
}

async fn read_signs(
    context: &InspectionContext<'_>,
    query: String,
    grid: EvalGrid,
) -> Result<Vec<SeriesColumn>, Error> {
    let result = context.session.evaluate_promql_with_lookback(&query, grid, WINDOW_MS).await;
    Ok(context.session.skip_over_limit("planned removals", result)?.unwrap_or_default())
}

fn is_absence(finding: &Finding) -> bool {
    finding.severity > Severity::Info
        && (matches!(finding.kind, FindingKind::Unavailable | FindingKind::Silence)
            || finding.symptom == SILENCE_SYMPTOM)
}

fn is_about(
    context: &InspectionContext<'_>,
    removal: &RemovalDefinition,
    labels: &Labels,
    entity: &EntityId,
) -> bool {
    let namespace = removal.namespace_labels.iter().find_map(|name| labels.get(name)).unwrap_or_default();
    let is_match = if removal.name_labels.is_empty() {
        !namespace.is_empty() && namespace == entity.namespace
    } else {
        is_compatible(namespace, &entity.namespace)
            && removal.name_labels.iter().any(|name| labels.get(name) == Some(&entity.name))
    };

    // An entity without a namespace is not meant if the sign's namespace has a service of the same name.
    let mut resources =
        context.resources.directory.entries().iter().map(|entry| ServiceId::from(&entry.resource));
    let is_inexact = entity.namespace.is_empty() && !namespace.is_empty();

    removal.entity == entity.kind
        && is_match
        && !(is_inexact && resources.any(|other| other.name == entity.name && other.namespace == namespace))
        && is_compatible(&resolve_labels(Signal::Metrics, labels).environment, &entity.environment)
}

/// Returns the cluster of each sign whose time and entity fit a finding.
fn list_sign_clusters<'a>(
    context: &InspectionContext<'_>,
    removal: &RemovalDefinition,
    signs: &'a [SeriesColumn],
    grid: EvalGrid,
    finding: &Finding,
) -> Vec<&'a str> {
    let onset_ms = finding.onset_s.map_or(grid.end_ms, |onset_s| onset_s * 1000);
    let first_ms = if finding.symptom == SILENCE_SYMPTOM && grid.end_ms - onset_ms >= MAX_KNOWN_ONSET_MS {
        grid.start_ms
    } else {
        onset_ms
    };
    let [first, last] = [first_ms, onset_ms + MAX_SIGN_DELAY_MS]
        .map(|time_ms| ((time_ms - grid.start_ms).max(0) / MINUTE_MS) as usize);

    // A service that has lost its last instance is down, whatever happens to its host.
    let is_last_instance =
        finding.entity.kind == EntityKind::Service && finding.severity == Severity::Critical;
    let hosts = finding.path.iter().filter(|entity| entity.kind == EntityKind::Host && !is_last_instance);
    let subjects = hosts.chain(Some(&finding.entity));

    let timely = signs
        .iter()
        .filter(|sign| sign.floats.iter().take(last + 1).skip(first).any(|value| !value.is_nan()));
    let fitting =
        timely.filter(|sign| subjects.clone().any(|entity| is_about(context, removal, &sign.labels, entity)));
    fitting.map(|sign| cluster_name(&sign.labels)).collect()
}

/// Lowers the findings that a removal explains to `info`. Failed requests remain a problem, whatever was planned.
#[tricord_runtime::boxed_future]
pub(super) async fn discount(context: &InspectionContext<'_>, findings: &mut [Finding]) -> Result<(), Error> {
    let end_ms = context.window.end_ms;
    let grid = EvalGrid { start_ms: end_ms - HISTORY_MS, end_ms, step_ms: MINUTE_MS };

    // A check sees only the recent part of a long failure, which a sign may precede.
    let may_be_planned = |finding: &Finding| {
        is_absence(finding)
            && context
                .find_incident(finding)
                .is_none_or(|incident| incident.opened_s * 1000 >= end_ms - MAX_KNOWN_ONSET_MS)
    };

    for removal in &context.request.definitions.removals {
        if !findings.iter().any(may_be_planned) {
            break;
        }
        let signs = read_signs(context, removal.expand(&CLUSTER_LABELS), grid).await?;
        let has_sign = |finding: &Finding| {
            may_be_planned(finding) && !list_sign_clusters(context, removal, &signs, grid, finding).is_empty()
        };
        if !findings.iter().any(has_sign) {
            continue;
        }
        let global_signs = read_signs(context, removal.expand(&[]), grid).await?;

        for finding in findings.iter_mut() {
            if !may_be_planned(finding) {
                continue;
            }
            let clusters = list_sign_clusters(context, removal, &signs, grid, finding);
            let is_global = !list_sign_clusters(context, removal, &global_signs, grid, finding).is_empty();
            if is_covered(context, finding, &clusters, is_global).await? {
                lower_severity(
                    finding,
                    Severity::Info,
                    &format!("This seems planned, because {}.", removal.title),
                );
            }
        }
    }
    Ok(())
}
