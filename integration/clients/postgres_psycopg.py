"""Tests psycopg against the PostgreSQL port in the first argument."""

import sys
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime

import psycopg
from postgres_cases import LONG_QUERY, TYPES, check, eventually
from psycopg.pq import TransactionStatus

ADDRESS = f"ann@127.0.0.1:{sys.argv[1]}"


def sqlstate(query):
    try:
        connection.execute(query)
    except psycopg.Error as error:
        return error.sqlstate
    return None


connection = psycopg.connect(f"postgresql://{ADDRESS}", autocommit=True)
for binary in (False, True):
    for expression, type_name, value in TYPES:
        check(
            connection.execute(f"SELECT {expression}", binary=binary).fetchone(),
            (value,),
            expression,
        )
        if binary or type_name != "interval":
            query = f"SELECT CAST({'%b' if binary else '%t'} AS {type_name})"
            check(
                connection.execute(query, [value], binary=binary).fetchone(),
                (value,),
                query,
            )
query = "SELECT %s::json ->> 0"
check(connection.execute(query, [r'["a\u0000b"]']).fetchone(), ("a\ufffdb",))
query = "SELECT value FROM samples WHERE job = %s AND value < %s"
check(connection.execute(query, ["web", 10], prepare=True).fetchall(), [(1.0,)])

for query, expected in [
    ("SELECT 1 +", "42601"),
    ("SELECT * FROM unknown", "42000"),
    ("DELETE FROM logs", "25006"),
    ("COPY logs FROM STDIN", "25006"),
    ("COPY logs TO 'logs.csv'", "25006"),
    ("COPY (DELETE FROM logs) TO STDOUT", "25006"),
    ("COPY logs TO STDOUT (FORMAT binary, HEADER)", "22023"),
    ("FETCH unknown", "34000"),
    ("FETCH PRIOR FROM unknown", "55000"),
    ("SET TIME ZONE 'Mars/Olympus'", "22023"),
    ("SET tricord.unknown = 1", "42704"),
    ("SET tricord.pushdown = maybe", "22023"),
    ("DEALLOCATE unknown", "26000"),
    (f"SET statement_timeout = 50; {LONG_QUERY}", "57014"),
    ("DISCARD ALL", None),
]:
    check(sqlstate(query), expected, query)

for query, expected, status in [
    ("BEGIN", None, TransactionStatus.INTRANS),
    ("SELECT unknown", "42000", TransactionStatus.INERROR),
    ("SELECT 1", "25P02", TransactionStatus.INERROR),
    ("ROLLBACK", None, TransactionStatus.IDLE),
]:
    check(
        (sqlstate(query), connection.info.transaction_status), (expected, status), query
    )

for pushdown in ("on", "off"):
    connection.execute(f"SET tricord.pushdown = {pushdown}")
    plan = str(
        connection.execute(
            "EXPLAIN SELECT job, sum(value) FROM samples GROUP BY 1"
        ).fetchall()
    )
    check("AggregateExec" in plan.partition("DataNodeExec")[2], pushdown == "on", plan)

with ThreadPoolExecutor() as pool:
    running = pool.submit(sqlstate, LONG_QUERY)
    eventually(lambda: connection.cancel() or running.done())
    check(running.result(), "57014")
check(connection.execute("SELECT 1").fetchone(), (1,))

query = "SELECT x FROM generate_series(1, 9) AS a(x) WHERE x > %s ORDER BY x"
with connection.transaction():
    held = connection.cursor("held", binary=True, withhold=True).execute(query, [2])
    connection.cursor("plain").execute(query, [2]).close()
    check(held.fetchmany(2), [(3,), (4,)])
    connection.execute("DECLARE dropped CURSOR FOR SELECT 1")
check(sqlstate("FETCH dropped"), "34000")
held.scroll(3)
check((held.fetchall(), held.fetchall()), ([(8,), (9,)], []))
held.close()

with connection.transaction():
    connection.execute("SELECT set_config('timezone', 'Asia/Tokyo', true)")
    check(connection.info.parameter_status("TimeZone"), "Asia/Tokyo")
    row = connection.execute("SELECT %s::timestamptz", ["2026-01-02 09:00"]).fetchone()
    check(row, (datetime(2026, 1, 2, tzinfo=UTC),))
check(connection.info.parameter_status("TimeZone"), "UTC")
for zone, expected in [("Europe/Paris", "Europe/Paris"), ("Mars/Olympus", "UTC")]:
    options = f"-c timezone={zone}"
    with psycopg.connect(f"postgresql://{ADDRESS}", options=options) as other:
        check(other.info.parameter_status("TimeZone"), expected)
print("{}")
