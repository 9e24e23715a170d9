//! Every kind of YAML file accepts the same encodings and rejects duplicate keys.

use std::process::{Command, Output};

use anyhow::{Result, ensure};

use crate::BINARY;

/// The command that checks each kind of file, and a valid file of two lines.
const FILES: [(&[&str], &str); 8] = [
    (&["check"], "route: {receiver: a}\nreceivers: [{name: a}]\n"),
    (&["check"], "group: a\ntopics: [{name: otlp_logs}]\n"),
    (&["config", "--config"], "zone: east\nshards: 4\n"),
    (&["check-web-config"], "http_server_config:\n  <<: {http2: false}\n"),
    (&["check-log-rules"], "rules:\n- {name: noise, <<: {action: drop}}\n"),
    (&["check-scrape-config"], "scrape_configs:\n- {job_name: j, <<: {scheme: https}}\n"),
    (&["rules", "check"], "groups:\n- {name: g, rules: [{record: r, expr: up}]}\n"),
    (&["rules", "test"], "rule_files: []\ntests: []\n"),
];

fn run(args: &[&str], contents: &[u8]) -> Result<Output> {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("file.yaml");
    std::fs::write(&path, contents)?;
    Ok(Command::new(BINARY).args(args).arg(&path).output()?)
}

#[test]
fn files_from_windows_editors_are_accepted() -> Result<()> {
    for (args, text) in FILES {
        let text = format!("\u{feff}---\n{text}---\n").replace('\n', "\r\n");
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for contents in [text.as_bytes(), utf16.as_slice()] {
            let output = run(args, contents)?;
            ensure!(output.status.success(), "{args:?}: {output:?}");
        }
    }
    Ok(())
}

#[test]
fn duplicate_keys_are_rejected_with_their_position() -> Result<()> {
    for (args, text) in FILES {
        let output = run(args, text.repeat(2).as_bytes())?;
        let error = String::from_utf8_lossy(&output.stderr);
        let has_position = error.contains("line 3 column 1") || error.contains("3:1: ");
        ensure!(
            !output.status.success() && error.contains("duplicate key") && has_position,
            "{args:?}: {error}"
        );
    }
    Ok(())
}

#[test]
fn invalid_settings_are_reported_with_their_position() -> Result<()> {
    for text in ["zone: east\nshard: 4\n", "zone: east\nshards: many\n"] {
        let output = run(&["config", "--config"], text.as_bytes())?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(!output.status.success() && error.contains("line 2 column 1"), "{text}: {error}");
    }
    Ok(())
}

#[test]
fn check_names_the_command_for_other_kinds_of_files() -> Result<()> {
    for (args, text) in FILES.iter().filter(|(args, _)| args[0] == "rules") {
        let output = run(&["check"], text.as_bytes())?;
        let error = String::from_utf8_lossy(&output.stderr);
        let command = format!("`tricord {} FILE`", args.join(" "));
        ensure!(output.status.code() == Some(1) && error.contains(&command), "{error}");
    }
    Ok(())
}

#[test]
fn check_recognizes_a_file_and_lists_all_of_its_problems() -> Result<()> {
    let prometheus = "scrape_configs:\n- {job_name: a, azure_sd_configs: [{}]}\n- {job_name: b, port: 1}\n";
    let alertmanager =
        "route: {receiver: a}\nreceivers:\n- {name: a, sns_configs: [{}]}\n- {name: b, jira_configs: [{}]}\n";

    for (text, expected) in
        [(prometheus, ["http_sd_configs", "`port`"]), (alertmanager, ["sns_configs", "jira_configs"])]
    {
        let output = run(&["check"], text.as_bytes())?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.code() == Some(1) && expected.iter().all(|part| error.contains(part)),
            "{error}"
        );
    }
    Ok(())
}
