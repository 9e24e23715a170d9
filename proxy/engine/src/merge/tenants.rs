//! Adds the tenant label to the partials of a multi-tenant query, so that they merge like those of one
//! tenant.
//!
//! `plan::tenants` decides how the partials of each fragment are labeled.

use std::collections::HashMap;

use tricord_fragment::log::{LineLabels, LogLines};
use tricord_fragment::trace::{SpanSet, TraceSummary};
use tricord_fragment::{CardinalityStats, Partial, PartialBody};
use tricord_model::{Labels, Tenant};

use crate::plan::tenants::{STORED_TENANT_LABEL, TENANT_INDEX_SHIFT, TENANT_LABEL, TenantLabeling};

/// Adds the tenant label to `partial` as specified by `labeling`. `tenant_index` is the tenant's position
/// among the query's tenants.
pub fn add_tenant_label(
    partial: &mut Partial,
    tenant: &Tenant,
    tenant_index: usize,
    labeling: TenantLabeling,
) {
    let label_value = match labeling {
        TenantLabeling::Unchanged => return,
        TenantLabeling::Groups => None,
        TenantLabeling::LabelSets | TenantLabeling::LabelNames | TenantLabeling::LabelValue => {
            Some(tenant.as_str())
        }
    };
    let relabel = |labels: &mut Labels| {
        if let Some(relabeled) = with_tenant_label(labels, label_value) {
            *labels = relabeled;
        }
    };
    match &mut partial.body {
        PartialBody::Names(names) if labeling == TenantLabeling::LabelValue => {
            // The query used a limit of 1 only to test for data, so the result is not really truncated.
            partial.truncated = false;
            *names = if names.is_empty() { vec![] } else { vec![tenant.as_str().to_owned()] };
        }
        PartialBody::Names(names) => add_tenant_label_name(names),
        PartialBody::Columns(columns) => columns.iter_mut().for_each(|column| relabel(&mut column.labels)),
        PartialBody::Groups(groups) => {
            groups.iter_mut().for_each(|group| relabel(&mut group.labels));
            groups.sort_by(|a, b| a.labels.cmp(&b.labels));
        }
        PartialBody::Raw(series) => series.iter_mut().for_each(|(labels, _)| relabel(labels)),
        PartialBody::Series(series) => series.iter_mut().for_each(relabel),
        PartialBody::Exemplars(series) => series.iter_mut().for_each(|(labels, _)| relabel(labels)),
        PartialBody::LogStreams(streams) => streams.iter_mut().for_each(|stream| relabel(&mut stream.labels)),
        PartialBody::LogLines(lines) => label_lines(lines, tenant_index),
        PartialBody::LogTotals(totals) => {
            // Streams of different tenants must count separately even if their labels are equal.
            let tenant_hash = Labels::from_pairs([(TENANT_LABEL, tenant.as_str())]).fingerprint() as u64;
            totals.streams = totals.streams.iter().map(|stream| stream ^ tenant_hash).collect();
        }
        PartialBody::Cardinality(counts) => add_tenant_cardinality(counts, tenant),
        _ => {}
    }
}

/// Returns `labels` with a stored tenant label renamed to [`STORED_TENANT_LABEL`], and with the label for
/// `tenant` added if one is given. Returns `None` if nothing changes.
fn with_tenant_label(labels: &Labels, tenant: Option<&str>) -> Option<Labels> {
    let has_stored = labels.get(TENANT_LABEL).is_some();
    if !has_stored && tenant.is_none() {
        return None;
    }
    let mut pairs: Vec<(&str, &str)> = Vec::with_capacity(labels.len() + 1);
    pairs.extend(labels.iter().filter(|(name, _)| !(has_stored && *name == STORED_TENANT_LABEL)));
    pairs
        .iter_mut()
        .filter(|(name, _)| *name == TENANT_LABEL)
        .for_each(|(name, _)| *name = STORED_TENANT_LABEL);
    pairs.extend(tenant.map(|tenant| (TENANT_LABEL, tenant)));
    pairs.sort_unstable();
    Labels::from_ascending(&pairs)
}

/// Adds the tenant label to a list of label names. An empty list stays empty, because no series or stream
/// matched.
fn add_tenant_label_name(names: &mut Vec<String>) {
    if names.is_empty() {
        return;
    }
    if names.iter().any(|name| name == TENANT_LABEL) {
        names.push(STORED_TENANT_LABEL.to_owned());
    } else {
        names.push(TENANT_LABEL.to_owned());
    }
    names.sort_unstable();
    names.dedup();
}

/// Moves the tenant labels, which the pipeline created, from the parsed labels to the stream labels.
fn label_lines(lines: &mut LogLines, tenant_index: usize) {
    for LineLabels { stream, parsed, .. } in &mut lines.labels {
        let is_stream_label =
            |(name, _): &mut (String, String)| name == TENANT_LABEL || name == STORED_TENANT_LABEL;
        stream.extend(parsed.extract_if(.., is_stream_label));
        stream.sort_unstable();
    }
    // Several tenants can have lines with the same stream and timestamp. The tenant index lets a cursor
    // distinguish them.
    lines.lines.iter_mut().for_each(|line| line.ordinal |= (tenant_index as u64) << TENANT_INDEX_SHIFT);
}

fn add_tenant_cardinality(counts: &mut CardinalityStats, tenant: &Tenant) {
    if counts.series > 0 {
        counts.by_pair.push((format!("{TENANT_LABEL}={tenant}"), counts.series));
    }
}

/// Merges the summaries of traces that were found in several tenants, because each tenant's spans are
/// searched separately. Each merged list of matching spans is truncated to `max_spans`.
pub fn join_traces(partials: &mut [Partial], max_spans: usize) {
    let mut positions: HashMap<[u8; 16], (usize, usize)> = HashMap::new();
    for partial_index in 0..partials.len() {
        let (earlier, rest) = partials.split_at_mut(partial_index);
        let Some(PartialBody::Traces(traces)) = rest.first_mut().map(|partial| &mut partial.body) else {
            continue;
        };
        let mut new_traces = Vec::with_capacity(traces.len());
        for trace in traces.drain(..) {
            match positions.get(&trace.trace_id) {
                Some((first_partial, trace_index)) if *first_partial < partial_index => {
                    if let PartialBody::Traces(summaries) = &mut earlier[*first_partial].body {
                        merge_summary(&mut summaries[*trace_index], trace, max_spans);
                    }
                }
                _ => {
                    positions.insert(trace.trace_id, (partial_index, new_traces.len()));
                    new_traces.push(trace);
                }
            }
        }
        *traces = new_traces;
    }
}

fn merge_summary(target: &mut TraceSummary, other: TraceSummary, max_spans: usize) {
    let end_ns = |trace: &TraceSummary| trace.start_ns.saturating_add(trace.duration_ns);
    let last_ns = end_ns(target).max(end_ns(&other));
    if target.root_name.is_empty() && target.root_service.is_empty() {
        (target.root_name, target.root_service) = (other.root_name, other.root_service);
    }
    target.start_ns = target.start_ns.min(other.start_ns);
    target.duration_ns = last_ns.saturating_sub(target.start_ns);
    target.spans += other.spans;
    target.errors += other.errors;
    target.orphans += other.orphans;
    target.matched.extend(other.matched);
    target.matched.truncate(max_spans);
    target.matched_total += other.matched_total;
    for (name, spans, errors) in other.services {
        match target.services.iter_mut().find(|(service_name, ..)| *service_name == name) {
            Some(service) => (service.1, service.2) = (service.1 + spans, service.2 + errors),
            None => target.services.push((name, spans, errors)),
        }
    }
    for set in other.sets {
        match target.sets.iter_mut().find(|existing| existing.attributes == set.attributes) {
            Some(SpanSet { spans: matched_spans, total, .. }) => {
                matched_spans.extend(set.spans);
                matched_spans.truncate(max_spans);
                *total += set.total;
            }
            None => target.sets.push(set),
        }
    }
}

#[cfg(test)]
mod tests;
