//! Counts related log lines and fetches examples, errors first.

use std::collections::BTreeSet;

use futures::future::try_join;
use tricord_engine::Error;
use tricord_engine::catalog::{CatalogEntry, build_selectors, format_selector};
use tricord_fragment::log::LogLines;
use tricord_logql::metric::MetricSeries;
use tricord_model::logs::DETECTED_LEVEL;
use tricord_model::logs::level::ERROR_LEVELS;
use tricord_model::{Matcher, Signal};

use super::example::Example;
use super::groups::{ResourceGroup, select_groups};
use super::id_search::IdSearch;
use super::neighbor::{Neighbor, NeighborSearch, run_all};
use crate::log_fields::level_filter;
use crate::period::Period;
use crate::session::CorrelationSession;

/// If an ID is in fewer lines than this, one query both counts and fetches them.
const MAX_ID_LINES: u32 = 200;

/// Returns the lines of the groups. One query counts the lines of all groups by their stream labels, so that
/// storage reads each block once, and reads no text.
pub(super) async fn find_group_lines(
    search: NeighborSearch<'_>,
    groups: &[ResourceGroup],
    period: Period,
) -> Result<Vec<Neighbor>, Error> {
    let (session, scope) = (search.session, search.scope);
    let (union, streams) = {
        let is_selected =
            |entry: &CatalogEntry| groups.iter().any(|group| group.contains(scope, &entry.resource));
        let streams: Vec<&CatalogEntry> =
            scope.entries.iter().filter(|entry| entry.signal == Signal::Logs && is_selected(entry)).collect();
        (build_selectors(scope.entries, Signal::Logs, is_selected), streams)
    };
    let (mut grouped, mut separate, mut labels) = (Vec::new(), Vec::new(), BTreeSet::new());
    for selection in select_groups(scope, groups, Signal::Logs) {
        let group = selection.group;
        for matchers in selection.alternatives {
            let query = format_selector(&matchers);
            let neighbor = Neighbor::new(group.relation, &group.target, Signal::Logs, query, period);
            // If a stream lacks a label, grouping uses the metadata of that name, which a selector ignores.
            if matchers
                .iter()
                .all(|matcher| streams.iter().all(|entry| entry.labels.get(&matcher.name).is_some()))
            {
                labels.extend(matchers.iter().map(|matcher| matcher.name.clone()));
                grouped.push((neighbor, matchers, group.has_examples));
            } else {
                separate.push(count_separately(search, neighbor, group.has_examples));
            }
        }
    }
    labels.insert(DETECTED_LEVEL.to_owned());
    let labels = Vec::from_iter(labels).join(", ");
    let mut counts = Vec::new();
    if !grouped.is_empty() {
        for matchers in &union {
            counts.push(count_lines(session, format_selector(matchers), &labels, period));
        }
    }
    let (counts, mut neighbors) = try_join(run_all(counts), run_all(separate)).await?;
    // Without one of the counts, any sum could be too low.
    let Some(counts) = counts.into_iter().collect::<Option<Vec<_>>>() else { return Ok(neighbors) };
    let rows = counts.concat();
    for (mut neighbor, matchers, has_examples) in grouped {
        add_counts(&mut neighbor, &rows, &matchers);
        if has_examples {
            add_examples(search, &mut neighbor).await?;
        }
        neighbors.push(neighbor);
    }
    Ok(neighbors)
}

/// Returns the lines of the environment that have an ID.
pub(super) async fn find_id_lines(search: NeighborSearch<'_>, id: &IdSearch) -> Result<Vec<Neighbor>, Error> {
    let mut queries = Vec::new();
    for selector in search.scope.log_selectors() {
        for filter in &id.log_filters {
            let query = format!("{selector} {filter}");
            queries.push(fetch_lines(
                search,
                Neighbor::new(id.relation, &id.target, Signal::Logs, query, id.period),
            ));
        }
    }
    run_all(queries).await
}

/// Counts a neighbor that probably has few lines by fetching them.
async fn fetch_lines(search: NeighborSearch<'_>, mut neighbor: Neighbor) -> Result<Neighbor, Error> {
    let result =
        search.session.query_lines(&neighbor.related.query, neighbor.related.period, MAX_ID_LINES).await;
    let Some((mut found, _memory)) = search.session.skip_over_limit("some related log lines", result)? else {
        return Ok(neighbor);
    };
    if found.lines.len() >= MAX_ID_LINES as usize {
        return count_separately(search, neighbor, true).await;
    }
    let is_error: Vec<bool> =
        found.labels.iter().map(|labels| is_error_level(labels.get(DETECTED_LEVEL))).collect();
    for line in &found.lines {
        neighbor.add_count(1, is_error[line.labels_index as usize]);
    }
    found.lines.sort_by_key(|line| !is_error[line.labels_index as usize]);
    found.lines.truncate(search.max_examples);
    neighbor.examples = to_examples(&found);
    Ok(neighbor)
}

async fn count_separately(
    search: NeighborSearch<'_>,
    mut neighbor: Neighbor,
    has_examples: bool,
) -> Result<Neighbor, Error> {
    let rows =
        count_lines(search.session, neighbor.related.query.clone(), DETECTED_LEVEL, neighbor.related.period)
            .await?;
    add_counts(&mut neighbor, &rows.unwrap_or_default(), &[]);
    if has_examples {
        add_examples(search, &mut neighbor).await?;
    }
    Ok(neighbor)
}

/// Counts the lines that `query` returns in `period`. Returns `None` if that exceeds a limit.
async fn count_lines(
    session: &CorrelationSession<'_>,
    query: String,
    labels: &str,
    period: Period,
) -> Result<Option<Vec<MetricSeries>>, Error> {
    // A log query includes the start of its range, whereas a range aggregation includes the end.
    let query =
        format!("sum by ({labels}) (count_over_time({query} [{}ms] offset 1ns))", period.duration_ms());
    let result = session.evaluate_logql(&query, period).await;
    session.skip_over_limit("some related log lines", result)
}

/// Adds the rows that satisfy all `matchers`.
fn add_counts(neighbor: &mut Neighbor, rows: &[MetricSeries], matchers: &[Matcher]) {
    for row in rows {
        let get =
            |name: &str| row.labels.iter().find(|(label, _)| label == name).map(|(_, value)| value.as_str());
        if matchers.iter().all(|matcher| matcher.matches(get(&matcher.name).unwrap_or_default())) {
            let count: f64 = row.points.iter().map(|(_, count)| count).sum();
            neighbor.add_count(count as u64, is_error_level(get(DETECTED_LEVEL)));
        }
    }
}

fn is_error_level(level: Option<&str>) -> bool {
    level.is_some_and(|level| ERROR_LEVELS.contains(&level))
}

/// Adds the first errors of a counted neighbor, and then its first other lines.
async fn add_examples(search: NeighborSearch<'_>, neighbor: &mut Neighbor) -> Result<(), Error> {
    let errors = neighbor.related.errors.min(search.max_examples as u64);
    let others = (neighbor.related.count - neighbor.related.errors).min(search.max_examples as u64 - errors);
    let [error_query, other_query] =
        [true, false].map(|is_error| format!("{} {}", neighbor.related.query, level_filter(is_error)));
    let (errors, others) = try_join(
        fetch_examples(search.session, error_query, neighbor.related.period, errors),
        fetch_examples(search.session, other_query, neighbor.related.period, others),
    )
    .await?;
    neighbor.examples = errors.into_iter().chain(others).collect();
    Ok(())
}

async fn fetch_examples(
    session: &CorrelationSession<'_>,
    query: String,
    period: Period,
    limit: u64,
) -> Result<Vec<Example>, Error> {
    if limit == 0 {
        return Ok(Vec::new());
    }
    let result = session.query_lines(&query, period, limit as u32).await;
    let found = session.skip_over_limit("some example log lines", result)?;
    Ok(found.map(|(found, _memory)| to_examples(&found)).unwrap_or_default())
}

fn to_examples(found: &LogLines) -> Vec<Example> {
    found
        .lines
        .iter()
        .map(|line| Example::from_line(&found.labels[line.labels_index as usize], line))
        .collect()
}
