//! Runs `tricord local-cluster` and lets a test control each of its processes.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use tempfile::TempDir;

use crate::client::TestClient;
use crate::ports::free_base_port;
use crate::process::TestProcess;
use crate::wait::{START_TIMEOUT, eventually};

/// The number of consecutive ports that `tricord local-cluster` assigns to each process.
const PORTS_PER_PROCESS: u16 = 10;

/// The size and settings of a test cluster.
#[derive(Clone, Debug)]
pub struct ClusterTopology {
    /// Number of metadata members.
    pub metadata: u16,
    /// Number of data nodes.
    pub data_nodes: u16,
    /// Number of ingesters.
    pub ingesters: u16,
    /// Number of query proxies.
    pub proxies: u16,
    /// Number of shards.
    pub shards: u32,
    /// Number of replicas per shard.
    pub replicas: u32,
    /// Number of in-sync replicas that a write requires.
    pub min_insync: u32,
    /// Whether `local-cluster` restarts processes that exit. If not, the test restarts them.
    pub auto_restart: bool,
    /// Extra flags for every process.
    pub flags: Vec<String>,
}

impl Default for ClusterTopology {
    /// Three metadata members, three data nodes, one ingester and one proxy. Shards have three replicas, of
    /// which a write requires two. Self-monitoring is off.
    fn default() -> Self {
        Self {
            metadata: 3,
            data_nodes: 3,
            ingesters: 1,
            proxies: 1,
            shards: 16,
            replicas: 3,
            min_insync: 2,
            auto_restart: false,
            flags: vec!["--own-telemetry=false".to_owned()],
        }
    }
}

/// A process of the cluster, as listed in `cluster.json`.
#[derive(Clone, Debug, Deserialize)]
pub struct ClusterMember {
    /// `metadata`, `querier`, `ingester` or `proxy`.
    pub role: String,
    /// The process name, such as `querier-2`.
    pub name: String,
    /// The node ID that the metadata service assigned, or else the process's number within its role.
    pub id: u64,
    /// The process ID.
    pub pid: u32,
    /// `host:port` of its HTTP listener.
    pub http: String,
    /// `host:port` of its internal RPC listener.
    pub rpc: Option<String>,
    /// `host:port` of its OTLP gRPC listener.
    pub otlp_grpc: Option<String>,
    /// `host:port` of its OTLP HTTP listener.
    pub otlp_http: Option<String>,
    /// Its command-line arguments.
    pub args: Vec<String>,
}

/// A running local cluster in a temporary directory.
#[derive(Debug)]
pub struct LocalCluster {
    members: Vec<(ClusterMember, TestProcess)>,
    /// The `tricord local-cluster` process. Its children exit when it does.
    parent: TestProcess,
    binary: PathBuf,
    args: Vec<String>,
    dir: TempDir,
}

impl LocalCluster {
    /// Starts a cluster and waits until every process is ready.
    ///
    /// # Errors
    /// Fails if the cluster exits or is not ready in time. The error includes its log.
    pub async fn start(binary: impl Into<PathBuf>, topology: &ClusterTopology) -> Result<Self> {
        let dir = TempDir::new().context("cannot create a temporary directory")?;
        let processes = topology.metadata + topology.data_nodes + topology.ingesters + topology.proxies;
        // The node of `add_node` uses the ports after those of the initial processes.
        let base_port = free_base_port((processes + 1) * PORTS_PER_PROCESS)?;

        let mut args = vec!["local-cluster".to_owned()];
        args.extend((!topology.auto_restart).then(|| "--no-restart".to_owned()));
        let numeric_flags = [
            ("metadata", u32::from(topology.metadata)),
            ("data-nodes", u32::from(topology.data_nodes)),
            ("ingesters", u32::from(topology.ingesters)),
            ("proxies", u32::from(topology.proxies)),
            ("shards", topology.shards),
            ("replicas", topology.replicas),
            ("min-insync", topology.min_insync),
            ("base-port", u32::from(base_port)),
        ];
        args.extend(numeric_flags.iter().map(|(name, number)| format!("--{name}={number}")));
        args.push(format!("--data-dir={}", dir.path().join("cluster").display()));
        if !topology.flags.is_empty() {
            args.push("--".to_owned());
            args.extend(topology.flags.iter().cloned());
        }
        let binary = binary.into();
        let parent = start_parent(&binary, &args, dir.path())?;
        let mut cluster = Self { members: Vec::new(), parent, binary, args, dir };
        cluster.wait_for_members().await?;
        Ok(cluster)
    }

    /// Returns all members in the order of `cluster.json`.
    pub fn members(&self) -> impl Iterator<Item = &ClusterMember> {
        self.members.iter().map(|(member, _)| member)
    }

    /// Returns the member with the given name, such as `querier-2`.
    ///
    /// # Errors
    /// Fails if there is no such member.
    pub fn member(&self, name: &str) -> Result<&ClusterMember> {
        self.members().find(|member| member.name == name).with_context(|| format!("no member {name}"))
    }

    /// Returns a client for the first proxy.
    ///
    /// # Errors
    /// Fails if there is no proxy.
    pub fn proxy(&self) -> Result<TestClient> {
        Ok(TestClient::new(&self.member("proxy-1")?.http))
    }

    /// Returns a client for the first ingester.
    ///
    /// # Errors
    /// Fails if there is no ingester.
    pub fn ingester(&self) -> Result<TestClient> {
        Ok(TestClient::new(&self.member("ingester-1")?.http))
    }

    /// Returns a member's process, for example to send it signals.
    ///
    /// # Errors
    /// Fails if there is no such member.
    pub fn process(&mut self, name: &str) -> Result<&mut TestProcess> {
        let found = self.members.iter_mut().find(|(member, _)| member.name == name);
        found.map(|(_, process)| process).with_context(|| format!("no member {name}"))
    }

    /// Kills a member with `SIGKILL` and waits for it to exit.
    ///
    /// # Errors
    /// Fails if the member does not exist or has already exited.
    pub async fn kill(&mut self, name: &str) -> Result<()> {
        self.process(name)?.kill().await
    }

    /// Kills all members simultaneously with `SIGKILL`, and then the parent.
    ///
    /// # Errors
    /// Fails if a process does not exit.
    pub async fn kill_all(&mut self) -> Result<()> {
        for (_, process) in &self.members {
            // The test may already have killed this member.
            let _ = process.signal(rustix::process::Signal::KILL);
        }
        for (_, process) in &mut self.members {
            process.wait_for_exit(Duration::from_secs(20)).await?;
        }
        self.parent.kill().await
    }

    /// Restarts a stopped member with its original arguments and waits until it is ready.
    ///
    /// # Errors
    /// Fails if the member cannot be started or is not ready in time.
    pub async fn restart(&mut self, name: &str) -> Result<()> {
        self.respawn(name, &[], &[])?;
        self.wait_ready(name).await
    }

    /// Like [`LocalCluster::restart`], but with extra `flags`. If `wrapper` is not empty, it is a command
    /// that runs the binary, and is prepended to the command line.
    ///
    /// # Errors
    /// Same as [`LocalCluster::restart`].
    pub async fn restart_with(&mut self, name: &str, wrapper: &[&str], flags: &[&str]) -> Result<()> {
        self.respawn(name, wrapper, flags)?;
        self.wait_ready(name).await
    }

    /// Restarts a stopped member without waiting until it is ready.
    ///
    /// # Errors
    /// Fails if the member cannot be started.
    pub fn respawn(&mut self, name: &str, wrapper: &[&str], flags: &[&str]) -> Result<()> {
        let log = self.data_dir().join(format!("{name}.log"));
        let found = self.members.iter_mut().find(|(member, _)| member.name == name);
        let (member, process) = found.with_context(|| format!("no member {name}"))?;
        let binary = self.binary.display().to_string();
        let mut command_line: Vec<String> = wrapper.iter().map(|part| (*part).to_owned()).collect();
        command_line.push(binary);
        command_line.extend(member.args.iter().cloned());
        command_line.extend(flags.iter().map(|flag| (*flag).to_owned()));
        let (program, args) = command_line.split_first().context("empty command line")?;
        *process = TestProcess::start(name, Path::new(program), args, &log)?;
        member.pid = process.pid();
        Ok(())
    }

    /// Removes `flag` from the arguments with which single members are restarted from now on.
    pub fn remove_flag(&mut self, flag: &str) {
        for (member, _) in &mut self.members {
            member.args.retain(|argument| argument != flag);
        }
    }

    /// Sets the binary for members that are started from now on, for example to test an upgrade.
    pub fn set_binary(&mut self, binary: impl Into<PathBuf>) {
        self.binary = binary.into();
    }

    async fn wait_ready(&self, name: &str) -> Result<()> {
        let client = TestClient::new(&self.member(name)?.http);
        eventually(START_TIMEOUT, || client.ready())
            .await
            .with_context(|| format!("{name} is not ready after its restart"))
    }

    /// Adds a data node to the running cluster and returns its name. Ports are reserved for only one such node.
    ///
    /// # Errors
    /// Fails if the node does not become ready.
    pub async fn add_node(&mut self) -> Result<String> {
        let dir = self.data_dir();
        let mut command = tokio::process::Command::new(&self.binary);
        command.args(["local-cluster", "--add-node"]).arg(format!("--data-dir={}", dir.display()));
        let output = command.output().await.context("tricord local-cluster --add-node")?;
        if !output.status.success() {
            bail!("{}", String::from_utf8_lossy(&output.stderr));
        }
        let listed: Vec<ClusterMember> = serde_json::from_slice(&std::fs::read(dir.join("cluster.json"))?)?;
        let is_new = |member: &ClusterMember| self.members().all(|existing| existing.name != member.name);
        let member = listed.into_iter().find(is_new).context("no node was added")?;
        let (name, log) = (member.name.clone(), dir.join(format!("{}.log", member.name)));
        let process = TestProcess::adopt(&name, member.pid, &log)?;
        self.members.push((member, process));
        Ok(name)
    }

    /// Restarts the entire cluster after [`LocalCluster::kill_all`] or [`LocalCluster::terminate`].
    ///
    /// # Errors
    /// Same as [`LocalCluster::start`].
    pub async fn restart_all(&mut self) -> Result<()> {
        // `SIGKILL` leaves a stale member list on disk.
        let _ = std::fs::remove_file(self.data_dir().join("cluster.json"));
        self.parent = start_parent(&self.binary, &self.args, self.dir.path())?;
        self.wait_for_members().await
    }

    /// Sends `SIGTERM` to the parent, which stops its children in order.
    ///
    /// # Errors
    /// Fails if the shutdown takes longer than two minutes.
    pub async fn terminate(&mut self) -> Result<()> {
        self.parent.terminate(Duration::from_secs(120)).await.map(|_| ())
    }

    /// Returns the cluster's data directory.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.dir.path().join("cluster")
    }

    /// Returns the addresses of the metadata members in the format of `--metadata`.
    #[must_use]
    pub fn metadata_addresses(&self) -> String {
        let members = self.members().filter(|member| member.role == "metadata");
        members.filter_map(|member| member.rpc.clone()).collect::<Vec<_>>().join(",")
    }

    async fn wait_for_members(&mut self) -> Result<()> {
        let list_path = self.data_dir().join("cluster.json");
        let deadline = Instant::now() + START_TIMEOUT * 2;
        while !list_path.exists() {
            if self.parent.has_exited() || Instant::now() > deadline {
                bail!("the local cluster failed to start; its log:\n{}", self.parent.log());
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let members: Vec<ClusterMember> =
            serde_json::from_slice(&std::fs::read(&list_path)?).context("cluster.json")?;
        let log_dir = self.data_dir();
        let adopted = members.into_iter().map(|member| {
            let process =
                TestProcess::adopt(&member.name, member.pid, &log_dir.join(format!("{}.log", member.name)))?;
            Ok((member, process))
        });
        self.members = adopted.collect::<Result<_>>()?;
        Ok(())
    }
}

fn start_parent(binary: &Path, args: &[String], dir: &Path) -> Result<TestProcess> {
    // `--parent-pid` makes the cluster exit with this process. It must precede `--`.
    let (command, rest) = args.split_at(1);
    let mut args = command.to_vec();
    args.push(format!("--parent-pid={}", std::process::id()));
    args.extend(rest.iter().cloned());
    TestProcess::start_with_exact_args("local-cluster", binary, &args, &dir.join("local-cluster.log"))
}
