//! Rewrites a fragment for one of several data sources: a tenant, or a member of a federation.
//!
//! A query of several sources behaves as if one source had all the data, with an additional label that names
//! the original source. No source stores that label: this module removes it from queries, and
//! `merge::virtual_label` adds it to partials. A federated query of several tenants is rewritten twice.

mod logs;
mod profiles;
mod spans;
mod sql;
pub mod stored;

use tricord_fragment::{FragmentBody, LabelQuery, PromqlFragment};
use tricord_model::Matcher;
use tricord_promql::ast::{Expr, ExprKind};
use tricord_promql::parser::{ParserOptions, parse};

use crate::error::Error;

pub use spans::needs_whole_traces;

/// A label that identifies the source of a series, stream or span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VirtualLabel {
    /// The label name.
    pub name: &'static str,
    /// The name under which a stored label of the same name appears, as in Mimir. It contains `name`.
    pub stored_name: &'static str,
    /// The bit offset of the source's index within a log line's `ordinal`.
    pub index_shift: u32,
    /// Whether spans have the label as a resource attribute.
    pub is_span_attribute: bool,
}

/// The label that identifies the tenant in a multi-tenant query.
pub const TENANT_LABEL: VirtualLabel = VirtualLabel {
    name: "__tenant_id__",
    stored_name: "original___tenant_id__",
    index_shift: 56,
    is_span_attribute: false,
};

/// The label that identifies the member in a federated query.
pub const CLUSTER_LABEL: VirtualLabel = VirtualLabel {
    name: "__cluster__",
    stored_name: "original___cluster__",
    index_shift: 48,
    is_span_attribute: true,
};

/// One of the sources of a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabeledSource {
    /// The label that distinguishes the sources.
    pub label: VirtualLabel,
    /// The value of the label for this source. If it is empty, the source's data gets no label.
    pub value: String,
    /// The position among the sources, which orders log lines that are otherwise equal.
    pub index: usize,
    /// Whether the source is another product, whose log pipelines set the label only if a stage needs it.
    pub is_foreign: bool,
}

/// A fragment that has been rewritten for one source.
#[derive(Clone, Debug, PartialEq)]
pub struct SourceFragment {
    /// The fragment to run on the source.
    pub body: FragmentBody,
    /// How the label is added to the partials.
    pub labeling: Labeling,
}

/// How the label is added to a source's partials before they are merged with those of other sources.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Labeling {
    /// The partials need no change.
    Unchanged,
    /// Every label set, resource or matching span gets the label.
    LabelSets,
    /// The partials contain groups that exclude the label. Only a stored label of that name is renamed.
    Groups,
    /// The partials list label names, and the label is added to the list.
    LabelNames,
    /// The query lists the values of the label, so a non-empty list is replaced by the source's value.
    LabelValue,
    /// The log pipeline has set the label, unless a later stage removed it.
    Pipeline,
    /// Like [`Labeling::LabelNames`], for span attributes.
    AttributeNames,
    /// Like [`Labeling::LabelValue`], for span attributes.
    AttributeValue,
    /// The label is inserted into the keys of span series. There is one flag for each `by` attribute of the
    /// original query, which is set if the attribute is the label.
    SpanGroups(Vec<bool>),
    /// Like [`Labeling::LabelSets`], for a search that groups by the label. Each spanset also gets the value, at these
    /// positions among its attributes and with these names.
    SpansetGroups(Vec<(usize, String)>),
    /// The label becomes one of the attributes that `compare()` counts.
    Comparison,
}

/// Rewrites `body` for `source`. Returns `None` if the query's matchers exclude the source.
///
/// # Errors
/// [`Error::Internal`] if the fragment is malformed or its query text cannot be parsed.
pub fn rewrite_fragment(source: &LabeledSource, body: FragmentBody) -> Result<Option<SourceFragment>, Error> {
    use FragmentBody as B;
    let label = source.label;
    Ok(match body {
        B::Tagged { .. } => return Err(invalid_fragment("tags apply to a single tenant")),
        B::Downsampled { .. } => return Err(invalid_fragment("downsampling rules apply to a single tenant")),
        B::Sql(_) | B::Profiles(_) if label == TENANT_LABEL => {
            return Err(invalid_fragment("SQL and profile queries read a single tenant"));
        }
        B::Sql(fragment) => sql::rewrite_scan(source, fragment),
        B::LogLines(query) => logs::rewrite_lines(source, query)?,
        _ if source.value.is_empty() => labeled(body, Labeling::Unchanged),
        B::Promql(fragment) => rewrite_promql(source, fragment)?,
        B::Profiles(query) => profiles::rewrite_query(source, query),
        // Adding the label can change the order of the series, so the limit is not pushed down.
        B::Raw(query) => {
            let [set] = query.matchers.as_slice() else {
                return Err(invalid_fragment("a raw read must have exactly one selector"));
            };
            let Some(set) = rewrite_matchers(source, set) else { return Ok(None) };
            labeled(B::Raw(LabelQuery { matchers: vec![set], limit: 0, ..query }), Labeling::LabelSets)
        }
        B::Series(query) => rewrite_label_query(source, query)
            .and_then(|query| labeled(B::Series(query), Labeling::LabelSets)),
        B::Exemplars(query) => rewrite_label_query(source, query)
            .and_then(|query| labeled(B::Exemplars(query), Labeling::LabelSets)),
        B::Estimate(query) => rewrite_label_query(source, query)
            .and_then(|query| labeled(B::Estimate(query), Labeling::Unchanged)),
        B::LabelNames(query) => rewrite_label_query(source, query)
            .and_then(|query| labeled(B::LabelNames(query), Labeling::LabelNames)),
        B::LabelValues { name, query } => {
            let Some(query) = rewrite_label_query(source, query) else { return Ok(None) };
            if name == label.name {
                // Every series has a label, so one label name is enough to show that the source has a
                // matching series.
                labeled(B::LabelNames(LabelQuery { limit: 1, ..query }), Labeling::LabelValue)
            } else {
                let name = if name == label.stored_name { label.name.to_owned() } else { name };
                labeled(B::LabelValues { name, query }, Labeling::Unchanged)
            }
        }
        B::Cardinality { top } => labeled(B::Cardinality { top }, Labeling::LabelSets),
        B::LogSeries(query) => logs::rewrite_series(source, query)?,
        B::LogStreams(query) => logs::rewrite_streams(source, query),
        B::TraceById(_) if label.is_span_attribute => labeled(body, Labeling::LabelSets),
        B::TraceSearch(query) if label.is_span_attribute => spans::rewrite_condition_search(source, query),
        B::Traceql(query) if label.is_span_attribute => spans::rewrite_search(source, query)?,
        B::TraceqlSeries(query) if label.is_span_attribute => spans::rewrite_series(source, query)?,
        B::TraceqlValues(query) if label.is_span_attribute => spans::rewrite_values(source, query)?,
        B::Metadata { .. }
        | B::Catalog(_)
        | B::Changes(_)
        | B::OperationStats(_)
        | B::TraceById(_)
        | B::TraceSearch(_)
        | B::Operations { .. }
        | B::Traceql(_)
        | B::TraceqlSeries(_)
        | B::TraceqlValues(_) => labeled(body, Labeling::Unchanged),
    })
}

fn labeled(body: FragmentBody, labeling: Labeling) -> Option<SourceFragment> {
    Some(SourceFragment { body, labeling })
}

/// Converts matchers to apply to the source's stored labels. Returns `None` if a matcher excludes the source.
fn rewrite_matchers(source: &LabeledSource, original: &[Matcher]) -> Option<Vec<Matcher>> {
    let (source_matchers, others): (Vec<&Matcher>, Vec<&Matcher>) =
        original.iter().partition(|matcher| matcher.name == source.label.name);
    let restore_name = |matcher: &Matcher| {
        let mut matcher = matcher.clone();
        if matcher.name == source.label.stored_name {
            matcher.name = source.label.name.to_owned();
        }
        matcher
    };
    source_matchers
        .iter()
        .all(|matcher| matcher.matches(&source.value))
        .then(|| others.into_iter().map(restore_name).collect())
}

/// Applies [`rewrite_matchers`] to a list of alternative selectors. An empty list matches everything.
fn rewrite_selectors(source: &LabeledSource, sets: &[Vec<Matcher>]) -> Option<Vec<Vec<Matcher>>> {
    let rewritten: Vec<_> = sets.iter().filter_map(|set| rewrite_matchers(source, set)).collect();
    if rewritten.iter().any(Vec::is_empty) {
        Some(Vec::new())
    } else {
        (sets.is_empty() || !rewritten.is_empty()).then_some(rewritten)
    }
}

fn rewrite_label_query(source: &LabeledSource, query: LabelQuery) -> Option<LabelQuery> {
    Some(LabelQuery { matchers: rewrite_selectors(source, &query.matchers)?, ..query })
}

fn invalid_fragment(error: impl std::fmt::Display) -> Error {
    Error::Internal(format!("invalid fragment: {error}"))
}

/// Rewrites a PromQL fragment. The planner guarantees that all of its selectors have the same matchers on the
/// label; see `pushdown::can_run_per_source`.
fn rewrite_promql(
    source: &LabeledSource,
    mut fragment: PromqlFragment,
) -> Result<Option<SourceFragment>, Error> {
    let name = source.label.name;
    if fragment.expr.contains(name) {
        let rewrite = |matchers: &[Matcher]| rewrite_matchers(source, matchers);
        let Some(expr) = rewrite_promql_text(&fragment.expr, &rewrite)? else { return Ok(None) };
        fragment.expr = expr;
    }

    // Adding the label can change the order of the series, so the limit is not pushed down.
    fragment.series_limit = 0;

    let labeling = match &mut fragment.aggregate {
        None => Labeling::LabelSets,
        Some(spec) => {
            let groups = &mut spec.grouping;
            let names_label = groups.labels.iter().any(|label| label == name);
            groups.labels.retain(|label| label != name);
            if names_label == groups.without { Labeling::Groups } else { Labeling::LabelSets }
        }
    };
    Ok(labeled(FragmentBody::Promql(fragment), labeling))
}

/// Replaces the matchers of every selector in `text`. Returns `None` if `rewrite` does so for a selector.
fn rewrite_promql_text(
    text: &str,
    rewrite: &impl Fn(&[Matcher]) -> Option<Vec<Matcher>>,
) -> Result<Option<String>, Error> {
    let mut expr = parse(text, &ParserOptions::default()).map_err(invalid_fragment)?;
    Ok(replace_matchers(&mut expr, rewrite).then(|| expr.to_string()))
}

fn replace_matchers(expr: &mut Expr, rewrite: &impl Fn(&[Matcher]) -> Option<Vec<Matcher>>) -> bool {
    let selector = match &mut expr.kind {
        ExprKind::VectorSelector(selector) => selector,
        ExprKind::MatrixSelector(matrix) => &mut matrix.selector,
        _ => return expr.children_mut().into_iter().all(|child| replace_matchers(child, rewrite)),
    };
    let Some(matchers) = rewrite(&selector.matchers) else { return false };
    selector.matchers = matchers;
    true
}

#[cfg(test)]
mod tests;
