//! Rewrites the PromQL of an SLO so that consecutive steps count each increment of a counter exactly once.
//!
//! `increase` and `rate` ignore the increment between two ranges, extrapolate the others, and ignore the first value of
//! a new series. An `anchored` range starts at the previous sample instead, and the first values are added separately.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tricord_correlation::period::{HOUR_MS, MINUTE_MS, Period};
use tricord_correlation::resource::any_of;
use tricord_correlation::session::CorrelationSession;
use tricord_engine::Error;
use tricord_engine::catalog::format_selector;
use tricord_model::text::{format_label, quote};
use tricord_model::{COLLISION_LABEL, MatchOp, Signal, is_identity_name};
use tricord_promql::ast::{BinaryOp, Duration, Expr, ExprKind, MatrixSelector, RangeMode, VectorSelector};
use tricord_promql::functions::Function;
use tricord_promql::parser::{ParserOptions, parse};
use tricord_promql::value::{EvalGrid, SeriesColumn};

/// The placeholder for the range of a query.
pub(super) const WINDOW_PLACEHOLDER: &str = "$window";
/// A duration with the length of the placeholder, which keeps the positions in a query valid.
const PLACEHOLDER_DURATION: &str = "100000s";
/// Prometheus' default.
pub(super) const LOOKBACK_MS: i64 = 5 * MINUTE_MS;
/// A label with more values among the new series does not narrow their selector.
const MAX_LISTED_VALUES: usize = 100;
const TARGET_LABELS: [&str; 3] = ["job", "instance", COLLISION_LABEL];

/// Parses a query that may have placeholders.
pub(super) fn parse_template(text: &str) -> Result<Expr, String> {
    let query = text.replace(WINDOW_PLACEHOLDER, PLACEHOLDER_DURATION);
    parse(&query, &ParserOptions::default()).map_err(|error| error.to_string())
}

/// Returns the bytes of a query's text that an expression was parsed from.
pub(super) fn position_of(expr: &Expr) -> Range<usize> {
    expr.pos.start as usize..expr.pos.end as usize
}

/// Returns the range selector of a call of `increase` or `rate`, and whether the function is `rate`.
pub(super) fn as_counter_call(expr: &Expr) -> Option<(&MatrixSelector, bool)> {
    let ExprKind::Call(call) = &expr.kind else { return None };
    let ExprKind::MatrixSelector(matrix) = &call.args.first()?.without_parens().kind else { return None };
    matches!(call.func, Function::Increase | Function::Rate).then_some((matrix, call.func == Function::Rate))
}

/// Returns the matchers of a selector, each followed by a comma.
fn format_matchers(selector: &VectorSelector) -> String {
    let matchers = selector.matchers.iter();
    matchers
        .map(|one| format!("{}{}{},", format_label(&one.name), one.op.as_str(), quote(&one.value)))
        .collect()
}

/// A call of `increase` or `rate` over the window.
struct CounterCall {
    position: Range<usize>,
    selector: VectorSelector,
    is_rate: bool,
}

/// One of the two queries of an SLO.
pub(super) struct CounterQuery {
    text: String,
    calls: Vec<CounterCall>,
    /// Replacements for the instant selectors, whose meaning a longer lookback would change.
    instant_selectors: Vec<(Range<usize>, String)>,
}

/// Returns replacements that restrict the instant selectors of an expression to the default lookback. In a join with the
/// modifier `matching`, a series that has just ended still matches, unless another one has taken its place.
fn restrict_lookback(expr: &Expr, matching: Option<&str>) -> Vec<(Range<usize>, String)> {
    let recent = |expr: &Expr| match &expr.without_parens().kind {
        ExprKind::VectorSelector(selector) => {
            Some(MatrixSelector { selector: selector.clone(), range: Duration::Constant(LOOKBACK_MS) })
        }
        _ => None,
    };

    let replacement = match &expr.kind {
        ExprKind::VectorSelector(_) => recent(expr).map(|range| {
            let ended = matching.map(|matching| format!(" or {matching} last_over_time({range})"));
            format!("({expr} and last_over_time({range}){})", ended.unwrap_or_default())
        }),
        // These functions treat a selector differently from other expressions.
        ExprKind::Call(call) => match (call.func, call.args.first()) {
            (Function::Absent, Some(first)) => {
                recent(first).map(|range| format!("({expr} or absent_over_time({range}))"))
            }
            (Function::Timestamp, Some(first)) => {
                recent(first).map(|range| format!("({expr} and last_over_time({range}))"))
            }
            (Function::Info, Some(first)) => return restrict_lookback(first, matching),
            _ => None,
        },
        ExprKind::Binary(binary) if binary.matching.is_some() => {
            let own = binary.matching.as_ref().filter(|_| binary.op != BinaryOp::Unless).map(|own| {
                let labels = Vec::from_iter(own.labels.iter().map(|name| quote(name)));
                format!("{} ({})", if own.on { "on" } else { "ignoring" }, labels.join(", "))
            });
            let left = restrict_lookback(&binary.lhs, own.as_deref().or(matching));
            return [left, restrict_lookback(&binary.rhs, own.as_deref())].concat();
        }
        _ => None,
    };

    match replacement {
        Some(text) => vec![(position_of(expr), text)],
        None => expr.children().into_iter().flat_map(|child| restrict_lookback(child, matching)).collect(),
    }
}

/// The steps that a query is rewritten for.
pub(super) struct CountedSteps<'a> {
    pub(super) period: Period,
    pub(super) step_ms: i64,
    /// The longest time between two samples of a target whose increments still count.
    pub(super) max_gap_ms: i64,
    /// A series is new if it has had no sample for this long. It must be at least `max_gap_ms`.
    pub(super) history_ms: i64,
    /// The metrics of both queries, whose samples show that a target was already being observed.
    pub(super) metrics: &'a BTreeSet<&'a str>,
}

impl CounterQuery {
    pub(super) fn new(text: &str) -> Result<Self, Error> {
        let root = parse_template(text).map_err(Error::BadData)?;
        let mut calls = Vec::new();
        root.walk(&mut |expr| {
            let position = position_of(expr);
            let has_window = text.get(position.clone()).is_some_and(|call| call.contains(WINDOW_PLACEHOLDER));
            if let Some((matrix, is_rate)) = as_counter_call(expr).filter(|_| has_window) {
                calls.push(CounterCall { position, selector: matrix.selector.clone(), is_rate });
            }
        });

        Ok(Self { text: text.to_owned(), calls, instant_selectors: restrict_lookback(&root, None) })
    }

    pub(super) fn has_instant_selectors(&self) -> bool {
        !self.instant_selectors.is_empty()
    }

    pub(super) fn metrics(&self) -> impl Iterator<Item = &str> {
        self.calls.iter().map(|call| call.selector.name.as_str()).filter(|name| !name.is_empty())
    }

    /// Returns the selectors, with braces, for the counters.
    pub(super) fn select_counters(&self) -> Vec<String> {
        self.calls.iter().map(|call| format!("{{{}}}", format_matchers(&call.selector))).collect()
    }

    /// Returns the selectors, with braces, for the targets that expose the counters, if the query names them.
    pub(super) fn select_targets(&self) -> Vec<String> {
        let selectors = self.calls.iter().filter_map(|call| {
            let mut matchers = call.selector.matchers.clone();
            matchers.retain(|matcher| is_identity_name(Signal::Metrics, &matcher.name));
            let names_target =
                matchers.iter().any(|matcher| matches!(matcher.op, MatchOp::Equal | MatchOp::Regex));
            names_target.then(|| format_selector(&matchers))
        });
        selectors.collect()
    }

    /// Returns the query for steps of `step_ms`. `first_values` has the result of [`count_new_series`] for each call, or is empty.
    fn rewrite(&self, step_ms: i64, first_values: &[Option<String>]) -> String {
        // A query that uses the window elsewhere converts its rates to counts itself.
        let keeps_rates = self.text.matches(WINDOW_PLACEHOLDER).count() > self.calls.len();

        let mut replacements = self.instant_selectors.clone();
        for (index, call) in self.calls.iter().enumerate() {
            let selector = VectorSelector { mode: RangeMode::Anchored, ..call.selector.clone() };
            let range = MatrixSelector { selector, range: Duration::Constant(step_ms) };
            let increase = match first_values.get(index) {
                Some(Some(query)) => format!("({query} or increase({range}))"),
                _ => format!("increase({range})"),
            };

            let replacement = if call.is_rate && keeps_rates {
                format!("({increase} / {WINDOW_PLACEHOLDER})")
            } else {
                increase
            };
            replacements.push((call.position.clone(), replacement));
        }

        let mut text = self.text.clone();
        replacements.sort_unstable_by_key(|(position, _)| position.start);
        for (position, replacement) in replacements.into_iter().rev() {
            text.replace_range(position, &replacement);
        }
        text.replace(WINDOW_PLACEHOLDER, &format!("{}s", step_ms / 1000))
    }

    /// Returns series with the events in each step.
    pub(super) async fn evaluate(
        &self,
        session: &CorrelationSession<'_>,
        steps: &CountedSteps<'_>,
    ) -> Result<Vec<SeriesColumn>, Error> {
        let CountedSteps { period, step_ms, max_gap_ms, .. } = *steps;
        let grid = EvalGrid { start_ms: period.start_ms + step_ms, end_ms: period.end_ms, step_ms };

        let exact = async {
            let mut first_values = Vec::new();
            for call in &self.calls {
                first_values.push(count_new_series(session, &call.selector, steps).await?);
            }

            // A series that resumes after a longer gap looks like a new one, so the older samples are rarely needed.
            let lookback_ms = if first_values.iter().any(Option::is_some) {
                max_gap_ms
            } else {
                max_gap_ms.min(period.duration_ms() + HOUR_MS)
            };
            session
                .evaluate_promql_with_lookback(&self.rewrite(step_ms, &first_values), grid, lookback_ms)
                .await
        };
        match session.skip_over_limit(
            "the increments of new series and in gaps, so an SLO may have more bad events",
            exact.await,
        )? {
            Some(series) => Ok(series),
            None => {
                session.evaluate_promql_with_lookback(&self.rewrite(step_ms, &[]), grid, LOOKBACK_MS).await
            }
        }
    }
}

/// Returns a matcher for each label that has few values among the series that start in `period`, if any series does.
async fn find_new_series(
    session: &CorrelationSession<'_>,
    selector: &str,
    period: Period,
) -> Result<Option<BTreeMap<String, String>>, Error> {
    let range_ms = period.duration_ms() + HOUR_MS;
    let query = format!("ts_of_first_over_time({selector}[{range_ms}ms]) > {}", period.start_ms / 1000);
    let series =
        session.evaluate_promql_with_lookback(&query, EvalGrid::instant(period.end_ms), HOUR_MS).await?;
    let Some(first) = series.first() else { return Ok(None) };

    let matchers = first.labels.iter().filter_map(|(name, _)| {
        let values: BTreeSet<&str> =
            series.iter().map(|one| one.labels.get(name).unwrap_or_default()).collect();
        (values.len() <= MAX_LISTED_VALUES)
            .then(|| (name.to_owned(), format!("{}=~{},", format_label(name), any_of(values))))
    });
    Ok(Some(matchers.collect()))
}

/// Returns a query for the increase from zero of each series in its first step, or `None` if no series is new.
///
/// Client libraries create a series at its first event. The first values of a new target are ignored, because its
/// process may have been running for a long time.
async fn count_new_series(
    session: &CorrelationSession<'_>,
    selector: &VectorSelector,
    steps: &CountedSteps<'_>,
) -> Result<Option<String>, Error> {
    if selector.at.is_some() || selector.offset != Duration::default() {
        return Ok(None);
    }

    let given = format_matchers(selector);
    let Some(narrowing) = find_new_series(session, &format!("{{{given}}}"), steps.period).await? else {
        return Ok(None);
    };
    let new = format!("{{{given}{}}}", String::from_iter(narrowing.values().cloned()));
    let targets = String::from_iter(TARGET_LABELS.iter().filter_map(|name| narrowing.get(*name).cloned()));

    let CountedSteps { step_ms, history_ms, max_gap_ms, .. } = steps;
    let target = TARGET_LABELS.join(", ");
    let first_samples = steps.metrics.iter().chain(&["up"]).map(|metric| {
        let name = quote(metric);
        let samples = format!("{{__name__={name},le=~\"|.Inf\",{targets}}}[{}ms]", step_ms + max_gap_ms);
        let success = if *metric == "up" { format!(" and first_over_time({samples}) > 0") } else { String::new() };
        format!(r#"label_replace(min by ({target}) (ts_of_first_over_time({samples}){success}), "metric", {name}, "", "")"#)
    });
    let target_start = format!("min by ({target}) ({})", first_samples.collect::<Vec<_>>().join(" or "));
    let series_start =
        format!("ts_of_first_over_time({new}[{}ms]) > time() - {step_ms}ms", history_ms + step_ms);

    // The samples of one export can differ by a few milliseconds.
    Ok(Some(format!(
        "(increase({new}[{step_ms}ms] anchored) + first_over_time({new}[{step_ms}ms]) \
         and ({series_start}) > on ({target}) group_left () ({target_start} + 0.5))"
    )))
}
