//! Plans the remote read requests of an import around Prometheus' external labels.
//!
//! Prometheus adds an external label to each series without it, so a response does not show whether a label
//! is the series' own. Matchers see only the stored labels, though. Series with and without such a label are
//! therefore requested separately.

use anyhow::{Context, Result, ensure};
use tricord_import::SeriesFilter;
use tricord_model::{METRIC_NAME, MatchOp, Matcher};

use super::http_source::HttpSource;

/// Each external label that series also have doubles the number of requests.
const MAX_QUERIES: usize = 256;

/// One of the requests that together return the selected series of a time slice.
#[derive(Clone)]
pub(super) struct RemoteQuery {
    pub(super) selectors: Vec<Vec<Matcher>>,
    /// The external labels to remove from the response.
    pub(super) dropped_labels: Vec<(String, String)>,
}

impl RemoteQuery {
    /// Restricts the query to series without the label `name` (`Equal`), or with it (`NotEqual`).
    fn restrict(&mut self, name: &str, op: MatchOp) -> Result<()> {
        let matcher = Matcher::new(name, op, "")?;
        self.selectors.iter_mut().for_each(|selector| selector.push(matcher.clone()));
        Ok(())
    }
}

/// Returns the queries for `filter`, and adds the external labels that must be removed to it.
pub(super) async fn plan(
    server: &HttpSource,
    drops_external_labels: bool,
    filter: &mut SeriesFilter,
) -> Result<Vec<RemoteQuery>> {
    let mut external_labels = Vec::new();
    if drops_external_labels {
        let labels = server.fetch_external_labels().await;
        external_labels = labels.context("cannot fetch the external labels; use --drop-label instead")?;
        filter.dropped_labels.clone_from(&external_labels);
    } else if !filter.selectors.is_empty() {
        // Only Prometheus is certain to have this API.
        external_labels = server.fetch_external_labels().await.unwrap_or_default();
    }

    let selectors = widen_selectors(&filter.selectors, &external_labels)?;
    let mut queries = vec![RemoteQuery { selectors, dropped_labels: filter.dropped_labels.clone() }];
    for (name, value) in &filter.dropped_labels {
        if server.fetch_label_values(name).await.is_ok_and(|values| !values.contains(value)) {
            continue;
        }

        for mut without_label in std::mem::take(&mut queries) {
            let mut with_label = without_label.clone();
            with_label.restrict(name, MatchOp::NotEqual)?;
            with_label.dropped_labels.retain(|label| label.0 != *name);
            without_label.restrict(name, MatchOp::Equal)?;
            queries.extend([without_label, with_label]);
        }
        ensure!(
            queries.len() <= MAX_QUERIES,
            "more than {} external labels are also labels of series; import a snapshot instead",
            MAX_QUERIES.ilog2()
        );
    }
    Ok(queries)
}

/// Removes the matchers that an external label satisfies, and leaves them to the filter. For `env="prod"`,
/// Prometheus would return only the series that have no `env` of their own.
fn widen_selectors(
    selectors: &[Vec<Matcher>],
    external_labels: &[(String, String)],
) -> Result<Vec<Vec<Matcher>>> {
    let mut selectors = if selectors.is_empty() { vec![Vec::new()] } else { selectors.to_vec() };
    for selector in &mut selectors {
        selector.retain(|matcher| {
            !external_labels.iter().any(|(name, value)| matcher.name == *name && matcher.matches(value))
        });
        if selector.iter().all(Matcher::matches_empty) {
            selector.push(Matcher::new(METRIC_NAME, MatchOp::NotEqual, "")?);
        }
    }
    Ok(selectors)
}
