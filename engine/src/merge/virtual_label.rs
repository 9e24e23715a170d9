//! Adds a virtual label to the partials of one tenant or federation member, so that the partials of all
//! sources merge like those of one.
//!
//! `plan::virtual_label` decides how the partials of each fragment are labeled.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use tricord_fragment::log::{LineLabels, LogLines};
use tricord_fragment::trace::{MatchedSpan, SpanSet, TraceSummary};
use tricord_fragment::{Partial, PartialBody};
use tricord_model::protobuf::{attribute_text, put};
use tricord_model::{Labels, SpanRecord};
use tricord_profile::ProfileResult;
use tricord_traceql::ast::{Attribute, Scope};
use tricord_traceql::metric::PartialSeries as SpanSeries;
use tricord_traceql::value::Value;

use super::span_copies::RESOURCE_ATTRIBUTES_FIELD;
use crate::plan::virtual_label::{LabeledSource, Labeling, VirtualLabel};

/// Adds the label of `source` to `partial` as specified by `labeling`.
pub fn add_label(partial: &mut Partial, source: &LabeledSource, labeling: &Labeling) {
    let label = source.label;
    let value = source.value.as_str();
    let relabel = |labels: &mut Labels| {
        if let Some(relabeled) = with_label(labels, label, (*labeling != Labeling::Groups).then_some(value)) {
            *labels = relabeled;
        }
    };

    // The streams and series of different sources must count separately even if their labels are equal.
    let source_hash = || Labels::from_pairs([(label.name, value)]).fingerprint();

    match &mut partial.body {
        _ if *labeling == Labeling::Unchanged => {}
        // No series, stream or span matched, so the source does not contribute the label.
        PartialBody::Names(names) if names.is_empty() => {}
        PartialBody::Names(names) => {
            let added = match labeling {
                Labeling::LabelValue => value.to_owned(),
                Labeling::AttributeValue => format!("string\0{value}"),
                Labeling::AttributeNames => format!("resource\0{}", label.name),
                _ if names.iter().any(|name| name == label.name) => label.stored_name.to_owned(),
                _ => label.name.to_owned(),
            };
            if matches!(labeling, Labeling::LabelValue | Labeling::AttributeValue) {
                // The query used a limit of 1 only to test for data, so the result is not really truncated.
                partial.truncated = false;
                names.clear();
            }
            names.push(added);
            names.sort_unstable();
            names.dedup();
        }
        PartialBody::Columns(columns) => columns.iter_mut().for_each(|column| relabel(&mut column.labels)),
        PartialBody::Groups(groups) => {
            groups.iter_mut().for_each(|group| relabel(&mut group.labels));
            groups.sort_by(|a, b| a.labels.cmp(&b.labels));
        }
        PartialBody::Raw(series) => series.iter_mut().for_each(|(labels, _)| relabel(labels)),
        PartialBody::Series(series) => series.iter_mut().for_each(relabel),
        PartialBody::Exemplars(series) => series.iter_mut().for_each(|(labels, _)| relabel(labels)),
        PartialBody::LogStreams(streams) => streams.iter_mut().for_each(|stream| relabel(&mut stream.labels)),
        PartialBody::LogLines(lines) => label_lines(lines, source, labeling),
        PartialBody::LogSeries(states) => {
            *states = std::mem::take(states).map_labels(|labels| set_pair(labels, source));
        }
        PartialBody::LogTotals(totals) => {
            let source_hash = source_hash() as u64;
            totals.streams = totals.streams.iter().map(|stream| stream ^ source_hash).collect();
        }
        PartialBody::Cardinality(counts) if counts.series > 0 => {
            counts.by_pair.push((format!("{}={value}", label.name), counts.series));
        }
        PartialBody::Profiles(ProfileResult::LabelNames(names)) if !names.is_empty() => {
            names.insert(label.name.to_owned());
        }
        PartialBody::Profiles(result) => result.label_source(relabel, source_hash()),
        PartialBody::Spans(spans) => label_resources(spans, source),
        PartialBody::Traces(traces) => {
            let attribute = encode_attribute(label.name, value);
            for set in traces.iter_mut().flat_map(|trace| &mut trace.sets) {
                set.spans.iter_mut().for_each(|span| span.attributes.push(attribute.clone()));

                let Labeling::SpansetGroups(groups) = labeling else { continue };
                for (position, name) in groups {
                    // Another product may return fewer attributes.
                    let position = set.attributes.len().min(*position);
                    set.attributes.insert(position, encode_attribute(name, value));
                }
            }
        }
        PartialBody::SpanSeries(states) if *labeling == Labeling::Comparison => {
            states.set_compared_value(&Attribute::Named(Scope::Resource, label.name.to_owned()), value);
        }
        PartialBody::SpanSeries(states) => {
            if let Labeling::SpanGroups(positions) = labeling {
                *states = insert_group_value(std::mem::take(states), positions, value);
            }
        }
        _ => {}
    }
}

/// Returns `labels` with a stored `label` renamed, and with `label` set to `value` if one is given. Returns
/// `None` if nothing changes.
fn with_label(labels: &Labels, label: VirtualLabel, value: Option<&str>) -> Option<Labels> {
    let has_stored = labels.get(label.name).is_some();
    if !has_stored && value.is_none() {
        return None;
    }
    let mut pairs: Vec<(&str, &str)> = Vec::with_capacity(labels.len() + 1);
    pairs.extend(labels.iter().filter(|(name, _)| !(has_stored && *name == label.stored_name)));
    pairs.iter_mut().filter(|(name, _)| *name == label.name).for_each(|(name, _)| *name = label.stored_name);
    pairs.extend(value.map(|value| (label.name, value)));
    pairs.sort_unstable();
    Labels::from_ascending(&pairs)
}

/// Like [`with_label`], for sorted pairs.
fn set_pair(pairs: &mut Vec<(String, String)>, source: &LabeledSource) {
    let label = source.label;
    if let Some(index) = pairs.iter().position(|(name, _)| name == label.name) {
        let (_, stored_value) = pairs.remove(index);
        pairs.retain(|(name, _)| name != label.stored_name);
        pairs.push((label.stored_name.to_owned(), stored_value));
    }
    pairs.push((label.name.to_owned(), source.value.clone()));
    pairs.sort_unstable();
}

/// Makes the label a stream label. If the pipeline has set it, it is among the parsed labels.
fn label_lines(lines: &mut LogLines, source: &LabeledSource, labeling: &Labeling) {
    let label = source.label;
    for LineLabels { stream, parsed, .. } in &mut lines.labels {
        if *labeling == Labeling::LabelSets {
            set_pair(stream, source);
        } else if !source.value.is_empty() {
            let is_stream_label =
                |(name, _): &mut (String, String)| name == label.name || name == label.stored_name;
            stream.extend(parsed.extract_if(.., is_stream_label));
            stream.sort_unstable();
        }
    }
    // Several sources can have lines with the same stream and timestamp. The index lets a cursor distinguish
    // them.
    lines.lines.iter_mut().for_each(|line| line.ordinal |= (source.index as u64) << label.index_shift);
}

/// Encodes an OTLP `KeyValue`.
fn encode_attribute(name: &str, value: &str) -> Vec<u8> {
    let mut any_value = Vec::new();
    let mut pair = Vec::new();
    put::bytes(1, value.as_bytes(), &mut any_value);
    put::bytes(1, name.as_bytes(), &mut pair);
    put::bytes(2, &any_value, &mut pair);
    pair
}

/// Appends the attribute to the resources that do not store one of that name. Spans keep sharing resources.
fn label_resources(spans: &mut [SpanRecord], source: &LabeledSource) {
    let attribute = encode_attribute(source.label.name, &source.value);
    let mut labeled: HashMap<Bytes, Bytes> = HashMap::new();
    for span in spans {
        let resource = labeled.entry(span.resource.clone()).or_insert_with_key(|stored| {
            let mut resource = stored.to_vec();
            if attribute_text(stored, RESOURCE_ATTRIBUTES_FIELD, source.label.name).is_none() {
                put::bytes(RESOURCE_ATTRIBUTES_FIELD, &attribute, &mut resource);
            }
            resource.into()
        });
        span.resource = resource.clone();
    }
}

/// Inserts `value` into each series key, at the `positions` that are set.
fn insert_group_value(states: SpanSeries, positions: &[bool], value: &str) -> SpanSeries {
    let stored_count = positions.iter().filter(|is_label| !**is_label).count();
    states.regroup(stored_count, |key| {
        let mut stored = key.iter().cloned();
        let group_value = |is_label: &bool| {
            if *is_label { Value::Text(value.to_owned().into()) } else { stored.next().unwrap_or(Value::Nil) }
        };
        positions.iter().map(group_value).collect()
    })
}

/// Merges the summaries of traces that were found in several sources, because each source's spans are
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
    // Sources with a span in common have copies of the trace instead of parts of it, so their counts are not added.
    let has_same_root = !other.root_name.is_empty()
        && (&target.root_name, target.start_ns) == (&other.root_name, other.start_ns);
    let is_copy = has_same_root || !listed_spans(target).is_disjoint(&listed_spans(&other));
    let combine =
        |total: &mut u32, count: u32| *total = if is_copy { count.max(*total) } else { *total + count };

    let end_ns = |trace: &TraceSummary| trace.start_ns.saturating_add(trace.duration_ns);
    let last_ns = end_ns(target).max(end_ns(&other));
    if target.root_name.is_empty() && target.root_service.is_empty() {
        target.root_name = other.root_name;
        target.root_service = other.root_service;
    }
    target.start_ns = target.start_ns.min(other.start_ns);
    target.duration_ns = last_ns.saturating_sub(target.start_ns);

    combine(&mut target.spans, other.spans);
    combine(&mut target.errors, other.errors);
    combine(&mut target.orphans, other.orphans);
    combine(&mut target.matched_total, other.matched_total);
    add_matched_spans(&mut target.matched, other.matched, max_spans);

    for (name, spans, errors) in other.services {
        match target.services.iter_mut().find(|(service_name, ..)| *service_name == name) {
            Some((_, total_spans, total_errors)) => {
                combine(total_spans, spans);
                combine(total_errors, errors);
            }
            None => target.services.push((name, spans, errors)),
        }
    }

    for set in other.sets {
        match target.sets.iter_mut().find(|existing| existing.attributes == set.attributes) {
            Some(SpanSet { spans: matched_spans, total, .. }) => {
                add_matched_spans(matched_spans, set.spans, max_spans);
                combine(total, set.total);
            }
            None => target.sets.push(set),
        }
    }
}

/// The ID, start and duration of a span.
type SpanKey = ([u8; 8], u64, u64);

fn span_key(span: &MatchedSpan) -> SpanKey {
    (span.span_id, span.start_ns, span.duration_ns)
}

fn listed_spans(trace: &TraceSummary) -> HashSet<SpanKey> {
    trace.matched.iter().chain(trace.sets.iter().flat_map(|set| &set.spans)).map(span_key).collect()
}

fn add_matched_spans(target: &mut Vec<MatchedSpan>, mut other: Vec<MatchedSpan>, max_spans: usize) {
    let known: HashSet<SpanKey> = target.iter().map(span_key).collect();
    other.retain(|span| !known.contains(&span_key(span)));
    target.extend(other);
    target.truncate(max_spans);
}

#[cfg(test)]
mod tests;
