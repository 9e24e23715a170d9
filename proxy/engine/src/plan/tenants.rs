//! Rewrites a multi-tenant fragment for each of its tenants.
//!
//! A multi-tenant query behaves as if one tenant had all the data, with an additional label that names the
//! original tenant. No tenant stores that label: this module removes it from queries, and `merge::tenants`
//! adds it to partials.

use tricord_fragment::log::{LogLinesQuery, LogPlace, LogSeriesQuery, LogStreamsQuery, StreamDetail};
use tricord_fragment::{FragmentBody, LabelQuery, PromqlFragment};
use tricord_logql::ast::{Expr as LogqlExpr, LabelFormat, LabelValue, LogExpr, MetricExpr, RangeOp, Stage};
use tricord_logql::parse_checked;
use tricord_model::{Matcher, Tenant};
use tricord_promql::ast::{Expr, ExprKind};
use tricord_promql::parser::{ParserOptions, parse};

use crate::error::Error;

/// The label that identifies the tenant in a multi-tenant query.
pub const TENANT_LABEL: &str = "__tenant_id__";
/// The name under which a stored `__tenant_id__` label appears in a multi-tenant query, as in Mimir.
pub const STORED_LABEL: &str = "original___tenant_id__";
/// The bit offset of the tenant index within a log line's sequence number.
pub const PLACE_SHIFT: u32 = 56;

/// A fragment that has been rewritten for one tenant of a multi-tenant query.
#[derive(Clone, Debug, PartialEq)]
pub struct TenantFragment {
    /// The fragment to run for the tenant.
    pub body: FragmentBody,
    /// How the tenant label is added to the partials.
    pub label: Label,
}

/// How the tenant label is added to a tenant's partials before they are merged with those of other tenants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Label {
    /// The partials need no change.
    Nothing,
    /// Every label set gets the tenant label.
    Sets,
    /// The partials contain groups that exclude the tenant label. Only a stored label of that name is
    /// renamed.
    Groups,
    /// The partials list label names, and the tenant label is added to the list.
    Names,
    /// The query lists the values of the tenant label, so a non-empty list is replaced by the tenant's name.
    Value,
}

/// Rewrites `body` for `tenant`, whose position among the query's tenants is `tenant_index`. Returns `None`
/// if the query's matchers exclude the tenant.
///
/// # Errors
/// [`Error::Internal`] if the fragment is malformed or its query text cannot be parsed.
pub fn ask(tenant: &Tenant, place: usize, body: FragmentBody) -> Result<Option<TenantFragment>, Error> {
    use FragmentBody as B;
    let asked = |body, label| Some(TenantFragment { body, label });
    Ok(match body {
        B::Promql(fragment) => promql(tenant, fragment)?,
        // Adding the tenant label can change the order of the series, so the limit is not pushed down.
        B::Raw(query) => {
            let [set] = query.matchers.as_slice() else { return Err(unreadable("it selects no samples")) };
            let Some(set) = matchers(tenant, set) else { return Ok(None) };
            asked(B::Raw(LabelQuery { matchers: vec![set], limit: 0, ..query }), Label::Sets)
        }
        B::Series(query) => labels(tenant, query).and_then(|query| asked(B::Series(query), Label::Sets)),
        B::Exemplars(query) => {
            labels(tenant, query).and_then(|query| asked(B::Exemplars(query), Label::Sets))
        }
        B::Estimate(query) => {
            labels(tenant, query).and_then(|query| asked(B::Estimate(query), Label::Nothing))
        }
        B::LabelNames(query) => {
            labels(tenant, query).and_then(|query| asked(B::LabelNames(query), Label::Names))
        }
        B::LabelValues { name, query } => {
            let Some(query) = labels(tenant, query) else { return Ok(None) };
            match name.as_str() {
                // A tenant has a matching series exactly if it has a label name.
                TENANT_LABEL => asked(B::LabelNames(LabelQuery { limit: 1, ..query }), Label::Value),
                STORED_LABEL => {
                    asked(B::LabelValues { name: TENANT_LABEL.to_owned(), query }, Label::Nothing)
                }
                _ => asked(B::LabelValues { name, query }, Label::Nothing),
            }
        }
        B::Cardinality { top } => asked(B::Cardinality { top }, Label::Sets),
        B::LogLines(query) => log_lines(tenant, place, query)?,
        B::LogSeries(query) => log_series(tenant, query)?,
        B::LogStreams(query) => log_streams(tenant, query),
        B::Metadata { .. }
        | B::TraceById(_)
        | B::TraceSearch(_)
        | B::Operations { .. }
        | B::SpanTags { .. }
        | B::SpanTagValues { .. }
        | B::Traceql(_)
        | B::TraceqlSeries(_)
        | B::TraceqlValues(_) => asked(body, Label::Nothing),
    })
}

/// Converts matchers to apply to the tenant's stored labels. Returns `None` if a tenant matcher excludes the
/// tenant.
fn matchers(tenant: &Tenant, all: &[Matcher]) -> Option<Vec<Matcher>> {
    let (of_tenant, others): (Vec<&Matcher>, Vec<&Matcher>) =
        all.iter().partition(|matcher| matcher.name == TENANT_LABEL);
    let stored = |matcher: &Matcher| {
        let mut matcher = matcher.clone();
        if matcher.name == STORED_LABEL {
            matcher.name = TENANT_LABEL.to_owned();
        }
        matcher
    };
    of_tenant
        .iter()
        .all(|matcher| matcher.matches(tenant.as_str()))
        .then(|| others.into_iter().map(stored).collect())
}

/// Applies [`rewrite_matchers`] to a list of alternative selectors. An empty list matches everything.
fn alternatives(tenant: &Tenant, sets: &[Vec<Matcher>]) -> Option<Vec<Vec<Matcher>>> {
    let kept: Vec<_> = sets.iter().filter_map(|set| matchers(tenant, set)).collect();
    match kept.iter().any(Vec::is_empty) {
        true => Some(Vec::new()),
        false => (sets.is_empty() || !kept.is_empty()).then_some(kept),
    }
}

fn labels(tenant: &Tenant, query: LabelQuery) -> Option<LabelQuery> {
    Some(LabelQuery { matchers: alternatives(tenant, &query.matchers)?, ..query })
}

fn unreadable(error: impl std::fmt::Display) -> Error {
    Error::Internal(format!("a fragment cannot be read: {error}"))
}

/// Rewrites a PromQL fragment. The planner guarantees that all of its selectors have the same tenant
/// matchers; see `pushdown::can_run_per_tenant`.
fn promql(tenant: &Tenant, mut fragment: PromqlFragment) -> Result<Option<TenantFragment>, Error> {
    if fragment.expr.contains(TENANT_LABEL) {
        let mut expr = parse(&fragment.expr, &ParserOptions::default()).map_err(unreadable)?;
        if !narrow(tenant, &mut expr) {
            return Ok(None);
        }
        fragment.expr = expr.to_string();
    }
    // Adding the tenant label can change the order of the series, so the limit is not pushed down.
    fragment.first = 0;
    let label = match &mut fragment.aggregate {
        None => Label::Sets,
        Some(spec) => {
            let groups = &mut spec.grouping;
            let is_named = groups.labels.iter().any(|label| label == TENANT_LABEL);
            groups.labels.retain(|label| label != TENANT_LABEL);
            if is_named == groups.without { Label::Groups } else { Label::Sets }
        }
    };
    Ok(Some(TenantFragment { body: FragmentBody::Promql(fragment), label }))
}

/// Removes the tenant matchers from all selectors. Returns false if a selector excludes the tenant.
fn narrow(tenant: &Tenant, expr: &mut Expr) -> bool {
    let selector = match &mut expr.kind {
        ExprKind::VectorSelector(selector) => selector,
        ExprKind::MatrixSelector(matrix) => &mut matrix.selector,
        _ => return expr.children_mut().into_iter().all(|child| narrow(tenant, child)),
    };
    let narrowed = matchers(tenant, &selector.matchers);
    let is_asked = narrowed.is_some();
    selector.matchers = narrowed.unwrap_or_default();
    is_asked
}

fn log_lines(
    tenant: &Tenant,
    place: usize,
    mut query: LogLinesQuery,
) -> Result<Option<TenantFragment>, Error> {
    let LogqlExpr::Log(mut log) = parse_checked(&query.query).map_err(unreadable)? else {
        return Err(unreadable("it has no lines"));
    };
    let Some(matchers) = matchers(tenant, &log.matchers) else { return Ok(None) };
    log.matchers = matchers;
    make_label(tenant, &mut log);
    query.query = LogqlExpr::Log(log).to_string();
    query.from = query.from.map(|from| place_for(place, from));
    Ok(Some(TenantFragment { body: FragmentBody::LogLines(query), label: Label::Sets }))
}

/// Converts a cursor over the lines of all tenants into a cursor for one tenant. Lines with the same
/// timestamp and stream labels are ordered by tenant index.
fn place_for(place: usize, from: LogPlace) -> LogPlace {
    let last = (1_u64 << PLACE_SHIFT) - 1;
    let before = match (place as u64).cmp(&(from.before >> PLACE_SHIFT)) {
        std::cmp::Ordering::Less => last,
        std::cmp::Ordering::Equal => from.before & last,
        std::cmp::Ordering::Greater => 0,
    };
    LogPlace { before, ..from }
}

/// Inserts a `label_format` stage that sets the tenant label for all later stages. Leading filter and `drop`
/// stages that do not mention the label stay in front of it, where they run faster.
fn make_label(tenant: &Tenant, log: &mut LogExpr) {
    let is_before = |stage: &&Stage| {
        matches!(stage, Stage::Line(_) | Stage::Label(_) | Stage::Drop(_))
            && !names_tenant(&stage.to_string())
    };
    let at = log.stages.iter().take_while(is_before).count();
    let stored =
        LabelFormat { label: STORED_LABEL.to_owned(), value: LabelValue::Rename(TENANT_LABEL.to_owned()) };
    let own = LabelFormat {
        label: TENANT_LABEL.to_owned(),
        value: LabelValue::Template(tenant.as_str().to_owned()),
    };
    log.stages.insert(at, Stage::LabelFormat(vec![stored, own]));
}

/// Returns whether `text` contains [`TENANT_LABEL`], which is also a substring of [`STORED_TENANT_LABEL`].
fn names_tenant(text: &str) -> bool {
    text.contains(TENANT_LABEL)
}

fn log_series(tenant: &Tenant, mut query: LogSeriesQuery) -> Result<Option<TenantFragment>, Error> {
    let LogqlExpr::Metric(MetricExpr::Range(mut range)) = parse_checked(&query.query).map_err(unreadable)?
    else {
        return Err(unreadable("it has no range"));
    };
    let Some(matchers) = matchers(tenant, &range.log.matchers) else { return Ok(None) };
    let around = query.groups.iter().map(|(without, labels)| (*without, labels));
    let own = range.grouping.iter().map(|groups| (groups.without, &groups.labels));
    let groupings: Vec<(bool, &Vec<String>)> = own.chain(around).collect();
    let may_have =
        |(without, labels): &(bool, &Vec<String>)| *without || labels.iter().any(|label| names_tenant(label));
    let is_answered = range.op != RangeOp::Absent && !query.by_names && groupings.iter().all(may_have);
    // Templates may read any label.
    let is_seen = |stage: &Stage| {
        matches!(stage, Stage::LineFormat(_) | Stage::LabelFormat(_)) || names_tenant(&stage.to_string())
    };
    let is_unwrapped = range.unwrap.as_ref().is_some_and(|unwrap| names_tenant(&format!("{unwrap:?}")));
    let is_needed = is_answered || is_unwrapped || range.log.stages.iter().any(is_seen);
    range.log.matchers = matchers;
    // Skip the stage if nothing uses the label, so that the aggregation is as fast as for a single tenant.
    if is_needed {
        make_label(tenant, &mut range.log);
    }
    query.query = range.to_string();
    Ok(Some(TenantFragment { body: FragmentBody::LogSeries(query), label: Label::Nothing }))
}

fn log_streams(tenant: &Tenant, mut query: LogStreamsQuery) -> Option<TenantFragment> {
    query.matchers = alternatives(tenant, &query.matchers)?;
    let label = match &mut query.detail {
        StreamDetail::Counts | StreamDetail::Totals | StreamDetail::Labels => Label::Sets,
        StreamDetail::Names => Label::Names,
        StreamDetail::Sums(names) => {
            let is_named = names.iter().any(|name| name == TENANT_LABEL);
            names.retain(|name| name != TENANT_LABEL);
            names
                .iter_mut()
                .filter(|name| *name == STORED_LABEL)
                .for_each(|name| *name = TENANT_LABEL.into());
            if is_named { Label::Sets } else { Label::Groups }
        }
        StreamDetail::Values(name) if name == TENANT_LABEL => {
            query.detail = StreamDetail::Names;
            Label::Value
        }
        StreamDetail::Values(name) => {
            if name == STORED_LABEL {
                *name = TENANT_LABEL.to_owned();
            }
            Label::Nothing
        }
    };
    Some(TenantFragment { body: FragmentBody::LogStreams(query), label })
}

#[cfg(test)]
mod tests;
