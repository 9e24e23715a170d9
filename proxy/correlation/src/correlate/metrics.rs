//! Counts related series in the index, without reading samples.

use std::collections::BTreeSet;

use tricord_model::{Labels, Matcher, Signal};
use tricord_proxy_engine::Error;
use tricord_proxy_engine::catalog::format_selector;

use super::example::Example;
use super::groups::{ResourceGroup, select_groups};
use super::neighbor::{Neighbor, NeighborSearch, run_all};
use crate::period::Period;

pub(super) async fn find_group_series(
    search: NeighborSearch<'_>,
    groups: &[ResourceGroup],
    period: Period,
) -> Result<Vec<Neighbor>, Error> {
    let mut lookups = Vec::new();
    for selection in select_groups(search.scope, groups, Signal::Metrics) {
        for matchers in selection.alternatives {
            lookups.push(count_series(search, selection.group, matchers, period));
        }
    }
    run_all(lookups).await
}

async fn count_series(
    search: NeighborSearch<'_>,
    group: &ResourceGroup,
    matchers: Vec<Matcher>,
    period: Period,
) -> Result<Neighbor, Error> {
    let query = format_selector(&matchers);
    let mut neighbor = Neighbor::new(group.relation, &group.target, Signal::Metrics, query, period);
    let result = search.session.list_series(&matchers, period).await;
    if let Some((series, _memory)) = search.session.skip_over_limit("some related series", result)? {
        neighbor.related.count = series.len() as u64;
        if group.has_examples {
            let names: BTreeSet<&str> = series.iter().map(Labels::name).collect();
            let mut names = Vec::from_iter(names);
            names.sort_by_key(|name| rank_metric(name));
            neighbor.examples =
                names.into_iter().take(search.max_examples).map(Example::from_metric).collect();
        }
    }
    Ok(neighbor)
}

/// Ranks the metrics of errors first, then those of latency.
fn rank_metric(name: &str) -> usize {
    ["error", "fail", "duration", "latency"].iter().position(|word| name.contains(word)).unwrap_or(usize::MAX)
}
