"""Tests psycopg and SQLAlchemy against the PostgreSQL port in the first argument."""

import sys
from concurrent.futures import ThreadPoolExecutor

import psycopg
import sqlalchemy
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
check(connection.execute("SELECT %b::bytea::text", [b"a\0b"]).fetchone(), ("a\ufffdb",))
query = "SELECT value FROM samples WHERE job = %s AND value < %s"
check(connection.execute(query, ["web", 10], prepare=True).fetchall(), [(1.0,)])

for query, expected in [
    ("SELECT 1 +", "42601"),
    ("SELECT * FROM unknown", "42000"),
    ("DELETE FROM logs", "25006"),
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

with sqlalchemy.create_engine(
    f"postgresql+psycopg://{ADDRESS}/pay"
).connect() as alchemy:
    check(
        alchemy.scalar(
            sqlalchemy.text("SELECT value FROM samples WHERE job = :job"),
            {"job": "web"},
        ),
        3.0,
    )
print("{}")
