//! Runs the guide's commands, with a directory and loopback ports in place of each of its machines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use tempfile::TempDir;
use tricord_testkit::{TestClient, TestProcess, eventually, free_ports};

use super::TIMEOUT;
use crate::BINARY;
use crate::faults::run_tricord;
use crate::server::manual::code_blocks;

const GUIDE: &str = "docs/operate/growing.md";

/// The addresses of one machine.
struct Machine {
    http: String,
    rpc: String,
    otlp_grpc: String,
    otlp_http: String,
}

/// The machines `10.0.0.1` to `10.0.0.4`, by the last number of their address.
pub(super) struct GuideMachines {
    /// The processes with their command lines. Declared before `dir`, so that they are killed first.
    processes: BTreeMap<usize, (TestProcess, String)>,
    machines: BTreeMap<usize, Machine>,
    /// The value of `METADATA`.
    pub(super) metadata: String,
    /// Additional flags of all servers.
    pub(super) flags: Vec<String>,
    dir: TempDir,
}

impl GuideMachines {
    pub(super) fn new(flags: &[&str]) -> Result<Self> {
        let mut machines = BTreeMap::new();
        for number in 1..=4 {
            let [http, rpc, otlp_grpc, otlp_http] =
                free_ports::<4>()?.map(|port| format!("127.0.0.1:{port}"));
            machines.insert(number, Machine { http, rpc, otlp_grpc, otlp_http });
        }

        let members: Vec<&str> = machines.values().take(3).map(|machine| machine.rpc.as_str()).collect();
        let metadata = members.join(",");
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        Ok(Self { processes: BTreeMap::new(), machines, metadata, flags, dir: TempDir::new()? })
    }

    pub(super) fn data_dir(&self, number: usize) -> PathBuf {
        self.dir.path().join(number.to_string())
    }

    pub(super) fn rpc(&self, number: usize) -> &str {
        &self.machines[&number].rpc
    }

    pub(super) fn client(&self, number: usize) -> TestClient {
        TestClient::new(&self.machines[&number].http)
    }

    pub(super) fn log(&self, number: usize) -> Result<String> {
        Ok(self.processes.get(&number).context("no process")?.0.log())
    }

    /// Runs the guide's code block with this number, starting at 1, and returns its output.
    pub(super) async fn run_step(&mut self, step: usize) -> Result<String> {
        let mut blocks = code_blocks("sh")?.into_iter().filter(|block| block.page == GUIDE);
        let block = blocks.nth(step - 1).context("the guide has too few code blocks")?;

        let mut output = String::new();
        for line in block.text.lines() {
            output += &self.run(line).await?;
        }
        Ok(output)
    }

    /// Runs a command, or starts a server and waits until it is ready.
    pub(super) async fn run(&mut self, line: &str) -> Result<String> {
        let is_host = |number: &usize| line.contains(&format!("--rpc-listen 10.0.0.{number}:"));
        let Some(number) = self.machines.keys().copied().find(is_host) else {
            return self.run_command(line).await;
        };

        let data_dir = self.data_dir(number);
        let machine = &self.machines[&number];
        let mut args = vec!["all".to_owned(), "--own-telemetry=false".to_owned()];
        args.extend(self.arguments(&line.replace("/var/lib/tricord", &data_dir.to_string_lossy())));
        args.push(format!("--otlp-grpc-listen={}", machine.otlp_grpc));
        args.push(format!("--otlp-http-listen={}", machine.otlp_http));
        args.extend(self.flags.iter().cloned());

        let name = format!("machine {number}");
        let process = TestProcess::start(&name, Path::new(BINARY), &args, &data_dir.with_extension("log"))?;
        self.processes.insert(number, (process, line.to_owned()));

        let client = self.client(number);
        eventually(TIMEOUT, || client.ready()).await.with_context(|| line.to_owned())?;
        Ok(String::new())
    }

    /// Runs a command that exits, and returns its output.
    pub(super) async fn run_command(&self, line: &str) -> Result<String> {
        let args = self.arguments(line);
        let args: Vec<&str> = args.iter().map(String::as_str).collect();
        tokio::time::timeout(TIMEOUT, run_tricord(&args)).await?.with_context(|| line.to_owned())
    }

    fn arguments(&self, line: &str) -> Vec<String> {
        let mut line = line.replace("METADATA", &self.metadata);
        for (number, machine) in &self.machines {
            line = line.replace(&format!("10.0.0.{number}:7300"), &machine.http);
            line = line.replace(&format!("10.0.0.{number}:7301"), &machine.rpc);
        }
        line.split_whitespace().skip(1).map(str::to_owned).collect()
    }

    pub(super) async fn kill(&mut self, number: usize) -> Result<()> {
        self.processes.get_mut(&number).context("no process")?.0.kill().await
    }

    pub(super) async fn restart(&mut self, number: usize) -> Result<()> {
        let line = self.processes.get(&number).context("no process")?.1.clone();
        self.run(&line).await.map(drop)
    }

    /// Kills a machine's process and deletes its data directory.
    pub(super) async fn destroy(&mut self, number: usize) -> Result<()> {
        self.kill(number).await?;
        Ok(std::fs::remove_dir_all(self.data_dir(number))?)
    }
}
