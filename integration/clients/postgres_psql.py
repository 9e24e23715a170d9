"""Runs psql's commands and Grafana's statements against the PostgreSQL port in the first argument."""

import signal
import subprocess
import sys
import time

from postgres_cases import LONG_QUERY, check, eventually

PSQL = [
    "psql",
    "--no-psqlrc",
    "-At",
    "-v",
    "ON_ERROR_STOP=1",
    f"postgresql://ann@127.0.0.1:{sys.argv[1]}/shop",
]
SEARCH_PATH = (
    "(SELECT trim(s[i]) FROM string_to_array(current_setting('search_path'), ',') s)"
)


def psql(script, *flags):
    result = subprocess.run(
        [*PSQL, *flags],
        input=script,
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert result.returncode == 0 and not result.stderr, f"{script}: {result.stderr}"
    return result.stdout.splitlines()


for script, line in [
    (r"\dt", "public|spans|table|tricord"),
    (r"\d", "public|logs|table|tricord"),
    (r"\d spans", "time|timestamp with time zone|||"),
    (r"\dn", "public|tricord"),
    (r"\l", "shop|tricord|UTF8"),
    ("SELECT current_user, current_database(), current_schema()", "ann|shop|public"),
    (
        "SELECT true, 1.5::real, 1e300::float8, 'ab'::bytea, ARRAY['a b', NULL]",
        r't|1.5|1e300|\x6162|{"a b",NULL}',
    ),
    (
        "SELECT '2026-01-02T03:04:05.123456789Z'::timestamptz",
        "2026-01-02 03:04:05.123456+00",
    ),
    ("\\set job web\nSELECT value FROM samples WHERE job = :'job'", "2"),
    # Grafana's PostgreSQL data source
    ("SELECT current_setting('server_version_num')::int/100 as version", "1600"),
    (
        (
            'SELECT quote_ident(table_name) AS "table" FROM information_schema.tables'
            f" WHERE quote_ident(table_schema) IN {SEARCH_PATH}"
        ),
        "samples",
    ),
    (
        (
            'SELECT quote_ident(column_name) AS "column", data_type AS "type" FROM information_schema.columns'
            " WHERE CASE WHEN array_length(parse_ident('public.samples'),1) = 2 THEN true ELSE false END"
        ),
        "value|double precision",
    ),
]:
    lines = psql(script)
    assert line in lines, f"{script}: {lines}"

check(psql("SELECT extversion FROM pg_extension WHERE extname = 'timescaledb'"), [])
check(psql("", "-c", "-- ping"), [])
check(
    psql(
        "", "-c", "SELECT ';'; SET statement_timeout = '1min'; SHOW statement_timeout"
    ),
    [";", "SET", "1min"],
)
[point] = psql(
    'SELECT floor(extract(epoch from time)/60)*60 AS "time", sum(value) FROM samples'
    " WHERE time BETWEEN '2020-01-01T00:00:00Z' AND '2200-01-01T00:00:00.5Z' GROUP BY 1 ORDER BY 1"
)
seconds, total = map(float, point.split("|"))
assert seconds > 1.6e9 and seconds % 60 == 0 and total == 2, point


def is_canceled():
    """Interrupts a long query. If SIGINT arrives before psql has sent it, psql exits without an error."""
    with subprocess.Popen(
        [*PSQL, "-c", "SELECT 1", "-c", LONG_QUERY],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    ) as client:
        check(client.stdout.readline(), "1\n")
        time.sleep(0.1)
        eventually(
            lambda: client.send_signal(signal.SIGINT) or client.poll() is not None
        )
        return "canceling statement" in client.stderr.read()


eventually(is_canceled)
print("{}")
