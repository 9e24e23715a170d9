//! `tricord rules check`: validates rule files and reports all of their errors.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use tricord_config_file::{read_rule_file, read_rule_text};
use tricord_model::Labels;
use tricord_rules::{ReadOptions, RuleFile};

use crate::{stderr, table};

/// The exit code for lint failures with `--lint-fatal`, as in promtool.
const EXIT_LINT_FAILURE: u8 = 3;

const HELP: &str = "\
Exit codes: 0 on success, 1 if a file has errors, 3 if a lint check fails and --lint-fatal is set.

Examples:
  tricord rules check rules/*.yaml
  tricord rules check < rules.yaml";

/// Validates recording and alerting rule files
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct CheckRulesArguments {
    /// Rule files [default: read from stdin]
    files: Vec<PathBuf>,
    /// Lint checks to run: duplicate-rules, all or none
    #[arg(long, default_value = "duplicate-rules", value_delimiter = ',', value_name = "CHECKS")]
    lint: Vec<LintOption>,
    /// Exit with code 3 if a lint check fails
    #[arg(long)]
    lint_fatal: bool,
    /// Ignore unknown fields in rule files
    #[arg(long)]
    ignore_unknown_fields: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum LintOption {
    /// Rules with the same name and labels
    DuplicateRules,
    /// All lint checks
    All,
    /// No lint checks
    None,
}

/// The result of checking a file, ordered by severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CheckOutcome {
    Valid,
    LintFailure,
    Invalid,
}

/// Runs the command.
pub(super) fn run(arguments: &CheckRulesArguments) -> Result<ExitCode> {
    let mut worst = CheckOutcome::Valid;
    if arguments.files.is_empty() {
        table::print("Checking standard input\n")?;
        worst = check_file("", read_rule_text(std::io::stdin().lock()), arguments)?;
    }
    for file in &arguments.files {
        table::print(&format!("Checking {}\n", file.display()))?;
        let prefix = format!("{}: ", file.display());
        worst = worst.max(check_file(&prefix, read_rule_file(file), arguments)?);
    }
    Ok(match worst {
        CheckOutcome::Invalid => ExitCode::FAILURE,
        CheckOutcome::LintFailure if arguments.lint_fatal => ExitCode::from(EXIT_LINT_FAILURE),
        CheckOutcome::LintFailure | CheckOutcome::Valid => ExitCode::SUCCESS,
    })
}

/// Checks one file and prints the result. `prefix` precedes each error.
fn check_file(prefix: &str, text: Result<String>, arguments: &CheckRulesArguments) -> Result<CheckOutcome> {
    let options = ReadOptions { ignore_unknown_fields: arguments.ignore_unknown_fields };
    let parsed = text.map_err(|error| vec![format!("{error:#}")]).and_then(|text| {
        let prefixed = |errors: Vec<tricord_rules::RuleError>| {
            errors.iter().map(|error| format!("{prefix}{error}")).collect::<Vec<_>>()
        };
        RuleFile::parse(&text, options).map_err(prefixed)
    });
    let file = match parsed {
        Ok(file) => file,
        Err(errors) => {
            stderr::print(&format!("  FAILED:\n{}\n\n", errors.join("\n")));
            return Ok(CheckOutcome::Invalid);
        }
    };
    if file.has_more_documents {
        stderr::print("  WARNING: only the first YAML document is read\n");
    }
    let is_enabled =
        |lint: LintOption| arguments.lint.contains(&lint) && !arguments.lint.contains(&LintOption::None);
    let duplicates = if is_enabled(LintOption::DuplicateRules) || is_enabled(LintOption::All) {
        find_duplicates(&file)
    } else {
        Vec::new()
    };
    if !duplicates.is_empty() {
        let mut text = format!(
            "  FAILED:\n{prefix}{} defined more than once:\n",
            table::format_count(duplicates.len() as u64, "rule")
        );
        for rule in &duplicates {
            let _ = writeln!(text, "  {rule}");
        }
        stderr::print(
            &(text + "Rules with the same name and labels may write conflicting values to one series\n\n"),
        );
        return Ok(CheckOutcome::LintFailure);
    }
    let rules: usize = file.groups.iter().map(|group| group.rules.len() + group.scheduled_rules.len()).sum();
    table::print(&format!("  SUCCESS: {} found\n\n", table::format_count(rules as u64, "rule")))?;
    Ok(CheckOutcome::Valid)
}

/// Returns each combination of name and labels that more than one rule in the file uses, and each repeated
/// ID of SQL rules and roll-ups.
fn find_duplicates(file: &RuleFile) -> Vec<String> {
    let mut counts: BTreeMap<(&str, Labels), usize> = BTreeMap::new();
    for rule in file.groups.iter().flat_map(|group| &group.rules) {
        let labels = rule.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        *counts.entry((&rule.name, Labels::from_pairs(labels))).or_default() += 1;
    }
    let repeated = counts.into_iter().filter(|(_, count)| *count > 1);
    let mut duplicates: Vec<String> = repeated.map(|((name, labels), _)| format!("{name}{labels}")).collect();
    let mut id_counts: BTreeMap<String, usize> = BTreeMap::new();
    for rule in file.groups.iter().flat_map(|group| &group.scheduled_rules) {
        *id_counts.entry(rule.id()).or_default() += 1;
    }
    duplicates.extend(id_counts.into_iter().filter(|(_, count)| *count > 1).map(|(id, _)| id));
    duplicates
}
