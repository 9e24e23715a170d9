//! A cluster with one network namespace per process, connected by a bridge. Traffic between any two processes
//! can be blocked in either direction. Requires root.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tricord_testkit::{TestClient, TestProcess, eventually};

use super::{BINARY, QUICK_RECOVERY_FLAGS, TIMEOUT, run_tricord};

/// An unused MAC address. Packets that are sent to it are dropped silently.
const BLACKHOLE_MAC: &str = "02:00:00:00:00:99";

fn run_ip(args: &[&str]) -> Result<()> {
    let output = Command::new("ip").args(args).output().context("cannot run ip")?;
    ensure!(output.status.success(), "ip {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// A process in its own network namespace.
struct NamespacedProcess {
    namespace: String,
    address: String,
    args: Vec<String>,
    log: PathBuf,
    process: Option<TestProcess>,
}

/// A running cluster with three metadata members, three data nodes, an ingester and a proxy.
pub(crate) struct NamespacedCluster {
    bridge: String,
    nodes: BTreeMap<String, NamespacedProcess>,
    _dir: TempDir,
}

impl NamespacedCluster {
    pub(crate) async fn start() -> Result<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let (pid, cluster_index) = (std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed));
        let subnet = format!("10.{}.{}", 100 + cluster_index % 100, pid % 250);
        let dir = TempDir::new()?;
        let bridge = format!("trb{}x{cluster_index}", pid % 100_000);
        let mut cluster = Self { bridge: bridge.clone(), nodes: BTreeMap::new(), _dir: dir };
        run_ip(&["link", "add", &bridge, "type", "bridge"])?;
        run_ip(&["addr", "add", &format!("{subnet}.254/24"), "dev", &bridge])?;
        run_ip(&["link", "set", &bridge, "up"])?;
        let names = ["metadata-1", "metadata-2", "metadata-3", "querier-1", "querier-2", "querier-3"];
        let members: Vec<String> = (1..=3).map(|n| format!("{subnet}.{n}:7301")).collect();
        for (n, name) in (1..).zip(names.into_iter().chain(["ingester-1", "proxy-1"])) {
            cluster.add_process(name, &format!("{subnet}.{n}"), n, &members.join(","))?;
        }
        cluster.bootstrap(&members.join(",")).await?;
        for name in cluster.nodes.keys() {
            let client = cluster.client(name)?;
            eventually(TIMEOUT, || client.ready()).await.with_context(|| format!("{name} is not ready"))?;
        }
        Ok(cluster)
    }

    fn add_process(&mut self, name: &str, address: &str, n: u32, members: &str) -> Result<()> {
        let namespace = format!("tricord-{}-{}-{n}", std::process::id(), self.bridge);
        let (host_device, namespace_device) =
            (format!("{}-{n}", self.bridge), format!("{}i{n}", self.bridge));
        let dir = self._dir.path();
        let (role, _) = name.split_once('-').context("the process name has no number")?;
        let flag = |name: &str, value: String| format!("--{name}={value}");
        let args = vec![
            role.to_owned(),
            flag("data-dir", dir.join(name).display().to_string()),
            flag("http-listen", format!("{address}:7300")),
            flag("rpc-listen", format!("{address}:7301")),
            flag("otlp-grpc-listen", format!("{address}:4317")),
            flag("otlp-http-listen", format!("{address}:4318")),
            flag("metadata", members.to_owned()),
            flag("own-telemetry", "false".to_owned()),
        ];
        let log = dir.join(format!("{name}.log"));
        run_ip(&["netns", "add", &namespace])?;
        let node = NamespacedProcess {
            namespace: namespace.clone(),
            address: address.to_owned(),
            args,
            log,
            process: None,
        };
        self.nodes.insert(name.to_owned(), node);
        run_ip(&[
            "link",
            "add",
            &host_device,
            "type",
            "veth",
            "peer",
            "name",
            &namespace_device,
            "netns",
            &namespace,
        ])?;
        run_ip(&["link", "set", &host_device, "master", &self.bridge, "up"])?;
        run_ip(&["-n", &namespace, "addr", "add", &format!("{address}/24"), "dev", &namespace_device])?;
        run_ip(&["-n", &namespace, "link", "set", &namespace_device, "up"])?;
        run_ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
        self.start_process(name)
    }

    /// Starts a process in its network namespace.
    fn start_process(&mut self, name: &str) -> Result<()> {
        let node = self.nodes.get_mut(name).with_context(|| format!("no process {name}"))?;
        let mut command = ["netns", "exec", &node.namespace, BINARY].map(str::to_owned).to_vec();
        command.extend(node.args.iter().cloned());
        command.extend(QUICK_RECOVERY_FLAGS.map(str::to_owned));
        command.push(format!("--parent-pid={}", std::process::id()));
        node.process = Some(TestProcess::start_with_exact_args(name, Path::new("ip"), &command, &node.log)?);
        Ok(())
    }

    async fn bootstrap(&self, members: &str) -> Result<()> {
        let args = ["cluster", "init", "--if-absent", "--metadata", members, "--shards", "16"];
        eventually(TIMEOUT, || async move { run_tricord(&args).await.map(drop) }).await
    }

    pub(crate) fn client(&self, name: &str) -> Result<TestClient> {
        Ok(TestClient::new(&format!("{}:7300", self.node(name)?.address)))
    }

    pub(crate) fn rpc_address(&self, name: &str) -> Result<String> {
        Ok(format!("{}:7301", self.node(name)?.address))
    }

    pub(crate) fn metadata_addresses(&self) -> String {
        let members = self.nodes.iter().filter(|(name, _)| name.starts_with("metadata"));
        members.map(|(_, node)| format!("{}:7301", node.address)).collect::<Vec<_>>().join(",")
    }

    fn node(&self, name: &str) -> Result<&NamespacedProcess> {
        self.nodes.get(name).with_context(|| format!("no process {name}"))
    }

    /// Returns the names of the processes that start with one of `prefixes`, except `excluded`.
    pub(crate) fn other_processes(&self, excluded: &str, prefixes: &[&str]) -> Vec<String> {
        let matches =
            |name: &&String| *name != excluded && prefixes.iter().any(|prefix| name.starts_with(prefix));
        self.nodes.keys().filter(matches).cloned().collect()
    }

    /// Drops all packets from `from` to `to`. The opposite direction is unaffected.
    pub(crate) fn block_one_way(&self, from: &str, to: &str) -> Result<()> {
        let (from, to) = (self.node(from)?, self.node(to)?);
        let device = self.namespace_device_name(from)?;
        let neighbor = ["neigh", "replace", &to.address, "lladdr", BLACKHOLE_MAC, "dev", &device];
        run_ip(&[&["-n", from.namespace.as_str()], &neighbor[..], &["nud", "permanent"]].concat())
    }

    fn namespace_device_name(&self, node: &NamespacedProcess) -> Result<String> {
        let n = node.namespace.rsplit('-').next().context("the namespace name has no number")?;
        Ok(format!("{}i{n}", self.bridge))
    }

    /// Drops all packets between `name` and each of `other_processes`, in both directions.
    pub(crate) fn partition(&self, name: &str, other_processes: &[String]) -> Result<()> {
        other_processes.iter().try_for_each(|other| {
            self.block_one_way(name, other)?;
            self.block_one_way(other, name)
        })
    }

    /// Removes all partitions.
    pub(crate) fn heal(&self) -> Result<()> {
        for node in self.nodes.values() {
            let device = self.namespace_device_name(node)?;
            run_ip(&["-n", &node.namespace, "neigh", "flush", "dev", &device, "nud", "permanent"])?;
        }
        Ok(())
    }
}

impl Drop for NamespacedCluster {
    fn drop(&mut self) {
        for node in self.nodes.values_mut() {
            if let Some(process) = node.process.take() {
                let _ = process.signal(rustix::process::Signal::KILL);
                drop(process);
            }
            // Delete the link explicitly, because a namespace can linger for minutes until its last
            // connections time out.
            let n = node.namespace.rsplit('-').next().unwrap_or_default();
            let _ = run_ip(&["link", "del", &format!("{}-{n}", self.bridge)]);
            let _ = run_ip(&["netns", "del", &node.namespace]);
        }
        let _ = run_ip(&["link", "del", &self.bridge]);
    }
}

/// Duration of a partition. It exceeds every lease.
pub(crate) const PARTITION_DURATION: Duration = Duration::from_secs(8);
