"""Part `memory`: floods ten tenants with logs or spans, and compares the peak RSS with `--memory-limit`."""

from bench.workloads.backends import Settings
from bench.workloads.comparison import HOUR_S, UNITS, generate_history
from bench.workloads.load import Load, LoadSpec, write_load
from bench.workloads.report import Table

LIMITS_MIB = [256, 1024]
TENANTS = 10


def measure(settings: Settings, load: Load, limit_mib: int) -> float:
    """Returns the peak RSS until the load is compacted, divided by the limit."""
    signals = [load.spec.signal]
    flags = [f"--memory-limit={limit_mib}MiB"]
    with settings.tricord.start(settings.directory, signals, flags) as deployment:
        write_load(deployment, load)
        deployment.flush()
        deployment.compact()
        return deployment.peak_mib() / limit_mib


def run(settings: Settings) -> list[Table]:
    specs = [
        LoadSpec("logs", 1000, settings.pick(150_000, 500), HOUR_S, tenants=TENANTS),
        LoadSpec("traces", 40, settings.pick(1400, 5), HOUR_S, tenants=TENANTS),
    ]

    columns = [f"Limit of {limit_mib:,} MiB" for limit_mib in LIMITS_MIB]
    table = Table("Peak RSS divided by the limit", columns)
    for load in generate_history(settings, specs):
        name = f"{load.records:,} {UNITS[load.spec.signal]}s"
        table.rows[name] = [measure(settings, load, limit) for limit in LIMITS_MIB]
    return [table]
