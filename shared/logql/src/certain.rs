//! The definition of a certain match, which everything that removes log lines uses: ingestion rules, retention rules
//! and deletes.
//!
//! A query returns a line in doubt, for example if a comparison fails. [`restrict`] adds the stages that exclude such
//! lines. The result is plain LogQL, so a stored delete means the same to every replica and release.

mod level;

use tricord_model::logs::PATTERN_LABEL;
use tricord_model::{Matcher, TAG_PREFIX};

use crate::ast::{Expr, LabelFilter, LabelSelector, LogExpr, Stage};
use crate::parser::{ParseError, parse};
use crate::pipeline::ERROR_LABEL;

/// The labels other than tags that only queries add.
const VIRTUAL_LABELS: [&str; 3] = [PATTERN_LABEL, "__tenant_id__", "__cluster__"];

/// Checks that a rule can read the label `name`.
///
/// # Errors
/// Fails for a tag or another label that only queries add. It would seem to be absent from all data.
pub fn check_label(name: &str) -> Result<(), ParseError> {
    if name.starts_with(TAG_PREFIX) || VIRTUAL_LABELS.contains(&name) {
        return Err(ParseError(format!(
            "{name} is resolved only in queries; select by stored labels instead"
        )));
    }
    Ok(())
}

/// Applies [`check_label`] to all labels that a rule's query reads.
///
/// # Errors
/// The first error of that function.
pub fn check_labels(log: &LogExpr) -> Result<(), ParseError> {
    log.referenced_labels().into_iter().try_for_each(check_label)
}

/// Applies [`check_label`] to the matchers that also select data without their label.
///
/// # Errors
/// The first error of that function.
pub fn check_matchers<'a>(matchers: impl IntoIterator<Item = &'a Matcher>) -> Result<(), ParseError> {
    let mut negative = matchers.into_iter().filter(|matcher| matcher.matches_empty());
    negative.try_for_each(|matcher| check_label(&matcher.name))
}

/// Parses the query of a rule that removes lines, and returns the query for its certain matches.
///
/// # Errors
/// Fails if the text is not a log query, and with the errors of [`check_labels`] and [`restrict`].
pub fn parse_rule(query: &str) -> Result<LogExpr, ParseError> {
    let Expr::Log(log) = parse(query)? else {
        return Err(ParseError("expected a log query, found a metric query".to_owned()));
    };
    check_labels(&log)?;
    restrict(&log)
}

/// Returns the query for the lines that `log` matches without a pipeline error and without a guessed level.
///
/// # Errors
/// Fails if `log` selects lines by a pipeline error, or by the absence of a label that only queries add.
pub fn restrict(log: &LogExpr) -> Result<LogExpr, ParseError> {
    let matchers = text_matchers(log);
    check_matchers(matchers.iter().copied())?;
    if matchers.iter().any(|matcher| matcher.name == ERROR_LABEL && !matcher.matches_empty()) {
        let message = "a line with a pipeline error is never removed; replace the filter on __error__ with a line filter";
        return Err(ParseError(message.to_owned()));
    }

    // The level is checked before a stage can change the line or its labels.
    let is_filter = |stage: &&Stage| matches!(stage, Stage::Line(_) | Stage::Label(_));
    let (filters, later_stages) = log.stages.split_at(log.stages.iter().take_while(is_filter).count());
    let mut stages = filters.to_vec();
    stages.extend(level::guard_stages(log, &matchers).map_err(|error| ParseError(error.to_string()))?);

    let no_error = || Stage::Label(LabelFilter::Text(Matcher::equal(ERROR_LABEL, "")));
    for stage in later_stages {
        stages.extend(clears_error(stage).then(no_error));
        stages.push(stage.clone());
    }

    let cannot_fail = |stage: &Stage| matches!(stage, Stage::Line(_) | Stage::Label(LabelFilter::Text(_)));
    if !stages.iter().all(cannot_fail) {
        stages.push(no_error());
    }
    Ok(LogExpr { matchers: log.matchers.clone(), stages })
}

/// Returns the matchers of the selector and of the label filters.
fn text_matchers(log: &LogExpr) -> Vec<&Matcher> {
    let mut matchers: Vec<&Matcher> = log.matchers.iter().collect();
    let mut filters = Vec::new();
    for stage in &log.stages {
        if let Stage::Label(filter) = stage {
            filters.push(filter);
        }
    }

    while let Some(filter) = filters.pop() {
        match filter {
            LabelFilter::Text(matcher) => matchers.push(matcher),
            LabelFilter::And(left, right) | LabelFilter::Or(left, right) => {
                filters.extend([&**left, &**right])
            }
            _ => {}
        }
    }
    matchers
}

fn clears_error(stage: &Stage) -> bool {
    let is_error = |selector: &LabelSelector| selector.name() == ERROR_LABEL;
    matches!(stage, Stage::Drop(selectors) if selectors.iter().any(is_error))
}

#[cfg(test)]
mod tests;
