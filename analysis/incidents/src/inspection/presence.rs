//! Finds out when some of the series of catalog entries had samples. The catalog itself does not record metric names.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use tricord_correlation::period::Period;
use tricord_correlation::resource::any_of;
use tricord_correlation::session::CorrelationSession;
use tricord_engine::Error;
use tricord_engine::catalog::CatalogEntry;
use tricord_model::{Labels, METRIC_NAME, Signal, VERSION_LABEL, identity_names};
use tricord_promql::value::EvalGrid;

/// The most values in one regular expression.
pub(super) const MAX_PATTERN_VALUES: usize = 200;

/// Turns matchers without braces into a query whose results are grouped by [`group_by_identity`].
type QueryBuilder<'a> = dyn Fn(&str) -> String + Sync + 'a;

/// Returns the labels that the catalog keeps of an ordinary series.
fn list_identity_labels() -> Vec<&'static str> {
    identity_names(Signal::Metrics).iter().copied().filter(|name| *name != VERSION_LABEL).collect()
}

/// Returns a query with one result for each catalog entry to which the results of `query` belong.
pub(super) fn group_by_identity(query: &str) -> String {
    format!("group by ({}) ({query})", list_identity_labels().join(", "))
}

/// Returns matchers for the series of some entries that have the same label names.
fn format_matchers(entries: &[&CatalogEntry]) -> String {
    let matchers = list_identity_labels().into_iter().map(|name| {
        let values = BTreeSet::from_iter(entries.iter().filter_map(|entry| entry.labels.get(name)));
        if values.is_empty() { format!("{name}=\"\"") } else { format!("{name}=~{}", any_of(values)) }
    });
    Vec::from_iter(matchers).join(", ")
}

/// Splits entries into groups that one selector can cover.
fn split_by_label_names<'a>(entries: &[&'a CatalogEntry]) -> Vec<Vec<&'a CatalogEntry>> {
    let mut groups: BTreeMap<Vec<&str>, Vec<&'a CatalogEntry>> = BTreeMap::new();
    for &entry in entries {
        let names = entry.labels.iter().map(|(name, _)| name).filter(|name| *name != METRIC_NAME);
        groups.entry(names.collect()).or_default().push(entry);
    }
    groups.values().flat_map(|group| group.chunks(MAX_PATTERN_VALUES)).map(<[_]>::to_vec).collect()
}

/// Returns, by the labels of each entry, the time from the first to the last step in which a query has a result for the entry.
/// A selector looks back one step.
#[tricord_runtime::boxed_future]
pub(super) async fn read_presence(
    session: &CorrelationSession<'_>,
    entries: &[&CatalogEntry],
    build_query: &QueryBuilder<'_>,
    grid: EvalGrid,
) -> Result<HashMap<Labels, Period>, Error> {
    let mut presence = HashMap::new();
    for group in split_by_label_names(entries) {
        let query = build_query(&format_matchers(&group));
        let columns = session.evaluate_promql(&query, grid).await?;
        let values: HashMap<Labels, Vec<f64>> =
            columns.into_iter().map(|column| (column.labels, column.floats)).collect();

        for entry in group {
            let Some(values) = values.get(&entry.labels.without_name()) else { continue };
            let first = values.iter().position(|value| !value.is_nan());
            let last = values.iter().rposition(|value| !value.is_nan());
            if let Some((first, last)) = first.zip(last) {
                let period =
                    Period { start_ms: grid.time(first) - grid.step_ms + 1, end_ms: grid.time(last) };
                presence.insert(entry.labels.clone(), period);
            }
        }
    }
    Ok(presence)
}
