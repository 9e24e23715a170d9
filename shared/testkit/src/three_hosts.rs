//! Runs the "Three hosts" of `docs/operate/cluster.md` in place of a single process, if `THREE_HOSTS=1` is set.
//!
//! Each host is a loopback address. It gets the flags of the test, with its own address in those of the listeners, and
//! a [`Balancer`] takes over the addresses that the test knows.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use rustix::process::Signal;

use crate::balancer::{Balancer, HOSTS, Protocol};
use crate::client::http_client_builder;
use crate::environment::env_number;
use crate::process::{TestProcess, output_text};
use crate::wait::{START_TIMEOUT, eventually};

/// The end of every message about something that three hosts do not offer.
pub(crate) const EXCLUSION_HINT: &str =
    "is not available on three hosts; list this test in integration/three_hosts/excluded.txt";

/// The hash is that of the balancer's password.
const WEB_CONFIG: &str = "\
tls_server_config: {cert_file: tls.crt, key_file: tls.key}
basic_auth_users: {operator: $2b$04$J3x4u.LTFnDuvPQ8dLNhS.DB5ktliRcfoovAeupe0T5dKhIr2PzTW}
";

/// Each host is the primary of two shards. The default of 64 would cost more CPU time than most tests.
const SHARDS_FLAG: &str = "--shards=6";

/// Flags that conflict with the settings of the hosts, or for whose listener the balancer cannot authenticate.
const UNSUPPORTED_FLAGS: [&str; 9] = [
    "--access",
    "--web-config",
    "--rpc-tls",
    "--rpc-secret-file",
    "--rpc-secret-optional",
    "--metadata",
    "--replicas",
    "--min-insync",
    "--postgres-listen",
];

/// The RPC addresses of each cluster that this process has started, with the flag that passes its certificate.
static RPC_TLS_FLAGS: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

/// Returns whether a [`SingleProcess`](crate::SingleProcess) consists of three hosts.
pub(crate) fn is_selected() -> bool {
    env_number("THREE_HOSTS", 0_u8) == 1
}

/// Returns the `--rpc-tls` flag that a `tricord cluster` or `tricord tenant` command needs if one of its `args` contains
/// the [RPC addresses](crate::SingleProcess::rpc) of three hosts.
#[must_use]
pub fn rpc_tls_flag(args: &[&str]) -> Option<String> {
    let clusters = RPC_TLS_FLAGS.lock().unwrap_or_else(PoisonError::into_inner);
    let found =
        clusters.iter().find(|(addresses, _)| args.iter().any(|arg| arg.contains(addresses.as_str())));
    found.map(|(_, flag)| flag.clone())
}

/// Three hosts with all roles, and their balancer.
#[derive(Debug)]
pub(crate) struct ThreeHosts {
    /// `None` while the hosts are stopped, so that its ports are closed.
    balancer: Option<Balancer>,
    processes: Vec<TestProcess>,
    binary: PathBuf,
    dir: PathBuf,
    http_port: u16,
    rpc_port: u16,
    /// The RPC addresses in the format of `--metadata`.
    metadata: String,
}

impl ThreeHosts {
    /// Creates the certificates and the other files of the hosts in `dir`.
    pub(crate) async fn create(binary: &Path, dir: &Path, http_port: u16, rpc_port: u16) -> Result<Self> {
        let hosts = Self {
            balancer: None,
            processes: Vec::new(),
            binary: binary.to_owned(),
            dir: dir.join("hosts"),
            http_port,
            rpc_port,
            metadata: HOSTS.map(|host| format!("{host}:{rpc_port}")).join(","),
        };

        let into = format!("--into={}", hosts.dir.display());
        hosts.run_command(&[&["cluster", "certificates", into.as_str()][..], &HOSTS[..]].concat()).await?;
        for host in HOSTS {
            fs::write(hosts.dir.join(host).join("web.yaml"), WEB_CONFIG)?;
        }
        fs::write(
            hosts.dir.join("secret.key"),
            format!("{:032x}{:032x}\n", rand::random::<u128>(), rand::random::<u128>()),
        )?;

        let flag = format!("--rpc-tls={}", hosts.dir.join(HOSTS[0]).join("rpc.yaml").display());
        RPC_TLS_FLAGS.lock().unwrap_or_else(PoisonError::into_inner).push((hosts.metadata.clone(), flag));
        Ok(hosts)
    }

    pub(crate) fn metadata(&self) -> &str {
        &self.metadata
    }

    /// Starts the hosts with the `flags` of a single process, and the balancer as soon as the cluster is healthy.
    pub(crate) async fn start(&mut self, flags: &[String]) -> Result<()> {
        self.balancer = None;
        self.processes.clear();

        let ports = balanced_ports(flags)?;
        for (host, zone) in HOSTS.into_iter().zip(["a", "b", "c"]) {
            let args = self.host_args(host, zone, flags);
            let log = self.dir.join(host).join("tricord.log");
            self.processes.push(TestProcess::start(host, &self.binary, &args, &log)?);
        }

        let ca_file = self.dir.join("ca.crt");
        self.wait_until_healthy(&ca_file).await?;
        self.balancer = Some(Balancer::start(ports, &ca_file).await?);
        Ok(())
    }

    fn host_args(&self, host: &str, zone: &str, flags: &[String]) -> Vec<String> {
        let dir = self.dir.join(host);
        let mut args = vec![
            "all".to_owned(),
            format!("--data-dir={}", dir.join("data").display()),
            format!("--advertise={host}:{}", self.rpc_port),
            format!("--zone={zone}"),
            format!("--metadata={}", self.metadata),
            "--create-cluster".to_owned(),
            format!("--rpc-tls={}", dir.join("rpc.yaml").display()),
            format!("--web-config={}", dir.join("web.yaml").display()),
            // A single process has these two by default.
            format!("--secret-key-file={}", self.dir.join("secret.key").display()),
            format!("--external-url=http://127.0.0.1:{}", self.http_port),
            SHARDS_FLAG.to_owned(),
        ];

        for (index, flag) in flags.iter().enumerate() {
            let is_listener = flag_name(flags, index).ends_with("-listen");
            args.push(if is_listener { flag.replace("127.0.0.1", host) } else { flag.clone() });
        }
        args
    }

    async fn wait_until_healthy(&mut self, ca_file: &Path) -> Result<()> {
        let ca = reqwest::Certificate::from_pem(&fs::read(ca_file)?)?;
        let client = http_client_builder().tls_certs_only([ca]).timeout(Duration::from_secs(10)).build()?;
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            // Poll in short rounds, so that an early exit is detected before the deadline.
            let Err(error) = eventually(Duration::from_secs(1), || self.check_health(&client)).await else {
                return Ok(());
            };
            if self.processes.iter_mut().any(TestProcess::has_exited) {
                bail!("tricord exited during startup:\n{}", self.log());
            }
            if Instant::now() > deadline {
                return Err(error.context(format!("the hosts are not ready; their logs:\n{}", self.log())));
            }
        }
    }

    /// Runs the manual's check. It takes a new process, so the cheaper readiness checks come first.
    async fn check_health(&self, client: &reqwest::Client) -> Result<()> {
        for host in HOSTS {
            let request = client.get(format!("https://{host}:{}/health/ready", self.http_port));
            let response = request.basic_auth("operator", Some("secret")).send().await?;
            let is_ready = response.status().is_success();
            let reason = response.text().await?;
            ensure!(is_ready, "{host}: {reason}");
        }

        let tls_flag = rpc_tls_flag(&[self.metadata()]).context("the cluster has no certificate")?;
        self.run_command(&["cluster", "status", "--check", "--metadata", self.metadata(), tls_flag.as_str()])
            .await
    }

    async fn run_command(&self, args: &[&str]) -> Result<()> {
        let output = tokio::process::Command::new(&self.binary).args(args).output().await?;
        ensure!(output.status.success(), "{}", output_text(&output));
        Ok(())
    }

    /// Returns the logs of the hosts, one after the other.
    pub(crate) fn log(&self) -> String {
        let logs =
            HOSTS.iter().zip(&self.processes).map(|(host, process)| format!("--- {host}\n{}", process.log()));
        logs.collect::<Vec<_>>().concat()
    }

    /// Sends `signal` to all hosts simultaneously, and waits for them to exit. Returns a failure status if there is one.
    pub(crate) async fn stop(&mut self, signal: Signal, timeout: Duration) -> Result<ExitStatus> {
        for process in &self.processes {
            process.signal(signal)?;
        }

        let mut statuses = Vec::new();
        for process in &mut self.processes {
            statuses.extend(process.wait_for_exit(timeout).await?);
        }
        self.balancer = None;
        statuses.into_iter().min_by_key(ExitStatus::success).context("no host is running")
    }
}

/// Returns the name of the flag that the argument at `index` belongs to, in either `--name=value` or `--name value`.
fn flag_name(flags: &[String], index: usize) -> &str {
    let flag = flags[..=index].iter().rfind(|flag| flag.starts_with("--"));
    flag.and_then(|flag| flag.split('=').next()).unwrap_or_default()
}

/// Returns the ports of the client-facing listeners in `flags`.
fn balanced_ports(flags: &[String]) -> Result<Vec<(Protocol, u16)>> {
    let mut ports = Vec::new();
    for (index, flag) in flags.iter().enumerate() {
        let name = flag_name(flags, index);
        ensure!(!UNSUPPORTED_FLAGS.contains(&name), "{name} {EXCLUSION_HINT}");

        let protocols: &[Protocol] = match name.strip_suffix("-listen") {
            None | Some("--rpc") => &[],
            Some("--syslog") => &[Protocol::Tcp, Protocol::Udp],
            Some("--jaeger-udp") => &[Protocol::Udp],
            Some("--pinpoint" | "--cat") => &[Protocol::Tcp],
            Some(_) => &[Protocol::Http],
        };
        for (_, port) in flag.split(',').filter_map(|address| address.rsplit_once(':')) {
            for &protocol in protocols {
                ports.push((protocol, port.parse().with_context(|| format!("invalid port in {flag}"))?));
            }
        }
    }
    Ok(ports)
}
