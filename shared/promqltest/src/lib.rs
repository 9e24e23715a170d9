//! Parses and runs test scripts in Prometheus' promqltest format.
//!
//! A script loads series, evaluates queries and lists the expected results. [`run_script`] runs it against a
//! [`TestTarget`] and compares the results by the same rules as Prometheus. The target is either
//! [`LocalTarget`], which runs the `tricord_promql` evaluator over [`MemoryStorage`], or a running Tricord
//! system in the integration tests.

mod api_histogram;
mod compare;
mod features;
mod memory;
mod script;
mod series;
mod variants;

pub use api_histogram::{api_histogram_from_buckets, histogram_to_api_form, value_to_api_form};
pub use features::QueryFeatures;
pub use memory::{LocalTarget, MemoryStorage};
pub use script::{
    EvalCommand, ExpectedMessage, LoadCommand, LoadedSeries, ScriptCommand, ScriptError, parse_script,
};
pub use series::SequenceValue;

use tricord_model::time_units::MINUTE_MS;
use tricord_promql::value::{Annotations, EvalGrid, QueryValue};

/// A query result with its annotations, or an error message.
pub type QueryOutcome = Result<(QueryValue, Annotations), String>;

/// The system under test, which stores series and evaluates queries.
pub trait TestTarget {
    /// Deletes all data.
    fn clear(&mut self);

    /// Stores series.
    fn load(&mut self, series: &[LoadedSeries]);

    /// Evaluates an instant query if `instant` is set, and a range query otherwise. The grid of an instant
    /// query has one step.
    fn query(&mut self, query: &str, grid: EvalGrid, instant: bool) -> QueryOutcome;

    /// Returns whether any series that the query selects contains native histograms. Used for
    /// [`QueryFeatures`].
    fn has_histograms(&self, query: &str) -> bool;
}

/// The outcome of one `eval` command.
#[derive(Clone, Debug)]
pub struct EvalOutcome {
    /// The 1-based line number of the command.
    pub line: usize,
    /// The query.
    pub query: String,
    /// The optional features that the query uses.
    pub features: QueryFeatures,
    /// `Ok` if the case passed, or a description of the mismatch.
    pub result: Result<(), String>,
}

/// Runs a script against a target and returns the outcome of each `eval` command.
///
/// # Errors
/// Returns a [`ScriptError`] if the script is malformed.
pub fn run_script(text: &str, target: &mut dyn TestTarget) -> Result<Vec<EvalOutcome>, ScriptError> {
    let mut outcomes = Vec::new();
    target.clear();
    for command in parse_script(text)? {
        match command {
            ScriptCommand::Clear => target.clear(),
            ScriptCommand::Load(load) => target.load(&load.series),
            ScriptCommand::Eval(eval) => outcomes.push(EvalOutcome {
                line: eval.line,
                query: eval.query.clone(),
                features: QueryFeatures::from_eval(&eval, target),
                result: run_eval(&eval, target),
            }),
        }
    }
    Ok(outcomes)
}

/// Runs one `eval` command. An instant query is also run in two other ways: at other evaluation times, with
/// `@` modifiers that fix it to the original time, and as a range query around its evaluation time.
///
/// # Errors
/// Returns a description of the first mismatch and the query variant that produced it.
pub fn run_eval(eval: &EvalCommand, target: &mut dyn TestTarget) -> Result<(), String> {
    if !eval.instant {
        let Some((value, annotations)) =
            compare::check_failure(eval, target.query(&eval.query, eval.grid, false))?
        else {
            return Ok(());
        };
        compare::check_annotations(eval, &annotations)?;
        return compare::check_value(eval, &value, eval.grid, false);
    }
    for (query, t_ms) in variants::query_variants(eval) {
        let with_context = |error: String| format!("{query} at {t_ms} ms: {error}");
        run_instant(eval, &query, t_ms, target).map_err(with_context)?;
    }
    Ok(())
}

fn run_instant(
    eval: &EvalCommand,
    query: &str,
    t_ms: i64,
    target: &mut dyn TestTarget,
) -> Result<(), String> {
    let grid = EvalGrid::instant(t_ms);
    let Some((value, annotations)) = compare::check_failure(eval, target.query(query, grid, true))? else {
        return Ok(());
    };
    compare::check_annotations(eval, &annotations)?;
    compare::check_value(eval, &value, grid, true)?;
    let range_dependent_calls = ["start()", "end()", "range()", "step()"];
    if eval.instant_only || range_dependent_calls.iter().any(|call| query.contains(call)) {
        return Ok(());
    }
    let grid = EvalGrid { start_ms: t_ms - MINUTE_MS, end_ms: t_ms + MINUTE_MS, step_ms: MINUTE_MS };
    let (value, _) =
        target.query(query, grid, false).map_err(|error| format!("as a range query: {error}"))?;
    if eval.is_ordered() {
        return Ok(());
    }
    compare::check_step(eval, &value, 1).map_err(|error| format!("as a range query: {error}"))
}
