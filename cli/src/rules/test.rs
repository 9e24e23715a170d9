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
use tricord_config_file::glob;
use tricord_config_file::read_rule_file;
use tricord_rules::{QueryLanguage, ReadOptions, RuleFile, RuleGroup};

use crate::{stderr, table};
use file::{TestFile, TestGroup};
use junit::TestSuite;

const HELP: &str = "\
Test files use the format of `promtool test rules`. LogQL and TraceQL rules are skipped.

Examples:
  tricord rules test tests/*.yaml
  tricord rules test --run 'latency|errors' --diff tests.yaml";

/// Runs unit tests for recording and alerting rules
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct TestRulesArguments {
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
pub(super) fn run(arguments: &TestRulesArguments) -> Result<ExitCode> {
    let pattern = if arguments.run.is_empty() {
        None
    } else {
        Some(tricord_model::compile_search(&arguments.run.join("|")).context("--run")?)
    };
    let is_selected = |name: &str| pattern.as_ref().is_none_or(|pattern| pattern.is_match(name));
    let mut suites = Vec::new();
    for path in &arguments.files {
        table::print(&format!("Testing {}\n", path.display()))?;
        let suite = run_file(path, &is_selected, arguments);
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

fn run_file(path: &Path, is_selected: &dyn Fn(&str) -> bool, arguments: &TestRulesArguments) -> TestSuite {
    let mut suite = TestSuite::new(&path.display().to_string());
    let parsed = read_rule_file(path).map_err(|error| vec![format!("{error:#}")]).and_then(|text| {
        let with_path =
            |errors: Vec<String>| errors.iter().map(|error| format!("{}: {error}", path.display())).collect();
        TestFile::parse(&text).map_err(with_path)
    });
    let file = match parsed {
        Ok(file) => file,
        Err(errors) => {
            suite.abort(errors.join("\n"));
            return suite;
        }
    };
    let tests: Vec<(usize, &TestGroup)> =
        file.tests.iter().enumerate().filter(|(_, test)| is_selected(&test.name)).collect();
    if tests.is_empty() {
        return suite;
    }
    let base_dir = path.parent().unwrap_or(Path::new(""));
    let groups = match load_rule_groups(base_dir, &file, arguments.ignore_unknown_fields) {
        Ok(groups) => groups,
        Err(errors) => {
            suite.abort(errors.join("\n"));
            return suite;
        }
    };
    for (index, test) in tests {
        let name = if test.name.is_empty() { format!("unnamed#{index}") } else { test.name.clone() };
        let started = Instant::now();
        let (errors, data) = run::run(test, &file, &groups, arguments.diff);
        if arguments.debug {
            let elapsed = started.elapsed();
            stderr::print(&format!(
                "DEBUG: test {name} took {elapsed:?}; series at the end of the test:\n{}",
                compare::dump_series(&data)
            ));
        }
        suite.add_case(name, errors);
    }
    suite
}

/// Loads the groups of all rule files that a test file references, in evaluation order.
fn load_rule_groups(
    base_dir: &Path,
    file: &TestFile,
    ignore_unknown_fields: bool,
) -> Result<Vec<Arc<RuleGroup>>, Vec<String>> {
    let mut groups = Vec::new();
    for pattern in &file.rule_files {
        let paths =
            glob::expand(&base_dir.join(pattern)).map_err(|error| vec![format!("{pattern}: {error}")])?;
        if paths.is_empty() {
            stderr::print(&format!("  WARNING: no file matches {}\n", base_dir.join(pattern).display()));
        }
        for path in paths {
            let text = read_rule_file(&path).map_err(|error| vec![format!("{error:#}")])?;
            let with_path = |errors: Vec<tricord_rules::RuleError>| {
                errors.iter().map(|error| format!("{}: {error}", path.display())).collect::<Vec<_>>()
            };
            let parsed = RuleFile::parse(&text, ReadOptions { ignore_unknown_fields }).map_err(with_path)?;
            groups.extend(parsed.groups.into_iter().map(Arc::new));
        }
    }
    let rules = groups.iter().flat_map(|group: &Arc<RuleGroup>| &group.rules);
    for rule in rules.filter(|rule| rule.expression.language() != QueryLanguage::PromQl) {
        stderr::print(&format!("  WARNING: skipping rule {}, which is not a PromQL rule\n", rule.name));
    }
    for rule in groups.iter().flat_map(|group| &group.scheduled_rules) {
        stderr::print(&format!("  WARNING: skipping rule {}, which is not a PromQL rule\n", rule.name));
    }
    // As in promtool, a group that is not listed in `group_eval_order` gets the same sort position as the
    // first listed group.
    groups.sort_by_key(|group| file.group_order.iter().position(|name| *name == group.name).unwrap_or(0));
    Ok(groups)
}
