//! Adds the tenant label to the partials of a multi-tenant query, so that they merge like those of one
//! tenant.
//!
//! `plan::tenants` decides how the partials of each fragment are labeled.

use std::collections::HashMap;

use tricord_fragment::log::{LineLabels, LogLines};
use tricord_fragment::trace::{SpanSet, TraceSummary};
use tricord_fragment::{Cardinality, Partial, PartialBody};
use tricord_model::{Labels, Tenant};

use crate::plan::tenants::{Label, PLACE_SHIFT, STORED_LABEL, TENANT_LABEL};

/// Adds the tenant label to `partial` as specified by `labeling`. `tenant_index` is the tenant's position
/// among the query's tenants.
pub fn label(partial: &mut Partial, tenant: &Tenant, place: usize, how: Label) {
    let name = match how {
        Label::Nothing => return,
        Label::Groups => None,
        Label::Sets | Label::Names | Label::Value => Some(tenant.as_str()),
    };
    let tell = |labels: &mut Labels| {
        if let Some(told) = told(labels, name) {
            *labels = told;
        }
    };
    match &mut partial.body {
        PartialBody::Names(names) if how == Label::Value => {
            // The query used a limit of 1 only to test for data, so the result is not really truncated.
            partial.truncated = false;
            *names = if names.is_empty() { vec![] } else { vec![tenant.as_str().to_owned()] };
        }
        PartialBody::Names(names) => add_name(names),
        PartialBody::Columns(columns) => columns.iter_mut().for_each(|column| tell(&mut column.labels)),
        PartialBody::Groups(groups) => {
            groups.iter_mut().for_each(|group| tell(&mut group.labels));
            groups.sort_by(|a, b| a.labels.cmp(&b.labels));
        }
        PartialBody::Raw(series) => series.iter_mut().for_each(|(labels, _)| tell(labels)),
        PartialBody::Series(series) => series.iter_mut().for_each(tell),
        PartialBody::Exemplars(series) => series.iter_mut().for_each(|(labels, _)| tell(labels)),
        PartialBody::LogStreams(streams) => streams.iter_mut().for_each(|stream| tell(&mut stream.labels)),
        PartialBody::LogLines(lines) => tell_lines(lines, place),
        PartialBody::LogTotals(totals) => {
            // Streams of different tenants must count separately even if their labels are equal.
            let own = Labels::from_pairs([(TENANT_LABEL, tenant.as_str())]).fingerprint() as u64;
            totals.streams = totals.streams.iter().map(|stream| stream ^ own).collect();
        }
        PartialBody::Cardinality(counts) => count_label(counts, tenant),
        _ => {}
    }
}

/// Returns `labels` with a stored tenant label renamed to [`STORED_TENANT_LABEL`], and with the label for
/// `tenant` added if one is given. Returns `None` if nothing changes.
fn told(labels: &Labels, tenant: Option<&str>) -> Option<Labels> {
    let has_stored = labels.get(TENANT_LABEL).is_some();
    if !has_stored && tenant.is_none() {
        return None;
    }
    let mut pairs: Vec<(&str, &str)> = Vec::with_capacity(labels.len() + 1);
    pairs.extend(labels.iter().filter(|(name, _)| !(has_stored && *name == STORED_LABEL)));
    pairs.iter_mut().filter(|(name, _)| *name == TENANT_LABEL).for_each(|(name, _)| *name = STORED_LABEL);
    pairs.extend(tenant.map(|tenant| (TENANT_LABEL, tenant)));
    pairs.sort_unstable();
    Labels::from_ascending(&pairs)
}

/// Adds the tenant label to a list of label names. An empty list stays empty, because no series or stream
/// matched.
fn add_name(names: &mut Vec<String>) {
    if names.is_empty() {
        return;
    }
    if names.iter().any(|name| name == TENANT_LABEL) {
        names.push(STORED_LABEL.to_owned());
    } else {
        names.push(TENANT_LABEL.to_owned());
    }
    names.sort_unstable();
    names.dedup();
}

/// Moves the tenant labels, which the pipeline created, from the parsed labels to the stream labels.
fn tell_lines(lines: &mut LogLines, place: usize) {
    for LineLabels { stream, parsed, .. } in &mut lines.labels {
        let is_of_stream = |(name, _): &mut (String, String)| name == TENANT_LABEL || name == STORED_LABEL;
        stream.extend(parsed.extract_if(.., is_of_stream));
        stream.sort_unstable();
    }
    // Several tenants can have lines with the same stream and timestamp. The tenant index lets a cursor
    // distinguish them.
    lines.lines.iter_mut().for_each(|line| line.nth |= (place as u64) << PLACE_SHIFT);
}

fn count_label(counts: &mut Cardinality, tenant: &Tenant) {
    if counts.series > 0 {
        counts.by_pair.push((format!("{TENANT_LABEL}={tenant}"), counts.series));
    }
}

/// Merges the summaries of traces that were found in several tenants, because each tenant's spans are
/// searched separately. Each merged list of matching spans is truncated to `max_spans`.
pub fn join_traces(partials: &mut [Partial], spans: usize) {
    let mut places: HashMap<[u8; 16], (usize, usize)> = HashMap::new();
    for at in 0..partials.len() {
        let (before, rest) = partials.split_at_mut(at);
        let Some(PartialBody::Traces(traces)) = rest.first_mut().map(|partial| &mut partial.body) else {
            continue;
        };
        let mut kept = Vec::with_capacity(traces.len());
        for trace in traces.drain(..) {
            match places.get(&trace.trace_id) {
                Some((of, place)) if *of < at => {
                    if let PartialBody::Traces(known) = &mut before[*of].body {
                        join(&mut known[*place], trace, spans);
                    }
                }
                _ => {
                    places.insert(trace.trace_id, (at, kept.len()));
                    kept.push(trace);
                }
            }
        }
        *traces = kept;
    }
}

fn join(known: &mut TraceSummary, other: TraceSummary, spans: usize) {
    let end_ns = |trace: &TraceSummary| trace.start_ns.saturating_add(trace.duration_ns);
    let last_ns = end_ns(known).max(end_ns(&other));
    if known.root_name.is_empty() && known.root_service.is_empty() {
        (known.root_name, known.root_service) = (other.root_name, other.root_service);
    }
    known.start_ns = known.start_ns.min(other.start_ns);
    known.duration_ns = last_ns.saturating_sub(known.start_ns);
    known.spans += other.spans;
    known.errors += other.errors;
    known.orphans += other.orphans;
    known.matched.extend(other.matched);
    known.matched.truncate(spans);
    known.matched_total += other.matched_total;
    for (name, spans, errors) in other.services {
        match known.services.iter_mut().find(|(known, ..)| *known == name) {
            Some(service) => (service.1, service.2) = (service.1 + spans, service.2 + errors),
            None => known.services.push((name, spans, errors)),
        }
    }
    for set in other.sets {
        match known.sets.iter_mut().find(|known| known.attributes == set.attributes) {
            Some(SpanSet { spans: found, total, .. }) => {
                found.extend(set.spans);
                found.truncate(spans);
                *total += set.total;
            }
            None => known.sets.push(set),
        }
    }
}

#[cfg(test)]
mod tests;
