//! Counts related series in the index, without reading samples.

use std::collections::BTreeSet;

use tricord_engine::Error;
use tricord_engine::catalog::format_selector;
use tricord_model::{Labels, Matcher, Signal};

use super::example::Example;
use super::groups::{GroupSelection, ResourceGroup, batch_equal_selections, select_groups};
use super::neighbor::{Neighbor, NeighborSearch, run_all};
use crate::period::Period;

pub(super) async fn find_group_series(
    search: NeighborSearch<'_>,
    groups: &[ResourceGroup],
    period: Period,
) -> Result<Vec<Neighbor>, Error> {
    let batches = batch_equal_selections(select_groups(search.scope, groups, Signal::Metrics));
    let mut lookups = Vec::new();
    for batch in &batches {
        for matchers in &batch[0].alternatives {
            lookups.push(count_series(search, batch, matchers, period));
        }
    }

    let neighbors = run_all(lookups).await?;
    Ok(neighbors.into_iter().flatten().collect())
}

/// Returns one neighbor for each of the `selections`, which all have the selector `matchers`.
async fn count_series(
    search: NeighborSearch<'_>,
    selections: &[GroupSelection<'_>],
    matchers: &[Matcher],
    period: Period,
) -> Result<Vec<Neighbor>, Error> {
    let result = search.session.list_series(matchers, period).await;
    let Some((series, _memory)) = search.session.skip_over_limit("some related series", result)? else {
        return Ok(Vec::new());
    };

    let mut neighbors = Vec::new();
    for GroupSelection { group, .. } in selections {
        let query = format_selector(matchers);
        let mut neighbor = Neighbor::new(group.relation, &group.target, Signal::Metrics, query, period);
        neighbor.related.count = series.len() as u64;
        if group.has_examples {
            let names: BTreeSet<&str> = series.iter().map(Labels::name).collect();
            let mut names = Vec::from_iter(names);
            names.sort_by_key(|name| rank_metric(name));
            neighbor.examples =
                names.into_iter().take(search.max_examples).map(Example::from_metric).collect();
        }
        neighbors.push(neighbor);
    }
    Ok(neighbors)
}

/// Ranks the metrics of errors first, then those of latency.
fn rank_metric(name: &str) -> usize {
    ["error", "fail", "duration", "latency"].iter().position(|word| name.contains(word)).unwrap_or(usize::MAX)
}
