//! Removes a virtual label from log fragments. Stages can read, change and drop the label, so the pipeline
//! itself sets it.

use tricord_fragment::FragmentBody;
use tricord_fragment::log::{LogCursor, LogLinesQuery, LogSeriesQuery, LogStreamsQuery, StreamDetail};
use tricord_logql::ast::{Expr, LabelFormat, LabelValue, LogExpr, MetricExpr, RangeOp, Stage};
use tricord_logql::parse_checked;

use super::{
    LabeledSource, Labeling, SourceFragment, invalid_fragment, labeled, rewrite_matchers, rewrite_selectors,
};
use crate::error::Error;

pub(super) fn rewrite_lines(
    source: &LabeledSource,
    mut query: LogLinesQuery,
) -> Result<Option<SourceFragment>, Error> {
    query.cursor = query.cursor.map(|cursor| cursor_for_source(source, cursor));
    if source.value.is_empty() {
        return Ok(labeled(FragmentBody::LogLines(query), Labeling::Pipeline));
    }

    let Expr::Log(mut log) = parse_checked(&query.query).map_err(invalid_fragment)? else {
        return Err(invalid_fragment("expected a log query"));
    };
    let Some(matchers) = rewrite_matchers(source, &log.matchers) else { return Ok(None) };
    log.matchers = matchers;

    let labeling = if is_labeled_afterward(source, &log) {
        Labeling::LabelSets
    } else {
        insert_label_stage(source, &mut log);
        Labeling::Pipeline
    };

    query.query = Expr::Log(log).to_string();
    Ok(labeled(FragmentBody::LogLines(query), labeling))
}

/// Converts a cursor over the lines of all sources into a cursor for one source. Lines with the same
/// timestamp and stream labels are ordered by the index of their source.
pub(super) fn cursor_for_source(source: &LabeledSource, cursor: LogCursor) -> LogCursor {
    let shift = source.label.index_shift;
    let mask = (1_u64 << shift) - 1;
    let preceding_lines = match (source.index as u64).cmp(&(cursor.preceding_lines >> shift)) {
        std::cmp::Ordering::Less => mask,
        std::cmp::Ordering::Equal => cursor.preceding_lines & mask,
        std::cmp::Ordering::Greater => 0,
    };
    LogCursor { preceding_lines, ..cursor }
}

/// Returns whether the label is added to the results instead of being set by the pipeline.
fn is_labeled_afterward(source: &LabeledSource, log: &LogExpr) -> bool {
    let affects_label =
        |stage: &Stage| matches!(stage, Stage::Keep(_)) || stage.to_string().contains(source.label.name);
    source.is_foreign && !log.stages.iter().any(affects_label)
}

/// Inserts a `label_format` stage that sets the label for all later stages. Leading filter and `drop` stages
/// that do not mention the label stay in front of it, where they run faster.
fn insert_label_stage(source: &LabeledSource, log: &mut LogExpr) {
    let label = source.label;
    let can_precede = |stage: &&Stage| {
        matches!(stage, Stage::Line(_) | Stage::Label(_) | Stage::Drop(_))
            && !stage.to_string().contains(label.name)
    };
    let index = log.stages.iter().take_while(can_precede).count();
    let rename_stored =
        LabelFormat { label: label.stored_name.to_owned(), value: LabelValue::Rename(label.name.to_owned()) };
    let set_value =
        LabelFormat { label: label.name.to_owned(), value: LabelValue::Template(source.value.clone()) };
    log.stages.insert(index, Stage::LabelFormat(vec![rename_stored, set_value]));
}

pub(super) fn rewrite_series(
    source: &LabeledSource,
    mut query: LogSeriesQuery,
) -> Result<Option<SourceFragment>, Error> {
    let Expr::Metric(MetricExpr::Range(mut range)) = parse_checked(&query.query).map_err(invalid_fragment)?
    else {
        return Err(invalid_fragment("expected a range aggregation"));
    };
    let Some(matchers) = rewrite_matchers(source, &range.log.matchers) else { return Ok(None) };
    range.log.matchers = matchers;

    let name = source.label.name;
    let outer = query.groups.iter_mut().map(|(without, labels)| (*without, labels));
    let inner = range.grouping.iter_mut().map(|groups| (groups.without, &mut groups.labels));
    let groupings: Vec<(bool, &mut Vec<String>)> = inner.chain(outer).collect();
    let has_labels = range.op != RangeOp::Absent && !query.label_names_only;

    let mut labeling = Labeling::Unchanged;
    if is_labeled_afterward(source, &range.log) {
        let mut is_in_result = has_labels;
        for (without, labels) in groupings {
            is_in_result &= without != labels.iter().any(|label| label == name);
            labels.retain(|label| label != name);
        }
        if is_in_result {
            labeling = Labeling::LabelSets;
        }
    } else {
        let may_be_in_result = has_labels
            && groupings
                .iter()
                .all(|(without, labels)| *without || labels.iter().any(|label| label.contains(name)));

        // Templates may read any label.
        let may_read_label = |stage: &Stage| {
            matches!(stage, Stage::LineFormat(_) | Stage::LabelFormat(_)) || stage.to_string().contains(name)
        };
        let is_unwrapped = range.unwrap.as_ref().is_some_and(|unwrap| format!("{unwrap:?}").contains(name));
        // Skip the stage if nothing uses the label, so that the aggregation is as fast as for one source.
        if may_be_in_result || is_unwrapped || range.log.stages.iter().any(may_read_label) {
            insert_label_stage(source, &mut range.log);
        }
    }

    query.query = range.to_string();
    Ok(labeled(FragmentBody::LogSeries(query), labeling))
}

pub(super) fn rewrite_streams(source: &LabeledSource, mut query: LogStreamsQuery) -> Option<SourceFragment> {
    let label = source.label;
    query.matchers = rewrite_selectors(source, &query.matchers)?;

    let labeling = match &mut query.detail {
        StreamDetail::Counts | StreamDetail::Totals | StreamDetail::Labels => Labeling::LabelSets,
        StreamDetail::Names => Labeling::LabelNames,
        StreamDetail::Sums(names) => {
            let names_label = names.iter().any(|name| name == label.name);
            names.retain(|name| name != label.name);
            names
                .iter_mut()
                .filter(|name| *name == label.stored_name)
                .for_each(|name| *name = label.name.into());
            if names_label { Labeling::LabelSets } else { Labeling::Groups }
        }
        StreamDetail::Values(name) if name == label.name => {
            query.detail = StreamDetail::Names;
            Labeling::LabelValue
        }
        StreamDetail::Values(name) => {
            if name == label.stored_name {
                *name = label.name.to_owned();
            }
            Labeling::Unchanged
        }
    };

    labeled(FragmentBody::LogStreams(query), labeling)
}
