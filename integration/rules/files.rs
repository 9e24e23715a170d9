//! Compares `tricord rules check` and `tricord rules test` with Debian's promtool.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use crate::BINARY;

/// Runs the same command on `file` with Tricord and promtool, and returns their outputs in that order.
fn run_both_tools(promtool_args: [&str; 2], file: &Path) -> Result<[Output; 2]> {
    let [verb, noun] = promtool_args;
    let ours = Command::new(BINARY).args([noun, verb]).arg(file).output()?;
    Ok([ours, Command::new("promtool").args(promtool_args).arg(file).output()?])
}

fn stderr_text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// Returns the `line:column` positions that start the error lines. Skips `0:0`, which promtool prints for an
/// unknown position.
fn error_positions(errors: &str, file: &Path) -> Vec<String> {
    let prefix = format!("{}: ", file.display());
    let is_position = |word: &&str| {
        let numbers = word.split_once(':').map(|(line, column)| (line.parse::<u32>(), column.parse::<u32>()));
        matches!(numbers, Some((Ok(1..), Ok(1..))))
    };
    let lines = errors.lines().filter_map(|line| line.strip_prefix(&prefix));
    lines.flat_map(|line| line.split(": ").take_while(is_position).map(str::to_owned)).collect()
}

#[test]
#[ignore = "needs Prometheus"]
fn rejects_same_rules_at_same_positions_as_promtool() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("rules.yaml");
    let rule = |rule: &str| format!("groups:\n  - name: g\n    interval: 30s\n    rules:\n      - {rule}\n");
    let valid = [
        String::new(),
        rule("{record: 'a:b', expr: 1, labels: {a: 1}}"),
        rule("{alert: a b, expr: up, for: 1h30m, annotations: {a: '{{ $value | humanize }}'}}"),
        "groups: [{name: a, rules: [&x {record: a, expr: up}, {<<: *x, record: b}]}, {name: b, rules: []}]"
            .to_owned(),
    ];
    let invalid = [
        rule("{record: a, alert: b, expr: up}"),
        rule("{expr: up}"),
        rule("{record: a}"),
        rule("{record: a, expr: rate(up)}"),
        rule("\n          record: a\n          expr: |\n            up +\n"),
        rule("{record: a, expr: up, for: 1m, annotations: {a: b}}"),
        rule("{record: 'a{b=\"c\"}', expr: up}"),
        rule("{record: a, expr: up, labels: {__name__: b}}"),
        rule("{alert: a, expr: up, for: 1 minute}"),
        rule("{alert: a, expr: up, labels: {a: '{{ $label.a }}'}}"),
        rule("{alert: a, expr: up, annotations: {a: '{{ $value * 2 }}'}}"),
        rule("{alert: a, expr: up, annotation: {}}"),
        rule("{alert: a, expr: up, alert: b}"),
        "groups:\n- name: a\n- name: a\n- name: ''\n".to_owned(),
        "groups: 1".to_owned(),
        "groups: [".to_owned(),
    ];
    for (text, should_pass) in
        valid.iter().map(|text| (text, true)).chain(invalid.iter().map(|text| (text, false)))
    {
        fs::write(&file, text)?;
        let [ours, theirs] = run_both_tools(["check", "rules"], &file)?;
        let (our_errors, their_errors) = (stderr_text(&ours), stderr_text(&theirs));
        ensure!(ours.status.success() == should_pass, "{text}: {our_errors}");
        ensure!(theirs.status.success() == should_pass, "promtool differs: {text}: {their_errors}");
        let our_positions = error_positions(&our_errors, &file);
        let missing: Vec<_> = error_positions(&their_errors, &file)
            .into_iter()
            .filter(|position| !our_positions.contains(position))
            .collect();
        ensure!(
            missing.is_empty(),
            "promtool reports errors at {missing:?}, but Tricord does not: {our_errors}"
        );
    }
    Ok(())
}

#[test]
#[ignore = "needs Prometheus"]
fn duplicate_rules_are_lint_warnings() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("rules.yaml");
    fs::write(
        &file,
        "groups: [{name: a, rules: [{record: a, expr: up}]}, {name: b, rules: [{record: a, expr: x}]}]",
    )?;
    for program in [&["promtool", "check", "rules"], &[BINARY, "rules", "check"]] {
        for (flags, code) in [(&[][..], 0), (&["--lint-fatal"], 3), (&["--lint-fatal", "--lint=none"], 0)] {
            let output = Command::new(program[0]).args(&program[1..]).args(flags).arg(&file).output()?;
            ensure!(output.status.code() == Some(code), "{program:?} {flags:?}: {output:?}");
        }
    }
    Ok(())
}

const RULES: &str = r#"
groups:
- name: first
  rules:
  - {record: 'up:sum', expr: sum by (job) (up)}
  - alert: Down
    expr: up == 0
    for: 2m
    labels: {severity: page}
    annotations: {summary: '{{ $labels.instance }} is {{ $value }}'}
- name: second
  rules:
  - {alert: NoneLeft, expr: 'up:sum == 0'}
  - {record: 'alerts:count', expr: 'count by (alertname) (ALERTS{alertstate="firing"})'}
"#;

/// Returns a unit test file for [`RULES`] with the given expectations.
fn test_file(expected: &str) -> String {
    format!(
        r#"
rule_files: ['ru*.yaml']
group_eval_order: [first, second]
tests:
- interval: 1m
  input_series:
  - {{series: 'up{{job="a",instance="1"}}', values: '1 0x5 1 _ stale'}}
  - {{series: 'up{{job="a",instance="2"}}', values: '1x3 0x9'}}
{expected}"#
    )
}

#[test]
#[ignore = "needs Prometheus"]
fn unit_test_verdicts_match_promtool() -> Result<()> {
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("rules.yaml"), RULES)?;
    let file = dir.path().join("tests.yaml");
    let alert = |expected: &str| test_file(&format!("  alert_rule_test: [{expected}]"));
    let query = |expected: &str| test_file(&format!("  promql_expr_test: [{expected}]"));
    let down =
        "{eval_time: 3m, alertname: Down, exp_alerts: [{exp_labels: {job: a, instance: 1, severity: page}, ";
    let count = |alert: &str| format!("{{labels: 'alerts:count{{alertname=\"{alert}\"}}', value: 1}}");
    let cases = [
        (alert(&format!("{down}exp_annotations: {{summary: 1 is 0}}}}]}}")), true),
        (alert(&format!("{down}exp_annotations: {{summary: 1 is 1}}}}]}}")), false),
        (alert(&format!("{down}}}]}}")), false),
        (alert("{eval_time: 2m59s, alertname: Down}"), true),
        (alert("{eval_time: 3m, alertname: Down}"), false),
        (alert("{eval_time: 4m, alertname: NoneLeft, exp_alerts: [{exp_labels: {job: a}}]}"), true),
        (alert("{eval_time: 3m, alertname: NoneLeft}"), true),
        (alert("{eval_time: 3m}"), false),
        (
            query("{expr: 'up:sum', eval_time: 1m, exp_samples: [{labels: 'up:sum{job=\"a\"}', value: 1}]}"),
            true,
        ),
        (
            query(
                "{expr: 'up:sum', eval_time: 1m, exp_samples: [{labels: 'up:sum{job=\"a\"}', value: 1.1}]}",
            ),
            false,
        ),
        (query("{expr: 'up:sum', eval_time: 1m}"), false),
        (query("{expr: sum(, eval_time: 1m}"), false),
        (
            query("{expr: up / 0 * 0, eval_time: 0, exp_samples: [{labels: '{job=\"a\"}', value: .nan}]}"),
            false,
        ),
        (
            query(&format!(
                "{{expr: 'alerts:count', eval_time: 4m, exp_samples: [{}, {}]}}",
                count("Down"),
                count("NoneLeft")
            )),
            true,
        ),
        (test_file("  other: 1"), false),
        ("rule_files: [none.yaml]\ntests: [{}]".to_owned(), true),
        ("tests: [{input_series: [{series: 'up{', values: 1}]}]".to_owned(), false),
        ("group_eval_order: [a, a]\ntests: []".to_owned(), false),
    ];
    for (text, should_pass) in cases {
        fs::write(&file, &text)?;
        let [ours, theirs] = run_both_tools(["test", "rules"], &file)?;
        ensure!(ours.status.success() == should_pass, "{text}: {}", stderr_text(&ours));
        ensure!(theirs.status.success() == should_pass, "promtool differs: {text}: {}", stderr_text(&theirs));
    }
    Ok(())
}

/// Returns recording and alerting rules with random expressions and random `for` and `keep_firing_for`
/// durations.
fn random_rules(rng: &mut StdRng) -> String {
    let rules = ["{record: 'up:count', expr: count(up)}", "{alert: Zero, expr: up == 0}"];
    let mut text = format!("groups:\n- name: g\n  rules:\n  - {}\n  - {}\n", rules[0], rules[1]);
    for index in 0..4 {
        let (pending, keep_firing) = (rng.random_range(0..4), rng.random_range(0..4));
        let expr = ["up == 0", "up > 0", "up:count < 2", "absent(up)"][rng.random_range(0..4)];
        let _ = writeln!(
            text,
            "  - {{alert: A{index}, expr: '{expr}', for: {pending}m, keep_firing_for: {keep_firing}m, labels: {{l: v{index}}}}}"
        );
    }
    text + "  - {record: 'firing:count', expr: 'count by (alertname) (ALERTS{alertstate=\"firing\"})'}\n"
}

fn random_input(rng: &mut StdRng) -> String {
    let mut text = "tests:\n- interval: 1m\n  input_series:\n".to_owned();
    for instance in 0..2 {
        // Keep gaps short, because Debian's promtool still sees a sample that is exactly as old as the
        // lookback delta.
        let choices =
            |index: usize| if index.is_multiple_of(3) { &["0", "1"][..] } else { &["0", "1", "_", "stale"] };
        let values: Vec<&str> =
            (0..30).map(choices).map(|choices| choices[rng.random_range(0..choices.len())]).collect();
        let _ =
            writeln!(text, "  - {{series: 'up{{instance=\"{instance}\"}}', values: '{}'}}", values.join(" "));
    }
    text + "  promql_expr_test:\n"
}

/// Converts the series that `tricord rules test --debug` prints into one expectation per minute.
fn expectations_from_debug_output(data: &str) -> Result<String> {
    let mut minutes: BTreeMap<u32, Vec<String>> = (0..30).map(|minute| (minute, Vec::new())).collect();
    let recorded = ["ALERTS", "ALERTS_FOR_STATE", "up:count", "firing:count"];
    for line in data.lines() {
        let Some((labels, points)) = line.split_once("} ") else { continue };
        if !recorded.iter().any(|name| labels.contains(&format!("__name__=\"{name}\""))) {
            continue;
        }
        for point in points.split(' ') {
            let (value, time) = point.split_once('@').context("point has no timestamp")?;
            let samples = minutes
                .get_mut(&(time.parse::<u32>()? / 60))
                .context("timestamp is outside the test range")?;
            if value != "NaN" {
                samples.push(format!("{{labels: '{labels}}}', value: {value}}}"));
            }
        }
    }
    let mut text = String::new();
    for (minute, samples) in minutes {
        let expr = r#"{__name__=~"ALERTS.*|.+:count"}"#;
        let _ = writeln!(
            text,
            "  - {{expr: '{expr}', eval_time: {minute}m, exp_samples: [{}]}}",
            samples.join(", ")
        );
    }
    Ok(text)
}

/// Uses Tricord's results on random data as promtool's expectations: alert states, activation times and
/// series recorded from `ALERTS`.
#[test]
#[ignore = "needs Prometheus"]
fn alerts_on_random_data_match_promtool() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tests.yaml");
    for seed in 0..20 {
        let rng = &mut StdRng::seed_from_u64(seed);
        fs::write(dir.path().join("rules.yaml"), random_rules(rng))?;
        let input = format!("rule_files: [rules.yaml]\n{}", random_input(rng));
        let last = "  - {expr: vector(1), eval_time: 29m, exp_samples: [{value: 1}]}\n";
        fs::write(&file, format!("{input}{last}"))?;
        let ours = Command::new(BINARY).args(["rules", "test", "--debug"]).arg(&file).output()?;
        let data = stderr_text(&ours);
        ensure!(ours.status.success() && data.contains("ALERTS"), "seed {seed}: {data}");
        fs::write(&file, format!("{input}{}", expectations_from_debug_output(&data)?))?;
        let [ours, theirs] = run_both_tools(["test", "rules"], &file)?;
        ensure!(ours.status.success(), "seed {seed}: {}", stderr_text(&ours));
        ensure!(theirs.status.success(), "seed {seed}: promtool differs: {}", stderr_text(&theirs));
    }
    Ok(())
}

/// Files from promtool's upstream tests, with their arguments and expected exit codes. Debian's promtool is
/// too old to run them.
const UPSTREAM_CASES: [(&str, &[&str], i32); 20] = [
    ("unittest.yml", &["test"], 0),
    ("long-period.yml", &["test"], 0),
    ("at-modifier-test.yml", &["test"], 0),
    ("negative-offset-test.yml", &["test"], 0),
    ("no-test-group-interval.yml", &["test"], 0),
    ("start-time-test.yml", &["test"], 0),
    ("bad-input-series.yml", &["test"], 1),
    ("bad-promql.yml", &["test"], 1),
    ("bad-rules-syntax-test.yml", &["test"], 1),
    ("bad-rules-error-test.yml", &["test"], 1),
    ("failing.yml", &["test"], 1),
    ("rules_run.yml", &["test"], 1),
    ("rules_run.yml", &["test", "--run", "correct"], 0),
    ("rules_run_fuzzy.yml", &["test", "--run", "correct"], 0),
    ("rules_run_fuzzy.yml", &["test", "--run", "wrong"], 1),
    ("rules_run_no_fuzzy.yml", &["test"], 1),
    ("rules_run_extrafields.yml", &["test", "--ignore-unknown-fields"], 0),
    ("rules.yml", &["check"], 0),
    ("rules-bad.yml", &["check"], 1),
    ("prometheus-rules.lint.yml", &["check", "--lint-fatal"], 3),
];

// scripts/test.sh selects this test by the prefix `promtools_own_files`.
#[test]
#[ignore = "needs PROMTOOL_DIR"]
fn promtools_own_files_give_expected_exit_codes() -> Result<()> {
    let dir = PathBuf::from(std::env::var_os("PROMTOOL_DIR").context("PROMTOOL_DIR is not set")?);
    for (name, arguments, code) in UPSTREAM_CASES {
        let file = dir.join(name);
        ensure!(file.exists(), "{} is missing", file.display());
        let output = Command::new(BINARY).arg("rules").args(arguments).arg(&file).output()?;
        ensure!(output.status.code() == Some(code), "{name} {arguments:?}: {output:?}");
    }
    Ok(())
}
