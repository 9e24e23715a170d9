"""A wall clock for child processes that advances in steps. The monotonic clock is not affected."""

import os
import time
from pathlib import Path

FILE_VARIABLE = "FAKETIME_TIMESTAMP_FILE"
SHARED_CLOCK = "shared"


def unlink_shared_memory(pid: int) -> None:
    """Removes the files that libfaketime would leave behind when a process is killed. The process does not need their names."""
    for name in (f"faketime_shm_{pid}", f"sem.faketime_sem_{pid}"):
        Path("/dev/shm", name).unlink(missing_ok=True)


class SteppedClock:
    """Applies to all processes that start after its creation, through libfaketime."""

    def __init__(self, time_s: int) -> None:
        libraries = list(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))
        if not libraries:
            raise SystemExit("libfaketime is missing; install the package faketime")

        self.directory = Path("clocks").resolve()
        self.directory.mkdir()
        # The error of each clock, by name.
        self.errors_s = {SHARED_CLOCK: 0}
        self.offset_s = 0.0
        self.step_to(time_s)

        os.environ.update(
            {
                "LD_PRELOAD": str(libraries[0]),
                FILE_VARIABLE: str(self.directory / SHARED_CLOCK),
                "FAKETIME_DONT_FAKE_MONOTONIC": "1",
                "FAKETIME_FORCE_MONOTONIC_FIX": "0",
                "FAKETIME_NO_CACHE": "1",
            }
        )

    def add_clock(self, name: str) -> dict[str, str]:
        """Adds a clock that can have its own error, and returns the environment variables that select it."""
        self.set_error(name, 0)
        return {FILE_VARIABLE: str(self.directory / name)}

    def set_error(self, name: str, error_s: int) -> None:
        self.errors_s[name] = error_s
        self._write_offsets()

    def now_s(self) -> float:
        return time.time() + self.offset_s

    def step_to(self, time_s: float) -> None:
        """Advances the clocks to `time_s`, from where they run at the normal speed."""
        self.offset_s = max(self.offset_s, time_s - time.time())
        self._write_offsets()

    def _write_offsets(self) -> None:
        # The rename prevents a process from reading a partially written file.
        staged = self.directory / "staged"
        for name, error_s in self.errors_s.items():
            staged.write_text(f"{self.offset_s + error_s:+.3f}\n")
            staged.rename(self.directory / name)
