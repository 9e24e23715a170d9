"""Replaces, extends and deletes groups with prometheus_client. Usage: pushgateway.py ADDRESS"""

import sys

from prometheus_client import (
    CollectorRegistry,
    Histogram,
    delete_from_gateway,
    push_to_gateway,
    pushadd_to_gateway,
)

address = sys.argv[1]
grouping = {"dir": "/var/my files", "instance": ""}


def measure(name, value):
    registry = CollectorRegistry()
    Histogram(name, "The duration of a step.", registry=registry).observe(value)
    return registry


push_to_gateway(address, "backup", measure("dump_seconds", 1), grouping)
push_to_gateway(address, "backup", measure("copy_seconds", 2), grouping)
pushadd_to_gateway(
    address, "backup", measure("check_seconds", 4), grouping, compression="gzip"
)
push_to_gateway(address, "retired", measure("copy_seconds", 8), grouping)
delete_from_gateway(address, "retired", grouping)
print("{}")
