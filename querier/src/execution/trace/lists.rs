//! Lists the distinct operations, attribute names and attribute values of spans.

use std::collections::{BTreeSet, HashSet};
use std::ops::ControlFlow;
use std::slice::from_ref;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::fast::RandomState;
use tricord_fragment::trace::{Field, Operation, TraceqlValues};
use tricord_model::SpanRecord;
use tricord_storage::traces::{SpanBlock, column};
use tricord_storage::{self as storage};
use tricord_traceql::Filter as Required;
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::columns::Columns as _;
use tricord_traceql::rows::Rows;
use tricord_traceql::search::required_of_each;
use tricord_traceql::spans::{SERVICE_NAME, Spans as _, Values, service_name};
use tricord_traceql::value::Value;
use xxhash_rust::xxh3::xxh3_128;

use super::super::{Error, invalid};
use super::filter::{Filter, values};
use super::records::{Records, field_of_context, of_context};
use super::search::{ScanResult, check, end_or_open};
use super::span_source::{Columnar, SpanSource, Spans, wanted};
use super::traceql::stages;
use super::view::{self, span};

/// A list request stops after scanning this many spans. The newest spans are a good enough sample.
const MAX_LISTED_SPANS: u64 = 10_000_000;
/// Maximum number of items in a list.
const MAX_NAMES: usize = 10_000;
/// Longer values are not listed.
const MAX_VALUE_BYTES: usize = 512;

/// Callback that adds the list items from the given rows of a batch.
type Add<'a, T> =
    &'a mut dyn FnMut(&mut SpanSource<'_>, &Rows, &mut BTreeSet<T>) -> Result<(), storage::Error>;

/// Collects distinct items from the spans that pass `filter`, newest first. Stops at `max_names` items or
/// [`MAX_SCANNED_SPANS`] spans.
fn list<T: Ord>(
    source: &dyn Spans,
    (start_ns, end_ns): (u64, u64),
    filter: Option<&Required>,
    (max_names, cancelled): (usize, &AtomicBool),
    add: Add<'_, T>,
) -> Result<ScanResult<T>, Error> {
    let (mut names, mut spans, mut truncated) = (BTreeSet::new(), 0u64, false);
    let range = (start_ns, end_or_open(end_ns));
    source.parts(range, 0, &wanted(filter), &mut |mut part, _, _| {
        spans += part.count() as u64;
        let rows = part.matching(filter, range)?;
        if !rows.is_empty() {
            add(&mut part, &rows, &mut names)?;
        }
        truncated = spans >= MAX_LISTED_SPANS || names.len() > max_names;
        let ends = truncated || cancelled.load(Ordering::Relaxed);
        Ok(if ends { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    })?;
    check(cancelled)?;
    Ok(ScanResult { items: names.into_iter().take(max_names).collect(), spans, truncated })
}

/// Decodes each of `rows` into a complete span and visits it.
fn each(
    part: &mut SpanSource<'_>,
    rows: impl Iterator<Item = usize>,
    visit: &mut dyn FnMut(&SpanRecord),
) -> Result<(), storage::Error> {
    for row in rows {
        part.spans(row..row + 1)?.iter().for_each(&mut *visit);
    }
    Ok(())
}

/// Lists the operations of `service`, or of all services if `service` is empty.
pub(super) fn operations(
    source: &dyn Spans,
    service: &str,
    range: (u64, u64),
    cancelled: &AtomicBool,
) -> Result<ScanResult<Operation>, Error> {
    let operation = |service: &str, name: &str, kind: &str| Operation {
        service: service.to_owned(),
        name: name.to_owned(),
        kind: kind.to_owned(),
    };
    list(source, range, None, (MAX_NAMES, cancelled), &mut |part, rows, names| {
        let of_record = |record: &SpanRecord, names: &mut BTreeSet<Operation>| {
            let found = view::service(&record.resource);
            if service.is_empty() || found == service {
                names.insert(operation(found, span::name(&record.span), span::kind(&record.span)));
            }
        };
        let SpanSource::Block(block) = part else {
            return each(part, rows.iter(), &mut |record| of_record(record, names));
        };
        let whole = block.whole()?;
        let columns =
            [block.column(column::NAME)?, block.column(column::KIND)?].map(Option::unwrap_or_default);
        let text = |of: usize, row: usize| {
            let code = columns[of].codes.get(row).copied().unwrap_or(0);
            (code, code.checked_sub(1).map_or("", |at| columns[of].values[at as usize].as_str()))
        };
        let mut seen = HashSet::new();
        for row in rows.iter().filter(|row| whole.binary_search(row).is_err()) {
            let context = block.heads()[row].context;
            let ((name, name_text), (kind, kind_text)) = (text(0, row), text(1, row));
            if seen.insert((context, name, kind)) {
                let found = view::service(&block.contexts()[context as usize].resource);
                if service.is_empty() || found == service {
                    let kind = span::kind_name(kind_text.parse().unwrap_or(0));
                    names.insert(operation(found, name_text, kind));
                }
            }
        }
        let whole = whole.into_iter().filter(|row| rows.has(*row));
        each(part, whole, &mut |record| of_record(record, names))
    })
}

/// Returns the indexes of the contexts (resource and scope) that `rows` refer to.
fn contexts_of(block: &SpanBlock<'_>, rows: &Rows) -> Vec<usize> {
    let mut is_used = vec![false; block.contexts().len()];
    rows.iter().for_each(|row| is_used[block.heads()[row].context as usize] = true);
    (0..is_used.len()).filter(|context| is_used[*context]).collect()
}

fn add_names(scope: &str, message: &[u8], number: u32, names: &mut BTreeSet<String>) {
    for attribute in view::attributes(message, number) {
        names.insert(format!("{scope}\0{}", attribute.key));
    }
}

fn add_names_of_many(message: &[u8], names: &mut BTreeSet<String>) {
    view::messages(message, span::EVENTS)
        .for_each(|event| add_names("event", event, view::EVENT_ATTRIBUTES, names));
    view::messages(message, span::LINKS)
        .for_each(|link| add_names("link", link, view::LINK_ATTRIBUTES, names));
}

/// Lists the attribute names of the spans that pass `filter`, as `scope NUL name`.
pub(super) fn tags(
    source: &dyn Spans,
    range: (u64, u64),
    filter: Option<&Required>,
    cancelled: &AtomicBool,
) -> Result<ScanResult<String>, Error> {
    list(source, range, filter, (MAX_NAMES, cancelled), &mut |part, rows, names| {
        let mut of_record = |record: &SpanRecord| {
            add_names("span", &record.span, span::ATTRIBUTES, names);
            add_names("resource", &record.resource, view::RESOURCE_ATTRIBUTES, names);
            add_names("instrumentation", &record.scope, view::SCOPE_ATTRIBUTES, names);
            add_names_of_many(&record.span, names);
        };
        let SpanSource::Block(block) = part else { return each(part, rows.iter(), &mut of_record) };
        let attributes = block.names(rows.iter()).into_iter();
        let attributes =
            attributes.filter(|name| name.starts_with(|letter: char| letter.is_ascii_lowercase()));
        names.extend(attributes.map(|name| format!("span\0{}", &name[1..])));
        for context in contexts_of(block, rows) {
            let context = &block.contexts()[context];
            add_names("resource", &context.resource, view::RESOURCE_ATTRIBUTES, names);
            add_names("instrumentation", &context.scope, view::SCOPE_ATTRIBUTES, names);
        }
        for row in rows.iter() {
            add_names_of_many(block.rest(row)?, names);
        }
        // A span that is stored verbatim has its attributes in the remainder instead of the columns.
        let whole = block.whole()?.into_iter().filter(|row| rows.has(*row));
        for row in whole {
            add_names("span", block.rest(row)?, span::ATTRIBUTES, names);
        }
        Ok(())
    })
}

/// Caps a requested list size at [`MAX_NAMES`]. 0 selects the maximum.
pub(super) fn limited(limit: u64) -> usize {
    match usize::try_from(limit).unwrap_or(MAX_NAMES).min(MAX_NAMES) {
        0 => MAX_NAMES,
        limit => limit,
    }
}

/// Lists the values of `field` in the spans that match `filter`, as `type NUL value`.
pub(super) fn tag_values(
    source: &dyn Spans,
    field: &Field,
    filter: &Filter,
    range: (u64, u64),
    limit: u64,
    cancelled: &AtomicBool,
) -> Result<ScanResult<String>, Error> {
    // The root name and root service are listed from root spans only.
    let (field, roots_only) = match field {
        Field::RootName => (Field::Name, true),
        Field::RootServiceName => (Field::Resource(SERVICE_NAME.to_owned()), true),
        other => (other.clone(), false),
    };
    let is_keyword = matches!(field, Field::Status | Field::Kind);
    list(source, range, None, (limited(limit), cancelled), &mut |part, rows, names| {
        each(part, rows.iter(), &mut |record| {
            if (roots_only && span::parent(&record.span).is_some()) || !filter.span_matches(record) {
                return;
            }
            for value in values(&field, record) {
                let text = value.to_string();
                if text.len() <= MAX_VALUE_BYTES && !text.is_empty() {
                    let kind = if is_keyword { "keyword" } else { value.type_name() };
                    names.insert(format!("{kind}\0{text}"));
                }
            }
        })
    })
}

/// Lists attribute names as `scope NUL name`, or the values of `query.attribute` as `type NUL value` if it is
/// set. Considers only the spans that pass the query's span filter.
pub(super) fn traceql_values(
    source: &dyn Spans,
    query: &TraceqlValues,
    cancelled: &AtomicBool,
) -> Result<ScanResult<String>, Error> {
    let filter = required_of_each(&stages(&query.query)?).as_ref().map(Required::new);
    let (range, filter) = ((query.start_ns, query.end_ns), filter.as_ref());
    if query.attribute.is_empty() {
        return tags(source, range, filter, cancelled);
    }
    let attribute = tricord_traceql::parse_attribute(&query.attribute);
    // The root name and root service are listed from root spans only.
    let (attribute, of_roots) = match attribute.map_err(|error| invalid(error.to_string()))? {
        Attribute::Intrinsic(Intrinsic::RootName) => (Attribute::Intrinsic(Intrinsic::Name), true),
        Attribute::Intrinsic(Intrinsic::RootService) => (service_name(), true),
        // Any span may be a parent.
        Attribute::OfParent(of) => (*of, false),
        attribute => (attribute, false),
    };
    // IDs, timestamps and durations are not useful as suggestions.
    let is_chosen = !matches!(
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
    if !is_chosen || attribute.is_of_trace() {
        return Ok(ScanResult::default());
    }
    if filter.is_none() && !of_roots && is_of_context(&attribute) {
        return of_contexts(source, (range.0, end_or_open(range.1)), &attribute, limited(query.limit));
    }
    list(source, range, filter, (limited(query.limit), cancelled), &mut |part, rows, names| {
        let of_record = |record: &SpanRecord, names: &mut BTreeSet<String>| {
            let records = Records(from_ref(record));
            if of_roots && records.head(0).parent != [0; 8] {
                return;
            }
            if attribute == service_name() && !of_roots {
                names.extend(records.of_resource(0, SERVICE_NAME).items.iter().filter_map(typed));
            }
            for member in 0..attribute.of_many().map_or(1, |scope| records.members(0, scope)) {
                names.extend(records.values(0, &attribute, member).items.iter().filter_map(typed));
            }
        };
        let SpanSource::Block(block) = part else {
            return each(part, rows.iter(), &mut |record| of_record(record, names));
        };
        let whole = block.whole()?;
        let (mut rows, mut columns) = (rows.clone(), Columnar(block));
        if of_roots {
            rows.and(&columns.roots());
        }
        let Some(column) = columns.column(&attribute)? else {
            // Events and links have no columns. They are stored in the remainder of each span.
            let mut with_rest = Vec::new();
            for row in rows.iter() {
                if !columns.0.rest(row)?.is_empty() {
                    with_rest.push(row);
                }
            }
            return each(part, with_rest.into_iter(), &mut |record| of_record(record, names));
        };
        let mut is_used = vec![false; column.values.len()];
        let plain = rows.iter().filter(|row| whole.binary_search(row).is_err());
        plain.for_each(|row| is_used[column.codes[row] as usize] = true);
        for (values, _) in column.values.iter().zip(is_used).filter(|(_, is_used)| *is_used) {
            names.extend(values.items.iter().filter_map(typed));
        }
        if attribute == service_name() && !of_roots {
            // Also list service names that were not sent as strings.
            for context in contexts_of(columns.0, &rows) {
                let resource = &columns.0.contexts()[context].resource;
                names.extend(of_context(Scope::Any, SERVICE_NAME, resource).items.iter().filter_map(typed));
            }
        }
        let whole = whole.into_iter().filter(|row| rows.has(*row));
        each(part, whole, &mut |record| of_record(record, names))
    })
}

/// Returns whether an attribute is determined by the resource or instrumentation scope.
fn is_of_context(attribute: &Attribute) -> bool {
    matches!(
        attribute,
        Attribute::Named(Scope::Resource | Scope::Instrumentation, _)
            | Attribute::Intrinsic(Intrinsic::ScopeName | Intrinsic::ScopeVersion)
    )
}

/// Lists the values of a resource or scope attribute without reading any spans.
fn of_contexts(
    source: &dyn Spans,
    range: (u64, u64),
    attribute: &Attribute,
    max_names: usize,
) -> Result<ScanResult<String>, Error> {
    let mut names = BTreeSet::new();
    let [mut seen, mut texts]: [HashSet<u128, RandomState>; 2] = Default::default();
    source.contexts(range, &mut |resource, scope| {
        let (message, is_resource) = match attribute {
            Attribute::Named(Scope::Resource, _) => (resource, true),
            _ => (scope, false),
        };
        // Most spans share a few contexts, so skip the contexts that were already seen.
        if names.len() > max_names || seen.contains(&message.hash) {
            return;
        }
        if seen.len() < MAX_NAMES {
            seen.insert(message.hash);
        }
        let message = message.bytes;
        let mut add = |values: &Values<'_>| {
            // Many resources share a value, for example the pods of one service.
            let is_new = |value: &&Value<'_>| match value {
                Value::Text(text) => texts.insert(xxh3_128(text.as_bytes())),
                _ => true,
            };
            names.extend(values.items.iter().filter(is_new).filter_map(typed));
        };
        match attribute {
            Attribute::Intrinsic(field) => add(&field_of_context(*field, message)),
            Attribute::Named(scope, key) => {
                add(&of_context(*scope, key, message));
                if is_resource && key == SERVICE_NAME && view::service(message).is_empty() {
                    // Also list a service name that was not sent as a string.
                    add(&of_context(Scope::Any, key, message));
                }
            }
            // Not a resource or scope attribute.
            Attribute::OfParent(_) => {}
        }
    })?;
    let truncated = names.len() > max_names;
    Ok(ScanResult { items: names.into_iter().take(max_names).collect(), spans: 0, truncated })
}

/// Formats a float with an explicit exponent sign, as Go does.
fn float(number: f64) -> String {
    let text = format!("{number:?}");
    match text.split_once('e') {
        Some((digits, exponent)) if !exponent.starts_with('-') => format!("{digits}e+{exponent}"),
        _ => text,
    }
}

/// Formats a value as `type NUL value`. Returns `None` for nil, durations and values longer than
/// [`MAX_VALUE_BYTES`].
fn typed(value: &Value<'_>) -> Option<String> {
    let (kind, text) = match value {
        Value::Nil | Value::Duration(_) => return None,
        Value::Bool(truth) => ("bool", truth.to_string()),
        Value::Int(number) => ("int", number.to_string()),
        Value::Float(number) => ("float", float(*number)),
        Value::Text(text) => ("string", text.clone().into_owned()),
        Value::Status(status) => ("keyword", status.name().to_owned()),
        Value::Kind(kind) => ("keyword", kind.name().to_owned()),
    };
    (text.len() <= MAX_VALUE_BYTES).then(|| format!("{kind}\0{text}"))
}
