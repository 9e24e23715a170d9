"""Runs the fault lab, and records its telemetry and expected answers."""

import argparse
import contextlib
import dataclasses
import json
import multiprocessing
import re
import shutil
import signal
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from random import Random

from bench.lab.faults import FAULTS, QUIET
from bench.lab.recorder import Recorder
from bench.lab.stack import Stack

WARM_UP_S = 45
BASELINE_S = 180
WINDOW_S = 90
# A fault starts up to this long after the start of its window.
MAX_ONSET_S = 25
# An analysis runs this long after the end of its window. The fault lasts until then.
ANALYSIS_DELAY_S = 15
RECOVERY_S = 30
# Recovery overlaps the repair, but ends at least this long after it.
MIN_SETTLE_S = 20


def plan_lanes(options: argparse.Namespace) -> list[list[str]]:
    """Deals the faults and the quiet cases evenly to the lanes, in random order."""
    random = Random(options.seed)
    names = random.sample([*FAULTS], len(FAULTS)) + random.sample([*QUIET], len(QUIET))
    names = [name for name in names if re.search(options.case, name)]

    lanes = [names[lane :: options.lanes] for lane in range(options.lanes)]
    return [random.sample(lane, len(lane)) for lane in lanes]


def run_case(stack: Stack, name: str, options: argparse.Namespace) -> dict[str, object]:
    random = Random(f"{options.seed} {name}")
    lead_s = random.uniform(0, MAX_ONSET_S)
    time.sleep(lead_s * options.time_scale)

    with contextlib.contextmanager((FAULTS | QUIET)[name])(stack, random) as injection:
        onset_s = time.time()
        time.sleep((WINDOW_S - lead_s) * options.time_scale)
        end_s = int(time.time())
        # The next case must not start before this case's analysis either.
        time.sleep(ANALYSIS_DELAY_S * options.time_scale)
        repair_start_s = time.time()

    if injection.culprits:
        remaining_s = RECOVERY_S - (time.time() - repair_start_s)
        time.sleep(max(remaining_s, MIN_SETTLE_S) * options.time_scale)

    times = {
        "start_s": end_s - int(WINDOW_S * options.time_scale),
        "onset_s": onset_s,
        "end_s": end_s,
    }
    return {"name": name, **times, **dataclasses.asdict(injection)}


def run_lane(lane: int, names: list[str], options: argparse.Namespace) -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    directory = Path(tempfile.mkdtemp(prefix="tricord-lab-"))
    # PostgreSQL may run as another user.
    directory.chmod(0o755)
    frames = options.recording / f"lane{lane}.frames"
    stack = Stack(
        lane, f"{options.seed} {lane}", directory, partial(Recorder, file=frames)
    )

    try:
        stack.start()
        time.sleep(WARM_UP_S * options.time_scale)

        labels = {"seed": options.seed, "baseline_start_s": int(time.time())}
        time.sleep(BASELINE_S * options.time_scale)
        labels |= {"baseline_end_s": int(time.time()), "cases": []}

        for name in names:
            labels["cases"].append(run_case(stack, name, options))
            frames.with_suffix(".json").write_text(json.dumps(labels, indent=2))
            print(f"lane {lane}: recorded {name}", flush=True)
    finally:
        stack.stop()

    # After a failure, the logs remain.
    shutil.rmtree(directory)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("recording", type=Path, help="a new directory")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--lanes",
        type=int,
        default=3,
        choices=range(1, 11),
        help="independent copies of the application",
    )
    parser.add_argument("--case", default="", help="regular expression for case names")
    parser.add_argument(
        "--time-scale",
        type=float,
        default=1,
        help="multiplies all periods, for testing the lab",
    )
    options = parser.parse_args()
    options.recording.mkdir(parents=True)

    lanes = [
        multiprocessing.Process(
            target=run_lane, args=(lane, names, options), daemon=True
        )
        for lane, names in enumerate(plan_lanes(options))
    ]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    for lane in lanes:
        lane.start()

    for lane in lanes:
        lane.join()
    sys.exit(any(lane.exitcode for lane in lanes))


if __name__ == "__main__":
    main()
