//! Rewrites profile queries for one source. Profiles cannot store the label, because its name is reserved.

use tricord_fragment::FragmentBody;
use tricord_profile::{PROFILE_TYPE_LABEL, ProfileOperation, ProfileQuery};

use super::{LabeledSource, Labeling, SourceFragment, labeled, rewrite_selectors};

/// Returns `None` if the matchers exclude the source. Every label set of the result gets the label, so the caller
/// must reduce the merged label sets to the requested names.
pub(super) fn rewrite_query(source: &LabeledSource, mut query: ProfileQuery) -> Option<SourceFragment> {
    query.selector.matchers = rewrite_selectors(source, &query.selector.matchers)?;

    if let ProfileOperation::Series { label_names: names }
    | ProfileOperation::Totals { group_by: names, .. } = &mut query.operation
    {
        // Series without any of the requested labels are omitted, and every series has a type.
        for name in names.iter_mut().filter(|name| name.as_str() == source.label.name) {
            PROFILE_TYPE_LABEL.clone_into(name);
        }
    }
    labeled(FragmentBody::Profiles(query), Labeling::LabelSets)
}
