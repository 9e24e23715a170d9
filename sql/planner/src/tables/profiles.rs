//! The table `profiles` and the table function `profile_stacks`.

use datafusion::arrow::datatypes::{DataType, SchemaRef};
use datafusion::error::Result;
use datafusion::logical_expr::Expr;
use tricord_engine::Error;
use tricord_engine::profiles::{list_profiles, merge_profiles, parse_query};
use tricord_fragment::sql::{ScanColumn, ScanCondition, TableColumn, ValueTest};
use tricord_model::METRIC_NAME;
use tricord_profile::{
    CallTree, FrameDetail, PROFILE_TYPE_LABEL, ProfileHeader, ProfileId, ProfileSelector, SERVICE_LABEL,
    StackId,
};
use tricord_sql::json::pairs_json;
use tricord_sql::labels::matchers;
use tricord_sql::schema::{NANOS_PER_MS, TEXT, timestamp_type};

use super::arguments::CallArguments;
use super::lazy_table::{BatchStream, ScanRequest};
use super::rows::{Cell, Row, build_schema, stream_rows};
use crate::predicates::{TextCondition, text_conditions, time_range};

/// Maximum number of profiles in one scan of the table.
const MAX_PROFILES: usize = 500_000;

pub(super) fn schema() -> SchemaRef {
    build_schema([
        ("time", timestamp_type()),
        ("duration_ns", DataType::Int64),
        ("service_name", TEXT),
        ("profile_type", TEXT),
        ("profile_id", TEXT),
        ("total", DataType::Int64),
        ("labels", TEXT),
        ("time_ns", DataType::Int64),
    ])
}

pub(super) fn stacks_schema() -> SchemaRef {
    build_schema([
        ("stack", TEXT),
        ("function", TEXT),
        ("file", TEXT),
        ("line", DataType::Int64),
        ("value", DataType::Int64),
    ])
}

pub(super) async fn fetch(request: ScanRequest) -> Result<BatchStream> {
    let selector = build_selector(&request.filters);
    if selector.start_ms > selector.end_ms {
        return Ok(Box::pin(futures::stream::empty()));
    }
    let list = request.scope.call(move |engine, context| async move {
        let result = list_profiles(&engine, &context, selector, MAX_PROFILES as u64 + 1).await?;
        if result.value.len() > MAX_PROFILES {
            return Err(Error::Execution(format!(
                "the query reads more than {MAX_PROFILES} rows of the table profiles; add a condition on time, \
                 service_name or profile_type"
            )));
        }
        Ok(result)
    });
    let result = list.await?;
    request.scope.report_missing(result.missing);
    Ok(stream_rows(&request, result.value.into_iter().map(profile_row), result.resources))
}

pub(super) async fn fetch_stacks(request: ScanRequest, arguments: CallArguments) -> Result<BatchStream> {
    let (text, (start_ns, end_ns)) = (arguments.text("query")?, arguments.range_ns()?);
    let merge = request.scope.call(move |engine, context| async move {
        let selector = parse_query(&text, start_ns / NANOS_PER_MS, end_ns / NANOS_PER_MS)?;
        merge_profiles(&engine, &context, selector, FrameDetail::Line).await
    });
    let result = merge.await?;
    request.scope.report_missing(result.missing);
    let (tree, needs_stack) = (result.value.tree, request.schema.index_of("stack").is_ok());
    let rows = tree.nodes().filter_map(move |node| stack_row(&tree, node, needs_stack));
    Ok(stream_rows(&request, rows, result.resources))
}

/// Returns a selector for at least the profiles that pass `filters`.
fn build_selector(filters: &[Expr]) -> ProfileSelector {
    let (start_ns, end_ns) = time_range(filters, &["time", "time_ns"]);
    let mut selector = ProfileSelector::new(start_ns / NANOS_PER_MS, end_ns / NANOS_PER_MS);
    let mut conditions = Vec::new();
    for TextCondition { column, member, test } in text_conditions(filters) {
        let label = match (column.as_str(), member, &test) {
            ("service_name", None, _) => SERVICE_LABEL.to_owned(),
            ("profile_type", None, _) => PROFILE_TYPE_LABEL.to_owned(),
            ("labels", Some(name), _) => name,
            ("profile_id", None, ValueTest::OneOf(ids)) => {
                selector.profile_ids = ids.iter().filter_map(|id| ProfileId::parse(id)).collect();
                continue;
            }
            _ => continue,
        };
        conditions.push(ScanCondition { column: ScanColumn::Member(TableColumn::Labels, label), test });
    }
    let label_matchers = matchers(&conditions);
    if !label_matchers.is_empty() {
        selector.matchers.push(label_matchers);
    }
    selector
}

fn clamped_cell(value: u64) -> Cell {
    Cell::Integer(i64::try_from(value).unwrap_or(i64::MAX))
}

fn profile_row(header: ProfileHeader) -> Row {
    let labels = header.labels.iter().filter(|(name, _)| *name != METRIC_NAME && *name != PROFILE_TYPE_LABEL);
    vec![
        Cell::from_time_ms(header.time_ms),
        if header.duration_ns == 0 { Cell::Null } else { clamped_cell(header.duration_ns) },
        Cell::nonempty(header.service()),
        Cell::nonempty(header.labels.get(PROFILE_TYPE_LABEL).unwrap_or_default()),
        Cell::text(header.id.to_string()),
        clamped_cell(header.total),
        Cell::text(pairs_json(labels)),
        Cell::from_time_ms(header.time_ms),
    ]
}

/// Returns the row of a node, or `None` if no sample's stack ends there.
fn stack_row(tree: &CallTree, node: StackId, needs_stack: bool) -> Option<Row> {
    let (frame, value) = (tree.frame(node), tree.self_value(node));
    (value > 0).then(|| {
        vec![
            if needs_stack { Cell::nonempty(&tree.symbols().folded(node)) } else { Cell::Null },
            Cell::nonempty(frame.function),
            Cell::nonempty(frame.file),
            if frame.line == 0 { Cell::Null } else { Cell::Integer(i64::from(frame.line)) },
            clamped_cell(value),
        ]
    })
}

#[cfg(test)]
mod tests {
    use datafusion::prelude::{col, lit};
    use tricord_model::Matcher;

    use super::*;

    #[test]
    fn filters_narrow_the_selector() {
        let id = ProfileId([7; 16]);
        let selector = build_selector(&[
            col("time_ns").between(lit(2 * NANOS_PER_MS), lit(5 * NANOS_PER_MS)),
            col("service_name").eq(lit("cart")).and(col("profile_type").eq(lit("a:b:c:d:e"))),
            col("profile_id").eq(lit(id.to_string())),
            col("labels").eq(lit("{}")),
        ]);
        let labels =
            vec![Matcher::equal(SERVICE_LABEL, "cart"), Matcher::equal(PROFILE_TYPE_LABEL, "a:b:c:d:e")];
        let expected = ProfileSelector {
            matchers: vec![labels],
            profile_ids: [id].into(),
            ..ProfileSelector::new(2, 5)
        };
        assert_eq!(selector, expected);
    }
}
