"""Replays a recording of the fault lab, and scores /api/v1/causes against its expected answers."""

import argparse
import itertools
import json
import re
import statistics
import sys
import time
import urllib.error
import urllib.parse
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from bench.lab.faults import Culprit
from bench.lab.record import ANALYSIS_DELAY_S
from bench.lab.replay import Replay
from bench.lab.simple_rule import rank_suspects, read_period

Json = dict[str, Any]

ENTRY_SERVICE = "gateway"
# A replayed recording ends about this long ago.
AGE_S = 600


@dataclass
class Result:
    is_fault: bool
    is_found: bool
    is_first: bool
    is_explained: bool
    duration_s: float
    is_confident: bool = False
    is_confidently_wrong: bool = False
    is_rule_alarm: bool = False
    is_rule_first: bool = False

    def outcome(self) -> str:
        if not self.is_fault:
            return "FALSE ALARM" if self.is_found else "no alarm"
        if self.is_first:
            return "first, explained" if self.is_explained else "first, NOT EXPLAINED"
        return "WRONG" if self.is_found else "MISSED"


def is_correct(cause: Json, culprit: Culprit) -> bool:
    blamed = re.sub(r":\d+$", "", cause.get("peer") or cause.get("service") or "")
    if blamed not in culprit.names:
        return False

    if culprit.version is None:
        return culprit.is_reconfigured or cause["kind"] != "change"

    version = (cause.get("change") or {}).get("version") or cause.get("version")
    return cause["kind"] == "change" and version == culprit.version


def descriptions(cause: Json) -> list[str]:
    evidence = cause.get("evidence") or []
    return [cause["summary"], *(item["description"] for item in evidence)]


def is_explanation(cause: Json, culprit: Culprit) -> bool:
    pattern = re.compile(culprit.explanation, re.IGNORECASE)
    return any(map(pattern.search, descriptions(cause)))


def grade(analysis: Json, culprits: list[Culprit], duration_s: float) -> Result:
    """Grades a response. Simultaneous faults must take the first places, in any order."""
    is_found = analysis["verdict"] == "found"
    result = Result(bool(culprits), is_found, False, False, duration_s)
    if not is_found:
        return result

    first = analysis["causes"][0]
    is_wrong = not any(is_correct(first, culprit) for culprit in culprits)
    result.is_confident = first.get("confidence") == "high"
    result.is_confidently_wrong = result.is_confident and is_wrong

    for causes in itertools.permutations(
        analysis["causes"][: len(culprits)], len(culprits)
    ):
        if all(map(is_correct, causes, culprits)):
            result.is_first = True
            result.is_explained = all(map(is_explanation, causes, culprits))
    return result


def request_path(
    labels: Json, case: Json, offset_s: int, options: argparse.Namespace
) -> str:
    parameters = {
        "time": case["end_s"] + offset_s,
        "window": f"{case['end_s'] - case['start_s']}s",
    }
    if options.entry_service:
        parameters["service"] = ENTRY_SERVICE
    if not options.no_baseline:
        parameters["baseline_start"] = labels["baseline_start_s"] + offset_s
        parameters["baseline_end"] = labels["baseline_end_s"] + offset_s

    return f"/api/v1/causes?{urllib.parse.urlencode(parameters)}"


def print_causes(causes: list[Json]) -> None:
    fields = ("kind", "service", "peer", "instance", "node", "version", "confidence")
    for rank, cause in enumerate(causes, 1):
        print(
            f"    {rank}.",
            *(f"{name}={cause[name]}" for name in fields if cause.get(name)),
        )
        print("      ", "\n       - ".join(descriptions(cause)))


def score_lane(file: Path, options: argparse.Namespace) -> Iterator[Result]:
    labels = json.loads(file.read_text())
    # A shift by whole minutes keeps the data's alignment to time buckets the same in every replay.
    offset_s = int(time.time() - AGE_S - labels["cases"][-1]["end_s"]) // 60 * 60
    tenant = f"lab-{uuid.uuid4().hex[:8]}-{file.stem}"
    frames = file.with_suffix(".frames")
    replay = Replay(options.url, tenant, frames, offset_s)
    baseline = read_period(
        frames, labels["baseline_start_s"], labels["baseline_end_s"], ANALYSIS_DELAY_S
    )

    for case in labels["cases"]:
        if not re.search(options.case, case["name"]):
            continue
        replay.send_until(case["end_s"] + ANALYSIS_DELAY_S)

        path = request_path(labels, case, offset_s, options)
        started_s = time.monotonic()
        analysis = json.loads(replay.request(path))["data"]
        duration_s = time.monotonic() - started_s

        culprits = [Culprit(**culprit) for culprit in case["culprits"]]
        result = grade(analysis, culprits, duration_s)

        window = read_period(frames, case["start_s"], case["end_s"], ANALYSIS_DELAY_S)
        suspects = rank_suspects(baseline, window)
        blamed = set(suspects[: len(culprits)])
        result.is_rule_alarm = bool(suspects)
        result.is_rule_first = all(blamed & {*culprit.names} for culprit in culprits)

        print(
            f"{case['name']:24} {duration_s * 1000:5.0f} ms  {result.outcome()}",
            flush=True,
        )
        if options.verbose:
            print(f"    tenant {tenant}, GET {path}")
            print(
                f"    onset {case['onset_s'] + offset_s:.0f}: {case['description']}",
                *culprits,
            )
            print_causes(analysis["causes"])
            print("    simple rule:", *suspects)
        yield result


def print_share(title: str, outcomes: list[bool]) -> None:
    if outcomes:
        print(
            f"{title}: {statistics.mean(outcomes):.2f} ({sum(outcomes)} of {len(outcomes)})"
        )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url", help="Tricord's HTTP address")
    parser.add_argument("recording", type=Path)
    parser.add_argument("--case", default="", help="regular expression for case names")
    parser.add_argument(
        "--no-baseline", action="store_true", help="let Tricord select the baseline"
    )
    parser.add_argument(
        "--entry-service", action="store_true", help=f"send service={ENTRY_SERVICE}"
    )
    parser.add_argument(
        "--verbose", action="store_true", help="print each request and its causes"
    )
    options = parser.parse_args()

    files = sorted(options.recording.glob("lane*.json"))
    try:
        results = [result for file in files for result in score_lane(file, options)]
    except urllib.error.HTTPError as error:
        sys.exit(
            f"{error.url} failed with status {error.code}: {error.read().decode()}"
        )
    if not results:
        sys.exit(f"no matching cases in {options.recording}")

    faults = [result for result in results if result.is_fault]
    quiet = [result for result in results if not result.is_fault]
    print_share("cause first", [result.is_first for result in faults])
    print_share("explained", [result.is_explained for result in faults])
    print_share(
        "right with high confidence",
        [result.is_first and result.is_confident for result in faults],
    )
    print_share("confidently wrong", [result.is_confidently_wrong for result in faults])
    print_share("false alarms", [result.is_found for result in quiet])
    print_share("confident false alarms", [result.is_confident for result in quiet])
    print_share("simple rule, cause first", [result.is_rule_first for result in faults])
    print_share("simple rule, false alarms", [result.is_rule_alarm for result in quiet])

    durations_ms = [result.duration_s * 1000 for result in results]
    print(
        f"response time: median {statistics.median(durations_ms):.0f} ms, maximum {max(durations_ms):.0f} ms"
    )


if __name__ == "__main__":
    main()
