//! Rewrites a fragment for a source whose series keep a stored label instead of renaming it.
//!
//! Rules store their results in the local cluster, with the cluster label of their input. Such a series
//! describes the cluster that its label names, so the source's own name applies only to the other series.

use std::collections::BTreeSet;

use tricord_fragment::FragmentBody;
use tricord_model::{MatchOp, Matcher, escape_regexp};

use super::{
    LabeledSource, Labeling, SourceFragment, VirtualLabel, invalid_fragment, rewrite_fragment,
    rewrite_promql_text,
};
use crate::error::Error;

/// Returns the fragments that together read `source`, each with the source by which its partials are labeled.
/// For metrics, one reads the series that store the label, and one the others. Unless `selection` is empty,
/// only data whose label has one of these values is read.
///
/// # Errors
/// Same as [`rewrite_fragment`].
pub fn split_by_stored_label(
    source: LabeledSource,
    body: FragmentBody,
    selection: &BTreeSet<String>,
) -> Result<Vec<(LabeledSource, SourceFragment)>, Error> {
    let is_selected = selection.is_empty() || selection.contains(&source.value);
    if !selects_series(&body) || (source.value.is_empty() && selection.is_empty()) {
        let fragment = if is_selected { rewrite_fragment(&source, body)? } else { None };
        return Ok(fragment.map(|fragment| (source, fragment)).into_iter().collect());
    }

    // Lists of all names are deduplicated when they are merged, and are much cheaper without a selector.
    let lists_all_names = selection.is_empty()
        && matches!(&body, FragmentBody::LabelNames(query) | FragmentBody::LabelValues { query, .. }
            if query.matchers.is_empty());
    let restrict =
        |body, matcher: Matcher| if lists_all_names { Ok(body) } else { add_matcher(body, &matcher) };
    let name = source.label.name;
    let source = LabeledSource { label: VirtualLabel { stored_name: name, ..source.label }, ..source };

    let mut fragments = Vec::new();
    if is_selected && let Some(SourceFragment { body, labeling }) = rewrite_fragment(&source, body.clone())? {
        let body = restrict(body, Matcher::equal(name, ""))?;
        fragments.push((source.clone(), SourceFragment { body, labeling }));
    }

    let has_label = if selection.is_empty() {
        Matcher::new(name, MatchOp::NotEqual, "")
    } else {
        let values: Vec<String> = selection.iter().map(|value| escape_regexp(value)).collect();
        Matcher::new(name, MatchOp::Regex, &values.join("|"))
    };
    let body = restrict(body, has_label.map_err(invalid_fragment)?)?;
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
        B::LabelNames(query)
        | B::LabelValues { query, .. }
        | B::Raw(query)
        | B::Series(query)
        | B::Exemplars(query)
        | B::Estimate(query) => {
            if query.matchers.is_empty() {
                query.matchers.push(Vec::new());
            }
            query.matchers = query.matchers.iter().map(|set| extend(set)).collect();
        }
        _ => {}
    }
    Ok(body)
}
