//! Tests of startup: the precedence of the file, environment variables and flags, and actionable error
//! messages.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::process::Signal;
use tricord_testkit::{SingleProcess, TestProcess, eventually};

use crate::BINARY;
use crate::faults::small_disk::SmallDisk;

const TIMEOUT: Duration = Duration::from_secs(60);
const IS_DEVELOPMENT_BUILD: bool = cfg!(debug_assertions) && crate::PACKAGED_BINARY.is_none();

pub(super) fn run_tricord<S: AsRef<OsStr>>(args: &[S], variables: &[(S, S)]) -> Output {
    let mut command = Command::new(BINARY);
    for (variable, _) in std::env::vars().filter(|(variable, _)| variable.starts_with("TRICORD_")) {
        command.env_remove(variable);
    }
    command.envs(variables.iter().map(|(name, value)| (name.as_ref(), value.as_ref())));
    command.args(args).output().expect("tricord starts")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

#[test]
fn prometheus_flags_get_an_error_that_names_their_replacements() {
    let flags = ["config", "--storage.tsdb.retention.time=15d", "--config.file", "prometheus.yml"];
    let output = run_tricord(&flags, &[]);

    let error = text(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{error}");
    for advice in ["--storage.tsdb.retention.time: use --retention", "--config.file: use --scrape-config"] {
        assert!(error.contains(advice), "{error}");
    }
}

#[test]
fn flags_override_variables_which_override_the_file() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tricord.yaml");
    std::fs::write(
        &file,
        "retention: 90d\nzone: from-file\nhttp_listen: 127.0.0.1:1\nproxy:\n  max_samples: 7\n",
    )?;
    let file = file.to_string_lossy();
    let variables = [
        ("TRICORD_ZONE", "from-variable"),
        ("TRICORD_PROXY_MAX_SERIES", "8"),
        ("TRICORD_HTTP_LISTEN", "127.0.0.1:2"),
    ];
    let flags = [
        "config",
        "--config",
        &file,
        "--http-listen",
        "127.0.0.1:3",
        "--metadata",
        "a:1,b:2",
        "--own-telemetry=false",
    ];
    let output = run_tricord(&flags, &variables);
    assert!(output.status.success(), "{}", text(&output.stderr));
    let printed = text(&output.stdout);
    for line in [
        "retention: 90d",
        "zone: from-variable",
        "http_listen: 127.0.0.1:3",
        "  max_samples: 7",
        "  max_series: 8",
        "metadata:\n- a:1\n- b:2",
        "own_telemetry: false",
    ] {
        assert!(printed.contains(line), "no {line:?} in\n{printed}");
    }

    // The output is a valid configuration file that round-trips.
    let printed_file = dir.path().join("again.yaml");
    std::fs::write(&printed_file, &printed)?;
    let output = run_tricord(&["config", "--config", &printed_file.to_string_lossy()], &[]);
    assert_eq!(text(&output.stdout), printed);
    Ok(())
}

#[test]
fn setting_flags_may_precede_the_subcommand() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tricord.yaml");
    std::fs::write(&file, "retention: 90d\nzone: from-file\nhttp_listen: 127.0.0.1:1\n")?;
    let other_file = dir.path().join("other.yaml");
    std::fs::write(&other_file, "zone: from-variable\n")?;
    let file = file.to_string_lossy();
    let variables = [("TRICORD_CONFIG", other_file.to_str().unwrap())];
    let after = run_tricord(&["config", "--config", &file, "--retention", "7d"], &variables);
    assert!(after.status.success() && text(&after.stdout).contains("zone: from-file"), "{after:?}");
    let before =
        run_tricord(&["--config", &file, "--retention", "9d", "config", "--retention", "7d"], &variables);
    assert_eq!(text(&before.stdout), text(&after.stdout), "{}", text(&before.stderr));

    // Client commands also read settings that precede the subcommand.
    let metadata = ["--metadata", "127.0.0.1:1", "cluster", "status"];
    for command in [&metadata[..], &["query", "up"]] {
        let args = [&["--config", &file][..], command].concat();
        let error = text(&run_tricord(&args, &[]).stderr);
        assert!(error.contains("127.0.0.1:1"), "{args:?}: {error}");
    }
    for (args, expected_error) in [
        (["--config", &file, "check", "/nowhere"], "`tricord check` does not accept --config"),
        (["--metadata", "127.0.0.1:1", "query", "up"], "`tricord query` does not accept --metadata"),
    ] {
        let output = run_tricord(&args, &[]);
        assert_eq!(output.status.code(), Some(2));
        assert!(text(&output.stderr).contains(expected_error), "{args:?}: {}", text(&output.stderr));
    }
    Ok(())
}

#[test]
fn empty_section_keeps_defaults() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tricord.yaml");
    std::fs::write(
        &file,
        "retention_classes:\nmetadata:\ningester:\n  # max_body_bytes: 1\n  limits:\n    named:\nproxy: {}\n",
    )?;
    let output = run_tricord(&["config", "--config", &file.to_string_lossy()], &[]);
    assert_eq!(text(&output.stdout), text(&run_tricord(&["config"], &[]).stdout), "{}", text(&output.stderr));
    std::fs::write(&file, "ingestr:\n")?;
    let output = run_tricord(&["config", "--config", &file.to_string_lossy()], &[]);
    assert!(text(&output.stderr).contains("unknown setting \"ingestr\""), "{}", text(&output.stderr));
    std::fs::write(&file, "retention:\n")?;
    let output = run_tricord(&["config", "--config", &file.to_string_lossy()], &[]);
    assert!(text(&output.stderr).contains("retention: missing value"), "{}", text(&output.stderr));
    Ok(())
}

#[test]
fn invalid_settings_are_named_in_errors() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("tricord.yaml");
    std::fs::write(&file, "retntion: 90d\n")?;
    let path = file.to_string_lossy();
    let cases: [(&[&str], &str); 19] = [
        (&["config", "--config", &path], "retntion"),
        (&["config", "--config", "/nowhere/tricord.yaml"], "/nowhere/tricord.yaml"),
        (&["config", "--shards", "many"], "shards"),
        (&["--no-such-flag"], "--no-such-flag"),
        (&["config", "--log", "a=b=c"], "log filter"),
        (&["config", "--querier-fsync", "maybe"], "\"maybe\" is not one of always, interval"),
        (&["config", "--memory-limit", "0"], "memory_limit"),
        (&["config", "--http-listen", "7300"], "http_listen"),
        (&["config", "--retention", "soon"], "retention"),
        (&["config", "--retention-classes", "{short: soon}"], "retention class \"short\""),
        (&["config", "--retention-classes", "{default: 3d}"], "retention class \"default\""),
        (&["config", "--ingester-limits-named-retention-class", "x"], "not defined in retention_classes"),
        (
            &["config", "--retention-logs", "[{selector: '{a=', period: 3d}]"],
            "retention_logs, {a=: parse error",
        ),
        (
            &["config", "--retention-logs", "[{selector: '{a=\"b\"}', period: soon}]"],
            "retention_logs.0.period",
        ),
        (&["config", "--retention-logs", "[{selector: '{a=\"b\"}', period: 5m}]"], "at least 1h"),
        (&["config", "--shards", "0"], "invalid shard count 0"),
        (&["config", "--proxy-query-timeout", "fast"], "query_timeout"),
        (&["config", "--replicas", "2", "--min-insync", "3"], "min_insync"),
        (&["local-cluster", "--data-nodes", "2", "--min-insync", "3"], "2 data nodes"),
    ];
    for (args, expected) in cases {
        let output = run_tricord(args, &[]);
        assert!(!output.status.success(), "{args:?} succeeded");
        assert!(text(&output.stderr).contains(expected), "{args:?}: {}", text(&output.stderr));
    }
    let output =
        run_tricord(&["config"], &[("TRICORD_RETNTION", "90d"), ("TRICORD_PROXY_SERVICE_HOST", "10.0.0.1")]);
    let error = text(&output.stderr);
    assert!(output.status.success() && error.contains("TRICORD_RETNTION"), "{error}");
    assert!(!error.contains("SERVICE_HOST"), "{error}");
    Ok(())
}

#[test]
fn help_describes_commands_and_settings() {
    let help = text(&run_tricord(&["--help"], &[]).stdout);
    for expected in
        ["traces and logs", "tricord local-cluster", "--http-listen", "TRICORD_RETENTION", "curl", "Examples"]
    {
        assert!(help.contains(expected), "no {expected} in\n{help}");
    }
    // A metadata member serves neither the query APIs nor OTLP, so its help must name the roles that do.
    let metadata = text(&run_tricord(&["metadata", "--help"], &[]).stdout);
    let metadata = metadata.split_whitespace().collect::<Vec<_>>().join(" ");
    for expected in ["APIs on proxies", "OTLP over gRPC on ingesters"] {
        assert!(metadata.contains(expected), "no {expected} in\n{metadata}");
    }
    let ingester = text(&run_tricord(&["ingester", "--help"], &[]).stdout);
    for expected in
        ["--ingester-max-body-bytes", "decompression", "--ingester-limits-named-rate", "per second"]
    {
        assert!(ingester.contains(expected), "no {expected} in\n{ingester}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn second_process_reports_data_dir_or_port_in_use() -> Result<()> {
    let running = SingleProcess::start(BINARY).await?;
    let data_dir = format!("--data-dir={}", running.data_dir().display());
    let output = run_tricord(&[&data_dir], &[]);
    assert!(!output.status.success());
    let error = text(&output.stderr);
    assert!(error.contains("in use by process") && error.contains("--data-dir"), "{error}");

    let other_data_dir = format!("--data-dir={}", running.dir().join("other").display());
    let http = format!("--http-listen={}", running.http());
    let output = run_tricord(&[&other_data_dir, &http], &[]);
    assert!(!output.status.success());
    let error = text(&output.stderr);
    assert!(error.contains("port is in use") && error.contains("--http-listen"), "{error}");
    Ok(())
}

/// The process waits for free space, and fails if it is stopped before then.
#[tokio::test]
#[ignore = "needs user namespaces"]
async fn startup_reports_full_disk() -> Result<()> {
    let disk = SmallDisk::mount(1).await?;
    disk.fill()?;

    let mut command = disk.wrapper();
    command.extend([BINARY.to_owned(), disk.data_dir_flag()]);
    command
        .extend(["http", "rpc", "otlp-grpc", "otlp-http"].map(|name| format!("--{name}-listen=127.0.0.1:0")));
    let log = tempfile::NamedTempFile::new()?;
    let mut tricord =
        TestProcess::start_with_exact_args("tricord", Path::new(&command[0]), &command[1..], log.path())?;

    eventually(TIMEOUT, || async {
        let log = tricord.log();
        ensure!(log.contains("is full; free up space"), "{log}");
        Ok(())
    })
    .await?;

    tricord.signal(Signal::TERM)?;
    let status = tricord.wait_for_exit(TIMEOUT).await?;
    ensure!(status.is_some_and(|status| !status.success()), "{}", tricord.log());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn version_flag_banner_and_build_metric_report_the_commit() -> Result<()> {
    let version = env!("CARGO_PKG_VERSION");
    let output = text(&run_tricord(&["--version"], &[]).stdout);
    let commit =
        output.strip_prefix(&format!("tricord {version} (")).and_then(|rest| rest.strip_suffix(")\n"));
    let commit = commit.unwrap_or_else(|| panic!("unexpected version: {output}"));

    // A source archive has no commit.
    let git = Command::new("git").args(["-C", env!("CARGO_MANIFEST_DIR"), "rev-parse", "HEAD"]).output();
    if git.is_ok_and(|git| git.status.success()) {
        assert_ne!(commit, "unknown");
    }

    let tricord = SingleProcess::start(BINARY).await?;
    let metrics = tricord.client().metrics_text().await?;
    let profile = if IS_DEVELOPMENT_BUILD { r#",profile="dev""# } else { "" };
    let build_info = format!(r#"tricord_build_info{{version="{version}",revision="{commit}"{profile}}} 1"#);
    assert!(metrics.contains(&build_info), "{metrics}");

    let banner = format!("tricord {version} ({commit}) is ready");
    tricord.wait_for_log(TIMEOUT, &banner).await
}

#[tokio::test]
async fn only_the_development_build_says_so_in_its_version_and_banner() -> Result<()> {
    let tricord = SingleProcess::start(BINARY).await?;
    let banner = eventually(TIMEOUT, || async {
        let log = tricord.log();
        ensure!(log.contains("Press Ctrl-C"), "no banner in {log}");
        Ok(log)
    })
    .await?;
    let version = text(&run_tricord(&["--version"], &[]).stderr);

    for output in [banner, version] {
        assert_eq!(output.contains("development build"), IS_DEVELOPMENT_BUILD, "{output}");
    }
    Ok(())
}

#[test]
fn jemalloc_reads_the_compiled_options() {
    let output = run_tricord(&["--version"], &[("_RJEM_MALLOC_CONF", "confirm_conf:true")]);

    let report = text(&output.stderr);
    assert!(report.contains("Set conf value: dirty_decay_ms:2000"), "{report}");
    assert!(!report.contains("Invalid conf"), "{report}");
}
