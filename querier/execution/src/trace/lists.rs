//! Lists the distinct attribute names and attribute values of spans.

use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow;
use std::slice::from_ref;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::fast::RandomState;
use tricord_fragment::trace::{SpanField, TraceqlValues};
use tricord_model::SpanRecord;
use tricord_storage::traces::SpanBlock;
use tricord_storage::{self as storage};
use tricord_traceql::SpanFilter as Prefilter;
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::columns::SpanColumns as _;
use tricord_traceql::rows::RowSet;
use tricord_traceql::search::span_condition;
use tricord_traceql::spans::{AttributeValues, SERVICE_NAME, SpanSource as _, service_name};
use tricord_traceql::value::Value;
use xxhash_rust::xxh3::xxh3_128;

use super::super::{Error, invalid};
use super::filter::{ConditionFilter, field_values};
use super::records::{RecordSpans, owned_context_values, owned_scope_field};
use super::search::{ScanResult, check_cancelled, end_or_unbounded};
use super::span_reader::{BlockColumns, ScanBatch, SpanReader, block_predicate};
use super::traceql::parse_stages;
use super::view::{self, span};

/// A list request stops after scanning this many spans. The newest spans are a good enough sample.
pub(super) const MAX_SCANNED_SPANS: u64 = 10_000_000;
/// Maximum number of items in a list.
pub(super) const MAX_LIST_ITEMS: usize = 10_000;
/// Longer values are not listed.
const MAX_VALUE_BYTES: usize = 512;

/// Callback that adds the list items from the given rows of a batch.
type CollectFn<'a, T> =
    &'a mut dyn FnMut(&mut ScanBatch<'_>, &RowSet, &mut BTreeSet<T>) -> Result<(), storage::Error>;

/// Collects distinct items from the spans that pass `filter`, newest first. Stops at `max_items` items or
/// [`MAX_SCANNED_SPANS`] spans.
fn collect_distinct<T: Ord>(
    source: &dyn SpanReader,
    (start_ns, end_ns): (u64, u64),
    filter: Option<&Prefilter>,
    (max_items, cancelled): (usize, &AtomicBool),
    collect: CollectFn<'_, T>,
) -> Result<ScanResult<T>, Error> {
    let mut items = BTreeSet::new();
    let mut spans = 0u64;
    let mut truncated = false;
    let range = (start_ns, end_or_unbounded(end_ns));

    source.visit_batches(range, 0, &block_predicate(filter).span_local(true), &mut |mut batch, _, _| {
        spans += batch.count() as u64;
        let rows = batch.matching_rows(filter, range)?;
        if !rows.is_empty() {
            collect(&mut batch, &rows, &mut items)?;
        }

        truncated = spans >= MAX_SCANNED_SPANS || items.len() > max_items;
        let should_stop = truncated || cancelled.load(Ordering::Relaxed);
        Ok(if should_stop { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;

    check_cancelled(cancelled)?;
    Ok(ScanResult { items: items.into_iter().take(max_items).collect(), spans, truncated })
}

/// Decodes each of `rows` into a complete span and visits it.
fn for_each_span(
    batch: &mut ScanBatch<'_>,
    rows: impl Iterator<Item = usize>,
    visit: &mut dyn FnMut(&SpanRecord),
) -> Result<(), storage::Error> {
    for row in rows {
        batch.spans(row..row + 1)?.iter().for_each(&mut *visit);
    }
    Ok(())
}

/// Returns the indexes of the contexts (resource and scope) that `rows` refer to.
fn used_contexts(block: &SpanBlock<'_>, rows: &RowSet) -> Vec<usize> {
    let mut is_used = vec![false; block.contexts().len()];
    rows.iter().for_each(|row| is_used[block.headers()[row].context as usize] = true);
    (0..is_used.len()).filter(|context| is_used[*context]).collect()
}

fn add_names(scope: &str, message: &[u8], field_number: u32, names: &mut BTreeSet<String>) {
    for attribute in view::attributes(message, field_number) {
        names.insert(format!("{scope}\0{}", attribute.key));
    }
}

fn add_event_and_link_names(message: &[u8], names: &mut BTreeSet<String>) {
    view::messages(message, span::EVENTS)
        .for_each(|event| add_names("event", event, view::EVENT_ATTRIBUTES, names));
    view::messages(message, span::LINKS)
        .for_each(|link| add_names("link", link, view::LINK_ATTRIBUTES, names));
}

/// Lists the attribute names of the spans that pass `filter`, as `scope NUL name`.
pub(super) fn tags(
    source: &dyn SpanReader,
    range: (u64, u64),
    filter: Option<&Prefilter>,
    cancelled: &AtomicBool,
) -> Result<ScanResult<String>, Error> {
    collect_distinct(source, range, filter, (MAX_LIST_ITEMS, cancelled), &mut |batch, rows, names| {
        let mut add_record = |record: &SpanRecord| {
            add_names("span", &record.span, span::ATTRIBUTES, names);
            add_names("resource", &record.resource, view::RESOURCE_ATTRIBUTES, names);
            add_names("instrumentation", &record.scope, view::SCOPE_ATTRIBUTES, names);
            add_event_and_link_names(&record.span, names);
        };
        let ScanBatch::Block(block) = batch else {
            return for_each_span(batch, rows.iter(), &mut add_record);
        };

        let attributes = block.column_names(rows.iter()).into_iter();
        let attributes =
            attributes.filter(|name| name.starts_with(|letter: char| letter.is_ascii_lowercase()));
        names.extend(attributes.map(|name| format!("span\0{}", &name[1..])));

        for context in used_contexts(block, rows) {
            let context = &block.contexts()[context];
            add_names("resource", &context.resource, view::RESOURCE_ATTRIBUTES, names);
            add_names("instrumentation", &context.scope, view::SCOPE_ATTRIBUTES, names);
        }

        for row in rows.iter() {
            add_event_and_link_names(block.remainder(row)?, names);
        }

        // A span that is stored verbatim has its attributes in its remainder (the encoded fields that are not
        // in columns).
        let verbatim_rows = block.verbatim_rows()?.into_iter().filter(|row| rows.contains(*row));
        for row in verbatim_rows {
            add_names("span", block.remainder(row)?, span::ATTRIBUTES, names);
        }
        Ok(())
    })
}

/// Caps a requested list size at [`MAX_LIST_ITEMS`]. 0 selects the maximum.
pub(super) fn effective_limit(limit: u64) -> usize {
    match usize::try_from(limit).unwrap_or(MAX_LIST_ITEMS).min(MAX_LIST_ITEMS) {
        0 => MAX_LIST_ITEMS,
        limit => limit,
    }
}

/// Lists the values of `field` in the spans that match `filter`, as `type NUL value`.
pub(super) fn tag_values(
    source: &dyn SpanReader,
    field: &SpanField,
    filter: &ConditionFilter,
    range: (u64, u64),
    limit: u64,
    cancelled: &AtomicBool,
) -> Result<ScanResult<String>, Error> {
    // The root name and root service are listed from root spans only.
    let (field, roots_only) = match field {
        SpanField::RootName => (SpanField::Name, true),
        SpanField::RootServiceName => (SpanField::Resource(SERVICE_NAME.to_owned()), true),
        other => (other.clone(), false),
    };
    let is_keyword = matches!(field, SpanField::Status | SpanField::Kind);

    collect_distinct(source, range, None, (effective_limit(limit), cancelled), &mut |batch, rows, items| {
        for_each_span(batch, rows.iter(), &mut |record| {
            if (roots_only && span::parent(&record.span).is_some()) || !filter.span_matches(record) {
                return;
            }
            for value in field_values(&field, record) {
                let text = value.to_string();
                if text.len() <= MAX_VALUE_BYTES && !text.is_empty() {
                    let type_name = if is_keyword { "keyword" } else { value.type_name() };
                    items.insert(format!("{type_name}\0{text}"));
                }
            }
        })
    })
}

/// Lists attribute names as `scope NUL name`, or the values of `query.attribute` as `type NUL value` if it is
/// set. Considers only the spans that pass the query's span filter.
pub(super) fn traceql_values(
    source: &dyn SpanReader,
    query: &TraceqlValues,
    cancelled: &AtomicBool,
) -> Result<ScanResult<String>, Error> {
    let filter = span_condition(&parse_stages(&query.query)?).as_ref().map(Prefilter::new);
    let range = (query.start_ns, query.end_ns);
    let filter = filter.as_ref();
    if query.attribute.is_empty() {
        return tags(source, range, filter, cancelled);
    }

    let attribute = tricord_traceql::parse_attribute(&query.attribute);
    // The root name and root service are listed from root spans only.
    let (attribute, roots_only) = match attribute.map_err(|error| invalid(error.to_string()))? {
        Attribute::Intrinsic(Intrinsic::RootName) => (Attribute::Intrinsic(Intrinsic::Name), true),
        Attribute::Intrinsic(Intrinsic::RootService) => (service_name(), true),
        // Any span may be a parent.
        Attribute::OfParent(inner) => (*inner, false),
        attribute => (attribute, false),
    };

    // IDs, timestamps and durations are not useful as suggestions.
    let is_listable = !matches!(
        attribute,
        Attribute::Intrinsic(
            Intrinsic::TraceId
                | Intrinsic::SpanId
                | Intrinsic::ParentId
                | Intrinsic::LinkTraceId
                | Intrinsic::LinkSpanId
                | Intrinsic::Duration
                | Intrinsic::EventTimeSinceStart
                | Intrinsic::StartTime
                | Intrinsic::EndTime
                | Intrinsic::EventTime
        )
    );
    if !is_listable || attribute.is_of_trace() {
        return Ok(ScanResult::default());
    }

    if filter.is_none() && !roots_only && is_context_attribute(&attribute) {
        return list_context_values(
            source,
            (range.0, end_or_unbounded(range.1)),
            &attribute,
            effective_limit(query.limit),
        );
    }

    collect_distinct(
        source,
        range,
        filter,
        (effective_limit(query.limit), cancelled),
        &mut |batch, rows, items| {
            let add_record = |record: &SpanRecord, items: &mut BTreeSet<String>| {
                let records = RecordSpans(from_ref(record));
                if roots_only && records.header(0).parent_id != [0; 8] {
                    return;
                }
                if attribute == service_name() && !roots_only {
                    items.extend(
                        records
                            .resource_attribute(0, SERVICE_NAME)
                            .items
                            .iter()
                            .filter_map(format_typed_value),
                    );
                }

                for member in 0..attribute.of_many().map_or(1, |scope| records.member_count(0, scope)) {
                    items.extend(
                        records.values(0, &attribute, member).items.iter().filter_map(format_typed_value),
                    );
                }
            };

            let ScanBatch::Block(block) = batch else {
                return for_each_span(batch, rows.iter(), &mut |record| add_record(record, items));
            };

            let verbatim_rows = block.verbatim_rows()?;
            let mut rows = rows.clone();
            let mut columns = BlockColumns(block);
            if roots_only {
                rows.intersect_with(&columns.roots());
            }

            let Some(column) = columns.column(&attribute)? else {
                // Events and links have no columns. They are stored in each span's remainder (the encoded
                // fields that are not in columns).
                let mut rows_with_remainder = Vec::new();
                for row in rows.iter() {
                    if !columns.0.remainder(row)?.is_empty() {
                        rows_with_remainder.push(row);
                    }
                }
                return for_each_span(batch, rows_with_remainder.into_iter(), &mut |record| {
                    add_record(record, items)
                });
            };

            let mut is_used = vec![false; column.values.len()];
            let columnar_rows = rows.iter().filter(|row| verbatim_rows.binary_search(row).is_err());
            columnar_rows.for_each(|row| is_used[column.codes[row] as usize] = true);
            for (values, _) in column.values.iter().zip(is_used).filter(|(_, is_used)| *is_used) {
                items.extend(values.items.iter().filter_map(format_typed_value));
            }

            if attribute == service_name() && !roots_only {
                // Also list service names that were not sent as strings.
                for context in used_contexts(columns.0, &rows) {
                    let resource = &columns.0.contexts()[context].resource;
                    items.extend(
                        owned_context_values(Scope::Any, SERVICE_NAME, resource)
                            .items
                            .iter()
                            .filter_map(format_typed_value),
                    );
                }
            }

            let verbatim_rows = verbatim_rows.into_iter().filter(|row| rows.contains(*row));
            for_each_span(batch, verbatim_rows, &mut |record| add_record(record, items))
        },
    )
}

/// Returns whether an attribute is determined by the resource or instrumentation scope.
fn is_context_attribute(attribute: &Attribute) -> bool {
    matches!(
        attribute,
        Attribute::Named(Scope::Resource | Scope::Instrumentation, _)
            | Attribute::Intrinsic(Intrinsic::ScopeName | Intrinsic::ScopeVersion)
    )
}

/// Lists the values of a resource or scope attribute without reading any spans.
fn list_context_values(
    source: &dyn SpanReader,
    range: (u64, u64),
    attribute: &Attribute,
    max_items: usize,
) -> Result<ScanResult<String>, Error> {
    let mut items = BTreeSet::new();
    let [mut seen, mut seen_strings]: [HashSet<u128, RandomState>; 2] = Default::default();
    source.visit_contexts(range, &mut |resource, scope| {
        let (message, is_resource) = match attribute {
            Attribute::Named(Scope::Resource, _) => (resource, true),
            _ => (scope, false),
        };

        // Most spans share a few contexts, so skip the contexts that were already seen.
        if items.len() > max_items || seen.contains(&message.hash) {
            return;
        }
        if seen.len() < MAX_LIST_ITEMS {
            seen.insert(message.hash);
        }

        let message = message.bytes;
        let mut add = |values: &AttributeValues<'_>| {
            // Many resources share a value, for example the pods of one service.
            let is_new = |value: &&Value<'_>| match value {
                Value::Text(text) => seen_strings.insert(xxh3_128(text.as_bytes())),
                _ => true,
            };
            items.extend(values.items.iter().filter(is_new).filter_map(format_typed_value));
        };

        match attribute {
            Attribute::Intrinsic(field) => add(&owned_scope_field(*field, message)),
            Attribute::Named(scope, key) => {
                add(&owned_context_values(*scope, key, message));
                if is_resource && key == SERVICE_NAME && view::service(message).is_empty() {
                    // Also list a service name that was not sent as a string.
                    add(&owned_context_values(Scope::Any, key, message));
                }
            }
            // Not a resource or scope attribute.
            Attribute::OfParent(_) => {}
        }
    })?;

    let truncated = items.len() > max_items;
    Ok(ScanResult { items: items.into_iter().take(max_items).collect(), spans: 0, truncated })
}

/// Formats a float with an explicit exponent sign, as Go does.
fn format_float(number: f64) -> String {
    let text = format!("{number:?}");
    match text.split_once('e') {
        Some((digits, exponent)) if !exponent.starts_with('-') => format!("{digits}e+{exponent}"),
        _ => text,
    }
}

/// Formats a value as `type NUL value`. Returns `None` for nil, durations and values longer than
/// [`MAX_VALUE_BYTES`].
pub(super) fn format_typed_value(value: &Value<'_>) -> Option<String> {
    let (type_name, text) = match value {
        Value::Nil | Value::Duration(_) => return None,
        Value::Bool(flag) => ("bool", flag.to_string()),
        Value::Int(number) => ("int", number.to_string()),
        Value::Float(number) => ("float", format_float(*number)),
        Value::Text(text) => ("string", text.clone().into_owned()),
        Value::Status(status) => ("keyword", status.name().to_owned()),
        Value::Kind(kind) => ("keyword", kind.name().to_owned()),
    };
    (text.len() <= MAX_VALUE_BYTES).then(|| format!("{type_name}\0{text}"))
}
