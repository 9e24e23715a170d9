//! Tests that `-h` fits one screen and that `--help` is complete.

use std::process::Command;

use crate::BINARY;

const MAX_SUMMARY_LINES: usize = 40;

/// Returns the output of `tricord ARGS` in a terminal that is `columns` wide.
fn run_tricord(args: &str, columns: usize) -> String {
    let mut command = Command::new(BINARY);
    command.args(args.split_whitespace()).env("COLUMNS", columns.to_string()).env("NO_COLOR", "1");

    let output = command.output().expect("tricord starts");
    assert!(output.status.success(), "tricord {args}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns the subcommands that the `--help` of `command` lists.
fn subcommands(command: &str) -> Vec<String> {
    let help = run_tricord(&format!("{command} --help"), 120);
    let section = help.lines().skip_while(|line| *line != "Commands:").skip(1);

    section
        .take_while(|line| !line.is_empty())
        .filter(|line| !line.starts_with("   "))
        .filter_map(|line| line.split_whitespace().next())
        .filter(|name| *name != "help")
        .map(str::to_owned)
        .collect()
}

#[test]
fn summary_lists_all_commands_and_the_common_flags() {
    let summary = run_tricord("-h", 80);
    assert!(summary.lines().count() <= MAX_SUMMARY_LINES, "{summary}");

    let groups = summary.lines().skip_while(|line| *line != "Commands:").skip(1);
    let mut listed: Vec<&str> = groups
        .take_while(|line| !line.is_empty())
        .filter_map(|line| line.split_once(':'))
        .flat_map(|(_, names)| names.trim().split(", "))
        .collect();
    let mut commands = subcommands("");
    listed.sort_unstable();
    commands.sort_unstable();
    assert_eq!(commands, listed);

    for expected in ["--config", "--data-dir", "--retention", "[default: 127.0.0.1:7300]", "--help"] {
        assert!(summary.contains(expected), "no {expected} in\n{summary}");
    }
}

#[test]
fn summary_of_every_subcommand_fits_one_screen() {
    let mut pending = subcommands("");
    assert!(!pending.is_empty());

    while let Some(command) = pending.pop() {
        let summary = run_tricord(&format!("{command} -h"), 120);
        assert!(summary.lines().count() <= MAX_SUMMARY_LINES, "{summary}");
        pending.extend(subcommands(&command).iter().map(|name| format!("{command} {name}")));
    }
}

#[test]
fn full_help_lists_every_setting_by_topic() {
    let help = run_tricord("--help", 120);
    for topic in ["Listeners:", "Security:", "Storage and retention:", "Cluster:", "Tenant limits:"] {
        assert!(help.lines().any(|line| line == topic), "no {topic} in\n{help}");
    }

    let reference = run_tricord("config --page", 120);
    let flags: Vec<&str> = reference
        .lines()
        .filter(|line| line.starts_with("| `"))
        .filter_map(|row| row.split('`').nth(3))
        .collect();
    assert!(flags.len() > 100, "{flags:?}");

    let listed: Vec<&str> = help.lines().filter_map(|line| line.trim().split([' ', '[']).next()).collect();
    for flag in flags {
        assert!(listed.contains(&flag), "no {flag} in\n{help}");
    }
}
