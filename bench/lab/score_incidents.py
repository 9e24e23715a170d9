"""Replays a recording of the fault lab with an inspection every minute, and scores the incidents."""

import argparse
import bisect
import json
import math
import re
import statistics
import sys
import time
import urllib.error
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from bench.lab.record import ANALYSIS_DELAY_S, MIN_SETTLE_S
from bench.lab.replay import Replay
from bench.lab.score import AGE_S, Json, print_share

INSPECTION_INTERVAL_S = 60
MAX_DELAY_S = 360
# Tricord's estimate of an onset may be this much too early. It is less than the pause between two faults.
ONSET_SLACK_S = 15


@dataclass
class Case:
    """A case or the baseline, and the incidents whose problems started during it. Times are shifted."""

    name: str
    onset_s: float
    culprits: list[Json]
    next_onset_s: float = math.inf
    delay_s: float = math.inf
    # The incidents by ID, before the next case could change them.
    incidents: dict[str, Json] = field(default_factory=dict)

    def is_detected(self) -> bool:
        return self.delay_s <= MAX_DELAY_S

    def is_cause_named(self) -> bool:
        entities = [incident["cause"]["entity"] for incident in self.incidents.values()]
        blamed = {
            re.sub(r":\d+$", "", entity.get("parent") or entity["name"])
            for entity in entities
        }
        return all(blamed.intersection(culprit["names"]) for culprit in self.culprits)

    def outcome(self) -> str:
        if not self.incidents:
            return "MISSED" if self.culprits else "no incident"

        severities = ", ".join(item["severity"] for item in self.incidents.values())
        if not self.culprits:
            return f"FALSE ALARM: {severities}"

        delay = f"{self.delay_s:3.0f} s" + ("" if self.is_detected() else " LATE")
        count = f"{len(self.incidents)} of {len(self.culprits)} expected"
        cause = "cause named" if self.is_cause_named() else "WRONG CAUSE"
        return f"{delay}  {count}  {severities:17}  {cause}"


def find_problem_start(replay: Replay, incident: Json, time_s: int) -> int | None:
    """Returns the start of the problem if the inspection of `time_s` opened or reopened the incident."""
    kinds = {event["kind"] for event in incident["timeline"] if event["time"] == time_s}
    if "opened" in kinds:
        return incident["onset"]
    if "reopened" not in kinds:
        return None

    # A reopened incident keeps its first onset, so only the current findings show whether the problem is new.
    report = json.loads(replay.request(f"/api/v1/inspect?time={time_s}"))["data"]
    entities = [known["entity"] for known in [incident["cause"], *incident["related"]]]
    onsets = [
        finding.get("onset", time_s)
        for finding in report["findings"]
        if finding["entity"] in entities
        and finding["severity"] != "info"
        and "recovered" not in finding
    ]
    return min(onsets, default=time_s)


def inspect(replay: Replay, cases: list[Case], time_s: int) -> None:
    """Posts an inspection, and attributes the incidents that it opens or reopens to their cases."""
    response = replay.request(f"/api/v1/incidents?time={time_s}", b"")
    onsets = [case.onset_s - ONSET_SLACK_S for case in cases[1:]]

    for incident in json.loads(response)["data"]["incidents"]:
        start_s = find_problem_start(replay, incident, time_s)
        if start_s is not None:
            # The slack must not credit a fault with an incident that was open before it.
            latest_s = min(start_s, time_s - ONSET_SLACK_S)
            case = cases[bisect.bisect(onsets, latest_s)]
            case.incidents[incident["id"]] = incident
            case.delay_s = min(case.delay_s, time_s - case.onset_s)

        for case in cases:
            if incident["id"] in case.incidents and time_s <= case.next_onset_s:
                case.incidents[incident["id"]] = incident


def print_timelines(replay: Replay, case: Case) -> None:
    """Prints the complete timelines of a case's incidents, with times relative to its onset."""
    for key, scored in case.incidents.items():
        incident = json.loads(replay.request(f"/api/v1/incidents/{key}"))["data"]
        onset_s = scored["onset"] - case.onset_s
        print(f"    {replay.tenant} {key}, onset {onset_s:+.0f} s: {scored['summary']}")

        for event in incident["timeline"]:
            elapsed_s = event["time"] - case.onset_s
            print(f"      {elapsed_s:+5.0f} s {event['kind']}: {event['text']}")


def score_lane(file: Path, options: argparse.Namespace) -> Iterator[Case]:
    recorded = json.loads(file.read_text())["cases"]
    offset_s = int(time.time() - AGE_S - recorded[-1]["end_s"]) // 60 * 60
    tenant = f"lab-{uuid.uuid4().hex[:8]}-{file.stem}"
    replay = Replay(options.url, tenant, file.with_suffix(".frames"), offset_s)

    # The shutdown of the lab would look like an outage, so inspections end before it.
    start_s = int(replay.pending[0].arrival_s) + offset_s
    end_s = recorded[-1]["end_s"] + (MIN_SETTLE_S if recorded[-1]["culprits"] else 0)
    end_s = min(end_s, int(replay.pending[-1].arrival_s) - ANALYSIS_DELAY_S) + offset_s

    cases = [Case(f"baseline of {file.stem}", start_s, [], end_s)]
    for case in recorded:
        onset_s = case["onset_s"] + offset_s
        cases[-1].next_onset_s = onset_s
        cases.append(Case(case["name"], onset_s, case["culprits"], end_s))

    for time_s in range(start_s // 60 * 60 + 60, end_s + 1, INSPECTION_INTERVAL_S):
        replay.send_until(time_s - offset_s + ANALYSIS_DELAY_S)
        inspect(replay, cases, time_s)

    for case in cases:
        print(f"{case.name:24} {case.outcome()}", flush=True)
        if options.verbose:
            print_timelines(replay, case)
        yield case


def print_totals(cases: list[Case]) -> None:
    faults = [case for case in cases if case.culprits]
    detected = [case for case in faults if case.is_detected()]
    print_share("opened within six minutes", [case.is_detected() for case in faults])
    print_share(
        "exactly one", [len(case.incidents) == len(case.culprits) for case in detected]
    )
    print_share("cause named", [case.is_cause_named() for case in detected])
    if detected:
        delay_s = statistics.median(case.delay_s for case in detected)
        print(f"median delay: {delay_s:.0f} s")

    quiet = [case for case in cases if not case.culprits]
    severities = [
        item["severity"] for case in quiet for item in case.incidents.values()
    ]
    quiet_s = sum(case.next_onset_s - case.onset_s for case in quiet)
    total_s = sum(case.next_onset_s - case.onset_s for case in cases)
    print(
        f"incidents without a fault: {severities.count('critical')} critical, {severities.count('warning')} warning",
        f"in {quiet_s / 60:.0f} quiet minutes of {total_s / 60:.0f} recorded (all lanes)",
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url", help="Tricord's HTTP address")
    parser.add_argument("recording", type=Path)
    parser.add_argument(
        "--verbose", action="store_true", help="print summaries and timelines"
    )
    options = parser.parse_args()

    files = sorted(options.recording.glob("lane*.json"))
    if not files:
        sys.exit(f"no cases in {options.recording}")

    try:
        print_totals([case for file in files for case in score_lane(file, options)])
    except urllib.error.HTTPError as error:
        sys.exit(
            f"{error.url} failed with status {error.code}: {error.read().decode()}"
        )


if __name__ == "__main__":
    main()
