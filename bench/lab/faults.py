"""The faults and harmless events. Each is a generator that injects, yields its expected answers, and then repairs."""

import contextlib
import subprocess
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from random import Random
from signal import SIGCONT, SIGINT, SIGSTOP

import pika

from bench.lab.network import request, spawn
from bench.lab.stack import (
    BROKER,
    DATABASE,
    EDGE,
    HOST_NAMES,
    QUEUE,
    REDIS,
    ROUTING_API,
    Stack,
)

SLOW = r"slow|latency|longer|duration|\btakes?\b"
TIMEOUT = r"timeout|timed out|deadline"
DOWN = r"refused|unreachable|\bdown\b|stopped|no longer|silent"
HTTP_SERVICES = ["stations", "fares", "trips"]
EDGE_NAMES = ["haproxy", EDGE]


@dataclass
class Culprit:
    """An expected cause."""

    # The services, host names or queues that a correct cause may blame.
    names: list[str]
    # A regular expression for the exception, status or statement.
    explanation: str
    # Set if a deployment is the fault.
    version: str | None = None
    # Set if a configuration change is the fault. A correct cause may then have any kind.
    is_reconfigured: bool = False


@dataclass
class Injection:
    description: str
    culprits: list[Culprit]


Steps = Iterator[Injection]
Scenario = Callable[[Stack, Random], Steps]


def fault(
    description: str, name: str, explanation: str, version: str | None = None
) -> Injection:
    names = [name, HOST_NAMES[name]] if name in HOST_NAMES else [name]
    return Injection(description, [Culprit(names, explanation, version)])


@contextlib.contextmanager
def repeating(step: Callable[[threading.Event], None]) -> Iterator[None]:
    """Calls `step` in a loop until the context ends, which sets the step's event."""
    ended = threading.Event()

    def repeat() -> None:
        while not ended.is_set():
            step(ended)

    thread = spawn(repeat)
    yield
    ended.set()
    thread.join()


def exception_of(service: str) -> str:
    return "NullPointerException" if service == "trips" else "AttributeError"


def bad_deployment(defect: str, stack: Stack, random: Random) -> Steps:
    services = {"n-plus-one": "stations", "rejects": "stations", "retries": "gateway"}
    service = services.get(defect) or random.choice(HTTP_SERVICES)
    severity = round(random.uniform(0.2, 0.8), 2)
    explanations = {
        "throws": exception_of(service),
        "slow": SLOW,
        "n-plus-one": r"inventory|per request|N\+1",
        "rejects": r"\b(400|4xx)\b",
        "retries": f"retry|retries|per request|{TIMEOUT}",
    }

    version = stack.new_version()
    stack.deploy(service, version, defect, severity)
    yield fault(f"severity {severity}", service, explanations[defect], version)
    stack.deploy(service, stack.versions[service])


def bad_canary(stack: Stack, random: Random) -> Steps:
    service = random.choice(HTTP_SERVICES)
    share = round(random.uniform(0.5, 0.9), 2)
    stable = stack.instances[service]
    version = stack.new_version()

    canary = stack.start_instance(service, "worker-5", version, "throws", share)
    stack.switch_instances(service, [*stable, canary])
    yield fault(
        f"{share:.0%} fail on {canary.name}", service, exception_of(service), version
    )
    stack.switch_instances(service, stable)


def run_sql(stack: Stack, statement: str, repair: str, explanation: str) -> Steps:
    stack.sql(statement)
    yield fault(statement, DATABASE, explanation)
    stack.sql(repair)


def index_dropped(stack: Stack, _: Random) -> Steps:
    repair = "CREATE INDEX CONCURRENTLY journeys_by_rider ON journeys (rider_id)"
    return run_sql(stack, "DROP INDEX journeys_by_rider", repair, "journeys")


def slow_trigger(stack: Stack, random: Random) -> Steps:
    action = f"EXECUTE FUNCTION audit('{random.uniform(0.2, 1.2):.2f}')"
    create = f"CREATE TRIGGER audit BEFORE INSERT ON journeys FOR EACH ROW {action}"
    return run_sql(stack, create, "DROP TRIGGER audit ON journeys", "INSERT.*journeys")


def column_renamed(stack: Stack, random: Random) -> Steps:
    table, column = random.choice(
        [("docks", "zone"), ("inventory", "bikes"), ("journeys", "cents")]
    )
    rename = f"ALTER TABLE {table} RENAME {column} TO {column}_v2"
    repair = f"ALTER TABLE {table} RENAME {column}_v2 TO {column}"
    return run_sql(stack, rename, repair, "does not exist|UndefinedColumn")


def permission_revoked(stack: Stack, random: Random) -> Steps:
    right = random.choice(
        ["SELECT ON inventory", "INSERT ON journeys", "INSERT ON charges"]
    )
    explanation = "permission denied|InsufficientPrivilege"
    return run_sql(
        stack, f"REVOKE {right} FROM app", f"GRANT {right} TO app", explanation
    )


def connection_limit(stack: Stack, random: Random) -> Steps:
    limit = "ALTER ROLE app CONNECTION LIMIT"
    disconnect = (
        "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = 'app'"
    )

    stack.sql(f"{limit} {random.randint(1, 3)}")
    return run_sql(stack, disconnect, f"{limit} -1", "too many connections")


def table_locked(stack: Stack, random: Random) -> Steps:
    table = random.choice(["docks", "inventory", "journeys"])
    with subprocess.Popen(
        stack.psql_command(), stdin=subprocess.PIPE, bufsize=0
    ) as psql:
        psql.stdin.write(f"BEGIN; LOCK TABLE {table};\n".encode())
        yield fault(table, DATABASE, rf"{table}|\block|statement timeout")


def bad_rows(stack: Stack, random: Random) -> Steps:
    count = random.randint(16, 30)
    stack.sql(f"UPDATE docks SET capacity = 0 WHERE id <= {count}")
    # The rows are in the database, but the service fails on them. Either is a useful answer.
    culprit = Culprit(["stations", DATABASE], "ZeroDivisionError|division by zero")
    yield Injection(f"{count} of 200 stations have no capacity", [culprit])
    stack.sql("UPDATE docks SET capacity = 20")


def database_stopped(stack: Stack, _: Random) -> Steps:
    stack.proxies[DATABASE].set_backends([])
    stack.postgres.stop(SIGINT)
    yield fault("", DATABASE, DOWN)
    stack.postgres.start()
    stack.proxies[DATABASE].set_backends([stack.postgres.address[1]])


def cache_stopped(stack: Stack, _: Random) -> Steps:
    stack.redis.stop()
    yield fault("", REDIS, DOWN)
    stack.redis.start()


def cache_full(stack: Stack, _: Random) -> Steps:
    stack.redis_cli("SETRANGE ballast 70000000 x")
    yield fault("", REDIS, r"\bOOM\b|memory")
    stack.redis_cli("DEL ballast")


def cache_paused(stack: Stack, _: Random) -> Steps:
    stack.redis_cli("CLIENT PAUSE 600000 WRITE")
    yield fault("writes are paused", REDIS, TIMEOUT)
    stack.redis_cli("CLIENT UNPAUSE")


def broker_stopped(stack: Stack, _: Random) -> Steps:
    stack.broker.stop()
    yield Injection(
        "", [Culprit([BROKER, QUEUE], f"{DOWN}|ConnectException|AMQPConnectionError")]
    )
    stack.broker.start()


def poison_messages(stack: Stack, random: Random) -> Steps:
    interval_s = round(random.uniform(1, 4), 1)
    parameters = pika.ConnectionParameters(*stack.broker.address, heartbeat=0)

    with pika.BlockingConnection(parameters) as connection:
        channel = connection.channel()

        def publish(ended: threading.Event) -> None:
            channel.basic_publish("", QUEUE, b"<trip/>")
            ended.wait(interval_s)

        with repeating(publish):
            culprit = Culprit(["billing", QUEUE], "JSONDecodeError")
            yield Injection(f"one every {interval_s} s", [culprit])


def frozen(service: str, explanation: str, stack: Stack, random: Random) -> Steps:
    instance = random.choice(stack.instances[service])
    instance.send(SIGSTOP)
    yield fault(instance.name, service, f"{explanation}|{instance.name}")
    instance.send(SIGCONT)


def instance_throttled(stack: Stack, random: Random) -> Steps:
    instance = random.choice(stack.instances["stations"])
    pause_s = round(random.uniform(0.3, 0.8), 2)

    def throttle(ended: threading.Event) -> None:
        instance.send(SIGSTOP)
        ended.wait(pause_s)
        instance.send(SIGCONT)
        ended.wait(0.02)

    with repeating(throttle):
        yield fault(
            f"{instance.name} pauses for {pause_s} s", "stations", instance.name
        )


def crash_loop(stack: Stack, random: Random) -> Steps:
    [instance] = stack.instances["fares"]

    def crash(ended: threading.Event) -> None:
        stack.proxies["fares"].set_backends([])
        instance.stop()
        ended.wait(random.uniform(5, 10))

        instance.start()
        stack.switch_instances("fares", [instance])
        ended.wait(random.uniform(6, 12))

    with repeating(crash):
        yield fault("", "fares", f"restart|crash|{DOWN}")


def service_killed(stack: Stack, random: Random) -> Steps:
    service = random.choice(HTTP_SERVICES)
    stack.proxies[service].set_backends([])
    for instance in stack.instances[service]:
        instance.stop()

    yield fault("", service, DOWN)
    stack.deploy(service, stack.versions[service])


def network_delay(stack: Stack, random: Random) -> Steps:
    host = random.choice([DATABASE, *HTTP_SERVICES])
    delay_s = round(random.uniform(0.15, 0.5), 2)

    stack.proxies[host].delay_s += delay_s
    yield fault(f"{delay_s} s", host, f"network|transit|{SLOW}")
    stack.proxies[host].delay_s -= delay_s


def leak(flag: str, explanation: str, stack: Stack, _: Random) -> Steps:
    (stack.directory / flag).touch()
    yield fault("", "trips", explanation)
    (stack.directory / flag).unlink()
    stack.deploy("trips", stack.versions["trips"])


def rare_endpoint_fails(stack: Stack, _: Random) -> Steps:
    template = stack.directory / "invoice.template"
    moved = template.rename(template.with_suffix(".old"))
    yield fault("the invoice template is missing", "trips", "NoSuchFileException")
    moved.rename(template)


def api_delay(
    min_delay_s: float, explanation: str, stack: Stack, random: Random
) -> Steps:
    stack.routing_api.delay_s = round(min_delay_s * random.uniform(1, 4), 2)
    yield fault(f"{stack.routing_api.delay_s} s", ROUTING_API, explanation)
    stack.routing_api.delay_s = 0


def api_errors(status: int, stack: Stack, random: Random) -> Steps:
    share = 1 if status == 401 else round(random.uniform(0.2, 0.7), 2)
    stack.routing_api.error_status = status
    stack.routing_api.error_share = share
    yield fault(f"{share:.0%} of calls", ROUTING_API, rf"\b{status}\b")
    stack.routing_api.error_share = 0


def bad_reload(old: str, new: str, explanation: str, stack: Stack, _: Random) -> Steps:
    stack.reload_edge(old, new)
    yield Injection(new, [Culprit(EDGE_NAMES, explanation, is_reconfigured=True)])
    stack.reload_edge()


def bad_backend_rule(
    rule: str, explanation: str, stack: Stack, random: Random
) -> Steps:
    server = random.choice(["server web01", "server app01"])
    return bad_reload(server, f"{rule}\n{server}", explanation, stack, random)


def backend_in_maintenance(stack: Stack, random: Random) -> Steps:
    server = random.choice(["be_browse/web01", "be_account/app01"])
    stack.edge_cli(f"set server {server} state maint")
    culprit = Culprit(EDGE_NAMES, rf"maint|\b(503|5xx)\b|{DOWN}", is_reconfigured=True)
    yield Injection(server, [culprit])
    stack.edge_cli(f"set server {server} state ready")


def stale_signing_keys(stack: Stack, _: Random) -> Steps:
    flag = stack.directory / "stale-signing-keys"
    flag.touch()
    yield fault("two thirds of the riders are rejected", "trips", r"\b(401|4xx)\b")
    flag.unlink()


def extra_traffic(
    paths: list[str], culprits: list[Culprit], stack: Stack, random: Random
) -> Steps:
    requests_per_s = random.randint(9, 12)

    def send(ended: threading.Event) -> None:
        path = random.choice(paths).format(random.randrange(100_000))
        spawn(request, stack.load.address, path)
        ended.wait(random.expovariate(requests_per_s))

    with repeating(send):
        yield Injection(f"{requests_per_s} more requests per second", culprits)


def two_faults(stack: Stack, random: Random) -> Steps:
    # Neither fault prevents requests from reaching the other.
    first = random.choice(["api-slow", "api-429"])
    second = random.choice(["index-dropped", "instance-throttled"])

    with (
        contextlib.contextmanager(FAULTS[first])(stack, random) as one,
        contextlib.contextmanager(FAULTS[second])(stack, random) as other,
    ):
        description = f"{first} ({one.description}), {second} ({other.description})"
        yield Injection(description, one.culprits + other.culprits)


def no_event(_stack: Stack, _: Random) -> Steps:
    yield Injection("", [])


def harmless_deployment(stack: Stack, random: Random) -> Steps:
    service = random.choice([*stack.versions])
    stack.versions[service] = stack.new_version()
    stack.deploy(service, stack.versions[service])
    yield Injection(f"{service} {stack.versions[service]}", [])


def harmless_reload(stack: Stack, _: Random) -> Steps:
    stack.reload_edge("timeout client 30s", "timeout client 60s")
    yield Injection("", [])


def traffic_change(factor: float, stack: Stack, _: Random) -> Steps:
    stack.load.rate_factor = factor
    yield Injection(f"{factor} times the traffic", [])
    stack.load.rate_factor = 1


FAULTS: dict[str, Scenario] = {
    "deployment-throws": partial(bad_deployment, "throws"),
    "deployment-slow": partial(bad_deployment, "slow"),
    "deployment-n-plus-one": partial(bad_deployment, "n-plus-one"),
    "canary-throws": bad_canary,
    "index-dropped": index_dropped,
    "slow-trigger": slow_trigger,
    "column-renamed": column_renamed,
    "permission-revoked": permission_revoked,
    "connection-limit": connection_limit,
    "table-locked": table_locked,
    "bad-rows": bad_rows,
    "database-stopped": database_stopped,
    "cache-stopped": cache_stopped,
    "cache-full": cache_full,
    "cache-paused": cache_paused,
    "broker-stopped": broker_stopped,
    "poison-messages": poison_messages,
    "consumer-frozen": partial(frozen, "billing", f"{QUEUE}|backlog|{DOWN}"),
    "instance-frozen": partial(frozen, "stations", TIMEOUT),
    "instance-throttled": instance_throttled,
    "crash-loop": crash_loop,
    "service-killed": service_killed,
    "network-delay": network_delay,
    "pool-exhausted": partial(
        leak, "leak-connections", "pool|Connection is not available"
    ),
    "memory-leak": partial(leak, "leak-memory", "memory|heap"),
    "rare-endpoint-fails": rare_endpoint_fails,
    "api-slow": partial(api_delay, 0.3, SLOW),
    "api-timeout": partial(api_delay, 4, TIMEOUT),
    "api-401": partial(api_errors, 401),
    "api-429": partial(api_errors, 429),
    "api-500": partial(api_errors, 500),
    "two-faults": two_faults,
    "proxy-wrong-port": partial(
        bad_reload,
        'app01 "${GATEWAY_ADDRESS}"',
        'app01 "${UNUSED_ADDRESS}"',
        rf"\b(503|5xx)\b|{DOWN}",
    ),
    # Without a unit, the timeout is in milliseconds.
    "proxy-short-timeout": partial(
        bad_reload,
        "timeout server 7s",
        "timeout server 30",
        rf"\b(504|5xx)\b|{TIMEOUT}",
    ),
    "proxy-bad-rewrite": partial(
        bad_backend_rule, r"http-request replace-path /v2(.*) \1", r"\b(404|4xx)\b"
    ),
    "proxy-rate-limit": partial(
        bad_backend_rule,
        "http-request deny deny_status 429 if { fe_req_rate(fe_public) gt 3 }",
        r"\b(429|4xx)\b|denied",
    ),
    "proxy-maintenance": backend_in_maintenance,
    "deployment-rejects": partial(bad_deployment, "rejects"),
    "service-rejects": stale_signing_keys,
    "hang-behind-fallback": partial(frozen, "fares", f"{TIMEOUT}|{DOWN}"),
    "retry-storm": partial(bad_deployment, "retries"),
    "traffic-surge": partial(
        extra_traffic,
        ["/v2/riders/{}/invoice"],
        [Culprit(["gateway", *EDGE_NAMES], "traffic|surge|request rate|requests per")],
    ),
}

QUIET: dict[str, Scenario] = {
    "quiet-proxy-reload": harmless_reload,
    "quiet-scanner": partial(extra_traffic, ["/.env", "/admin", "/{}.php"], []),
    **{f"quiet-{number}": no_event for number in range(1, 5)},
    **{f"quiet-deployment-{number}": harmless_deployment for number in range(1, 5)},
    **{f"quiet-traffic-up-{number}": partial(traffic_change, 2) for number in (1, 2)},
    **{
        f"quiet-traffic-down-{number}": partial(traffic_change, 0.5)
        for number in (1, 2)
    },
}
