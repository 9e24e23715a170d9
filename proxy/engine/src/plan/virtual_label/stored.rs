//! Rewrites a fragment for a source whose series keep a stored label instead of renaming it.
//!
//! Rules store their results in the local cluster, with the cluster label of their input. Such a series
//! describes the cluster that its label names, so the source's own name applies only to the other series.

use tricord_fragment::FragmentBody;
use tricord_model::{MatchOp, Matcher};

use super::{
    LabeledSource, Labeling, SourceFragment, VirtualLabel, invalid_fragment, rewrite_fragment,
    rewrite_promql_text,
};
use crate::error::Error;

/// Returns the fragments that together read `source`, each with the source by which its partials are labeled.
/// For metrics, one reads the series that store the label, and one the others.
///
/// # Errors
/// Same as [`rewrite_fragment`].
pub fn split_by_stored_label(
    source: LabeledSource,
    body: FragmentBody,
) -> Result<Vec<(LabeledSource, SourceFragment)>, Error> {
    if source.value.is_empty() || !selects_series(&body) {
        let fragment = rewrite_fragment(&source, body)?;
        return Ok(fragment.map(|fragment| (source, fragment)).into_iter().collect());
    }
    let name = source.label.name;
    let source = LabeledSource { label: VirtualLabel { stored_name: name, ..source.label }, ..source };
    let mut fragments = Vec::new();
    if let Some(SourceFragment { body, labeling }) = rewrite_fragment(&source, body.clone())? {
        let body = add_matcher(body, &Matcher::equal(name, ""))?;
        fragments.push((source.clone(), SourceFragment { body, labeling }));
    }
    let has_label = Matcher::new(name, MatchOp::NotEqual, "").map_err(invalid_fragment)?;
    let body = add_matcher(body, &has_label)?;
    fragments.push((source, SourceFragment { body, labeling: Labeling::Unchanged }));
    Ok(fragments)
}

fn selects_series(body: &FragmentBody) -> bool {
    use FragmentBody as B;
    matches!(
        body,
        B::Promql(_)
            | B::Raw(_)
            | B::Series(_)
            | B::Exemplars(_)
            | B::Estimate(_)
            | B::LabelNames(_)
            | B::LabelValues { .. }
    )
}

/// Adds `matcher` to every selector of `body`.
fn add_matcher(mut body: FragmentBody, matcher: &Matcher) -> Result<FragmentBody, Error> {
    use FragmentBody as B;
    let extend = |matchers: &[Matcher]| [matchers, std::slice::from_ref(matcher)].concat();
    match &mut body {
        B::Promql(fragment) => {
            let rewrite = |matchers: &[Matcher]| Some(extend(matchers));
            fragment.expr = rewrite_promql_text(&fragment.expr, &rewrite)?.unwrap_or_default();
        }
        // Lists of names are deduplicated when they are merged, and are much cheaper without a selector.
        B::LabelNames(query) | B::LabelValues { query, .. } => {
            query.matchers = query.matchers.iter().map(|set| extend(set)).collect();
        }
        B::Raw(query) | B::Series(query) | B::Exemplars(query) | B::Estimate(query) => {
            if query.matchers.is_empty() {
                query.matchers.push(Vec::new());
            }
            query.matchers = query.matchers.iter().map(|set| extend(set)).collect();
        }
        _ => {}
    }
    Ok(body)
}
