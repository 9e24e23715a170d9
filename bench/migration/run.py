"""Benchmarks scraping against Prometheus, and importing against vmctl with VictoriaMetrics."""

import argparse
import asyncio
import os
import tempfile
from pathlib import Path

from bench.migration import importing, scraping
from bench.workloads.report import format_number, format_table


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tricord", required=True, type=os.path.abspath)
    for peer in ["prometheus", "victoria-metrics", "vmctl"]:
        parser.add_argument(f"--{peer}", default=peer, metavar="BINARY")
    parser.add_argument("--parts", default="scrape,import")
    parser.add_argument("--targets", type=int, default=1000)
    parser.add_argument("--seconds", type=int, default=300, help="time to scrape")
    parser.add_argument("--series", type=int, default=5000, help="series to import")
    parser.add_argument("--hours", type=int, default=24, help="history to import")
    parser.add_argument("--rounds", type=int, default=3, help="imports per server")
    args = parser.parse_args()
    results: dict[str, list[float]] = {}
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        if "scrape" in args.parts:
            results |= asyncio.run(
                scraping.run(
                    args.tricord, args.prometheus, directory, args.targets, args.seconds
                )
            )
        if "import" in args.parts:
            results |= importing.run(
                vars(args), directory, args.series, args.hours, args.rounds
            )
    rows = [
        [name, format_number(ours), format_number(theirs), f"{ours / theirs:.2f}"]
        for name, (ours, theirs) in results.items()
    ]
    print(format_table(["Measurement", "Tricord", "Peer", "Ratio"], rows), end="")


if __name__ == "__main__":
    main()
