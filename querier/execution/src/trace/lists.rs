//! Lists the distinct attribute names and attribute values of spans.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};

use foldhash::HashSet;
use tricord_fragment::trace::TraceqlValues;
use tricord_storage as storage;
use tricord_storage::traces::AttributeScope;
use tricord_traceql::SpanFilter;
use tricord_traceql::ast::{Attribute, Intrinsic, Scope};
use tricord_traceql::columns::SpanColumns as _;
use tricord_traceql::search::span_condition;
use tricord_traceql::spans::{AttributeValues, SERVICE_NAME, service_name};
use tricord_traceql::value::Value;

use super::super::{Error, invalid};
use super::batch::ScanBatch;
use super::records::{context_values, scope_field};
use super::search::{ScanResult, check_cancelled, end_or_unbounded};
use super::span_reader::{SpanReader, block_predicate};
use super::traceql::parse_stages;

/// A list request stops after scanning this many spans. The newest spans are a good enough sample.
pub(super) const MAX_SCANNED_SPANS: u64 = 10_000_000;
/// Maximum number of items in a list.
pub(super) const MAX_LIST_ITEMS: usize = 10_000;
/// Longer values are not listed.
const MAX_VALUE_BYTES: usize = 512;

/// The spans from which a list is collected.
#[derive(Clone, Copy)]
struct ListScan<'q> {
    source: &'q dyn SpanReader,
    range: (u64, u64),
    filter: Option<&'q SpanFilter>,
    max_items: usize,
    cancelled: &'q AtomicBool,
}

/// Adds the items of a batch to a list.
type CollectFn<'a> = &'a mut dyn FnMut(&ScanBatch<'_>, &mut BTreeSet<String>) -> Result<(), storage::Error>;

impl ListScan<'_> {
    /// Collects distinct items, newest first. Stops at `max_items` items or [`MAX_SCANNED_SPANS`] spans.
    fn run(self, collect: CollectFn<'_>) -> Result<ScanResult<String>, Error> {
        let mut items = BTreeSet::new();
        let mut spans = 0u64;
        let mut truncated = false;

        let predicate = block_predicate(self.filter).span_local(true);
        self.source.visit_batches(self.range, 0, &predicate, &mut |batch, _, _| {
            spans += batch.count() as u64;
            collect(&batch, &mut items)?;

            truncated = spans >= MAX_SCANNED_SPANS || items.len() > self.max_items;
            let should_stop = truncated || self.cancelled.load(Ordering::Relaxed);
            Ok(if should_stop { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;

        check_cancelled(self.cancelled)?;
        Ok(ScanResult { items: items.into_iter().take(self.max_items).collect(), spans, truncated })
    }

    /// Lists attribute names as `scope NUL name`.
    fn names(self) -> Result<ScanResult<String>, Error> {
        let mut known = KnownNames::default();
        self.run(&mut |batch, items| {
            let names = batch.block().map(|block| block.attribute_names()).transpose()?;
            let unknown = names
                .iter()
                .flat_map(|names| names.iter())
                .filter(|(scope, key)| !known.contains(*scope, key));
            let unknown = Vec::from_iter(unknown);
            if names.is_some() && unknown.is_empty() {
                return Ok(());
            }

            let rows = batch.matching_rows(self.filter, self.range)?;
            if batch.block().is_some_and(|block| rows.len() == block.stored_row_count()) {
                unknown.into_iter().for_each(|(scope, key)| known.add(*scope, key, items));
                return Ok(());
            }

            let has_unknown =
                |scope: &AttributeScope| names.is_none() || unknown.iter().any(|name| name.0 == *scope);
            for scope in AttributeScope::ALL.into_iter().filter(has_unknown) {
                let keys = match batch.block() {
                    Some(block) => block.attribute_keys(scope, &rows)?,
                    None => rows.iter().flat_map(|row| scope.keys(&batch.records()[*row as usize])).collect(),
                };
                keys.into_iter().for_each(|key| known.add(scope, key, items));
            }
            Ok(())
        })
    }

    /// Lists the values of a span-local attribute as `type NUL value`.
    fn values(self, attribute: &Attribute, roots_only: bool) -> Result<ScanResult<String>, Error> {
        let mut known = KnownValues::default();
        self.run(&mut |batch, items| {
            let lists_raw_services = *attribute == service_name() && !roots_only;
            if let Some(column) = batch.column(attribute, &[])?.filter(|_| !lists_raw_services) {
                let mut values =
                    (0..column.dictionary.value_count() as u32).map(|code| column.dictionary.value(code));
                if values.all(|values| values.items.iter().all(|value| known.contains(value))) {
                    return Ok(());
                }
            }

            let mut rows = batch.matching_rows(self.filter, self.range)?;
            if roots_only {
                rows = batch.root_rows(&rows)?;
            }

            let members = attribute.of_many().map(|scope| batch.members(scope, &rows)).transpose()?;
            match batch.column(attribute, members.as_ref().map_or(&rows, |members| &members.rows))? {
                Some(column) => {
                    let mut is_used = vec![false; column.dictionary.value_count()];
                    column.codes.iter().for_each(|code| is_used[*code as usize] = true);
                    for (code, _) in (0..).zip(is_used).filter(|(_, is_used)| *is_used) {
                        known.add(&column.dictionary.value(code), items);
                    }
                }
                None => batch.visit_spans(&[attribute], &rows, &mut |spans, span| {
                    for member in 0..attribute.of_many().map_or(1, |scope| spans.member_count(span, scope)) {
                        known.add(&spans.values(span, attribute, member), items);
                    }
                })?,
            }

            // A service name that was not sent as a string counts as empty.
            if lists_raw_services && known.contains(&Value::text("")) {
                let mut resources = batch.resources(&rows);
                resources.dedup_by_key(|resource| resource.as_ptr());
                for resource in resources {
                    known.add(&context_values(Scope::Any, SERVICE_NAME, resource), items);
                }
            }
            Ok(())
        })
    }

    /// Lists the values of a resource or scope attribute without reading any spans.
    fn context_values(self, attribute: &Attribute) -> Result<ScanResult<String>, Error> {
        let mut items = BTreeSet::new();
        let mut known = KnownValues::default();
        let mut seen: HashSet<u128> = HashSet::default();

        self.source.visit_contexts(self.range, &mut |resource, scope| {
            let is_resource = matches!(attribute, Attribute::Named(Scope::Resource, _));
            let message = if is_resource { resource } else { scope };

            // Most spans share a few contexts, so skip the contexts that were already seen.
            if items.len() > self.max_items || seen.contains(&message.hash) {
                return;
            }
            if seen.len() < MAX_LIST_ITEMS {
                seen.insert(message.hash);
            }

            match attribute {
                Attribute::Intrinsic(field) => {
                    known.add(&scope_field(*field, message.bytes).into(), &mut items)
                }
                Attribute::Named(scope, key) => {
                    known.add(&context_values(*scope, key, message.bytes), &mut items);
                    if is_resource && key == SERVICE_NAME && known.contains(&Value::text("")) {
                        // Also list a service name that was not sent as a string.
                        known.add(&context_values(Scope::Any, key, message.bytes), &mut items);
                    }
                }
                // Not a resource or scope attribute.
                Attribute::OfParent(_) | Attribute::Tag(_) => {}
            }
        })?;

        let truncated = items.len() > self.max_items;
        Ok(ScanResult { items: items.into_iter().take(self.max_items).collect(), spans: 0, truncated })
    }
}

/// The attribute names in a list, by scope.
#[derive(Default)]
struct KnownNames([HashSet<Box<str>>; AttributeScope::ALL.len()]);

impl KnownNames {
    fn contains(&self, scope: AttributeScope, key: &str) -> bool {
        self.0[scope as usize].contains(key)
    }

    fn add(&mut self, scope: AttributeScope, key: &str, items: &mut BTreeSet<String>) {
        if self.contains(scope, key) {
            return;
        }

        let scope_name = match scope {
            AttributeScope::Span => "span",
            AttributeScope::Resource => "resource",
            AttributeScope::Instrumentation => "instrumentation",
            AttributeScope::Event => "event",
            AttributeScope::Link => "link",
        };
        items.insert(format!("{scope_name}\0{key}"));
        self.0[scope as usize].insert(key.into());
    }
}

/// The values in a list, so that each is formatted only once.
#[derive(Default)]
struct KnownValues(HashSet<Value<'static>>);

impl KnownValues {
    fn contains(&self, value: &Value<'_>) -> bool {
        let values: &HashSet<Value<'_>> = &self.0;
        values.contains(value)
    }

    fn add(&mut self, values: &AttributeValues<'_>, items: &mut BTreeSet<String>) {
        for value in &values.items {
            if !self.contains(value)
                && let Some(item) = format_typed_value(value)
            {
                items.insert(item);
                self.0.insert(value.borrowed().into_owned());
            }
        }
    }
}

/// Caps a requested list size at [`MAX_LIST_ITEMS`]. 0 selects the maximum.
pub(super) fn effective_limit(limit: u64) -> usize {
    match usize::try_from(limit).unwrap_or(MAX_LIST_ITEMS).min(MAX_LIST_ITEMS) {
        0 => MAX_LIST_ITEMS,
        limit => limit,
    }
}

/// Lists attribute names as `scope NUL name`, or the values of `query.attribute` as `type NUL value` if it is
/// set. Considers only the spans that pass the query's span filter.
pub(super) fn traceql_values(
    source: &dyn SpanReader,
    query: &TraceqlValues,
    cancelled: &AtomicBool,
) -> Result<ScanResult<String>, Error> {
    let filter = span_condition(&parse_stages(&query.query)?).as_ref().map(SpanFilter::new);
    let range = (query.start_ns, end_or_unbounded(query.end_ns));
    let scan = ListScan {
        source,
        range,
        filter: filter.as_ref(),
        max_items: effective_limit(query.limit),
        cancelled,
    };
    if query.attribute.is_empty() {
        return ListScan { max_items: MAX_LIST_ITEMS, ..scan }.names();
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
        return scan.context_values(&attribute);
    }
    scan.values(&attribute, roots_only)
}

/// Returns whether an attribute is determined by the resource or instrumentation scope.
fn is_context_attribute(attribute: &Attribute) -> bool {
    matches!(
        attribute,
        Attribute::Named(Scope::Resource | Scope::Instrumentation, _)
            | Attribute::Intrinsic(Intrinsic::ScopeName | Intrinsic::ScopeVersion)
    )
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
        Value::Status(status) => ("keyword", status.as_str().to_owned()),
        Value::Kind(kind) => ("keyword", kind.as_str().to_owned()),
    };
    (text.len() <= MAX_VALUE_BYTES).then(|| format!("{type_name}\0{text}"))
}
