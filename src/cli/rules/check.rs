//! `tricord rules check`: validates rule files and reports all of their errors.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use tricord_model::Labels;
use tricord_rules::{ReadOptions, RuleFile};

use crate::cli::{stderr, table};
use crate::config::file::{read_rule_file, read_rule_text};

/// The exit code for lint failures with `--lint-fatal`, as in promtool.
const DOUBTFUL: u8 = 3;

const HELP: &str = "\
Ends with 0 where all is well, 1 where a file has errors, and 3 where --lint-fatal is given and something is doubtful.

Examples:
  tricord rules check rules/*.yaml
  tricord rules check < rules.yaml";

/// Validates recording and alerting rule files
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct Arguments {
    /// Rule files [default: read from stdin]
    files: Vec<PathBuf>,
    /// Lint checks to run: duplicate-rules, all or none
    #[arg(long, default_value = "duplicate-rules", value_delimiter = ',', value_name = "WHAT")]
    lint: Vec<Lint>,
    /// Exit with code 3 if a lint check fails
    #[arg(long)]
    lint_fatal: bool,
    /// Ignore unknown fields in rule files
    #[arg(long)]
    ignore_unknown_fields: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Lint {
    /// Rules with the same name and labels
    DuplicateRules,
    /// All lint checks
    All,
    /// No lint checks
    None,
}

/// The result of checking a file, ordered by severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Verdict {
    Good,
    Doubtful,
    Wrong,
}

/// Runs the command.
pub(super) fn run(arguments: &Arguments) -> Result<ExitCode> {
    let mut worst = Verdict::Good;
    if arguments.files.is_empty() {
        table::print("Checking standard input\n")?;
        worst = check("", read_rule_text(std::io::stdin().lock()), arguments)?;
    }
    for file in &arguments.files {
        table::print(&format!("Checking {}\n", file.display()))?;
        let name = format!("{}: ", file.display());
        worst = worst.max(check(&name, read_rule_file(file), arguments)?);
    }
    Ok(match worst {
        Verdict::Wrong => ExitCode::FAILURE,
        Verdict::Doubtful if arguments.lint_fatal => ExitCode::from(DOUBTFUL),
        Verdict::Doubtful | Verdict::Good => ExitCode::SUCCESS,
    })
}

/// Checks one file and prints the result. `prefix` precedes each error.
fn check(name: &str, text: Result<String>, arguments: &Arguments) -> Result<Verdict> {
    let options = ReadOptions { ignore_unknown_fields: arguments.ignore_unknown_fields };
    let read = text.map_err(|error| vec![format!("{error:#}")]).and_then(|text| {
        let prefixed = |errors: Vec<tricord_rules::RuleError>| {
            errors.iter().map(|error| format!("{name}{error}")).collect::<Vec<_>>()
        };
        RuleFile::read(&text, options).map_err(prefixed)
    });
    let file = match read {
        Ok(file) => file,
        Err(errors) => {
            stderr::print(&format!("  FAILED:\n{}\n\n", errors.join("\n")));
            return Ok(Verdict::Wrong);
        }
    };
    if file.has_more_documents {
        stderr::print("  WARNING: only the first YAML document is read\n");
    }
    let lints = |lint: Lint| arguments.lint.contains(&lint) && !arguments.lint.contains(&Lint::None);
    let duplicates = match lints(Lint::DuplicateRules) || lints(Lint::All) {
        true => duplicates(&file),
        false => Vec::new(),
    };
    if !duplicates.is_empty() {
        let mut text =
            format!("  FAILED:\n{name}{} more than once:\n", table::many(duplicates.len() as u64, "rule"));
        for rule in &duplicates {
            let _ = writeln!(text, "  {rule}");
        }
        stderr::print(
            &(text + "Rules with one name and the same labels may write different values to one series\n\n"),
        );
        return Ok(Verdict::Doubtful);
    }
    let rules: usize = file.groups.iter().map(|group| group.rules.len()).sum();
    table::print(&format!("  SUCCESS: {} found\n\n", table::many(rules as u64, "rule")))?;
    Ok(Verdict::Good)
}

/// Returns each combination of name and labels that more than one rule in the file uses.
fn duplicates(file: &RuleFile) -> Vec<String> {
    let mut counts: BTreeMap<(&str, Labels), usize> = BTreeMap::new();
    for rule in file.groups.iter().flat_map(|group| &group.rules) {
        let labels = rule.labels.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        *counts.entry((&rule.name, Labels::from_pairs(labels))).or_default() += 1;
    }
    let several = counts.into_iter().filter(|(_, count)| *count > 1);
    several.map(|((name, labels), _)| format!("{name}{labels}")).collect()
}
