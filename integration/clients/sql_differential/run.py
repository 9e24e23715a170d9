"""Compares Tricord's SQL results with DuckDB's over the same data, with pushdown on and off.

    run.py load,check http://127.0.0.1:7300 http://PROXY,http://INGESTER
    run.py check http://127.0.0.1:7300 --only 'join_.*' --verbose
    run.py load,check http://127.0.0.1:7300 --tenant real --incidents DIRECTORY --case ID

`load` needs an empty tenant. `check` needs the same options as `load`, and can be repeated. All mismatches go to
standard error, and a JSON summary goes to standard output.
"""

import argparse
import io
import json
import re
import sys
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from http.client import HTTPException
from pathlib import Path
from string import Template

import pyarrow as pa
import pyarrow.parquet as pq
from dataset import DURATION_S, Dataset, Generator, read_incident
from oracle import Oracle
from sql_client import (
    HttpError,
    Row,
    Server,
    SqlResult,
    arrow_rows,
    find_difference,
    sort_rows,
)

REQUEST_ERRORS = (HttpError, HTTPException, OSError, ValueError)
# Recorded incidents are loaded without metrics, and their lines do not state a level.
NEEDS_GENERATED_DATA = re.compile(r"\b(samples|series|level|metadata)\b|\* FROM logs")
MAX_TRANSFERRED_SHARE = 0.05


@dataclass
class Query:
    """A query of `queries.sql`."""

    name: str
    text: str
    is_empty: bool

    def is_ordered(self) -> bool:
        """Returns whether the outermost query has ORDER BY or LIMIT."""
        text, count = self.text, 1
        while count:
            text, count = re.subn(r"\([^()]*\)", "", text)
        return "ORDER BY" in text or "LIMIT" in text


def read_queries(variables: dict[str, str]) -> list[Query]:
    """Reads the queries and substitutes their variables."""
    text = Path(__file__).with_name("queries.sql").read_text(encoding="utf-8")
    found = re.findall(
        r"^-- (\w+)( \(empty\))?\n(.*?);$", text, re.MULTILINE | re.DOTALL
    )
    if len(found) != text.count(";\n"):
        raise SystemExit("every query in queries.sql needs a line with its name")
    return [
        Query(name, Template(sql).substitute(variables), bool(empty))
        for name, empty, sql in found
    ]


def load(server: Server, dataset: Dataset, oracle: Oracle, start_s: int) -> None:
    """Sends the dataset, and records its start time for later checks."""
    for path, body in dataset.flushed:
        server.write(path, body)
    server.admin("flush")
    for path, body in dataset.unflushed:
        server.write(path, body)
    server.upload("owners", oracle.owners)
    server.upload("dataset", [{"service": "dataset", "start_s": start_s}])


def check_query(
    servers: list[Server], query: Query, expected: list[Row]
) -> Iterator[str]:
    """Returns the differences of each run from DuckDB and from the first run."""
    results: dict[str, SqlResult] = {}
    runs_by_problem: dict[str, list[str]] = {}
    for server in servers:
        for pushdown in ["true", "false"]:
            run = f"{server.url} pushdown={pushdown}"
            try:
                results[run] = server.sql(query.text, pushdown=pushdown)
                problem = find_difference(
                    results[run].rows, expected, query.is_ordered()
                )
            except REQUEST_ERRORS as error:
                problem = repr(error)
            if problem:
                runs_by_problem.setdefault(problem, []).append(run)
    for problem, runs in runs_by_problem.items():
        yield f"{', '.join(runs)}:\n    {problem}"
    texts = {
        run: r.rows_text if query.is_ordered() else repr(sort_rows(r.rows))
        for run, r in results.items()
    }
    if not runs_by_problem and len(set(texts.values())) > 1:
        yield "the runs are not identical:" + "".join(
            f"\n    {run}: {text:.400}" for run, text in texts.items()
        )


def check_formats(server: Server, oracle: Oracle) -> Iterator[str]:
    """Checks that pyarrow reads the binary formats, including a result without rows."""
    readers: dict[str, Callable[[bytes], pa.Table]] = {
        "arrow": lambda body: pa.ipc.open_stream(body).read_all(),
        "parquet": lambda body: pq.ParquetFile(io.BytesIO(body)).read(),
    }
    for condition in ["true", "name = 'absent'"]:
        query = f"SELECT *, duration_ns / 1e9 AS seconds FROM spans WHERE {condition} ORDER BY trace_id, span_id"
        expected = oracle.query(query)
        for name, read in readers.items():
            table = read(server.sql_bytes(query, format=name))
            if table.schema.field("time").type.unit != "ns":
                yield f"{name}: unexpected schema {table.schema}"
            if difference := find_difference(
                arrow_rows(table), expected, is_ordered=True
            ):
                yield f"{name}: {difference}"


def check_pushdown(server: Server, _oracle: Oracle) -> Iterator[str]:
    """Checks which operators run on the data nodes, and how much data the nodes return."""
    grouped_count = "SELECT service_name, count(*) FROM logs WHERE length(line) > 20 GROUP BY service_name"
    top_k = "SELECT span_id, duration_ns FROM spans ORDER BY duration_ns DESC LIMIT 5"
    top_traces = (
        "SELECT trace_id, count(*) FROM spans GROUP BY 1 ORDER BY 2 DESC LIMIT 5"
    )
    ownership = "SELECT team, count(*) FROM spans JOIN tables.owners ON service = service_name GROUP BY 1"
    trace_logs = (
        "SELECT line FROM logs JOIN spans USING (trace_id) WHERE status = 'error'"
    )
    for query, operator in [
        (grouped_count, "FilterExec"),
        (grouped_count, "mode=Partial"),
        (top_k, "TopK"),
        (top_traces, "TopK"),
        (ownership, "HashJoinExec"),
        (trace_logs, "trace_id in join keys"),
    ]:
        for pushdown in [True, False]:
            plan = "\n".join(
                row[1]
                for row in server.sql(
                    f"EXPLAIN {query}", pushdown=str(pushdown).lower()
                ).rows
            )
            if (operator in plan.partition("DataNodeExec")[2]) != pushdown:
                yield f"{operator} is in the wrong place with pushdown={pushdown}:\n{plan}"
    stats = server.sql(grouped_count).stats
    if (
        not 0
        < stats["transferredBytes"]
        < MAX_TRANSFERRED_SHARE * stats["scannedBytes"]
    ):
        yield f"a grouped count must transfer less than {MAX_TRANSFERRED_SHARE:.0%} of the scanned bytes: {stats}"


def check(
    servers: list[Server], oracle: Oracle, options: argparse.Namespace
) -> dict[str, object]:
    """Runs the selected checks, prints their problems and returns a summary."""
    queries = [
        query
        for query in read_queries(oracle.variables)
        if re.fullmatch(options.only, query.name)
    ]
    if options.incidents:
        queries = [
            query for query in queries if not NEEDS_GENERATED_DATA.search(query.text)
        ]
    failed = []

    def report(name: str, text: str, problems: list[str]) -> None:
        if problems:
            failed.append(name)
        if problems or options.verbose:
            print(
                f"{'FAILED' if problems else 'ok'} {name}",
                text,
                *problems,
                sep="\n  ",
                file=sys.stderr,
            )

    expected = [oracle.query(query.text) for query in queries]
    with ThreadPoolExecutor(3) as pool:
        outcomes = pool.map(
            lambda query, rows: list(check_query(servers, query, rows)),
            queries,
            expected,
        )
        for query, rows, problems in zip(queries, expected, outcomes, strict=True):
            is_empty = rows in ([], [[0]])
            if not options.incidents and is_empty != query.is_empty:
                problems.append(
                    f"the (empty) mark is wrong: DuckDB returns {rows!r:.200}"
                )
            report(query.name, query.text, problems)
    for name, function in [("formats", check_formats), ("pushdown", check_pushdown)]:
        for server in servers if re.fullmatch(options.only, name) else []:
            try:
                report(name, server.url, list(function(server, oracle)))
            except REQUEST_ERRORS as error:
                report(name, server.url, [repr(error)])
    return {"queries": len(queries), "failed": failed}


def main() -> None:
    """Runs the actions on the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "actions",
        choices=["load", "check", "load,check"],
        metavar="load|check|load,check",
    )
    parser.add_argument("servers", nargs="+", metavar="URL[,WRITE_URL]")
    parser.add_argument("--tenant", default="differential")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument(
        "--only",
        default=".*",
        help="regular expression for query names, `formats` and `pushdown`",
    )
    parser.add_argument(
        "--verbose", action="store_true", help="also print the queries that pass"
    )
    parser.add_argument(
        "--incidents",
        type=Path,
        help="directory of recorded incidents to use instead of generated data",
    )
    parser.add_argument("--case", help="the recorded incident")
    options = parser.parse_args()
    servers = [
        Server(urls.split(",")[0], urls.split(",")[-1], options.tenant)
        for urls in options.servers
    ]
    start_s = int(time.time()) // 60 * 60 - DURATION_S - 60
    if "load" not in options.actions:
        start_s = int(
            json.loads(servers[0].get("/api/v1/tags/dataset"))["data"]["rows"][0][
                "start_s"
            ]
        )
    if options.incidents:
        dataset = read_incident(options.incidents, options.case, start_s)
    else:
        dataset = Generator(options.seed, start_s).generate()
    oracle = Oracle(dataset)
    for server in servers if "load" in options.actions else []:
        load(server, dataset, oracle, start_s)
    summary = check(servers, oracle, options) if "check" in options.actions else {}
    print(json.dumps(summary))
    sys.exit(1 if summary.get("failed") else 0)


if __name__ == "__main__":
    main()
