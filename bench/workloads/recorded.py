"""Part `recorded`: measures the stored size of the logs and spans of a real application."""

from pathlib import Path

from bench.workloads.backends import PROTOBUF, STORAGE_FLAGS, Settings, connect, write
from bench.workloads.cold import read_metric
from bench.workloads.report import Table

COUNT_METRICS = {
    "logs": "tricord_querier_class_log_records",
    "traces": "tricord_querier_class_spans",
}


def measure(settings: Settings, signal: str, files: list[Path]) -> list[float]:
    """Returns the number of records and their mean size."""
    with settings.tricord.start(
        settings.directory, [signal], STORAGE_FLAGS
    ) as deployment:
        server = deployment.servers[signal]
        with connect(server) as connection:
            for file in files:
                write(connection, f"/v1/{signal}", PROTOBUF, file.read_bytes())

        deployment.flush()
        deployment.compact()
        records = read_metric(server, COUNT_METRICS[signal])
        return [records, deployment.stop() / records]


def run(settings: Settings) -> list[Table]:
    table = Table("Signal", ["Records", "Disk space per record, bytes"])
    for signal in COUNT_METRICS:
        files = sorted((settings.recording / signal).iterdir())
        table.rows[signal.capitalize()] = measure(settings, signal, files)
    return [table]
