//! Runs `integration/clients/OrderService.java` under the real OpenTelemetry Java agent.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use tempfile::TempDir;
use tricord_testkit::{START_TIMEOUT, TestProcess};

use super::pipeline_program;

/// Each order yields a client span and a server span.
const SPANS_PER_ORDER: u32 = 2;

/// A Java service that places a fixed number of orders, flushes its telemetry and exits. Each order yields two
/// spans, one log record `placed order N` and an increment of `orders_placed_total`.
pub(super) struct JavaService {
    process: TestProcess,
    /// The shortest time in which the service can place its orders.
    duration: Duration,
    _dir: TempDir,
}

/// The settings of a [`JavaService`].
#[derive(Clone, Copy)]
pub(super) struct JavaWorkload<'a> {
    pub(super) service: &'a str,
    /// `grpc` or `http/protobuf`.
    pub(super) protocol: &'a str,
    /// The `host:port` of the OTLP receiver.
    pub(super) address: &'a str,
    pub(super) orders: u32,
    pub(super) orders_per_second: u32,
}

impl JavaService {
    /// Starts the service without waiting for it.
    pub(super) fn start(workload: JavaWorkload<'_>) -> Result<Self> {
        let agent = pipeline_program("opentelemetry-javaagent.jar")?;
        let classes = pipeline_program("order-service")?;
        // The agent drops telemetry if a queue is full, so the queues can hold all of it.
        let queue_size = (workload.orders * SPANS_PER_ORDER).max(2048);

        let args = [
            // The optimizing compiler would use more CPU time than it saves.
            "-XX:TieredStopAtLevel=1".to_owned(),
            format!("-javaagent:{}", agent.display()),
            format!("-Dotel.service.name={}", workload.service),
            format!("-Dotel.exporter.otlp.protocol={}", workload.protocol),
            format!("-Dotel.exporter.otlp.endpoint=http://{}", workload.address),
            format!("-Dotel.bsp.max.queue.size={queue_size}"),
            format!("-Dotel.blrp.max.queue.size={queue_size}"),
            "-Dotel.bsp.schedule.delay=500".to_owned(),
            "-Dotel.metric.export.interval=1000".to_owned(),
            format!("--class-path={0}:{0}/*", classes.display()),
            "OrderService".to_owned(),
            workload.orders.to_string(),
            workload.orders_per_second.to_string(),
        ];

        let dir = TempDir::new()?;
        let log = dir.path().join("java.log");
        let process = TestProcess::start_with_exact_args(workload.service, Path::new("java"), &args, &log)?;
        let duration = Duration::from_secs((workload.orders / workload.orders_per_second).into());
        Ok(Self { process, duration, _dir: dir })
    }

    /// Waits until the service has exited successfully, and returns its log.
    pub(super) async fn finish(mut self) -> Result<String> {
        let status = self.process.wait_for_exit(2 * (START_TIMEOUT + self.duration)).await?;
        let log = self.process.log();

        ensure!(status.is_some_and(|status| status.success()), "the Java service failed:\n{log}");
        Ok(log)
    }
}
