//! Rewrites the table scan of a SQL query for one member of a federation.
//!
//! The operators of a fragment can read the cluster label, so the data nodes add it to the rows of the scan.

use tricord_fragment::FragmentBody;
use tricord_fragment::sql::{ScanColumn, ScanCondition, SqlFragment, StoredTable, ValueTest};

use super::{LabeledSource, Labeling, SourceFragment, labeled};

/// A remote member limits the size of a fragment, so further conditions are not sent to it.
const MAX_REMOTE_CONDITION_BYTES: usize = 2 << 20;

/// Returns `None` if a condition excludes the source. A scan may omit any condition, because the query's filter runs
/// after it.
pub(super) fn rewrite_scan(source: &LabeledSource, mut fragment: SqlFragment) -> Option<SourceFragment> {
    let scan = &mut fragment.scan;
    let member = |name: &str| ScanColumn::Member(scan.table.cluster_column(), name.to_owned());
    let cluster = member(source.label.name);
    let renamed = member(source.label.stored_name);

    // As in PromQL, the series that rules have recorded in the local cluster keep the label of their input.
    let is_local = source.index == 0;
    let keeps_stored = source.value.is_empty() || (is_local && scan.table == StoredTable::Samples);
    let excludes_source = |condition: &ScanCondition| {
        condition.column == cluster && !condition.test.accepts(Some(source.value.as_str()))
    };
    if !keeps_stored && scan.conditions.iter().any(excludes_source) {
        return None;
    }

    let mut total_bytes = 0;
    scan.conditions.retain(|condition| {
        if let ValueTest::OneOf(values) = &condition.test
            && !is_local
        {
            total_bytes += values.iter().map(|value| value.len() + size_of::<u32>()).sum::<usize>();
        }
        condition.column != cluster
            && condition.column != renamed
            && total_bytes <= MAX_REMOTE_CONDITION_BYTES
    });

    fragment.cluster.clone_from(&source.value);
    fragment.keeps_stored_cluster = keeps_stored;
    labeled(FragmentBody::Sql(fragment), Labeling::Unchanged)
}
