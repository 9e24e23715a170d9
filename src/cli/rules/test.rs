//! `tricord rules test`: runs rule unit tests in promtool's format against in-memory series.

mod compare;
mod engine;
mod file;
mod junit;
mod run;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result};
use clap::Args;
use tricord_rules::{Language, ReadOptions, RuleFile, RuleGroup};

use crate::cli::{stderr, table};
use crate::config::file::read_rule_file;
use crate::config::glob;
use file::{TestFile, TestGroup};
use junit::Suite;

const HELP: &str = "\
The files have the format of `promtool test rules`. Rules over logs and traces are left out.

Examples:
  tricord rules test tests/*.yaml
  tricord rules test --run 'latency|errors' --diff tests.yaml";

/// Runs unit tests for recording and alerting rules
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct Arguments {
    /// Test files
    #[arg(required = true)]
    files: Vec<PathBuf>,
    /// Run only tests whose name matches; can be repeated
    #[arg(long, value_name = "REGEX")]
    run: Vec<String>,
    /// Show a line-by-line diff of expected and actual alerts
    #[arg(long)]
    diff: bool,
    /// Print the duration of each test and all series at its end
    #[arg(long)]
    debug: bool,
    /// Write the results to this file as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
    /// Ignore unknown fields in rule files
    #[arg(long)]
    ignore_unknown_fields: bool,
}

/// Runs the command.
pub(super) fn run(arguments: &Arguments) -> Result<ExitCode> {
    let pattern = match arguments.run.is_empty() {
        true => None,
        false => Some(tricord_model::compile_search(&arguments.run.join("|")).context("--run")?),
    };
    let is_chosen = |name: &str| pattern.as_ref().is_none_or(|pattern| pattern.is_match(name));
    let mut suites = Vec::new();
    for path in &arguments.files {
        table::print(&format!("Testing {}\n", path.display()))?;
        let suite = run_file(path, &is_chosen, arguments);
        let errors: Vec<&str> = suite.errors().collect();
        if errors.is_empty() {
            table::print("  SUCCESS\n\n")?;
        } else {
            stderr::print(&format!("  FAILED:\n{}\n\n", errors.join("\n")));
        }
        suites.push(suite);
    }
    if let Some(path) = &arguments.junit {
        std::fs::write(path, junit::to_xml(&suites))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    let has_failed = suites.iter().any(|suite| suite.errors().next().is_some());
    Ok(if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn run_file(path: &Path, is_chosen: &dyn Fn(&str) -> bool, arguments: &Arguments) -> Suite {
    let mut suite = Suite::new(&path.display().to_string());
    let read = read_rule_file(path).map_err(|error| vec![format!("{error:#}")]).and_then(|text| {
        let named =
            |errors: Vec<String>| errors.iter().map(|error| format!("{}: {error}", path.display())).collect();
        TestFile::read(&text).map_err(named)
    });
    let file = match read {
        Ok(file) => file,
        Err(errors) => {
            suite.abort(errors.join("\n"));
            return suite;
        }
    };
    let tests: Vec<(usize, &TestGroup)> =
        file.tests.iter().enumerate().filter(|(_, test)| is_chosen(&test.name)).collect();
    if tests.is_empty() {
        return suite;
    }
    let base = path.parent().unwrap_or(Path::new(""));
    let groups = match load(base, &file, arguments.ignore_unknown_fields) {
        Ok(groups) => groups,
        Err(errors) => {
            suite.abort(errors.join("\n"));
            return suite;
        }
    };
    for (at, test) in tests {
        let name = if test.name.is_empty() { format!("unnamed#{at}") } else { test.name.clone() };
        let started = Instant::now();
        let (errors, data) = run::run(test, &file, &groups, arguments.diff);
        if arguments.debug {
            let took = started.elapsed();
            stderr::print(&format!(
                "DEBUG: test {name} took {took:?}; all data at its end:\n{}",
                compare::dump(&data)
            ));
        }
        suite.case(name, errors);
    }
    suite
}

/// Loads the groups of all rule files that a test file references, in evaluation order.
fn load(
    base: &Path,
    file: &TestFile,
    ignore_unknown_fields: bool,
) -> Result<Vec<Arc<RuleGroup>>, Vec<String>> {
    let mut groups = Vec::new();
    for pattern in &file.rule_files {
        let paths = glob::find(&base.join(pattern)).map_err(|error| vec![format!("{pattern}: {error}")])?;
        if paths.is_empty() {
            stderr::print(&format!("  WARNING: there is no file {}\n", base.join(pattern).display()));
        }
        for path in paths {
            let text = read_rule_file(&path).map_err(|error| vec![format!("{error:#}")])?;
            let named = |errors: Vec<tricord_rules::RuleError>| {
                errors.iter().map(|error| format!("{}: {error}", path.display())).collect::<Vec<_>>()
            };
            let read = RuleFile::read(&text, ReadOptions { ignore_unknown_fields }).map_err(named)?;
            groups.extend(read.groups.into_iter().map(Arc::new));
        }
    }
    let others = groups.iter().flat_map(|group: &Arc<RuleGroup>| &group.rules);
    for rule in others.filter(|rule| rule.expression.language() != Language::PromQl) {
        stderr::print(&format!("  WARNING: {} is not over metrics, and left out\n", rule.name));
    }
    // As in promtool, groups that `group_eval_order` does not list sort with its first entry.
    groups.sort_by_key(|group| file.group_order.iter().position(|name| *name == group.name).unwrap_or(0));
    Ok(groups)
}
