"""Logs the progress of a long test, and collects its failures so that one run finds all of them."""

import contextlib
import os
import shutil
import signal
import sys
import tempfile
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

from bench.workloads.report import progress

T = TypeVar("T")

TIMEOUT_S = 360

failures: list[str] = []


def log(message: str) -> None:
    progress(f"{time.strftime('%H:%M:%S')} {message}")


def check(condition: object, failure: str) -> None:
    if not condition:
        failures.append(failure)
        log(f"FAILED: {failure}")


def report_thread_failure(arguments: threading.ExceptHookArgs) -> None:
    check(False, "".join(traceback.format_exception(arguments.exc_value)))


@contextlib.contextmanager
def run_in_directory(name: str, keep: bool) -> Iterator[Path]:
    """Changes to a new directory for the test `name`. If the test fails, keeps the directory and exits with the failures."""
    directory = Path(tempfile.mkdtemp(prefix=f"tricord-{name}-"))
    log(f"the data and logs are in {directory}")
    os.chdir(directory)

    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, signal.default_int_handler)
    threading.excepthook = report_thread_failure
    yield directory

    if failures:
        sys.exit("\n".join([f"the {name} failed; see {directory}", *failures]))
    log(f"the {name} passed")
    if not keep:
        shutil.rmtree(directory)


def poll_until(poll: Callable[[], T], timeout_s: float, interval_s: float) -> T:
    """Returns the first true result of `poll`, or the last result after the timeout."""
    deadline = time.monotonic() + timeout_s
    while not (result := poll()) and time.monotonic() < deadline:
        time.sleep(interval_s)
    return result


def wait_for(
    description: str,
    poll: Callable[[], T],
    timeout_s: float = TIMEOUT_S,
    interval_s: float = 1,
) -> T:
    """Returns the first true result of `poll`. After the timeout, records a failure and returns the last result."""
    started = time.monotonic()
    result = poll_until(poll, timeout_s, interval_s)

    check(result, f"timeout while waiting for {description}")
    log(f"waited {time.monotonic() - started:.0f} s for {description}")
    return result
