"""Compares generated queries on stored log lines with PostgreSQL, and prints a summary as JSON.

Exits with 1 if any result differs. Queries that Tricord rejects with an error are printed and counted.
"""

import argparse
import json
import sys
import time
from collections import Counter
from decimal import Decimal
from random import Random
from urllib.request import Request, urlopen

from queries import TABLES, QueryGenerator
from servers import Outcome, Session, temporary_postgres

ROW_COUNTS = (30, 12, 4)
CREATE_OPAQUE = "CREATE FUNCTION opaque(anyelement) RETURNS anyelement LANGUAGE plpgsql AS 'BEGIN RETURN $1; END'"


def load_rows(random: Random, postgres: Session, write_url: str) -> None:
    """Stores the same rows in both servers. In Tricord, each is its own stream, so that they cover all shards."""
    postgres.connection.execute("CREATE TABLE logs (service_name text, labels json)")
    streams = []

    for table, count in zip(TABLES, ROW_COUNTS, strict=True):
        for number in range(count):
            values = {
                "a": random.choice("012345"),
                "b": random.choice("0123"),
                "s": random.choice("pqrt"),
            }
            labels = {
                name: value for name, value in values.items() if random.random() < 0.85
            }
            postgres.connection.execute(
                "INSERT INTO logs VALUES (%s, %s)", (table, json.dumps(labels))
            )

            labels |= {"service_name": table, "row": str(number)}
            streams.append({"stream": labels, "values": [[str(time.time_ns()), "row"]]})

    body = json.dumps({"streams": streams}).encode()
    urlopen(
        Request(
            f"{write_url}/loki/api/v1/push", body, {"Content-Type": "application/json"}
        )
    ).close()


def with_tables(query: str) -> str:
    columns = (
        "(labels->>'a')::bigint AS a, (labels->>'b')::bigint AS b, labels->>'s' AS s"
    )
    tables = [
        f"{name} AS (SELECT {columns} FROM logs WHERE service_name = '{name}')"
        for name in TABLES
        if name in query
    ]
    return f"WITH {', '.join(tables)} {query}"


def to_rows(columns: list[Outcome]) -> list[tuple[object, ...]]:
    """Converts numbers, whose types may differ."""
    rows = zip(*(column.values for column in columns), strict=True)
    return [(a and Decimal(a), b and Decimal(b), s) for a, b, s in rows]


def compare(expected: list[Outcome], actual: list[Outcome], is_sorted: bool) -> str:
    if expected[0].error:
        return "invalid"
    if actual[0].error:
        return "rejected"

    collect = list if is_sorted else Counter
    return (
        "equal"
        if collect(to_rows(expected)) == collect(to_rows(actual))
        else "different"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument(
        "--tricord", required=True, help="PostgreSQL URL of an empty Tricord"
    )
    parser.add_argument("--write-url", required=True, help="its HTTP URL")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--count", type=int, default=5000)
    arguments = parser.parse_args()

    random = Random(arguments.seed)
    summary: Counter[str] = Counter()
    with temporary_postgres() as url:
        postgres = Session(url)
        postgres.connection.execute("SET jit = off")
        postgres.connection.execute(CREATE_OPAQUE)
        tricord = Session(arguments.tricord)
        load_rows(random, postgres, arguments.write_url)

        for _ in range(arguments.count):
            is_sorted = random.random() < 0.5
            query = QueryGenerator(random).query(random.randint(0, 2), is_sorted)
            expected = postgres.query(
                with_tables(query).replace("/*", "").replace("*/", "")
            )
            actual = tricord.query(with_tables(query))

            verdict = compare(expected, actual, is_sorted)
            summary[verdict] += 1
            if verdict != "equal":
                print(f"{verdict}: {query}", file=sys.stderr)
                print(
                    "  PostgreSQL:", *expected, "\n  Tricord:", *actual, file=sys.stderr
                )

    print(json.dumps(summary))
    sys.exit(summary["different"] > 0)


if __name__ == "__main__":
    main()
