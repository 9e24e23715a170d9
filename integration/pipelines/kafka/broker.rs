//! Runs a real Kafka broker, which is also its own controller.

use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tricord_testkit::{START_TIMEOUT, TestProcess, eventually, free_ports};

use crate::pipelines::pipeline_program;
use crate::security::web_config::write_certificate;

/// The number of partitions of a topic. The broker creates a topic when a producer first uses it.
pub(super) const PARTITIONS: i32 = 4;

/// A running broker, killed when dropped. The user `tricord` has the password `secret`.
pub(super) struct KafkaBroker {
    process: TestProcess,
    /// The address without authentication.
    pub(super) address: String,
    /// The address that requires TLS with a client certificate, and SASL.
    pub(super) secure_address: String,
    /// Contains `ca.pem`, `cert.pem` and `key.pem`.
    pub(super) dir: TempDir,
}

impl KafkaBroker {
    pub(super) async fn start() -> Result<Self> {
        let dir = TempDir::new()?;
        let [address, secure_address, controller] = free_ports()?.map(|port| format!("127.0.0.1:{port}"));

        write_certificate(dir.path())?;
        let read = |name: &str| std::fs::read_to_string(dir.path().join(name));
        std::fs::write(dir.path().join("keystore.pem"), read("key.pem")? + &read("cert.pem")?)?;

        let path = dir.path().display();
        let module = "org.apache.kafka.common.security";
        let properties = format!(
            "process.roles=broker,controller
             node.id=1
             controller.quorum.voters=1@{controller}
             controller.listener.names=CONTROLLER
             listeners=PLAINTEXT://{address},SECURE://{secure_address},CONTROLLER://{controller}
             listener.security.protocol.map=PLAINTEXT:PLAINTEXT,SECURE:SASL_SSL,CONTROLLER:PLAINTEXT
             listener.name.secure.ssl.client.auth=required
             ssl.keystore.type=PEM
             ssl.keystore.location={path}/keystore.pem
             ssl.truststore.type=PEM
             ssl.truststore.location={path}/ca.pem
             sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
             listener.name.secure.plain.sasl.jaas.config={module}.plain.PlainLoginModule required user_tricord=secret;
             listener.name.secure.scram-sha-512.sasl.jaas.config={module}.scram.ScramLoginModule required;
             log.dirs={path}/data
             num.partitions={PARTITIONS}
             offsets.topic.num.partitions=1
             offsets.topic.replication.factor=1
             group.initial.rebalance.delay.ms=0
             broker.heartbeat.interval.ms=500
             broker.session.timeout.ms=3000"
        );
        std::fs::write(dir.path().join("server.properties"), properties)?;

        let output = Command::new("java")
            .args(java_arguments()?)
            .args(["kafka.tools.StorageTool", "format", "--cluster-id=dHJpY29yZC10ZXN0LWlkMQ"])
            .args(["--add-scram", "SCRAM-SHA-512=[name=tricord,password=secret]"])
            .arg(format!("--config={path}/server.properties"))
            .output()?;
        ensure!(output.status.success(), "cannot format the broker's directory: {output:?}");

        let broker = Self { process: spawn(dir.path())?, address, secure_address, dir };
        broker.wait_until_listening().await?;
        Ok(broker)
    }

    /// Sends `SIGKILL` and starts the broker again.
    pub(super) async fn kill_and_restart(&mut self) -> Result<()> {
        self.process.kill().await?;
        self.process = spawn(self.dir.path())?;
        self.wait_until_listening().await
    }

    async fn wait_until_listening(&self) -> Result<()> {
        eventually(START_TIMEOUT * 2, async || Ok(TcpStream::connect(&self.address).await.map(drop)?)).await
    }
}

fn java_arguments() -> Result<Vec<String>> {
    let class_path = format!("--class-path={}/*", pipeline_program("kafka")?.display());
    Ok(vec!["-XX:TieredStopAtLevel=1".to_owned(), "-Xmx512m".to_owned(), class_path])
}

fn spawn(dir: &Path) -> Result<TestProcess> {
    let mut args = java_arguments()?;
    args.extend(["kafka.Kafka".to_owned(), dir.join("server.properties").display().to_string()]);
    TestProcess::start_with_exact_args("kafka", Path::new("java"), &args, &dir.join("kafka.log"))
}
