"""Runs one copy of the application, with its edge proxy, database, cache, broker and exporters."""

import contextlib
import itertools
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from bench.lab.network import Address, LoadGenerator, Proxy, RoutingApi, request, spawn
from bench.lab.recorder import Recorder

SOURCES = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("TRICORD_CACHE", Path.home() / ".cache/tricord")) / "lab"
START_TIMEOUT_S = 180

DATABASE = "pg-main.velo.internal"
REDIS = "kv.velo.internal"
BROKER = "mq.velo.internal"
ROUTING_API = "routing.waymaps.example"
EDGE = "lb-1.velo.internal"
QUEUE = "finished-trips"
# The services that are not called by their own name.
HOST_NAMES = {"fares": "pricing.velo.internal"}
# The invented host of each instance, in start order.
PLACEMENT = {
    "billing": ["worker-4"],
    "fares": ["worker-3"],
    "stations": ["worker-1", "worker-2"],
    "trips": ["worker-3"],
    "gateway": ["worker-4"],
}
HOSTS = [DATABASE, REDIS, BROKER, ROUTING_API, EDGE, *PLACEMENT]


def service_command(service: str) -> list[str]:
    if service == "gateway":
        return [f"{CACHE}/gateway"]

    if service == "trips":
        flags = "-Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData -Dhttp.keepAlive=false"
        agent = f"-javaagent:{CACHE}/opentelemetry-javaagent.jar"
        classes = f"{CACHE}/classes:{CACHE}/jars/*"
        return ["java", *flags.split(), agent, "-cp", classes, "Trips"]

    launcher = f"{CACHE}/venv/bin/opentelemetry-instrument"
    return [launcher, sys.executable, f"{SOURCES}/services/{service}.py"]


@dataclass
class Process:
    """A restartable process group with a listening address."""

    name: str
    address: Address
    command: list[str]
    directory: Path
    environment: dict[str, str]
    user: str | None = None
    child: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Starts the process, and waits until it accepts connections."""
        with (self.directory / f"{self.name}.log").open("ab") as log:
            self.child = subprocess.Popen(
                self.command,
                cwd=self.directory,
                env={"PATH": os.environ["PATH"], **self.environment},
                user=self.user,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )

        deadline = time.monotonic() + START_TIMEOUT_S
        while self.is_running() and time.monotonic() < deadline:
            with contextlib.suppress(OSError), socket.create_connection(self.address):
                return
            time.sleep(0.2)
        raise RuntimeError(f"{self.name} did not start; see {log.name}")

    def is_running(self) -> bool:
        return self.child is not None and self.child.poll() is None

    def send(self, number: signal.Signals) -> None:
        if self.is_running():
            os.killpg(self.child.pid, number)

    def stop(self, number: signal.Signals = signal.SIGKILL) -> None:
        if self.is_running():
            self.send(number)
            self.child.wait()


class Stack:
    def __init__(
        self,
        lane: int,
        seed: str,
        directory: Path,
        new_recorder: Callable[[Address], Recorder],
    ) -> None:
        self.directory = directory
        self.random = random.Random(seed)
        self.ports = itertools.count(21000 + 300 * lane)
        self.addresses = {
            host: (f"127.0.{lane + 1}.{number}", next(self.ports))
            for number, host in enumerate(HOSTS, 10)
        }

        self.processes: list[Process] = []
        self.instances: dict[str, list[Process]] = {name: [] for name in PLACEMENT}
        self.versions = {name: self.new_version() for name in PLACEMENT}

        self.proxies = {
            host: Proxy(self.addresses[host]) for host in (DATABASE, *PLACEMENT)
        }
        self.recorder = new_recorder(self._new_address())
        self.routing_api = RoutingApi(self.addresses[ROUTING_API])
        self.load = LoadGenerator(self.addresses[EDGE], seed)

    def start(self) -> None:
        hosts = [
            f"{ip} {HOST_NAMES.get(host, host)}\n"
            for host, (ip, _) in self.addresses.items()
        ]
        hosts.append(f"127.0.0.1 localhost {socket.gethostname()}\n")
        (self.directory / "hosts").write_text("".join(hosts))
        (self.directory / "invoice.template").write_text("Amount due: {}")

        self._start_database()
        self._start_redis()
        self._start_broker()
        for service, version in self.versions.items():
            self.deploy(service, version)
        self._start_edge()

        spawn(self._check_health_forever)
        spawn(self.load.run)

    def stop(self) -> None:
        for process in reversed(self.processes):
            # PostgreSQL's children have their own process groups. SIGQUIT ends them too.
            process.stop(
                signal.SIGQUIT if process.name == "postgres" else signal.SIGKILL
            )

    def new_version(self) -> str:
        return self.random.randbytes(4).hex()

    def deploy(
        self, service: str, version: str, defect: str = "", severity: float = 0
    ) -> None:
        """Replaces all instances of a service without dropping requests."""
        new = [
            self.start_instance(service, host, version, defect, severity)
            for host in PLACEMENT[service]
        ]
        self.switch_instances(service, new)

    def switch_instances(self, service: str, instances: list[Process]) -> None:
        """Routes new connections to `instances`, and drains the service's other instances."""

        def drain(instance: Process) -> None:
            time.sleep(8)
            instance.stop()

        self.proxies[service].set_backends([new.address[1] for new in instances])
        for old in self.instances[service]:
            if old not in instances:
                spawn(drain, old)
        self.instances[service] = instances

    def start_instance(
        self, service: str, host: str, version: str, defect: str, severity: float
    ) -> Process:
        name = f"{service}-{self.random.randbytes(3).hex()}"
        address = self._new_address()
        environment = {
            "PORT": str(address[1]),
            "DEFECT": defect,
            "SEVERITY": str(severity),
            "DATABASE_URL": f"postgresql://{self._authority(DATABASE)}/velo?user=app",
            "CACHE_ADDRESS": self._authority(REDIS),
            "BROKER_URL": f"amqp://{self._authority(BROKER)}",
            "ROUTING_URL": f"http://{self._authority(ROUTING_API)}",
            **{
                f"{peer.upper()}_URL": f"http://{self._authority(peer)}"
                for peer in PLACEMENT
            },
            "OTEL_SERVICE_NAME": service,
            "OTEL_RESOURCE_ATTRIBUTES": f"service.version={version},service.instance.id={name},"
            f"deployment.environment.name=production,host.name={host}",
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://127.0.0.1:{self.recorder.server_port}",
            "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
            "OTEL_LOGS_EXPORTER": "otlp",
            "OTEL_METRIC_EXPORT_INTERVAL": "15000",
        }

        # A private mount namespace gives the service its own /etc/hosts.
        script = 'mount --bind hosts /etc/hosts && exec "$@"'
        command = ["unshare", "--map-root-user", "--mount", "sh", "-c", script, "sh"]
        return self._run(name, address, command + service_command(service), environment)

    def psql_command(self, *arguments: str, database: str = "velo") -> list[str]:
        url = f"postgresql://postgres@127.0.0.1:{self.postgres.address[1]}/{database}"
        return [
            "psql",
            "-qX",
            "-v",
            "ON_ERROR_STOP=1",
            "-o",
            os.devnull,
            url,
            *arguments,
        ]

    def sql(self, statement: str) -> None:
        subprocess.run(self.psql_command("-c", statement), check=True)

    def redis_cli(self, command: str) -> None:
        ip, port = self.redis.address
        arguments = ["redis-cli", "-h", ip, "-p", str(port), *command.split()]
        subprocess.run(arguments, check=True, stdout=subprocess.DEVNULL)

    def reload_edge(self, old: str = "", new: str = "") -> None:
        """Reloads HAProxy with its original configuration, in which `new` replaces `old`."""
        original = (SOURCES / "haproxy.cfg").read_text()
        (self.directory / "haproxy.cfg").write_text(original.replace(old, new))

        # HAProxy would keep running with the previous configuration if this one were invalid.
        check = [*self.edge.command, "-c"]
        subprocess.run(check, cwd=self.directory, env=self.edge.environment, check=True)
        self.edge.child.send_signal(signal.SIGUSR2)

    def edge_cli(self, command: str) -> None:
        with socket.create_connection(self.edge_admin) as connection:
            connection.sendall(f"{command}\n".encode())
            connection.recv(1024)

    def _new_address(self) -> Address:
        return "127.0.0.1", next(self.ports)

    def _authority(self, host: str) -> str:
        return f"{HOST_NAMES.get(host, host)}:{self.addresses[host][1]}"

    def _run(
        self,
        name: str,
        address: Address,
        command: list[str],
        environment: dict[str, str] | None = None,
        user: str | None = None,
    ) -> Process:
        process = Process(
            name, address, command, self.directory, environment or {}, user
        )
        self.processes.append(process)
        process.start()
        return process

    def _start_exporter(self, job: str, host: str, environment: dict[str, str]) -> None:
        ip, port = address = self._new_address()
        command = [f"prometheus-{job}-exporter", f"--web.listen-address={ip}:{port}"]
        self._run(f"{job}-exporter", address, command, environment)
        spawn(self.recorder.scrape_forever, job, host, address)

    def _start_edge(self) -> None:
        self.edge_admin = self._new_address()
        addresses = {
            "PUBLIC_ADDRESS": self.addresses[EDGE],
            "GATEWAY_ADDRESS": self.addresses["gateway"],
            "ADMIN_ADDRESS": self.edge_admin,
            "METRICS_ADDRESS": self._new_address(),
            "UNUSED_ADDRESS": self._new_address(),
        }
        environment = {name: f"{ip}:{port}" for name, (ip, port) in addresses.items()}

        shutil.copy(SOURCES / "haproxy.cfg", self.directory)
        command = ["/usr/sbin/haproxy", "-W", "-f", "haproxy.cfg"]
        metrics = addresses["METRICS_ADDRESS"]
        self.edge = self._run("haproxy", metrics, command, environment)
        spawn(self.recorder.scrape_forever, "haproxy", EDGE, metrics)

    def _start_database(self) -> None:
        binaries = max(Path("/usr/lib/postgresql").glob("*/bin"))
        data = self.directory / "postgres"
        data.mkdir()
        # PostgreSQL refuses to run as root.
        user = "postgres" if os.geteuid() == 0 else None
        if user:
            shutil.chown(data, user)

        initdb = [binaries / "initdb", "--no-sync", "-Atrust", "-Upostgres", data]
        subprocess.run(initdb, user=user, cwd=data, check=True, capture_output=True)

        ip, port = address = self._new_address()
        flags = f"-h {ip} -p {port} -F -c unix_socket_directories= -c jit=off -c max_parallel_workers_per_gather=0"
        command = [f"{binaries}/postgres", "-D", str(data), *flags.split()]
        self.postgres = self._run("postgres", address, command, user=user)
        time.sleep(1)

        create = self.psql_command("-c", "CREATE DATABASE velo", database="postgres")
        subprocess.run(create, check=True)
        subprocess.run(self.psql_command("-f", f"{SOURCES}/schema.sql"), check=True)

        self.proxies[DATABASE].delay_s = 0.001
        self.proxies[DATABASE].set_backends([port])
        source = f"postgresql://postgres@{ip}:{port}/velo?sslmode=disable"
        self._start_exporter("postgres", DATABASE, {"DATA_SOURCE_NAME": source})

    def _start_redis(self) -> None:
        ip, port = address = self.addresses[REDIS]
        flags = ["--bind", ip, "--port", str(port), "--save", "", "--maxmemory", "64mb"]
        self.redis = self._run("redis", address, ["redis-server", *flags])
        self._start_exporter("redis", REDIS, {"REDIS_ADDR": f"redis://{ip}:{port}"})

    def _start_broker(self) -> None:
        epmd = self._new_address()
        self._run("epmd", epmd, ["epmd", "-address", epmd[0], "-port", str(epmd[1])])

        ip, port = address = self.addresses[BROKER]
        metrics = self._new_address()
        (self.directory / "plugins").write_text("[rabbitmq_prometheus].")
        (self.directory / "rabbitmq.conf").write_text(
            f"listeners.tcp.1 = {ip}:{port}\n"
            "loopback_users = none\n"
            "distribution.listener.interface = 127.0.0.1\n"
            f"prometheus.tcp.ip = {metrics[0]}\n"
            f"prometheus.tcp.port = {metrics[1]}\n"
            "prometheus.return_per_object_metrics = true\n"
        )

        environment = {
            "HOME": str(self.directory),
            "ERL_EPMD_PORT": str(epmd[1]),
            "RABBITMQ_NODENAME": "rabbit@localhost",
            "RABBITMQ_DIST_PORT": str(next(self.ports)),
            "RABBITMQ_CONFIG_FILE": f"{self.directory}/rabbitmq.conf",
            "RABBITMQ_ENABLED_PLUGINS_FILE": f"{self.directory}/plugins",
            "RABBITMQ_MNESIA_BASE": f"{self.directory}/rabbitmq",
            "RABBITMQ_LOG_BASE": str(self.directory),
            # One scheduler without busy waiting keeps the idle CPU usage low.
            "RABBITMQ_SERVER_ADDITIONAL_ERL_ARGS": "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none -start_epmd false",
        }
        command = ["/usr/lib/rabbitmq/bin/rabbitmq-server"]
        self.broker = self._run("rabbitmq", address, command, environment)
        spawn(self.recorder.scrape_forever, "rabbitmq", BROKER, metrics)

    def _check_health_forever(self) -> None:
        while True:
            for instance in itertools.chain(*self.instances.values()):
                spawn(request, instance.address, "/healthz")
            time.sleep(10)
