//! The table functions `attribute_keys` and `attribute_values`, which list the members of JSON columns.

use std::collections::BTreeSet;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::error::Result;
use tricord_engine::logql::LogQueryExecutor;
use tricord_engine::lookup::{self, LookupResult};
use tricord_engine::plan::logql::LogRange;
use tricord_engine::resources::QueryResources;
use tricord_engine::traceql::TraceQueryExecutor;
use tricord_engine::{Engine, Error, QueryContext};
use tricord_fragment::LabelQuery;
use tricord_fragment::sql::StoredTable;
use tricord_fragment::trace::TraceqlValues;
use tricord_model::METRIC_NAME;
use tricord_sql::schema::NANOS_PER_MS;
use tricord_sql::schema::TEXT;
use tricord_traceql::ast::{Attribute, Scope};

use super::arguments::CallArguments;
use super::lazy_table::{BatchStream, ScanRequest};
use super::rows::{Cell, build_schema, stream_rows};

/// Keys or values, each with the name of the column that contains it.
type MemberList = LookupResult<Vec<(&'static str, String)>>;

pub(super) fn keys_schema() -> SchemaRef {
    build_schema([("column", TEXT), ("key", TEXT)])
}

pub(super) fn values_schema() -> SchemaRef {
    build_schema([("value", TEXT)])
}

pub(super) async fn fetch_keys(request: ScanRequest, arguments: CallArguments) -> Result<BatchStream> {
    let MemberList { value: mut keys, missing, resources } = list_members(&request, &arguments, None).await?;
    request.scope.report_missing(missing);
    keys.sort_unstable();
    let rows = keys.into_iter().map(|(column, key)| vec![Cell::text(column), Cell::text(key)]);
    Ok(stream_rows(&request, rows, resources))
}

pub(super) async fn fetch_values(request: ScanRequest, arguments: CallArguments) -> Result<BatchStream> {
    let key = arguments.text("key")?;
    if key.is_empty() {
        return Err(arguments.invalid("key", "it must not be empty"));
    }
    let MemberList { value, missing, resources } = list_members(&request, &arguments, Some(key)).await?;
    request.scope.report_missing(missing);
    let values: BTreeSet<String> = value.into_iter().map(|(_, value)| value).collect();
    let rows = values.into_iter().filter(|value| !value.is_empty()).map(|value| vec![Cell::text(value)]);
    Ok(stream_rows(&request, rows, resources))
}

/// Lists the values of `key`, or the keys if it is `None`.
async fn list_members(
    request: &ScanRequest,
    arguments: &CallArguments,
    key: Option<String>,
) -> Result<MemberList> {
    let (name, (start_ns, end_ns)) = (arguments.text("table")?, arguments.range_ns()?);
    let Some(table) = StoredTable::from_name(&name) else {
        return Err(
            arguments.invalid("table", format!("expected 'spans', 'logs' or 'samples', got '{name}'"))
        );
    };
    if start_ns == end_ns {
        return Ok(MemberList {
            value: Vec::new(),
            missing: Vec::new(),
            resources: QueryResources::default(),
        });
    }
    let range = LogRange { start_ns, end_ns };
    let list = request.scope.call(move |engine, context| async move {
        match table {
            StoredTable::Spans => list_span_attributes(&engine, context, range, key).await,
            StoredTable::Logs => list_stream_labels(&engine, context, range, key).await,
            StoredTable::Samples => list_series_labels(&engine, context, range, key).await,
        }
    });
    list.await
}

async fn list_span_attributes(
    engine: &Engine,
    context: QueryContext,
    range: LogRange,
    key: Option<String>,
) -> Result<MemberList, Error> {
    let executor = TraceQueryExecutor::start(engine, context).await?;
    let (start_ns, end_ns) = (range.start_ns.unsigned_abs(), (range.end_ns - 1).max(1).unsigned_abs());
    let query =
        |attribute: String| TraceqlValues { attribute, query: "{}".to_owned(), start_ns, end_ns, limit: 0 };
    let (mut value, mut missing) = (Vec::new(), Vec::new());
    if let Some(key) = key {
        for (column, scope) in [("attributes", Scope::Span), ("resource", Scope::Resource)] {
            let attribute = Attribute::Named(scope, key.clone()).to_string();
            let list = executor.list_tag_pairs(query(attribute)).await?;
            missing.extend(list.missing);
            for (_, text) in list.items {
                value.push((column, text));
            }
        }
    } else {
        let list = executor.list_tag_pairs(query(String::new())).await?;
        missing.extend(list.missing);
        for (scope, key) in list.items {
            match scope.as_str() {
                "span" => value.push(("attributes", key)),
                "resource" => value.push(("resource", key)),
                _ => {}
            }
        }
    }
    if executor.is_truncated() {
        let message = "the time range has too many spans or distinct attributes to list them all; use a shorter \
                       range, or SELECT DISTINCT on the table spans";
        return Err(Error::Execution(message.to_owned()));
    }
    Ok(MemberList { value, missing, resources: executor.into() })
}

async fn list_stream_labels(
    engine: &Engine,
    context: QueryContext,
    range: LogRange,
    key: Option<String>,
) -> Result<MemberList, Error> {
    let executor = LogQueryExecutor::start(engine, context).await?;
    let names = executor.query_labels(Vec::new(), range, key).await?;
    let (missing, resources) = executor.finish();
    Ok(MemberList { value: names.into_iter().map(|name| ("labels", name)).collect(), missing, resources })
}

async fn list_series_labels(
    engine: &Engine,
    context: QueryContext,
    range: LogRange,
    key: Option<String>,
) -> Result<MemberList, Error> {
    let (start_ms, end_ms) = (range.start_ns / NANOS_PER_MS, (range.end_ns - 1) / NANOS_PER_MS);
    let query = LabelQuery { matchers: Vec::new(), start_ms, end_ms, limit: 0 };
    let LookupResult { value, missing, resources } = match key {
        Some(key) => lookup::list_label_values(engine, &context, key, query).await?,
        None => {
            let mut names = lookup::list_label_names(engine, &context, query).await?;
            names.value.items.retain(|name| name != METRIC_NAME);
            names
        }
    };
    Ok(MemberList {
        value: value.items.into_iter().map(|name| ("labels", name)).collect(),
        missing,
        resources,
    })
}
