//! Parses and runs test scripts in Prometheus' promqltest format.
//!
//! A script loads series, evaluates queries and lists the expected results. [`run_script`] runs it against a
//! [`Target`] and compares the results by the same rules as Prometheus. The target is either [`LocalTarget`],
//! which runs the `tricord_promql` evaluator over [`MemoryStorage`], or a running Tricord system in the
//! integration tests.

mod classes;
mod judge;
mod memory;
mod script;
mod series;
mod shown;
mod variants;

pub use classes::Classes;
pub use memory::{LocalTarget, MemoryStorage};
pub use script::{Command, Eval, Expect, Load, LoadedSeries, ScriptError, parse_script};
pub use series::SequenceValue;
pub use shown::{as_shown, histogram_as_shown, value_as_shown};

use tricord_promql::value::{Annotations, Grid, QueryValue};

/// A query result with its annotations, or an error message.
pub type Answer = Result<(QueryValue, Annotations), String>;

/// The system under test, which stores series and evaluates queries.
pub trait Target {
    /// Deletes all data.
    fn clear(&mut self);

    /// Stores series.
    fn load(&mut self, series: &[LoadedSeries]);

    /// Evaluates an instant query if `instant` is set, and a range query otherwise. The grid of an instant
    /// query has one step.
    fn query(&mut self, query: &str, grid: Grid, instant: bool) -> Answer;

    /// Returns whether any series that the query selects contains native histograms. Used for [`Classes`].
    fn has_histograms(&self, query: &str) -> bool;
}

/// The outcome of one `eval` command.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The 1-based line number of the command.
    pub line: usize,
    /// The query.
    pub query: String,
    /// The optional features that the query uses.
    pub classes: Classes,
    /// `Ok` if the case passed, or a description of the mismatch.
    pub result: Result<(), String>,
}

/// Runs a script against a target and returns the outcome of each `eval` command.
///
/// # Errors
/// Returns a [`ScriptError`] if the script is malformed.
pub fn run_script(text: &str, target: &mut dyn Target) -> Result<Vec<Outcome>, ScriptError> {
    let mut outcomes = Vec::new();
    target.clear();
    for command in parse_script(text)? {
        match command {
            Command::Clear => target.clear(),
            Command::Load(load) => target.load(&load.series),
            Command::Eval(eval) => outcomes.push(Outcome {
                line: eval.line,
                query: eval.query.clone(),
                classes: Classes::of(&eval, target),
                result: run_eval(&eval, target),
            }),
        }
    }
    Ok(outcomes)
}

/// Runs one `eval` command. An instant query also runs pinned with `@` at other evaluation times, and as a
/// range query around its evaluation time.
///
/// # Errors
/// Returns a description of the first mismatch and the query variant that produced it.
pub fn run_eval(eval: &Eval, target: &mut dyn Target) -> Result<(), String> {
    if !eval.instant {
        let Some((value, notes)) = judge::failure(eval, target.query(&eval.query, eval.grid, false))? else {
            return Ok(());
        };
        judge::notes(eval, &notes)?;
        return judge::value(eval, &value, eval.grid, false);
    }
    for (query, t_ms) in variants::all(eval) {
        let within = |error: String| format!("{query} at {t_ms} ms: {error}");
        run_instant(eval, &query, t_ms, target).map_err(within)?;
    }
    Ok(())
}

const MINUTE_MS: i64 = 60_000;

fn run_instant(eval: &Eval, query: &str, t_ms: i64, target: &mut dyn Target) -> Result<(), String> {
    let grid = Grid::instant(t_ms);
    let Some((value, notes)) = judge::failure(eval, target.query(query, grid, true))? else { return Ok(()) };
    judge::notes(eval, &notes)?;
    judge::value(eval, &value, grid, true)?;
    let of_the_query = ["start()", "end()", "range()", "step()"];
    if eval.not_as_range || of_the_query.iter().any(|call| query.contains(call)) {
        return Ok(());
    }
    let grid = Grid { start_ms: t_ms - MINUTE_MS, end_ms: t_ms + MINUTE_MS, step_ms: MINUTE_MS };
    let (value, _) = target.query(query, grid, false).map_err(|error| format!("as a range: {error}"))?;
    if eval.is_ordered() {
        return Ok(());
    }
    judge::step(eval, &value, 1).map_err(|error| format!("as a range: {error}"))
}
