//! Counts related profiles, and finds the profile of the starting point's span.

use tricord_api::types::correlate::Relation;
use tricord_engine::Error;
use tricord_model::{Matcher, Signal};

use super::groups::{ResourceGroup, select_groups};
use super::neighbor::{Neighbor, NeighborSearch, run_all};
use super::start::FocusSpan;
use crate::period::Period;
use crate::session::CorrelationSession;

/// Returns the profiles of the groups, and the samples of `span` in the starting point's own services.
pub(super) async fn find_group_profiles(
    search: NeighborSearch<'_>,
    groups: &[ResourceGroup],
    period: Period,
    span: Option<FocusSpan>,
) -> Result<Vec<Neighbor>, Error> {
    let mut lookups = Vec::new();
    for selection in select_groups(search.scope, groups, Signal::Profiles) {
        let span = span.filter(|_| selection.group.relation == Relation::Service);
        for matchers in selection.alternatives {
            lookups.push(count_profiles(search.session, selection.group, matchers, period, span));
        }
    }
    Ok(run_all(lookups).await?.into_iter().flatten().collect())
}

async fn count_profiles(
    session: &CorrelationSession<'_>,
    group: &ResourceGroup,
    matchers: Vec<Matcher>,
    period: Period,
    span: Option<FocusSpan>,
) -> Result<Vec<Neighbor>, Error> {
    let Some(selection) = session.select_profiles(matchers, period).await? else { return Ok(Vec::new()) };
    let mut neighbor =
        Neighbor::new(group.relation, &group.target, Signal::Profiles, selection.query(), period);
    neighbor.related.count = session.count_profiles(&selection, period).await?;
    let mut neighbors = vec![neighbor];
    if let Some(FocusSpan { trace_id, span_id, period }) = span {
        let mut selector = selection.selector(period);
        selector.span_ids.insert(span_id);
        let target = trace_id.to_string();
        let mut neighbor =
            Neighbor::new(Relation::Trace, &target, Signal::Profiles, selection.query(), period);
        neighbor.related.span_id = Some(hex::encode(span_id));
        neighbor.related.count =
            session.merge_profiles(selector).await?.map_or(0, |(merged, _)| merged.profile_count());
        neighbors.push(neighbor);
    }
    Ok(neighbors)
}
