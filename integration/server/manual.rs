//! Runs the commands in the README and the manual.
//!
//! Code blocks marked `sh tested` run against a server. The other blocks need root, Kubernetes or the
//! reader's own files, so only the subcommands and flags of their `tricord` commands are checked.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag};
use tokio::process::Command;
use tricord_testkit::{SingleProcess, rpc_tls_flag};

use crate::BINARY;

const TUTORIAL: &str = "docs/start/first-data.md";

/// Makes HTTP errors fail a block, and directs `tricord` commands that name no address to the test server.
const PRELUDE: &str = r#"
set -euo pipefail
curl() { command curl --silent --show-error --fail-with-body "$@"; }
tricord() {
    if [[ $1 == tenant && $* != *--metadata* ]]; then set -- "$@" --metadata METADATA; fi
    "$BINARY" "$@"
}
"#;

pub(crate) struct CodeBlock {
    pub(crate) page: String,
    pub(crate) is_tested: bool,
    pub(crate) text: String,
}

/// Returns all code blocks in `language`, in the order of the table of contents. Later pages query the data
/// that earlier pages write.
pub(crate) fn code_blocks(language: &str) -> Result<Vec<CodeBlock>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut pages = vec!["README.md".to_owned()];
    pages.extend(crate::docs::manual_pages());
    let mut blocks = Vec::new();
    for page in pages {
        let markdown = std::fs::read_to_string(root.join(&page))?;
        let mut events = Parser::new(&markdown);
        while let Some(event) = events.next() {
            let Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(info))) = event else { continue };
            if info.split(' ').next() != Some(language) {
                continue;
            }
            let mut text = String::new();
            while let Some(Event::Text(part)) = events.next() {
                text.push_str(&part);
            }
            blocks.push(CodeBlock { page: page.clone(), is_tested: info.ends_with(" tested"), text });
        }
    }
    Ok(blocks)
}

/// Runs `script` with the server's addresses in place of the default ports, and returns its output.
pub(crate) async fn run_script(server: &SingleProcess, script: &str) -> Result<String> {
    let script = format!("{PRELUDE}{script}")
        .replace("127.0.0.1:7300", server.http())
        .replace("127.0.0.1:4318", server.otlp_http())
        .replace("METADATA", server.rpc())
        .replace(" /backup", " ./backup");
    let rpc_tls_file = rpc_tls_flag(&[server.rpc()]).map(|flag| flag.replace("--rpc-tls=", ""));
    let output = Command::new("bash")
        .args(["-c", &script])
        .env("BINARY", BINARY)
        .env("TRICORD_URL", format!("http://{}", server.http()))
        .envs(rpc_tls_file.map(|file| ("TRICORD_RPC_TLS", file)))
        .current_dir(server.dir())
        .output()
        .await?;
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    ensure!(output.status.success(), "{stdout}{}", String::from_utf8_lossy(&output.stderr));
    Ok(stdout)
}

#[tokio::test]
#[ignore = "needs curl and jq"]
async fn tested_blocks_succeed() -> Result<()> {
    let server = SingleProcess::builder(BINARY).flags(["--proxy-enable-admin-api=true"]).start().await?;
    let mut tutorial_output = String::new();
    for block in code_blocks("sh")?.iter().filter(|block| block.is_tested) {
        let output = run_script(&server, &block.text).await;
        let output = output.with_context(|| format!("{}:\n{}", block.page, block.text))?;
        if block.page == TUTORIAL {
            tutorial_output.push_str(&output);
        }
    }
    for expected in [r#""21.5""#, "payment failed: card declined", r#""rootTraceName":"checkout""#] {
        ensure!(
            tutorial_output.contains(expected),
            "the tutorial did not print {expected}: {tutorial_output}"
        );
    }
    Ok(())
}

#[tokio::test]
async fn documented_subcommands_and_flags_exist() -> Result<()> {
    let mut checked = 0;
    for block in code_blocks("sh")? {
        for line in block.text.replace("\\\n", " ").lines() {
            // `kubectl exec` passes on the command after `--`.
            let command = line.split_once(" -- ").map_or(line, |(_, command)| command);
            let Some(args) = command.strip_prefix("tricord ") else { continue };
            let words = shlex::split(args).with_context(|| format!("{}: {line}", block.page))?;
            let args =
                words.iter().map(String::as_str).take_while(|word| !["<", ">", "|", "||"].contains(word));
            let args = args.map(|word| if ["NODE", "MEMBER"].contains(&word) { "1" } else { word });
            // The arguments before `--help` are parsed, but the command does not run.
            let output = Command::new(BINARY).args(args).arg("--help").output().await?;
            let stderr = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "{}: {line}\n{stderr}", block.page);
            checked += 1;
        }
    }
    ensure!(checked > 50, "found only {checked} commands");
    Ok(())
}
