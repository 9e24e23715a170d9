//! Lists services, span names and operations from the operation indexes of the store.

use tricord_fragment::trace::{ServiceOperation, TraceqlValues};
use tricord_storage::StoreReader;
use tricord_storage::traces::{Operation, OperationFields, OperationList, OperationQuery};
use tricord_traceql::ast::{Attribute, Expr, Intrinsic, Op};
use tricord_traceql::search::span_condition;
use tricord_traceql::spans::service_name;
use tricord_traceql::value::Value;

use super::super::Error;
use super::lists::{MAX_LIST_ITEMS, MAX_SCANNED_SPANS, effective_limit, format_typed_value};
use super::search::{ScanResult, end_or_unbounded};
use super::traceql::parse_stages;
use super::view::span;

/// Lists the operations of `service`, or of all services if `service` is empty.
pub(super) fn operations(
    reader: &StoreReader,
    service: &str,
    range: (u64, u64),
) -> Result<ScanResult<ServiceOperation>, Error> {
    let service = (!service.is_empty()).then_some(service);
    let list = read_list(reader, OperationFields::All, service, range)?;

    let name_kind = |Operation { service, name, kind }| ServiceOperation {
        service,
        name,
        kind: span::kind_name(u64::from(kind)).to_owned(),
    };
    let mut items: Vec<_> = list.items.into_iter().map(name_kind).collect();
    items.sort();
    Ok(ScanResult { items, spans: list.scanned_spans, truncated: list.is_truncated })
}

/// Lists the values of an attribute as `type NUL value`. Returns `None` if the indexes do not have them.
pub(super) fn values(
    reader: &StoreReader,
    query: &TraceqlValues,
) -> Result<Option<ScanResult<String>>, Error> {
    let Some((fields, service)) = index_selection(query) else { return Ok(None) };
    let list = read_list(reader, fields, service.as_deref(), (query.start_ns, query.end_ns))?;

    // The empty service may represent names that are not strings, which only the resources have.
    let lists_services = fields == OperationFields::Service;
    if lists_services && list.items.first().is_some_and(|item| item.service.is_empty()) {
        return Ok(None);
    }

    let texts = list.items.iter().map(|item| if lists_services { &item.service } else { &item.name });
    let mut values = texts.filter_map(|text| format_typed_value(&Value::text(text)));
    let items = values.by_ref().take(effective_limit(query.limit)).collect();
    let truncated = list.is_truncated || values.next().is_some();
    Ok(Some(ScanResult { items, spans: list.scanned_spans, truncated }))
}

/// Returns whether the indexes serve a query.
pub(crate) fn is_indexed_list(query: &TraceqlValues) -> bool {
    index_selection(query).is_some()
}

/// Returns the listed field and the selected service, if a query needs nothing else.
fn index_selection(query: &TraceqlValues) -> Option<(OperationFields, Option<String>)> {
    let fields = match tricord_traceql::parse_attribute(&query.attribute).ok()? {
        Attribute::Intrinsic(Intrinsic::Name) => OperationFields::Name,
        attribute if attribute == service_name() => OperationFields::Service,
        _ => return None,
    };

    match span_condition(&parse_stages(&query.query).ok()?) {
        None => Some((fields, None)),
        Some(Expr::Binary(Op::Equal, left, right)) => match (*left, *right) {
            (Expr::Attribute(attribute), Expr::Value(Value::Text(service)))
                if attribute == service_name() && !service.is_empty() =>
            {
                Some((fields, Some(service.into_owned())))
            }
            _ => None,
        },
        Some(_) => None,
    }
}

fn read_list(
    reader: &StoreReader,
    fields: OperationFields,
    service: Option<&str>,
    (start_ns, end_ns): (u64, u64),
) -> Result<OperationList, Error> {
    Ok(reader.list_operations(OperationQuery {
        fields,
        service,
        range: (start_ns, end_or_unbounded(end_ns)),
        max_items: MAX_LIST_ITEMS,
        max_scanned_spans: MAX_SCANNED_SPANS,
    })?)
}
