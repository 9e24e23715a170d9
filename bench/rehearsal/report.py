"""Logs the rehearsal's progress, and collects its failures so that one run finds all of them."""

import threading
import time
import traceback
from collections.abc import Callable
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


def wait_for(
    description: str, poll: Callable[[], T], timeout_s: float = TIMEOUT_S
) -> T:
    """Returns the first true result of `poll`. After the timeout, records a failure and returns the last result."""
    started = time.monotonic()
    while not (result := poll()) and time.monotonic() - started < timeout_s:
        time.sleep(1)

    check(result, f"timeout while waiting for {description}")
    log(f"waited {time.monotonic() - started:.0f} s for {description}")
    return result
