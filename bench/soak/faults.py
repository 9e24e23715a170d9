"""Gray failures: faults after which the processes keep running."""

import contextlib
import signal
import threading
import time
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from bench.lab.network import spawn
from bench.rehearsal.cluster import Process
from bench.soak.clock import SteppedClock
from bench.soak.settings import BUCKET

STALL_S = 0.3
STALL_INTERVAL_S = 0.1
CLOCK_ERROR_S = -3 * 3600


@dataclass
class Faults:
    """Each fault is a context manager that affects one node, or the bucket."""

    clock: SteppedClock
    # The names of the nodes that do not respond.
    frozen: set[str] = field(default_factory=set)

    @contextlib.contextmanager
    def frozen_node(self, node: Process) -> Iterator[None]:
        self.frozen.add(node.name)
        node.server.process.send_signal(signal.SIGSTOP)
        yield
        node.server.process.send_signal(signal.SIGCONT)
        self.frozen.remove(node.name)

    @contextlib.contextmanager
    def slow_node(self, node: Process) -> Iterator[None]:
        child = node.server.process
        stopped = threading.Event()

        def stall_repeatedly() -> None:
            while not stopped.wait(STALL_INTERVAL_S):
                child.send_signal(signal.SIGSTOP)
                time.sleep(STALL_S)
                child.send_signal(signal.SIGCONT)

        thread = spawn(stall_repeatedly)
        yield
        stopped.set()
        thread.join()

    @contextlib.contextmanager
    def wrong_clock(self, node: Process) -> Iterator[None]:
        self.clock.set_error(node.name, CLOCK_ERROR_S)
        yield
        self.clock.set_error(node.name, 0)

    @contextlib.contextmanager
    def bucket_outage(self, _node: Process) -> Iterator[None]:
        bucket = Path(BUCKET)
        hidden = bucket.rename(f"{BUCKET}-hidden")
        # A file in its place makes all requests fail, and keeps the nodes from creating the directory again.
        bucket.touch()
        yield
        bucket.unlink()
        hidden.rename(bucket)
