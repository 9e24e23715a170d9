//! Deployments that Kubernetes events report. They include rollouts that change no version, such as of a setting.

use tricord_api::types::changes::{Change, ChangeEvidence, ChangeSource, DEPLOYMENT};
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_model::Signal;

use crate::QueryLanguage;
use crate::cluster_events::{WorkloadIndex, events_query, read_events};
use crate::definitions::EntityDefinitions;
use crate::period::Period;
use crate::session::CorrelationSession;

/// The description of a rollout, unless another source reports it too.
const DESCRIPTION: &str = "Kubernetes rollout";

/// Returns the rollouts that start in `period`. `entries` is the catalog of that period.
pub(super) async fn load(
    session: &CorrelationSession<'_>,
    entries: &[CatalogEntry],
    period: Period,
) -> Result<Vec<Change>, Error> {
    if !entries.iter().any(|entry| entry.signal == Signal::Logs) {
        return Ok(Vec::new());
    }

    let EntityDefinitions { event_source, rollouts, .. } = EntityDefinitions::built_in()?;
    let events = read_events(session, event_source, rollouts, period).await?;
    if events.is_empty() {
        return Ok(Vec::new());
    }

    let index = WorkloadIndex::new(entries);
    let changes = events.iter().rev().map(|event| {
        let query = events_query(event_source, &rollouts[event.definition], &[event]);
        let evidence = ChangeEvidence::new(QueryLanguage::Logql, query, event.time_ms);
        let change =
            Change::new(ChangeSource::Event, index.service_of(event), event.time_ms, DEPLOYMENT, evidence);
        Change { description: DESCRIPTION.to_owned(), ..change }
    });
    Ok(changes.collect())
}
