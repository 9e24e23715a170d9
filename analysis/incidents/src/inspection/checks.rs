//! Lists the checks of an entity with their normal ranges, and stores which of them are disabled.

use std::collections::BTreeMap;

use tricord_api::types::entities::{EntityId, EntityKind, MetricRole};
use tricord_api::types::inspection::{
    CheckList, DisabledCheck, DisabledCheckList, EntityCheck, Finding, Severity,
};
use tricord_correlation::definitions::{HarmfulDirection, MetricDefinition};
use tricord_correlation::period::MAX_SCRAPE_INTERVAL_MS;
use tricord_correlation::reader::{MetricSeries, OperationScope};
use tricord_correlation::session::CorrelationSession;
use tricord_correlation::significance::MIN_FACTOR;
use tricord_engine::Error;
use tricord_engine::edit_lock::Precondition;
use tricord_model::text::format_duration;
use tricord_model::{Labels, Signal};

use super::abrupt::{BaselineLevels, MAX_REMAINING_TRAFFIC, SLOT_MS};
use super::context::{InspectedResources, InspectionContext, WINDOW_MS};
use super::indicator::Indicator;
use super::seasonal::SeasonalComparison;
use super::sources::{find_rare_metrics, list_hosts, list_sources};
use super::states::{EXPIRY_WARNING_MS, SATURATED_SHARE};
use super::{InspectionRequest, conditions, error_logs, heartbeats, lower_severity, missing_data, pressure};
use crate::{matching, store};

const DOCUMENT_KIND: &str = "disabled-checks";
const MAX_DOCUMENT_BYTES: usize = 2_048;

/// Returns the disabled checks.
///
/// # Errors
/// Fails if the shard with the tenant's documents is missing.
#[tricord_runtime::boxed_future]
pub async fn list_disabled(session: &CorrelationSession<'_>) -> Result<DisabledCheckList, Error> {
    let documents = session.list_documents(DOCUMENT_KIND).await?;
    Ok(DisabledCheckList { disabled: documents.into_iter().map(|(_, check)| check).collect() })
}

/// Disables or enables a check, and returns all disabled checks.
///
/// # Errors
/// [`Error::BadData`] if a name is empty or too long, or if the tenant has too many disabled checks.
#[tricord_runtime::boxed_future]
pub async fn set_disabled(
    session: &CorrelationSession<'_>,
    check: &DisabledCheck,
    is_disabled: bool,
) -> Result<DisabledCheckList, Error> {
    let encoded = serde_json::to_vec(check).unwrap_or_default();
    if check.check.is_empty() || encoded.len() > MAX_DOCUMENT_BYTES {
        return Err(Error::BadData(format!(
            "check is required, and all names may have {MAX_DOCUMENT_BYTES} bytes together"
        )));
    }

    let name = format!("{:032x}", Labels::fingerprint_encoded(&encoded));
    let edit = async {
        if is_disabled {
            session.put_document(DOCUMENT_KIND, &name, check).await
        } else {
            session.remove_document(DOCUMENT_KIND, &name).await
        }
    };
    session.edit_documents(DOCUMENT_KIND, &Precondition::Unconditional, Box::pin(edit)).await?;
    list_disabled(session).await
}

/// Lowers the findings of disabled checks to `info`.
pub(super) async fn discount_disabled(
    session: &CorrelationSession<'_>,
    findings: &mut [Finding],
) -> Result<(), Error> {
    if findings.iter().any(|finding| finding.severity > Severity::Info) {
        for DisabledCheck { entity, check } in list_disabled(session).await?.disabled {
            for finding in
                findings.iter_mut().filter(|finding| finding.check == check && finding.entity == entity)
            {
                lower_severity(finding, Severity::Info, "This check is disabled.");
            }
        }
    }
    Ok(())
}

fn new_check(name: &str, description: &str) -> EntityCheck {
    EntityCheck { name: name.to_owned(), description: description.to_owned(), ..EntityCheck::default() }
}

async fn list_request_checks(
    context: &InspectionContext<'_>,
    entity: &EntityId,
) -> Result<Vec<EntityCheck>, Error> {
    let service = &matching::to_service(entity.clone());
    let level = BaselineLevels::load(context).await?.get(service, OperationScope::Requests);
    let sums = context.requests_of(service);
    if level.is_none() && sums.count == 0.0 {
        return Ok(Vec::new());
    }

    let seasonal = SeasonalComparison::load(context).await?;
    let checks = Indicator::ALL.map(|indicator| {
        let mut description = "is significantly worse for 2 minutes than in an earlier hour";
        let mut value = indicator.value(sums, WINDOW_MS);
        let mut usual = level.map_or(f64::NAN, |level| level.get(indicator));
        let mut limit = match indicator {
            Indicator::Traffic => MAX_REMAINING_TRAFFIC * usual,
            _ => (MIN_FACTOR * usual).max(usual + indicator.min_rise()),
        };

        if let Some(range) = seasonal.history.get(service, indicator).normal_range() {
            description = "leaves the range of earlier days for 10 minutes, or gets worse abruptly";
            value = seasonal.current_value(service, indicator, SLOT_MS).unwrap_or(value);
            usual = range.usual;
            limit = range.limit;
        }

        let [value, usual, limit] = [value, usual, limit].map(|number| number.is_finite().then_some(number));
        EntityCheck {
            unit: indicator.unit().name().to_owned(),
            value,
            usual,
            min: limit.filter(|_| indicator == Indicator::Traffic),
            max: limit.filter(|_| indicator != Indicator::Traffic),
            ..new_check(indicator.check_name(), &format!("The {} {description}.", indicator.title()))
        }
    });
    Ok(checks.into())
}

/// Returns the check of a metric without its values, if it can open an incident.
fn describe_metric(definition: &MetricDefinition) -> Option<EntityCheck> {
    let new = |description| EntityCheck {
        unit: definition.unit.name().to_owned(),
        ..new_check(&definition.title, description)
    };
    Some(match (definition.role, definition.limit) {
        (MetricRole::Up, _) => new("It is 0 for 2 minutes."),
        (MetricRole::Restarts, _) => new("It is above 0 for 7 of the last 15 minutes."),
        (MetricRole::Expiry, _) => {
            EntityCheck { min: Some(EXPIRY_WARNING_MS as f64 / 1000.0), ..new("Less than 14 days remain.") }
        }
        (_, Some(limit)) => EntityCheck {
            max: Some(SATURATED_SHARE * limit),
            ..new("It is at 95% of its limit for 2 minutes, or will reach the limit within a day.")
        },
        _ if pressure::applies_to(definition) => new("It is above the range of its history for 15 minutes."),
        _ => return None,
    })
}

async fn list_metric_checks(
    context: &InspectionContext<'_>,
    entity: &EntityId,
) -> Result<Vec<EntityCheck>, Error> {
    let instant = context.instant(MAX_SCRAPE_INTERVAL_MS);
    let rare_metrics = find_rare_metrics(context).await?;
    let mut reader = context.reader.with_timeline(context.session, &instant);
    reader.rare_metrics = &rare_metrics;

    let peers = context.find_peers().await?;
    let is_own = |series: &MetricSeries| peers.get(&series.entity).unwrap_or(&series.entity) == entity;
    let may_apply = |definition: &MetricDefinition| {
        definition.entity == entity.kind
            || (definition.entity, entity.kind) == (EntityKind::Service, EntityKind::External)
    };

    let select = |definition: &MetricDefinition| {
        describe_metric(definition).filter(|_| may_apply(definition)).map(|_| String::new())
    };
    let mut series = reader.read_selected_metrics(&select).await?;
    series.retain(|one| is_own(one) && one.last_value().is_some());

    // The worst series of each title is last.
    let badness = |one: &MetricSeries| {
        if one.definition.harmful == HarmfulDirection::Rise { one.values[0] } else { -one.values[0] }
    };
    series.sort_by(|a, b| badness(a).total_cmp(&badness(b)));
    let worst = BTreeMap::from_iter(series.iter().map(|one| (&one.definition.title, one)));

    let mut checks = Vec::new();
    for series in worst.into_values() {
        let mut check = EntityCheck {
            value: series.last_value(),
            ..describe_metric(&series.definition).unwrap_or_default()
        };
        if pressure::applies_to(&series.definition)
            && let Some(range) = pressure::load_range(context, context.session, series).await?
        {
            check.usual = Some(range.usual);
            check.max = check.max.or(Some(range.limit));
        }
        checks.push(check);
    }

    for (_, condition) in conditions::list_applicable(context) {
        let metric = condition.to_metric(condition.full_query());
        if !may_apply(&metric) || checks.iter().any(|check| check.name == condition.title) {
            continue;
        }
        if let Some(mut series) =
            reader.read_definition(condition.to_subjects()).await?.into_iter().find(is_own)
        {
            let description = format!("The condition holds for {}.", format_duration(condition.duration_ms));
            series.definition = metric.into();
            checks.push(EntityCheck { query: series.query(), ..new_check(&condition.title, &description) });
        }
    }
    Ok(checks)
}

/// Returns the checks that apply to an entity, and those that are disabled for it.
///
/// # Errors
/// The errors of [`inspect`](super::inspect).
#[tricord_runtime::boxed_future]
pub async fn list(
    session: &CorrelationSession<'_>,
    request: &InspectionRequest,
    entity: &EntityId,
) -> Result<CheckList, Error> {
    let resources = InspectedResources::load(session, request).await?;
    let incidents = store::load(session).await?;
    let context = InspectionContext::new(session, request, &resources, &incidents).await?;

    let mut checks = Vec::new();
    if entity.kind == EntityKind::Service {
        checks = list_request_checks(&context, entity).await?;
    } else if context.services.values().any(|sums| sums.peers.contains(entity)) {
        checks.push(new_check(
            Indicator::Failures.check_name(),
            "More calls to it fail than in an earlier hour.",
        ));
        checks.push(new_check(
            Indicator::Latency.check_name(),
            "Slower calls to it delay the requests of services.",
        ));
    }

    let sends = |signal| list_sources(&context.sent, signal).iter().any(|source| source.entity == *entity);
    if sends(Some(Signal::Logs)) {
        checks.push(new_check(
            error_logs::CHECK_NAME,
            "The error lines triple, or a new error message lasts for 5 minutes.",
        ));
    }
    if sends(None) || list_hosts(&context.sent, None).iter().any(|host| host.entity == *entity) {
        checks.push(new_check(
            missing_data::CHECK_NAME,
            "No data arrives for 2 minutes, and for much longer than usual.",
        ));
    }
    if heartbeats::load(&context).await?.iter().any(|(_, job)| heartbeats::job_entity(job) == *entity) {
        checks.push(new_check(heartbeats::MISSED_CHECK, "No run ends within the period and grace time."));
        checks.push(new_check(heartbeats::FAILED_CHECK, "The exit code of the last run is not 0."));
    }
    checks.extend(list_metric_checks(&context, entity).await?);

    for disabled in list_disabled(session).await?.disabled.into_iter().filter(|one| one.entity == *entity) {
        match checks.iter_mut().find(|check| check.name == disabled.check) {
            Some(check) => check.is_disabled = true,
            None => checks.push(EntityCheck { is_disabled: true, ..new_check(&disabled.check, "") }),
        }
    }
    Ok(CheckList { checks })
}
