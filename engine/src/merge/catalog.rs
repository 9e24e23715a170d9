//! Merges the records of the resource catalog.

use tricord_fragment::catalog::{
    CatalogQuery, CatalogRecord, MAX_RECORDS, PartialRecord, TimeBounds, too_many_records_message,
};
use tricord_fragment::{Partial, PartialBody};

use super::lists::unexpected_partial;
use crate::error::Error;

/// Returns one record for each signal and set of identity labels that has data in the range of `query`,
/// sorted by signal and labels.
///
/// # Errors
/// [`Error::Execution`] if there are too many records, or [`Error::Internal`] if a partial has an unexpected
/// kind.
pub fn merge_records(partials: Vec<Partial>, query: CatalogQuery) -> Result<Vec<CatalogRecord>, Error> {
    let mut merged: Vec<PartialRecord> = Vec::new();
    for partial in partials {
        let PartialBody::Catalog(records) = partial.body else {
            return Err(unexpected_partial("catalog records"));
        };
        merged.extend(records);
    }

    // The stable sort merges the sorted lists of the data nodes.
    merged.sort_by(|a, b| (a.signal, &a.labels).cmp(&(b.signal, &b.labels)));
    merged.dedup_by(|record, previous| {
        let is_duplicate = record.signal == previous.signal && record.labels == previous.labels;
        if is_duplicate {
            previous.times.merge(&record.times);
        }
        is_duplicate
    });

    // Count the same records as a data node does, so that the limit does not depend on the number of nodes.
    if merged.len() > MAX_RECORDS {
        return Err(Error::Execution(too_many_records_message()));
    }

    let finish = |PartialRecord { signal, labels, times }| {
        let TimeBounds { first_ms, last_ms } = times.finish(query)?;
        Some(CatalogRecord { signal, labels, first_seen_ms: first_ms, last_seen_ms: last_ms })
    };
    Ok(merged.into_iter().filter_map(finish).collect())
}

#[cfg(test)]
mod tests {
    use tricord_fragment::catalog::RecordTimes;
    use tricord_model::{Labels, Signal};

    use super::*;

    const QUERY: CatalogQuery = CatalogQuery { start_ms: 40, end_ms: 50 };

    fn partial(records: &[(Signal, &str, i64)]) -> Partial {
        let record = |&(signal, job, time_ms): &(Signal, &str, i64)| {
            let mut times = RecordTimes::default();
            times.add_bucket(QUERY, TimeBounds::from_time(time_ms));
            PartialRecord { signal, labels: Labels::from_pairs([("job", job)]), times }
        };
        Partial::new(PartialBody::Catalog(records.iter().map(record).collect()))
    }

    #[test]
    fn buckets_are_merged_before_they_are_compared_with_the_range() {
        let first = partial(&[(Signal::Metrics, "b", 10), (Signal::Logs, "a", 45), (Signal::Logs, "b", 10)]);
        let second = partial(&[(Signal::Metrics, "a", 90), (Signal::Metrics, "b", 90)]);
        let record = |signal, job: &str, first_seen_ms, last_seen_ms| CatalogRecord {
            signal,
            labels: Labels::from_pairs([("job", job)]),
            first_seen_ms,
            last_seen_ms,
        };
        let expected = [record(Signal::Metrics, "b", 10, 90), record(Signal::Logs, "a", 45, 45)];
        assert_eq!(merge_records(vec![first.clone(), second.clone()], QUERY).unwrap(), expected);
        assert_eq!(merge_records(vec![second, first], QUERY).unwrap(), expected);
    }
}
