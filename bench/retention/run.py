"""Benchmarks long retention and federation on generated data. Each part prints Markdown tables.

Parts:
  cold          the size of the cold tier, and the requests and latency of queries that read it
  downsampling  queries over downsampled data, compared with raw samples
  rollups       the size of a per-minute histogram, compared with the raw gauge
  federation    the latency that an entry point adds to its slowest member
  joins         joins over 30 days of churning pods, with a memory limit of 1 GiB
"""

import argparse
import importlib
import tempfile
from pathlib import Path

PARTS = ["cold", "downsampling", "rollups", "federation", "joins"]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--tricord", required=True, type=Path, metavar="BINARY")
    add("--parts", default=",".join(PARTS), help="comma-separated; by default, all")
    add("--dir", help="parent of the temporary data directories")
    args = parser.parse_args()
    parts = args.parts.split(",")
    if not set(parts) <= set(PARTS):
        parser.error(f"--parts accepts {', '.join(PARTS)}")
    if not args.tricord.is_file():
        parser.error(f"--tricord: {args.tricord} is not a file")
    for part in parts:
        # Importing on demand lets a part run without the Python packages of the others.
        module = importlib.import_module(f"bench.retention.{part}")
        with tempfile.TemporaryDirectory(dir=args.dir) as directory:
            module.run(args.tricord.resolve(), Path(directory))
        print(flush=True)


if __name__ == "__main__":
    main()
